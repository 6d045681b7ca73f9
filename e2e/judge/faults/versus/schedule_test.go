package versus

import (
	"reflect"
	"strings"
	"testing"
)

func mustParse(t *testing.T, text string) schedule {
	t.Helper()
	s, err := parseSchedule(text)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestGenerateIsRepeatableAndCanBeReplayed(t *testing.T) {
	for seed := int64(-5); seed < 500; seed++ {
		s := generate(seed, faultKinds)
		if again := generate(seed, faultKinds); again.String() != s.String() {
			t.Fatalf("seed %d gave %q, then %q", seed, s, again)
		}
		if parsed := mustParse(t, s.String()); !reflect.DeepEqual(parsed, s) {
			t.Fatalf("%q was read as %q", s, parsed)
		}
	}
}

func TestGenerateCoversEachKindAloneThenInAPair(t *testing.T) {
	for i, kind := range faultKinds {
		alone, paired := generate(int64(1+i), faultKinds), generate(int64(1+i+len(faultKinds)), faultKinds)
		if len(alone.faults) != 1 || alone.faults[0].faultKind != kind {
			t.Errorf("want %s alone, got %q", kind.name, alone)
		}
		if paired.faults[0].faultKind != kind || (len(paired.faults) == 2) == (kind.traits&scripted != 0) {
			t.Errorf("want %s in a pair unless it is scripted, got %q", kind.name, paired)
		}
	}
}

func TestGenerateVariesTheSettings(t *testing.T) {
	const seeds = 1000
	settings, withAuth := map[string]bool{}, 0
	for seed := int64(1); seed <= seeds; seed++ {
		s := generate(seed, faultKinds)
		text, _, _ := strings.Cut(s.String(), ";")
		settings[text] = true
		if s.auth {
			withAuth++
		}
	}
	if len(settings) != len(clusterSizes)*2*2 || withAuth < seeds*4/10 || withAuth > seeds*6/10 {
		t.Errorf("%d of %d seeds have authentication; the settings are %v", withAuth, seeds, settings)
	}
}

func TestGenerateKeepsToTheChosenKind(t *testing.T) {
	for _, kind := range faultKinds {
		for seed := int64(1); seed <= 4; seed++ {
			for _, f := range generate(seed, []*faultKind{kind}).faults {
				if f.faultKind != kind {
					t.Errorf("seed %d of %s has %v", seed, kind.name, f)
				}
			}
		}
	}
}

func TestParseScheduleFillsInDefaults(t *testing.T) {
	want := "members=3 election-timeout=1s auth=false; pause m1; full-disk m2 after=2s"
	if got := mustParse(t, "pause; full-disk m2 after=2s;").String(); got != want {
		t.Errorf("got %q", got)
	}
}

func TestParseScheduleRejectsInvalidSchedules(t *testing.T) {
	for text, want := range map[string]string{
		"members=2":                      "members must be",
		"members=many":                   "invalid syntax",
		"election-timeout=10ms":          "at least",
		"size=3":                         "no setting",
		"earthquake":                     "no fault",
		"pause leader":                   "neither a member",
		"pause m4":                       "no such member",
		"pause after=1h":                 "after must be",
		"members=1; drop-links":          "several members",
		"auth=true; enable-auth":         "auth=false",
		"roll-back m1":                   "at a follower",
		"roll-back m2; pause m3":         "the only fault",
		"slow-fsync m2; hang-fsync m2":   "both change the fsync",
		"fail-dns m1; silent-dns m2":     "both change the name servers",
		"delete-wal m1; flip-wal-bit m2": "more than the cluster can replace",
	} {
		if _, err := parseSchedule(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: want an error with %q, got %v", text, want, err)
		}
	}
}
