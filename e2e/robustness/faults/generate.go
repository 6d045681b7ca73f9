package faults

import (
	"cmp"
	"fmt"
	"math"
	"math/rand"
	"reflect"
	"slices"
	"strings"
	"time"

	"rusd/e2e/robustness/clients"
	"rusd/e2e/robustness/cluster"
	"rusd/e2e/robustness/history"
	"rusd/e2e/step"
)

// A timed fault's strength, in election timeouts, and its length cross every threshold of rusd and etcd.
const (
	weakest, strongest          = 0.1, 5.0
	shortestFault, longestFault = time.Second, 90 * time.Second
	// drawsPerStep bounds the search for a target and options with which a kind is allowed.
	drawsPerStep = 20
)

func pick[T any](random *rand.Rand, choices ...T) T { return choices[random.Intn(len(choices))] }

// between draws a time whose logarithm is uniform, so that short ones are as varied as long ones.
func between(random *rand.Rand, least, most time.Duration) time.Duration {
	return time.Duration(float64(least) * math.Pow(float64(most)/float64(least), random.Float64())).Round(10 * time.Millisecond)
}

func drawStrength(random *rand.Rand, electionTimeout time.Duration) time.Duration {
	return between(random, time.Duration(weakest*float64(electionTimeout)), time.Duration(strongest*float64(electionTimeout)))
}

// draw returns a step of the kind with a random target and random options.
func (b *builder) draw(kind *Kind, random *rand.Rand) Step {
	op := Step{kind: kind}
	if op.IsTimed() {
		return b.drawFault(op, random)
	}
	if kind.hasMember {
		op.member = random.Intn(cluster.MaxMembers)
	}
	for _, o := range kind.options {
		if len(o.values) > 1 {
			op = op.with("%s=%s", o.name, pick(random, o.values...))
		}
	}
	return op
}

// drawFault makes a fault begin within the first half of the one before it. m1 leads when the first phase begins.
func (b *builder) drawFault(op Step, random *rand.Rand) Step {
	timeout := b.model.ElectionTimeout
	length, strength := between(random, shortestFault, longestFault), drawStrength(random, timeout)
	if len(b.phase) > 0 {
		op = op.with("after=%v", time.Duration(random.Int63n(int64(b.phase[0].timing(timeout).end()/2))).Truncate(time.Second))
	}
	op.member = pick(random, 0, min(b.model.Count(cluster.IsMember)-1, 1+random.Intn(cluster.MaxMembers-1)))
	if op.has(once) {
		// The fault's own steps take a while, and so does the server's reaction.
		return op.with("for=%v", max(length, usualPhase(timeout)))
	}
	// A fault without a strength of its own repeats in bursts of that length.
	burst, gap := strength, between(random, timeout, 5*timeout)
	if op.has(graded) {
		length = max(length, between(random, min(4*strength, longestFault), longestFault))
		op, burst = op.with("strength=%v", strength), ((length - gap) / 2).Truncate(10*time.Millisecond)
	}
	if times := int((length + gap) / (burst + gap)); times > 1 && burst >= strength && random.Intn(2) == 0 {
		return op.with("%s for=%v times=%d gap=%v", pick(random, "leader", "leader", "follower", "all"), burst, times, gap)
	}
	return op.with("%s for=%v", pick(random, "", "", "", "", "all"), length)
}

// addDrawn appends a step of the kind, if it finds one that is allowed.
func (b *builder) addDrawn(kind *Kind, random *rand.Rand) bool {
	for range drawsPerStep {
		if b.add(b.draw(kind, random)) == nil {
			return true
		}
	}
	return false
}

