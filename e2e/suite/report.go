//go:build linux

package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"sort"
	"strings"
	"time"

	"rusd/e2e/step"
)

type tierReport struct {
	Tier    int     `json:"tier"`
	Name    string  `json:"name"`
	Regex   string  `json:"regex"`
	Tests   int     `json:"tests"`
	Run     int     `json:"run"`
	Passed  int     `json:"passed"`
	Failed  int     `json:"failed"`
	Skipped int     `json:"skipped"`
	Seconds float64 `json:"seconds"`
}

type report struct {
	Against  string            `json:"against"`
	Commit   string            `json:"commit"`
	Versions map[string]string `json:"versions"`
	Started  string            `json:"started"`
	Seconds  float64           `json:"seconds"`
	Repeat   int               `json:"repeat"`
	Passed   int               `json:"passed"`
	Failed   int               `json:"failed"`
	Skipped  int               `json:"skipped"`
	Lost     []string          `json:"lost"`
	Gained   []string          `json:"gained"`
	Tiers    []tierReport      `json:"tiers"`
	Tests    []result          `json:"tests"`
	// Apart has the tests that etcd fails or skips in the --baseline. They are in none of the counts.
	Apart []result `json:"apart,omitempty"`
}

func newReport(o options, s *suite, started time.Time, results []result) *report {
	r := &report{
		Against:  o.against,
		Commit:   commit(o.root),
		Versions: s.versions,
		Started:  started.UTC().Format(time.RFC3339),
		Seconds:  time.Since(started).Round(100 * time.Millisecond).Seconds(),
		Repeat:   o.repeat,
		Lost:     []string{},
		Gained:   []string{},
		Tests:    results,
	}
	r.Passed, r.Failed, r.Skipped, _ = tally(results, regexp.MustCompile("."))
	for _, n := range o.tiers {
		if len(r.Tiers) > 0 && r.Tiers[len(r.Tiers)-1].Tier == n {
			continue
		}
		t := o.suite.tiers[n-1]
		tr := tierReport{Tier: n, Name: t.Name, Regex: t.Regex, Tests: t.Count}
		tr.Passed, tr.Failed, tr.Skipped, tr.Seconds = tally(results, regexp.MustCompile(t.Regex))
		tr.Run = tr.Passed + tr.Failed + tr.Skipped
		r.Tiers = append(r.Tiers, tr)
	}
	return r
}

func tally(results []result, re *regexp.Regexp) (passed, failed, skipped int, seconds float64) {
	for _, r := range results {
		if !re.MatchString(r.Test) {
			continue
		}
		seconds += r.Seconds
		switch r.Result {
		case pass:
			passed++
		case skip:
			skipped++
		default:
			failed++
		}
	}
	return passed, failed, skipped, float64(int(seconds*10+0.5)) / 10
}

// A ledger has the tests that must pass, and the seconds that each took real etcd on two cores: only weights for
// the time left.
type ledger struct {
	// remarks are the lines at the top, which say why a test is not there.
	remarks string
	seconds map[string]float64
}

const ledgerHeader = "test\tresult\tseconds\n"

func ledgerPath(o options) string {
	if o.suite.minor == first {
		return filepath.Join(o.e2e, "ledger.tsv")
	}
	return filepath.Join(o.e2e, "ledger-"+o.suite.minor+".tsv")
}

func readLedger(o options) ledger {
	path := ledgerPath(o)
	text := string(step.Get(os.ReadFile(path)))
	remarks, lines, ok := strings.Cut(text, ledgerHeader)
	if !ok {
		step.Failf("%s: there must be a line %q", path, ledgerHeader)
	}
	must := ledger{remarks, map[string]float64{}}
	for _, line := range strings.FieldsFunc(lines, func(r rune) bool { return r == '\n' }) {
		var name string
		var seconds float64
		if _, err := fmt.Sscanf(line, "%s\tPASS\t%g", &name, &seconds); err != nil {
			step.Failf("%s: want a test, PASS and seconds, with tabs between them: %q", path, line)
		}
		must.seconds[name] = seconds
	}
	return must
}

func writeLedger(o options, must ledger) {
	var lines []string
	for name, seconds := range must.seconds {
		lines = append(lines, fmt.Sprintf("%s\tPASS\t%.1f\n", name, seconds))
	}
	sort.Strings(lines)
	replaceFile(ledgerPath(o), []byte(must.remarks+ledgerHeader+strings.Join(lines, "")))
}

// replaceFile leaves either the old or the new content, never half of it.
func replaceFile(path string, data []byte) {
	step.Must(os.WriteFile(path+".new", data, 0o644))
	step.Must(os.Rename(path+".new", path))
}

