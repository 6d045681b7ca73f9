package randomops

import (
	"slices"
	"strings"
	"testing"
	"time"
)

const (
	testSeeds  = 200
	testLength = 12
)

func mustParse(t *testing.T, text string) sequence {
	t.Helper()
	operations, err := parseSequence(text)
	if err != nil {
		t.Fatal(err)
	}
	return operations
}

func modelAfter(operations sequence) *model {
	var m model
	for _, op := range operations {
		m.apply(op)
	}
	return &m
}

func TestGenerateIsRepeatableAndItsTextParses(t *testing.T) {
	for seed := range int64(testSeeds) {
		text := generate(seed, testLength, nil).String()
		if again := generate(seed, testLength, nil).String(); again != text {
			t.Fatalf("seed %d gives %q and then %q", seed, text, again)
		}
		if parsed := mustParse(t, text); parsed.String() != text || len(parsed) != 1+testLength {
			t.Fatalf("%q is parsed as %q", text, parsed)
		}
	}
}

func TestGenerateUsesEveryKindButTheExcluded(t *testing.T) {
	used := map[*operationKind]bool{}
	for seed := range int64(testSeeds) {
		for _, op := range generate(seed, testLength, []*operationKind{rollBack}) {
			used[op.kind] = true
		}
	}
	for _, kind := range kinds {
		if used[kind] == (kind == rollBack) {
			t.Errorf("%s: used is %v", kind.name, used[kind])
		}
	}
}

func TestRecoveryEndsWithAHealthyCluster(t *testing.T) {
	for seed := range int64(testSeeds) {
		operations := generate(seed, testLength, nil)
		recovered := mustParse(t, append(operations, modelAfter(operations).recovery()...).String())
		if m := modelAfter(recovered); !m.allHealthy() || !m.hasHealthyQuorum() {
			t.Errorf("after %q: %+v", recovered, m)
		}
	}
}

func TestParseSequenceRejectsInvalidText(t *testing.T) {
	for text, want := range map[string]string{
		"":                                "empty",
		"cluster; reboot m1":              "unknown operation",
		"cluster; stop":                   "a member from m1",
		"cluster; stop m9":                "a member from m1",
		"cluster; stop m1 gently=yes":     "unknown option",
		"cluster; stop m1 stop=hup":       "one of term, kill",
		"stop m1":                         "not allowed",
		"cluster; cluster":                "not allowed",
		"cluster; remove m1":              "not allowed",
		"cluster; downgrade":              "not allowed",
		"cluster; add m2; add m3":         "not allowed",
		"cluster; fill m1; swap m1":       "not allowed",
		"cluster; add m2; failing-txn m2": "not allowed",
		"cluster servers=rusd,rusd; upgrade m1; upgrade m1":                         "not allowed",
		"cluster version=3.7 max-learners=2; add m2; add m3; restart m1":            "not allowed",
		"cluster servers=rusd,rusd,etcd; restore m1 when=running":                   "not allowed",
		"cluster servers=rusd,rusd,rusd; stop m1; remove m2":                        "not allowed",
		"cluster version=3.6 max-learners=2; add m2; add m3; promote m2; downgrade": "not allowed",
	} {
		if _, err := parseSequence(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

func TestModelExpectsWritesFromAHealthyQuorum(t *testing.T) {
	const three = "cluster servers=rusd,rusd,rusd; "
	for text, want := range map[string]bool{
		"cluster; fill m1":                              false,
		"cluster; fill m1; free m1":                     true,
		"cluster; add m2; fill m2":                      true,
		three + "fill m1":                               true,
		three + "fill m1; stop m1":                      true,
		three + "stop m1; stop m2":                      false,
		three + "stop m2; fill m1":                      false,
		three + "stop m2; fill m1; start m2":            true,
		three + "fill m1; fill m2; restart m1; free m2": true,
	} {
		if got := modelAfter(mustParse(t, text)).hasHealthyQuorum(); got != want {
			t.Errorf("after %q: hasHealthyQuorum is %v", text, got)
		}
	}
}

// failsAtSwapAfterPromotion stands for a server with a fault that takes three operations and one option. It has another
// fault, in compactions right after the start, that the shrinker must not drift to.
func failsAtSwapAfterPromotion(operations sequence) outcome {
	if len(operations) > 1 && operations[1].kind == compact {
		return outcome{Check: checkNoExit, Played: 2}
	}
	promoted := slices.IndexFunc(operations, func(op operation) bool { return op.kind == promoteMember })
	for i, op := range operations {
		if promoted >= 0 && i > promoted && op.kind == swapServer && op.option("stop") == "kill" {
			return outcome{Check: checkMembership, Played: i + 1}
		}
	}
	return outcome{Played: len(operations)}
}

func TestShrinkFindsTheShortestSequence(t *testing.T) {
	failing := mustParse(t, "cluster servers=rusd,rusd,rusd version=3.6; bulk-write; compact m2; add m4 server=etcd; crash-all; "+
		"copy m2; promote m4; fill m3; swap m1 stop=kill catch-up=5; free m3; restart m2")
	for _, jobs := range []int{1, 4} {
		s := &shrinker{play: failsAtSwapAfterPromotion, jobs: jobs, deadline: time.Now().Add(time.Minute)}
		shortest, result := s.shrink(failing, failsAtSwapAfterPromotion(failing))
		if want := "cluster; add m4; promote m4; swap m1 stop=kill"; shortest.String() != want || result.Check != checkMembership {
			t.Errorf("%d jobs: got %q (%s), want %q", jobs, shortest, result.Check, want)
		}
	}
}

func TestShrinkPlaysNothingAfterItsDeadline(t *testing.T) {
	failing := mustParse(t, "cluster; bulk-write; add m2; promote m2; swap m1 stop=kill; bulk-write")
	s := &shrinker{jobs: 1, deadline: time.Now(), play: func(operations sequence) outcome {
		t.Errorf("played %q", operations)
		return outcome{}
	}}
	if shortest, _ := s.shrink(failing, failsAtSwapAfterPromotion(failing)); len(shortest) != len(failing)-1 {
		t.Errorf("got %q, want the sequence up to the failing operation", shortest)
	}
}
