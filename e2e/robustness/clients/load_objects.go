package clients

import (
	"math/rand"
	"time"

	"github.com/gogo/protobuf/proto"

	"rusd/e2e/robustness/history"
	"rusd/e2e/robustness/objects"
)

const (
	// otherMemberPercent of the reads go to another member than the change before them. A member that has just
	// acknowledged a change is the first that could contradict itself.
	otherMemberPercent = 30
	// authChangePause spaces the changes of users and roles while authentication is on, since each makes the calls in
	// flight fail.
	authChangePause = 300 * time.Millisecond
)

// startObjects changes and reads leases, users and roles. It calls the members directly, as root, since a retry would
// change a request's outcome.
func startObjects(l *Load) {
	leases, users := objects.Families(l.history.Round)
	usersPause := l.Pause
	if l.Auth {
		usersPause = max(usersPause, authChangePause)
	}
	for range l.ObjectCallers {
		l.repeat(l.Pause, func(random *rand.Rand) error { return l.useObject(leases, random) })
		l.repeat(usersPause, func(random *rand.Rand) error { return l.useObject(users, random) })
	}
}

func (l *Load) useObject(family *objects.Family, random *rand.Rand) error {
	member := l.randomMember()
	ops, err := family.ChangeAndRead(random, history.Now, func(request proto.Message) (proto.Message, error) {
		if random.Intn(100) < otherMemberPercent {
			member = l.randomMember()
		}
		return l.callUncounted(member.Login, request)
	})
	if neverSent(err) {
		ops = ops[:len(ops)-1]
	}
	l.history.Record(func(h *history.History) { h.Objects = append(h.Objects, ops...) })
	return err
}
