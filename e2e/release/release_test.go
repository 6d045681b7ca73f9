package main

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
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
	r := newRunner(root, all)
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
	if step.Try(func() { r.publishComplete(all) }) == nil {
		t.Error("an incomplete result was published")
	}
	r = play(t, ctx, root, all)
	if r.record.Checks["flaky"].Failures != 1 || shell(t, r.out, "cat rusd") != "built\n" {
		t.Errorf("%+v", r.record)
	}
}

func TestResultsHoldForOneServerAndOneProgram(t *testing.T) {
	for _, change := range []string{"touch unlisted && " + commitAll, "echo other | tee e2e/out/release/*/rusd"} {
		root := repository(t)
		play(t, context.Background(), root, []check{build})
		shell(t, root, change)
		if kept := newRunner(root, []check{build}).record.Checks; len(kept) > 0 {
			t.Errorf("after %q: %v", change, kept)
		}
		shell(t, root, "echo >>README.md")
		if step.Try(func() { newRunner(root, []check{build}) }) == nil {
			t.Error("changed files were accepted")
		}
	}
}

func TestAChangedTestRepeatsOnlyItsCheck(t *testing.T) {
	root := repository(t)
	all := []check{build, {name: "a", files: []string{"a/"}}, {name: "b", files: []string{"*.go"}}, {name: "lint", readsAllFiles: true}}
	for _, c := range []struct{ change, pending string }{
		{"echo >>README.md", ""}, {"mkdir a && touch a/test", "a lint"}, {"touch a/b.go", "a b lint"}, {"touch main.rs", "build a b lint"},
	} {
		play(t, context.Background(), root, all).publish(all)
		shell(t, root, c.change+" && "+commitAll)
		if pending := strings.Join(newRunner(root, all).record.pending(all), " "); pending != c.pending {
			t.Errorf("after %q, pending are %q, want %q", c.change, pending, c.pending)
		}
	}
}

