package versus

import (
	"fmt"
	"math/rand"
	"slices"
	"strconv"
	"strings"
	"time"

	"rusd/e2e/step"
)

const (
	defaultElectionTimeout = time.Second
	longElectionTimeout    = 3 * time.Second
	// firstLeader is the member that leads when the faults begin.
	firstLeader = 1
)

var clusterSizes = []int{1, 3, 5}

// schedule is a cluster's settings and the faults that it undergoes. The faults overlap, and all end at once.
type schedule struct {
	members         int
	electionTimeout time.Duration
	// auth is whether authentication is on from the start.
	auth   bool
	faults []fault
}

// fault is one kind of fault at one member.
type fault struct {
	*faultKind
	// target is the member's number, from 1.
	target int
	// delay is the time from the start of the schedule's faults to the start of this one.
	delay time.Duration
}

// faultDuration is the time from the first fault to the end of all. It leaves room for several elections.
func (s schedule) faultDuration() time.Duration { return 10*time.Second + 3*s.electionTimeout }

// callTimeout is the deadline of a client's call. A call that waits for one election usually meets it.
func (s schedule) callTimeout() time.Duration { return 2*time.Second + s.electionTimeout }

// leaseTTL is just above the shortest TTL that a server grants, which is one and a half election timeouts.
func (s schedule) leaseTTL() time.Duration {
	return (s.electionTimeout*3/2 + 1500*time.Millisecond).Truncate(time.Second)
}

// has reports whether any fault has one of the traits.
func (s schedule) has(traits trait) bool {
	return slices.ContainsFunc(s.faults, func(f fault) bool { return f.traits&traits != 0 })
}

// losesOnlyCopy reports whether the schedule deletes files that no other member can replace.
func (s schedule) losesOnlyCopy() bool { return s.members == 1 && s.has(deletesFiles) }

// sparesQuorum reports whether the members that no fault targets are a quorum.
func (s schedule) sparesQuorum() bool {
	targets := map[int]bool{}
	for _, f := range s.faults {
		targets[f.target] = true
	}
	return s.members-len(targets) > s.members/2
}

// validate returns an error if the schedule cannot be played, or if no server could be expected to survive it.
func (s schedule) validate() error {
	if !slices.Contains(clusterSizes, s.members) {
		return fmt.Errorf("members must be one of %v", clusterSizes)
	}
	if s.electionTimeout < defaultElectionTimeout {
		return fmt.Errorf("election-timeout must be at least %v", defaultElectionTimeout)
	}
	for i, f := range s.faults {
		switch {
		case f.target < 1 || f.target > s.members:
			return fmt.Errorf("%v: there is no such member", f)
		case f.delay < 0 || f.delay > s.faultDuration()/2:
			return fmt.Errorf("%v: after must be between 0s and %v", f, s.faultDuration()/2)
		case f.traits&needsPeers != 0 && s.members == 1:
			return fmt.Errorf("%v needs several members", f)
		case f.traits&enablesAuth != 0 && s.auth:
			return fmt.Errorf("%v needs auth=false", f)
		case f.traits&scripted != 0 && (len(s.faults) > 1 || s.members != 3 || f.target == firstLeader):
			return fmt.Errorf("%v must be the only fault, at a follower among three members", f)
		}
		for _, earlier := range s.faults[:i] {
			if f.resource == earlier.resource && (f.target == earlier.target || f.traits&clusterWide != 0) {
				return fmt.Errorf("%v and %v both change the %s", earlier, f, f.resource)
			}
			if f.traits&damaging != 0 && earlier.traits&damaging != 0 {
				return fmt.Errorf("%v and %v may destroy more than the cluster can replace", earlier, f)
			}
		}
	}
	return nil
}

// generate returns the schedule of a seed. Consecutive seeds take their first fault from the kinds in turn, so that a
// short range covers them all. Every other pass through the kinds adds a second fault, if the first allows one.
func generate(seed int64, kinds []*faultKind) schedule {
	// attemptsAtPair bounds the search for a second fault. Most attempts succeed unless there is none.
	const attemptsAtPair = 200
	random := rand.New(rand.NewSource(seed))
	position := uint64(seed - 1)
	first, paired := kinds[position%uint64(len(kinds))], position/uint64(len(kinds))%2 == 1
	for attempt := 0; ; attempt++ {
		s := schedule{
			members:         pick(random, 1, 3, 3, 3, 5),
			electionTimeout: pick(random, defaultElectionTimeout, longElectionTimeout),
			auth:            pick(random, false, true),
		}
		// A peer makes up for damaged files, so clients notice them most at a single member.
		if first.traits&damaging != 0 && pick(random, false, true) {
			s.members = 1
		}
		target := func() int { return pick(random, firstLeader, min(s.members, 2+random.Intn(4))) }
		s.faults = []fault{{first, target(), 0}}
		if paired && attempt < attemptsAtPair {
			delay := time.Duration(random.Intn(int(s.faultDuration().Seconds()/2))) * time.Second
			s.faults = append(s.faults, fault{pick(random, kinds...), target(), delay})
		}
		if s.validate() == nil {
			return s
		}
	}
}

func pick[T any](random *rand.Rand, choices ...T) T { return choices[random.Intn(len(choices))] }

func (f fault) String() string {
	if f.delay == 0 {
		return fmt.Sprintf("%s m%d", f.name, f.target)
	}
	return fmt.Sprintf("%s m%d after=%v", f.name, f.target, f.delay)
}

// String returns the form that parseSchedule reads.
func (s schedule) String() string {
	text := fmt.Sprintf("members=%d election-timeout=%v auth=%t", s.members, s.electionTimeout, s.auth)
	for _, f := range s.faults {
		text += "; " + f.String()
	}
	return text
}

// parseSchedule reads settings and faults, separated by semicolons. Settings that are left out have their defaults.
func parseSchedule(text string) (schedule, error) {
	s := schedule{members: 3, electionTimeout: defaultElectionTimeout}
	for _, part := range strings.Split(text, ";") {
		words := strings.Fields(part)
		err := step.Try(func() {
			if len(words) > 0 && !strings.Contains(words[0], "=") {
				s.faults = append(s.faults, parseFault(words))
				return
			}
			for _, word := range words {
				s.parseSetting(word)
			}
		})
		if err != nil {
			return s, fmt.Errorf("%q: %w", strings.TrimSpace(part), err)
		}
	}
	return s, s.validate()
}

func (s *schedule) parseSetting(word string) {
	switch name, value, _ := strings.Cut(word, "="); name {
	case "members":
		s.members = step.Get(strconv.Atoi(value))
	case "election-timeout":
		s.electionTimeout = step.Get(time.ParseDuration(value))
	case "auth":
		s.auth = step.Get(strconv.ParseBool(value))
	default:
		step.Failf("there is no setting %q", name)
	}
}

func parseFault(words []string) fault {
	f := fault{faultKind: step.Get(kindNamed(words[0])), target: firstLeader}
	for _, word := range words[1:] {
		if delay, found := strings.CutPrefix(word, "after="); found {
			f.delay = step.Get(time.ParseDuration(delay))
		} else if number, found := strings.CutPrefix(word, "m"); found {
			f.target = step.Get(strconv.Atoi(number))
		} else {
			step.Failf("%q is neither a member nor after=DURATION", word)
		}
	}
	return f
}
