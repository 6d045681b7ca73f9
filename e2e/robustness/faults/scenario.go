package faults

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"rusd/e2e/robustness/cluster"
)

// Scenario is a list of steps, of which the first creates the cluster.
type Scenario []Step

// String returns the text that Syntax.Parse reads.
func (s Scenario) String() string {
	texts := make([]string, len(s))
	for i, op := range s {
		texts[i] = op.String()
	}
	return strings.Join(texts, "; ")
}

// Has reports whether any step has one of the traits.
func (s Scenario) Has(traits Trait) bool {
	return slices.ContainsFunc(s, func(op Step) bool { return op.has(traits) })
}

// Model returns the state of the cluster after the steps.
func (s Scenario) Model() *cluster.Model {
	var m cluster.Model
	for _, op := range s {
		apply(&m, op)
	}
	return &m
}

func apply(m *cluster.Model, op Step) {
	previousVersion := m.ClusterVersion()
	if op.kind.apply != nil {
		op.kind.apply(m, op)
	}
	m.Auth = m.Auth || op.has(EnablesAuth)
	m.VersionChanged = m.VersionChanged || op.kind != createCluster && m.ClusterVersion() != previousVersion
	m.MostLearners = max(m.MostLearners, m.Count(cluster.IsLearner))
}

// SparesQuorum reports whether the voters that no timed fault targets are a quorum.
func (s Scenario) SparesQuorum() bool {
	voters, targets := s.Model().Count(cluster.IsVoter), map[string]bool{}
	for _, op := range s {
		if op.IsTimed() {
			targets[cmp.Or(op.role, cluster.MemberName(op.member))] = true
		}
	}
	return !targets["all"] && !targets["minority"] && voters-len(targets) > voters/2
}

// Isolates reports whether a running member may be unable to learn whether the others have a quorum.
func (s Scenario) Isolates() bool {
	timeout := s.Model().ElectionTimeout
	return slices.ContainsFunc(s, func(op Step) bool {
		return op.has(Isolating) || op.has(graded) && op.kind.group == "links" && op.duration("strength") >= timeout
	})
}

// Uses reports whether any member has a version at some time.
func (s Scenario) Uses(version cluster.Version) bool {
	var m cluster.Model
	return slices.ContainsFunc(s, func(op Step) bool {
		apply(&m, op)
		return m.Count(func(member *cluster.MemberModel) bool { return member.Version == version }) > 0
	})
}

// FaultTime is an upper bound of the time that the timed faults take.
func (s Scenario) FaultTime() (total time.Duration) {
	for _, op := range s {
		if op.IsTimed() {
			total += op.timing(s[0].duration("election-timeout")).end()
		}
	}
	return total
}

// Recovery returns the actions that free every disk and start every member.
func (s Scenario) Recovery() (steps Scenario) {
	m := s.Model()
	for _, i := range m.Indexes(cluster.HasFullDisk) {
		steps = append(steps, Step{kind: freeDisk, member: i})
	}
	for _, i := range m.Indexes(func(member *cluster.MemberModel) bool { return !member.Running }) {
		steps = append(steps, Step{kind: startMember, member: i})
	}
	return steps
}

// builder assembles a valid scenario.
type builder struct {
	steps Scenario
	model cluster.Model
	// phase has the timed faults since the last action.
	phase Scenario
}

// add appends a step, unless it cannot be played or no server could be expected to survive it.
func (b *builder) add(op Step) error {
	switch {
	case (len(b.steps) == 0) != (op.kind == createCluster):
		return errors.New("cluster must be the first step, and only that")
	case op.IsTimed():
		if err := b.checkFault(op); err != nil {
			return err
		}
		b.phase = append(b.phase, op)
	case !op.kind.allowed(&b.model, op) || b.phase.Has(Damaging) && b.model.Count(cluster.IsVoter) == 1:
		return errors.New("it is not allowed in this state, or with these options")
	default:
		b.phase = nil
	}
	apply(&b.model, op)
	b.steps = append(b.steps, op)
	return nil
}

func (b *builder) checkFault(op Step) error {
	m, when, voters := &b.model, op.timing(b.model.ElectionTimeout), b.model.Count(cluster.IsVoter)
	switch {
	case !m.AllHealthy():
		return errors.New("a timed fault needs all members healthy")
	case op.role == "" && !cluster.IsMember(&m.Members[op.member]):
		return errors.New("there is no such member")
	case when.length <= 0:
		return errors.New("it begins after the others end, so it needs for=DURATION")
	case voters == 1 && (op.has(needsPeers) || op.role == "follower" || op.role == "minority"):
		return errors.New("it needs several members")
	case op.has(EnablesAuth) && m.Auth:
		return errors.New("it needs auth=false")
	case op.has(CorruptsFiles) && len(b.steps) > 1+len(b.phase):
		return errors.New("it must come before any action, which could remove what it corrupts")
	case b.phase.Has(scripted) || op.has(scripted) && (len(b.phase) > 0 || voters != 3 || op.member == 0):
		return errors.New("roll-back must be the only fault, at a follower among three members")
	case op.has(Damaging) && (b.phase.Has(Damaging) || voters < 3 && m.Count(cluster.IsMember) > 1):
		return errors.New("it may destroy more than the cluster can replace")
	}
	for _, earlier := range b.phase {
		other := earlier.timing(m.ElectionTimeout)
		apart := op.role == "" && earlier.role == "" && op.member != earlier.member && !op.has(clusterWide) && !earlier.has(clusterWide)
		// Damage to files outlasts its fault.
		overlap := when.after < other.end() && other.after < when.end() || op.has(once) && earlier.has(once)
		if op.kind.group == earlier.kind.group && !apart && overlap {
			return fmt.Errorf("it and %v both change the %s", earlier, op.kind.group)
		}
	}
	return nil
}

// allowedPart returns the scenario without the steps that are not allowed when they are due.
func (s Scenario) allowedPart() Scenario {
	var b builder
	for _, op := range s {
		b.add(op)
	}
	return b.steps
}

// Simplifications returns the scenarios that are one change simpler, the shortest first: those without a run of steps,
// then those with one option at its default.
func (s Scenario) Simplifications() (simpler []Scenario) {
	for length := len(s) - 1; length > 0; length-- {
		// Long runs are only tried next to the two ends, which keeps the number of candidates linear.
		for from := 1; from+length <= len(s); from++ {
			if length == 1 || from == 1 || from+length == len(s)-1 {
				simpler = append(simpler, slices.Delete(slices.Clone(s), from, from+length).allowedPart())
			}
		}
	}
	slices.SortStableFunc(simpler, func(a, b Scenario) int { return len(a) - len(b) })
	for i, op := range s {
		for _, o := range op.kind.options {
			if _, given := op.options[o.name]; given {
				changed := slices.Clone(s)
				changed[i].options = maps.Clone(op.options)
				delete(changed[i].options, o.name)
				simpler = append(simpler, changed.allowedPart())
			}
		}
	}
	return slices.DeleteFunc(simpler, func(s Scenario) bool { return len(s) == 0 })
}