// A check would otherwise keep its result although a package that it imports has changed.
func TestChecksListThePackagesThatTheyImport(t *testing.T) {
	packages := shell(t, "..", `go list -f '{{.ImportPath}} {{join .Deps " "}}' ./judge/... ./robustness/... ./bench/... ./suite/...`)
	for _, line := range strings.Split(strings.TrimSpace(packages), "\n") {
		var files []string
		for _, name := range strings.Fields(line) {
			if dir, isOurs := strings.CutPrefix(name, "rusd/"); isOurs {
				files = append(files, dir+"/file.go")
			}
		}
		// With an empty module cache, go also reports its downloads.
		if len(files) == 0 {
			continue
		}
		for _, c := range checks {
			for _, imported := range files[1:] {
				if c.lists(files[0]) && !c.lists(imported) && !isShared(imported, checks) {
					t.Errorf("%s lists %s, but not %s", c.name, files[0], imported)
				}
			}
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
	if kept := newRunner(root, []check{build}).record.Checks; len(kept) != 1 {
		t.Errorf("%v", kept)
	}
}

func TestPublishWritesBothTables(t *testing.T) {
	const report = `{"versions": {"suite": "3.5.17"}, "passed": 5, "apart": [{"test": "A"}],
		"tiers": [{"tier": 1, "name": "smoke", "tests": 3, "run": 2, "passed": 2}, {"tier": 2}]}`
	root := repository(t)
	all := []check{build, {name: "suite", suite: "3.5", script: "echo '" + report + `' >"$OUT/suite.json"`}}
	r := play(t, context.Background(), root, all)
	r.publishComplete(all)
	pages := shell(t, root, "cat README.md docs/testing.md docs/release.json")
	for _, want := range []string{"| **3.5.17** | 6 | 5 | 5 |\n| Tier 1: smoke | 3 | 2 | 2 |\n| Tier 2: these and all others | 6 | 5 | 5 |\n",
		"All 2 checks of", "All 2 checks have passed on", r.record.Commit} {
		if !strings.Contains(pages, want) {
			t.Errorf("the pages lack %q", want)
		}
	}
}

func requirePages(t *testing.T, root string, wanted ...string) {
	t.Helper()
	pages := shell(t, root, "cat README.md docs/testing.md")
	for _, want := range wanted {
		if !strings.Contains(pages, want) {
			t.Errorf("the pages lack %q", want)
		}
	}
}

func TestPartialResultShowsWhatFailedAndWhatDidNotRun(t *testing.T) {
	const report = `{"versions": {"suite": "3.6.17"}, "passed": 4, "failed": 1}`
	root := repository(t)
	all := []check{build, {name: "old", suite: "3.6", script: "echo '" + report + `' >"$OUT/old.json"; false`}, {name: "new", suite: "3.7"}}
	play(t, context.Background(), root, all[:2], "old").publish(all)
	requirePages(t, root, "| **3.6.17** | 5 | 5 | 4 |\n| **3.7** | | | not run |", "1 of the 3 checks of", "**Failed:** `old`.",
		"Not run on that commit: `new`.", "Failed: `old`.")
}

func TestTheLastSuiteTableStaysUntilASuiteHasRunOnTheNewServer(t *testing.T) {
	const report = `{"versions": {"suite": "3.6.17"}, "passed": 4}`
	root, ctx := repository(t), context.Background()
	all := []check{build, {name: "suite", suite: "3.6", script: "echo '" + report + `' >"$OUT/suite.json"`}}
	older := play(t, ctx, root, all)
	older.publish(all)
	shell(t, root, "touch main.rs && "+commitAll)

	newer := play(t, ctx, root, all[:1])
	newer.publish(all)
	requirePages(t, root, "packaged build of `"+older.head[:10], "| **3.6.17** | 4 | 4 | 4 |",
		"1 of the 2 checks of [`make release-check`](docs/testing.md#releases) have passed on `"+newer.head[:10])
	shell(t, root, commitAll)
	play(t, ctx, root, all).publish(all)
	requirePages(t, root, "packaged build of `"+newer.head[:10])
}

func TestContinueOnAnotherMachineRunsOnlyWhatIsMissing(t *testing.T) {
	ctx, first, second := context.Background(), repository(t), t.TempDir()
	all := []check{
		{name: "build", script: `echo "$PWD" >"$PROGRAM"`},
		{name: "done", script: `touch "$OUT/done"`},
		{name: "baseline", baselineOf: "suite", script: `touch "$OUT/baseline.json"`},
		{name: "suite", suite: "3.7", script: `test -e "$OUT/baseline.json"; test "$PWD" = ` + second + `; echo {} >"$OUT/suite.json"`},
	}
	began := play(t, ctx, first, all, "suite")
	began.publish(all)
	shell(t, first, commitAll+" && git clone -q . "+second)

	r := continuingRunner(second, all)
	r.runAll(ctx, all)
	if _, err := os.Stat(filepath.Join(r.out, "done")); err == nil {
		t.Error("a check that had passed ran again")
	}
	if pending := continuingRunner(second, all).record.pending(all); len(pending) > 0 {
		t.Errorf("after a stop, %v would run again", pending)
	}
	r.publishComplete(all)
	requirePages(t, second, "All 4 checks have passed on `"+began.head[:10], "ran on 2 builds")
	if failures := r.record.Checks["suite"].Failures; failures != 1 {
		t.Errorf("the record has %d failed runs of the suite, and not 1", failures)
	}
}

func TestContinueFromSourceKeepsThePassesOfAnotherMachine(t *testing.T) {
	ctx, first, second := context.Background(), repository(t), t.TempDir()
	all := slices.Concat([]check{build, {name: "source", fromSource: true}}, suiteChecks("3.7"))
	all[2].script = `echo {} >"$OUT/baseline-3.7.json"`
	all[3].script = `test -s "$PROGRAM"; cp "$OUT/baseline-3.7.json" "$OUT/suite-3.7.json"`
	play(t, ctx, first, matching(all, regexp.MustCompile("baseline"))).publish(all)
	shell(t, first, commitAll+" && git clone -q . "+second)

	r := continuingRunner(second, all)
	r.runAll(ctx, matching(all, regexp.MustCompile("source")))
	r.publish(all)
	requirePages(t, second, "3 of the 4 checks", "Not run on that commit: `suite-3.7`.")

	// The suite still needs the program and the baseline's report on this machine.
	shell(t, second, commitAll)
	r = continuingRunner(second, all)
	r.runAll(ctx, all)
	r.publishComplete(all)
}

func TestContinueRejectsOtherChanges(t *testing.T) {
	for _, change := range []string{"touch main.rs", "touch docs/operations.md", "git mv .gitignore docs/benchmarks.md; rm -r e2e"} {
		root, all := repository(t), []check{build}
		play(t, context.Background(), root, all).publish(all)
		shell(t, root, change+" && "+commitAll)
		if err := step.Try(func() { continuingRunner(root, all) }); err == nil || !strings.Contains(err.Error(), "have changed") {
			t.Errorf("after %q: %v", change, err)
		}
	}
}

func TestPartsHaveEveryCheckOnce(t *testing.T) {
	runs := map[string]int{}
	for _, part := range []string{"1/3", "2/3", "3/3"} {
		selected := partOf(checks, part)
		for i, c := range selected[1:] {
			runs[c.name]++
			if c.suite != "" && selected[i].name != baselineName(c.suite) {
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

// Servers read ETCD_* variables as flags, and warn of those that they do not know.
func TestChecksInheritNoServerVariables(t *testing.T) {
	t.Setenv("ETCD_LAST_RELEASE", "etcd")
	play(t, context.Background(), repository(t), []check{build, {name: "clean", script: `test -z "${!ETCD_*}"`}})
}

func TestOnlyTheOldestSuiteGetsTheLastRelease(t *testing.T) {
	root := repository(t)
	shell(t, root, `mkdir scripts && cat >scripts/etcd-e2e-compat.sh <<'END'
printf '<%s>' "$@"
echo {} >"${@: -1}"
END
chmod +x scripts/* && `+commitAll)
	t.Setenv(lastReleaseVariable, "/old etcd")
	r := play(t, context.Background(), root, slices.Concat([]check{build}, suiteChecks("3.5"), suiteChecks("3.6")))
	if got := shell(t, r.out, `grep -l '<--last-release></old etcd>' *.log`); got != "baseline-3.5.log\nsuite-3.5.log\n" {
		t.Errorf("it was passed in %q", got)
	}
}

func TestWhichChecksAFileRepeats(t *testing.T) {
	for path, want := range map[string]string{
		"src/main.rs":                        "all",
		"src/grpcproxy/latest.rs":            "all",
		"e2e/harness/node.go":                "all",
		"packages/helm/values.yaml":          "all",
		"e2e/harness/calls_test.go":          "lint-and-test",
		"src/grpc/tests.rs":                  "lint-and-test minimum-rust",
		"crates/state/src/apply/tests/kv.rs": "lint-and-test minimum-rust fuzzing",
		"e2e/ledger-3.6.tsv":                 "lint-and-test baseline-3.6 suite-3.6",
		"packages/test/bare.py":              "lint-and-test readme",
		"packages/test/kubelet/guest.py":     "lint-and-test chart",
		"packages/test/machine.py":           "lint-and-test installs manual chart readme",
		"scripts/field.sh":                   "lint-and-test deployments",
	} {
		var names []string
		for _, c := range checks {
			if c.readsAllFiles || c.lists(path) {
				names = append(names, c.name)
			}
		}
		if isShared(path, checks) {
			names = []string{"all"}
		}
		if got := strings.Join(names, " "); got != want {
			t.Errorf("%s repeats %q, want %q", path, got, want)
		}
	}
}

func TestAVoidedPassIsNotPublishedAsAFailure(t *testing.T) {
	root, ctx := repository(t), context.Background()
	all := []check{build, {name: "second-try", files: []string{"test"}, script: `! mkdir "$OUT/tried"`}}
	play(t, ctx, root, all, "second-try")
	play(t, ctx, root, all)
	shell(t, root, "touch test && "+commitAll)
	newRunner(root, all).publish(all)
	requirePages(t, root, "Not run on that commit: `second-try`.")
}

func TestChecksFromSourceNeedNoPackages(t *testing.T) {
	t.Setenv("RUSD_BIN", "/another/rusd")
	root, ctx := repository(t), context.Background()
	all := []check{
		build,
		{name: "source-fails", fromSource: true, script: "false"},
		{name: "source-once", fromSource: true, script: `test -z "${RUSD_BIN-}"; mkdir "$OUT/once"`},
		{name: "packaged", script: `test -s "$RUSD_BIN"`},
	}
	if r := play(t, ctx, root, matching(all, regexp.MustCompile("source")), "source-fails"); r.programDigest() != "" {
		t.Error("the packages were built")
	}
	play(t, ctx, root, matching(all, regexp.MustCompile("once|packaged"))).publish(all)
	requirePages(t, root, "3 of the 4 checks", "etcd fails or skips.\n")
}

// A pattern that a rename has outdated leaves its file shared, so that a change to it repeats everything.
func TestEveryPatternNamesAFile(t *testing.T) {
	paths := strings.Fields(shell(t, "../..", `find . \( -path ./target -o -path ./.git -o -path ./e2e/out \) -prune -o -type f -printf '%P\n'`))
	for _, c := range checks {
		for _, pattern := range c.files {
			if !slices.ContainsFunc(paths, func(path string) bool { return matches(pattern, path) }) {
				t.Errorf("%s lists %s, which names no file", c.name, pattern)
			}
		}
	}
}
