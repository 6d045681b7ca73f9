package main

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

const commitAll = "git add -A && git -c user.name=test -c user.email=test@example.com commit -q --allow-empty -m test"

var build = check{name: "build", script: `echo built >>"$PROGRAM"`}

func shell(t *testing.T, dir, script string) string {
	t.Helper()
	command := exec.Command("bash", "-ec", script)
	command.Dir = dir
	output, err := command.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, output)
	}
	return string(output)
}

// repository has the real pages, so that the tests notice a missing block.
func repository(t *testing.T) string {
	root := t.TempDir()
	shell(t, "../..", "cp --parents README.md docs/testing.md .gitignore "+root)
	shell(t, root, "git init -q && "+commitAll)
	return root
}

func play(t *testing.T, ctx context.Context, root string, all []check, wantPending ...string) *runner {
	t.Helper()
	r := newRunner(root)
	r.runAll(ctx, all)
	if pending := r.record.pending(all); !slices.Equal(pending, wantPending) {
		t.Fatalf("pending are %v, want %v", pending, wantPending)
	}
	return r
}

func TestRunResumesAndRemembersFailures(t *testing.T) {
	root, ctx := repository(t), context.Background()
	all := []check{build, {name: "flaky", script: `test -e "$OUT/later"`}, {name: "later", script: `mkdir "$OUT/later"`}}
	r := play(t, ctx, root, all, "flaky")
	if step.Try(func() { publish(root, &r.record, all) }) == nil {
		t.Error("an incomplete result was published")
	}
	r = play(t, ctx, root, all)
	if r.record.Checks["flaky"].Failures != 1 || shell(t, r.out, "cat rusd") != "built\n" {
		t.Errorf("%+v", r.record)
	}
}

func TestResultsHoldForOneCommitAndOneProgram(t *testing.T) {
	for _, change := range []string{commitAll, "echo other | tee e2e/out/release/*/rusd"} {
		root := repository(t)
		play(t, context.Background(), root, []check{build})
		shell(t, root, change)
		if kept := newRunner(root).record.Checks; len(kept) > 0 {
			t.Errorf("after %q: %v", change, kept)
		}
		shell(t, root, "echo >>README.md")
		if step.Try(func() { newRunner(root) }) == nil {
			t.Error("changed files were accepted")
		}
	}
}

func TestNothingRunsAfterAFailedBuild(t *testing.T) {
	play(t, context.Background(), repository(t), []check{{name: "build", script: "false\ntrue"}, {name: "next", script: "true"}}, "build", "next")
}

func TestAStoppedCheckIsNoFailure(t *testing.T) {
	root, started := repository(t), filepath.Join(t.TempDir(), "started")
	ctx, stop := context.WithCancel(context.Background())
	go func() {
		defer stop()
		harness.Poll(time.Minute, func() error { return os.Remove(started) })
	}()
	play(t, ctx, root, []check{build, {name: "long", script: "touch " + started + "; sleep 100"}}, "long")
	if kept := newRunner(root).record.Checks; len(kept) != 1 {
		t.Errorf("%v", kept)
	}
}

func TestPublishWritesBothTables(t *testing.T) {
	const report = `{"versions": {"suite": "3.5.17"}, "passed": 5, "apart": [{"test": "A"}],
		"tiers": [{"tier": 1, "name": "smoke", "tests": 3, "run": 2, "passed": 2}, {"tier": 2}]}`
	root := repository(t)
	all := []check{build, {name: "suite", suite: "3.5", script: "echo '" + report + `' >"$OUT/suite.json"`}}
	r := play(t, context.Background(), root, all)
	publish(root, &r.record, all)
	pages := shell(t, root, "cat README.md docs/testing.md docs/release.json")
	for _, want := range []string{"| **3.5.17** | 6 | 5 | 5 |\n| Tier 1: smoke | 3 | 2 | 2 |\n<!-- tiers:end", "| `suite` |", r.record.Commit} {
		if !strings.Contains(pages, want) {
			t.Errorf("the pages lack %q", want)
		}
	}
}

func TestPartsHaveEveryCheckOnce(t *testing.T) {
	runs := map[string]int{}
	for _, part := range []string{"1/3", "2/3", "3/3"} {
		selected := partOf(checks, part)
		for i, c := range selected[1:] {
			runs[c.name]++
			if c.suite != "" && selected[i].name != "baseline-"+c.suite {
				t.Errorf("part %s has %s without its baseline", part, c.name)
			}
		}
	}
	for _, c := range checks[1:] {
		if runs[c.name] != 1 {
			t.Errorf("%s runs %d times", c.name, runs[c.name])
		}
	}
	for _, part := range []string{"", "0/3", "4/3", "1/0", "1/3x"} {
		if step.Try(func() { partOf(checks, part) }) == nil {
			t.Errorf("%q was accepted", part)
		}
	}
}