// finish compares with the ledger, writes the report and says in the exit code how it went.
func finish(o options, r *report, stopped bool) int {
	if (o.against == "rusd" || o.updateLedger) && !o.proxy {
		must := readLedger(o)
		for _, t := range r.Tests {
			_, known := must.seconds[t.Test]
			switch {
			// The upgrade tests skip without an older etcd, which only the first suite cannot build.
			case known && t.Result == skip && o.lastRelease == "" && o.suite.minor == first:
			case known && t.Result != pass:
				r.Lost = append(r.Lost, t.Test)
			case !known && t.Result == pass:
				r.Gained = append(r.Gained, t.Test)
				must.seconds[t.Test] = t.Seconds / float64(o.repeat)
			}
		}
		if o.updateLedger && len(r.Gained) > 0 {
			writeLedger(o, must)
		}
	}
	data := step.Get(json.MarshalIndent(r, "", "  "))
	step.Must(os.MkdirAll(filepath.Dir(o.report), 0o755))
	replaceFile(o.report, append(data, '\n'))
	if o.readme && !stopped {
		updateReadme(o, r)
	}

	fmt.Println()
	for _, t := range r.Tiers {
		fmt.Printf("tier %d: %d of %d passed, %d failed, %d skipped in %.0fs (%s)\n", t.Tier, t.Passed, t.Run, t.Failed, t.Skipped, t.Seconds, t.Name)
	}
	fmt.Printf("report: %s\nlogs:   %s\n", o.report, filepath.Join(o.out(), "logs"))
	for _, t := range r.Apart {
		fmt.Printf("counted apart, since etcd does not pass it: %s (%s: %s)\n", t.Test, o.against, t.Result)
	}
	for _, name := range r.Lost {
		fmt.Printf("LOST: %s passed before and must pass\n", name)
	}
	if len(r.Gained) > 0 {
		if o.updateLedger {
			fmt.Printf("%d newly passing tests are in the ledger now\n", len(r.Gained))
		} else {
			fmt.Printf("%d tests pass that the ledger does not have yet (--update-ledger adds them)\n", len(r.Gained))
		}
	}
	fmt.Printf("%s: %d passed, %d failed, %d skipped in %.0fs\n", o.against, r.Passed, r.Failed, r.Skipped, r.Seconds)
	switch {
	case stopped:
		fmt.Println("stopped before the end")
		return 130
	case len(r.Lost) > 0, r.Failed > 0 && (o.strict || o.against == "etcd"):
		return 1
	}
	return 0
}

const readmeBegin, readmeEnd = "<!-- tiers:begin (written by make release-check, or scripts/etcd-e2e-compat.sh --readme) -->", "<!-- tiers:end -->"

func updateReadme(o options, r *report) {
	path := filepath.Join(o.root, "README.md")
	data := step.Get(os.ReadFile(path))
	head, rest, ok := strings.Cut(string(data), readmeBegin)
	old, tail, ok2 := strings.Cut(rest, readmeEnd)
	if !ok || !ok2 {
		step.Failf("README.md has no tiers block")
	}
	// Tiers that were not run this time keep the numbers of their last run.
	rows := map[string]string{}
	for _, line := range strings.Split(old, "\n") {
		if f := strings.Split(line, "|"); len(f) > 3 {
			rows[strings.TrimSpace(f[1])] = line
		}
	}
	for _, t := range r.Tiers {
		if t.Run == t.Tests {
			rows[fmt.Sprint(t.Tier)] = fmt.Sprintf("| %d | %s | %d | %d | %d | %d | %.0f | %s |", t.Tier, t.Name, t.Tests, t.Passed, t.Failed, t.Skipped, t.Seconds, shortCommit(r.Commit))
		}
	}
	text := readmeBegin + "\n| Tier | What | Tests | Passed | Failed | Skipped | Seconds | Commit |\n|---|---|---|---|---|---|---|---|\n"
	for _, t := range o.suite.tiers {
		row := rows[fmt.Sprint(t.Number)]
		if row == "" {
			row = fmt.Sprintf("| %d | %s | %d | – | – | – | – | not run yet |", t.Number, t.Name, t.Count)
		}
		text += row + "\n"
	}
	replaceFile(path, []byte(head+text+readmeEnd+tail))
}

func shortCommit(id string) string {
	hash, rest, dirty := strings.Cut(id, "+")
	if len(hash) > 10 {
		hash = hash[:10]
	}
	if dirty {
		return hash + "+" + rest
	}
	return hash
}
