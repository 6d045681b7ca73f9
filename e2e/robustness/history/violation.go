package history

import (
	"fmt"

	"rusd/e2e/step"
)

// Property names a kind of wrong result. rusd may have none.
type Property string

const (
	LostWrite       Property = "Lost writes"
	NotLinearizable Property = "Stale or impossible responses"
	WrongEvent      Property = "Missed, repeated or wrong events"
	LockHeldTwice   Property = "Locks held twice"
	EarlyExpiry     Property = "Leases that ended early"
	StaleBackup     Property = "Stale backups from a member that could reach a quorum"
	WrongData       Property = "Corrupt or diverged data"
	WrongMembership Property = "Wrong member lists"
	Crash           Property = "Members that exited or cannot start"
	// Unavailable and FailedAction are timeouts, which an overloaded machine can cause too.
	Unavailable  Property = "Failures to recover"
	FailedAction Property = "Failed operator actions"
	// NoVerdict is a search for an order that timed out on every length of its history.
	NoVerdict Property = "Keys and objects without a verdict"
)

// Properties are in the order of their gravity.
var Properties = []Property{
	LostWrite, NotLinearizable, WrongEvent, LockHeldTwice, EarlyExpiry, StaleBackup, WrongData, WrongMembership, Crash, Unavailable, FailedAction,
	NoVerdict,
}

// Violation is one wrong result.
type Violation struct {
	Property Property
	Detail   string
}

func (v Violation) Error() string { return v.Detail }

func Violationf(property Property, format string, args ...any) Violation {
	return Violation{property, fmt.Sprintf(format, args...)}
}

// Fail ends the scenario with a violation.
func Fail(property Property, format string, args ...any) {
	step.Must(Violationf(property, format, args...))
}
