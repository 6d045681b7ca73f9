package faults

import (
	"slices"
	"strings"
	"testing"
	"time"

	"rusd/e2e/step"
)

const testSeeds = 200

func TestSeedsAreRepeatableCanBeReplayedAndUseEveryKind(t *testing.T) {
	x, used := Syntax{Defaults: "tls=peers"}, map[*Kind]bool{}
	for _, generate := range []func(seed int64) Scenario{
		func(seed int64) Scenario { return x.FaultOrPair(seed, nil) },
		func(seed int64) Scenario { return x.Actions(seed, 12, nil, []*Kind{rollBackDisk}) },
		func(seed int64) Scenario {
			return x.Actions(seed, 4, x.KindsNamed("pause,delete-wal"), []*Kind{rollBackDisk})
		},
		func(seed int64) Scenario {
			return x.Rounds(seed, "members=3", []string{"replace", "slow-wal", "fail-wal; delay all"}, 2, time.Second)
		},
	} {
		for seed := int64(-1); seed < testSeeds; seed++ {
			s := generate(seed)
			if again := generate(seed); again.String() != s.String() {
				t.Fatalf("seed %d gives %q and then %q", seed, s, again)
			}
			s = append(s, s.Recovery()...)
			if parsed, err := x.Parse(s.String()); err != nil || parsed.String() != s.String() || *parsed.Model() != *s.Model() || !s.Model().AllHealthy() {
				t.Fatalf("%q is read as %q (%v), and ends as %+v", s, parsed, err, s.Model())
			}
			for _, op := range s {
				used[op.kind] = true
			}
		}
	}
	for _, kind := range Kinds {
		if used[kind] == (kind == rollBackDisk) {
			t.Errorf("%s: used is %t", kind.name, used[kind])
		}
	}
}

func TestTimedFaultsSpanTheirRanges(t *testing.T) {
	var strengths, lengths []float64
	seen := map[string]bool{}
	for seed := range int64(testSeeds) {
		s := Syntax{}.FaultOrPair(seed, Syntax{}.KindsNamed("slow-fsync"))
		timeout := s.Model().ElectionTimeout
		strengths = append(strengths, float64(s[1].duration("strength"))/float64(timeout))
		lengths = append(lengths, s[1].timing(timeout).end().Seconds())
		for _, word := range strings.FieldsFunc(s.String(), func(r rune) bool { return strings.ContainsRune(" ,;", r) }) {
			seen[word] = true
		}
	}
	if least, most := slices.Min(strengths), slices.Max(strengths); least < weakest || least > 2*weakest || most < strongest-1 || most > strongest {
		t.Errorf("the strengths are from %v to %v election timeouts", least, most)
	}
	if longest := slices.Max(lengths); longest < 80 || longest > longestFault.Seconds() {
		t.Errorf("the longest fault takes %v s", longest)
	}
	for _, word := range strings.Fields("m1 m3 leader follower all times=2 members=5 auth=true tls=all one-endpoint grpcio json balancer proxy") {
		if !seen[word] {
			t.Errorf("no seed has %s", word)
		}
	}
}

func TestParseRejectsInvalidScenarios(t *testing.T) {
	for want, texts := range map[string][]string{
		"no fault or action":  {"earthquake"},
		"unknown option":      {"size=3", "stop m1 gently=yes", "pause strength=1s", "delete-wal times=2"},
		"must match":          {"members=2", "stop m1 stop=hup", "pause for=-1s", "pause times=0", "clients=perl"},
		"nor a target":        {"stop m9", "stop leader", "delete-wal all", "cluster; cluster"},
		"needs a member":      {"stop"},
		"no such member":      {"pause m4"},
		"needs for=":          {"pause after=1h"},
		"several members":     {"drop-links", "pause follower"},
		"all members healthy": {"fill m1; pause"},
		"auth=false":          {"auth=true; enable-auth"},
		"the only fault":      {"members=3; roll-back m1", "members=3; roll-back m2; pause m3"},
		"both change":         {"slow-fsync; hang-fsync", "members=3; fail-dns m1; silent-dns m2", "members=3; pause leader; absence m2"},
		"can replace":         {"members=3; delete-wal m1; flip-wal-bit m2"},
		"not allowed": {
			"election-timeout=10ms", "pause=0s", "remove m1", "downgrade", "add m2; add m3", "fill m1; swap m1", "add m2; failing-txn m2",
			"delete-wal; restart m1", "servers=rusd,rusd; upgrade m1; upgrade m1", "members=3; stop m1; remove m2",
			"version=3.7 max-learners=2; add m2; add m3; restart m1", "servers=rusd,rusd,etcd; restore m1 when=running",
			"version=3.6 max-learners=2; add m2; add m3; promote m2; downgrade",
		},
	} {
		for _, text := range texts {
			if _, err := (Syntax{}).Parse(text); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: want an error with %q, got %v", text, want, err)
			}
		}
	}
}

func TestModelExpectsWritesFromAHealthyQuorum(t *testing.T) {
	for text, want := range map[string]bool{
		"fill m1":                               false,
		"fill m1; free m1":                      true,
		"add m2; fill m2":                       true,
		"members=3; fill m1; stop m1":           true,
		"members=3; stop m2; fill m1":           false,
		"members=3; stop m2; fill m1; start m2": true,
	} {
		if got := step.Get(Syntax{}.Parse(text)).Model().HasHealthyQuorum(); got != want {
			t.Errorf("after %q: HasHealthyQuorum is %t", text, got)
		}
	}
}