// weighted returns the kinds that meet a condition, each as often as its weight says.
func weighted(condition func(*Kind) bool) (kinds []*Kind) {
	for _, kind := range Kinds {
		for i := 0; i < kind.weight && condition(kind); i++ {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

// FaultOrPair returns a scenario with clientv3 and two other kinds of client. Consecutive seeds take their first fault
// from the kinds in turn, so that a short range covers them all. Every other pass adds a second, if the first allows it.
// No kinds mean all timed faults.
func (x Syntax) FaultOrPair(seed int64, kinds []*Kind) Scenario {
	if len(kinds) == 0 {
		kinds = weighted(func(kind *Kind) bool { return kind.inject != nil })
	}
	random, position := rand.New(rand.NewSource(seed)), uint64(seed-1)
	first, paired := kinds[position%uint64(len(kinds))], position/uint64(len(kinds))%2 == 1
	others := slices.DeleteFunc(clients.KindNames(), func(name string) bool { return name == history.AllEndpoints || name == clients.Direct })
	random.Shuffle(len(others), reflect.Swapper(others))
	for range drawsPerStep * drawsPerStep {
		members := pick(random, 1, 3, 3, 3, 3, 5)
		// A peer makes up for damaged files, so clients notice them most at a single member.
		if first.traits&Damaging != 0 {
			members = pick(random, 1, members)
		}
		b := x.begin(fmt.Sprintf("members=%d election-timeout=%s auth=%t tls=%s close-when-gone=%t clients=%s,%s,%s",
			members, pick(random, "1s", "1s", "3s"), pick(random, false, true), pick(random, "peers", "peers", "all"),
			slices.Contains(others[:2], clients.LeastConnections), history.AllEndpoints, others[0], others[1]))
		if b.addDrawn(first, random) {
			for draws := 0; paired && draws < drawsPerStep; draws++ {
				paired = !b.addDrawn(pick(random, kinds...), random)
			}
			return b.steps
		}
	}
	step.Failf("%s cannot be the first step on this cluster", first.name)
	return nil
}

// families are the groups of actions, drawn with equal probability. Three are listed twice: membership changes build on
// each other, restarts expose what other actions left on disk, and only clusters of three or more allow a wipe.
var families = []string{"restart", "restart", "outage", "version", "membership", "membership", "disk", "copy", "restore", "client", "wipe", "wipe"}

// Actions returns a scenario of so many actions, with the added kinds and without the excluded ones. It draws a few at a
// time from one or two families. Related actions in a row, such as two new learners and a promotion, reach states that
// an even mix rarely does.
func (x Syntax) Actions(seed int64, length int, added, excluded []*Kind) Scenario {
	const longestRun, drawsPerRun, secondFamilyPercent = 5, 8, 35
	// In every state one of these is allowed.
	for _, kind := range []*Kind{restartMember, startMember, freeDisk} {
		if slices.Contains(excluded, kind) {
			step.Failf("%s cannot be left out", kind.name)
		}
	}
	random := rand.New(rand.NewSource(seed))
	b := x.begin(new(builder).draw(createCluster, random).String())
	// Nothing may follow the damage of a single member.
	for len(b.steps) <= length && !(b.phase.Has(Damaging) && b.model.Count(cluster.IsVoter) == 1) {
		groups := []string{"", pick(random, families...)}
		if random.Intn(100) < secondFamilyPercent {
			groups = append(groups, pick(random, families...))
		}
		kinds := append(weighted(func(k *Kind) bool { return slices.Contains(groups, k.group) && !slices.Contains(excluded, k) }), added...)
		end := min(len(b.steps)+1+random.Intn(longestRun), 1+length)
		for draws := 0; draws < drawsPerRun && len(b.steps) < end; draws++ {
			b.addDrawn(pick(random, kinds...), random)
		}
	}
	return b.steps
}

// Rounds returns a scenario of rounds with short faults in quick succession. Each of mix is the text of steps that overlap.
// Every round compacts what those before it wrote, and the second half of the rounds has authentication on.
func (x Syntax) Rounds(seed int64, options string, mix []string, rounds int, length time.Duration) Scenario {
	const longestRest, actionTime = 2500 * time.Millisecond, 5 * time.Second
	random, b := rand.New(rand.NewSource(seed)), x.begin(options)
	for round := range rounds {
		if round > 0 {
			if round == (rounds+1)/2 {
				b.add(x.parseStep("enable-auth").with("after=%v for=%v", b.phaseEnd(), actionTime))
			}
			b.add(Step{kind: newRound})
			b.addDrawn(compact, random)
		}
		for left := length; left > 0; {
			idle := b.phaseEnd()
			begin := idle + between(random, longestRest/10, longestRest)
			for _, text := range strings.Split(pick(random, mix...), ";") {
				if kind := x.kindNamed(strings.Fields(text)[0]); kind.inject == nil {
					b.addDrawn(kind, random)
					continue
				}
				lasts := max(drawStrength(random, b.model.ElectionTimeout), between(random, longestRest/5, actionTime))
				op := x.parseStep(text).with("after=%v for=%v", begin, lasts)
				if op.has(graded) {
					op = op.with("strength=%v", drawStrength(random, b.model.ElectionTimeout))
				}
				b.add(op)
				begin += time.Duration(random.Int63n(int64(lasts))).Truncate(10 * time.Millisecond)
			}
			left -= cmp.Or(max(0, b.phaseEnd()-idle), actionTime)
		}
	}
	return b.steps
}

func (b *builder) phaseEnd() (end time.Duration) {
	for _, op := range b.phase {
		end = max(end, op.timing(b.model.ElectionTimeout).end())
	}
	return end
}
