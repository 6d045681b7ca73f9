package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"rusd/e2e/step"
)

// check is one step of a release check.
type check struct {
	name string
	// script runs in bash, in the repository. $PROGRAM is the packaged server, $COMMIT its commit, and $OUT the directory
	// for results.
	script string
	// suite is the version of etcd whose suite the script runs on rusd, with its report in $OUT/NAME.json.
	suite string
	// baselineOf names the check that reads this one's report, $OUT/NAME.json, and so must run on the same machine.
	baselineOf string
	// benchmarks is set if the script leaves a benchmark page in $OUT/NAME.
	benchmarks bool
	// files are patterns of the files that concern only this check, and others that list them too. See inputs.go.
	files []string
	// readsAllFiles is set if it also depends on the files of all other checks.
	readsAllFiles bool
	// fromSource is set if it builds what it tests. It gets no $PROGRAM, and can run before the packages are built.
	fromSource bool
}

// with returns the check with these files.
func (c check) with(files ...string) check {
	c.files = files
	return c
}

// judged returns the patterns of some packages of e2e/judge.
func judged(packages string) (files []string) {
	for _, name := range strings.Fields(packages) {
		files = append(files, "e2e/judge/"+name+"/")
	}
	return files
}

// packageTests returns the patterns of some files in packages/test, and of those that all its tests use.
func packageTests(names string) (files []string) {
	for _, name := range strings.Fields("machine.py boot.sh " + names) {
		files = append(files, "packages/test/"+name)
	}
	return files
}

// The files that several checks share.
var (
	// Rust's unit tests, where they have files of their own. The server is built without them.
	crateTests  = []string{"crates/*/tests.rs", "crates/*_tests.rs", "crates/*/tests/"}
	rustTests   = slices.Concat(crateTests, []string{"src/*/tests.rs", "tests/"})
	faultFiles  = []string{"e2e/robustness/"}
	manualFiles = append(packageTests("operations.py manual.py kubeadm.py places.py"), "docs/operations/")
	shortFiles  = judged(`differential/randomcalls differential/locks differential/watch differential/permissions
		differential/jsongateway differential/v2api differential/http1 differential/ports operations/du operations/top
		operations/pprof operations/dashboard faults/badinput faults/kill faults/binaryswap`)
)

// buildCheck makes the packages, and takes $PROGRAM out of the tar archive.
var buildCheck = check{name: "packages", script: `rm -rf target/packages
scripts/setup.sh packages
tar -xzOf target/packages/rusd-v*.tar.gz --wildcards --no-wildcards-match-slash '*/etcd' >"$PROGRAM"
chmod +x "$PROGRAM"
"$PROGRAM" --version
scripts/etcd-e2e-compat.sh --build-only`}

// lastReleaseVariable passes --last-release to the scripts. It must not begin with ETCD_, since servers would read it.
const lastReleaseVariable = "LAST_RELEASE"

// suiteJobs is how many tests of etcd's suites run at once. They mostly wait, so that two cores can serve them.
const suiteJobs = 8

func baselineName(minor string) string { return "baseline-" + minor }

// suiteChecks run a suite on etcd, which may fail tests, and then require the rest of rusd.
func suiteChecks(minor string) []check {
	run := fmt.Sprintf("scripts/etcd-e2e-compat.sh --suite %s --jobs %d", minor, suiteJobs)
	ledger := "e2e/ledger-" + minor + ".tsv"
	// The newer suites build their previous release themselves.
	if minor == "3.5" {
		run += fmt.Sprintf(` --last-release "${%s:-}"`, lastReleaseVariable)
		ledger = "e2e/ledger.tsv"
	}
	// The baseline is repeated with its suite, which needs its report on the same machine.
	suiteFiles := []string{"e2e/suite/", ledger}
	onEtcd := fmt.Sprintf(`"$OUT/%s.json"`, baselineName(minor))
	name := "suite-" + minor
	return []check{
		{name: baselineName(minor), baselineOf: name, files: suiteFiles, script: fmt.Sprintf("%[1]s --against etcd --report %[2]s || (($? == 1))\ntest -s %[2]s", run, onEtcd)},
		{name: name, suite: minor, files: suiteFiles, script: fmt.Sprintf(`%s --binary "$PROGRAM" --baseline %s --report "$OUT/%s.json"`, run, onEtcd, name)},
	}
}

// benchmarkCheck measures some cases of the benchmark page beside etcd.
func benchmarkCheck(name, options string) check {
	files := append(judged("operations/kubernetes operations/history"), "e2e/bench/", "scripts/bench.sh")
	return check{name: name, benchmarks: true, files: files, script: fmt.Sprintf(`scripts/bench.sh --full %s --seconds 30 --kills 5 --page "$OUT/%s" \
  --binary "$PROGRAM" --commit "${COMMIT:0:10}" --build "make packages"`, options, name)}
}

// e2eCheck runs commands of e2e/judge with their default flags.
func e2eCheck(name string, commands ...string) check {
	return check{name: name, script: "make e2e-run NAME=" + strings.Join(commands, "\nmake e2e-run NAME=")}
}

// checks are in the order in which they run: the quick and fragile ones first, so that a fix voids little. The scripts
// and make targets find $PROGRAM in $RUSD_BIN or $RUSD.
var checks = slices.Concat([]check{
	buildCheck,
	{name: "lint-and-test", fromSource: true, readsAllFiles: true, script: "scripts/setup.sh verify\nmake test-ignored",
		files: []string{"*.md", "e2e/*_test.go", "e2e/docs/", "e2e/release/", "e2e/upstream/", ".ci/", ".github/"}},
	{name: "minimum-rust", fromSource: true, files: slices.Concat(rustTests, []string{"scripts/minimum-rust.sh"}), script: "make minimum-rust"},
	{name: "old-formats", files: []string{"tests/it/"}, script: `RUSD_IT_BINARY=$PROGRAM make it RUN=formats::
"$PROGRAM" history show --from testdata/history-1 --at latest 2>&1 | grep "revision 4"`},
	{name: "installs", files: packageTests("packages.py places.py dns.py"), script: "scripts/setup.sh installs"},
	{name: "manual", files: manualFiles, script: "scripts/setup.sh operations"},
	{name: "short-tests", files: shortFiles, script: "scripts/setup.sh e2e-short"},
	{name: "client-libraries", files: []string{"e2e/clients/"}, script: "scripts/setup.sh clients"},
	{name: "incidents", fromSource: true, files: judged("operations/incidents"), script: "make incidents"},
	{name: "memory-limit", files: judged("load/memory"), script: "make e2e-run NAME=memory"},
	{name: "crashes", files: judged("faults/kill faults/binaryswap operations/mixedcluster"), script: "make kill swap-test mixed"},
	{name: "deployments", files: []string{"e2e/field/", "scripts/field.sh"}, script: "make deploy-test"},
	{name: "patroni", files: []string{"e2e/patroni/", "scripts/patroni.sh"}, script: "scripts/setup.sh patroni"},
}, suiteChecks("3.5"), suiteChecks("3.6"), suiteChecks("3.7"), []check{
	{name: "linearizability", files: faultFiles, script: "scripts/setup.sh chaos"},
	{name: "corrupt-stores", fromSource: true, files: judged("faults/storerepair"), script: "make e2e-run NAME=heal"},
	{name: "simulation", fromSource: true, files: []string{"tests/sim/"}, script: "for first in 1 1000000 2000000 3000000 4000000; do make sim SEED=$first SEEDS=2000; done"},
	{name: "fuzzing", fromSource: true, files: crateTests, script: "make fuzz SECONDS=60"},
	{name: "versus-etcd", files: faultFiles, script: `scripts/setup.sh versus ARGS="--pairs --jobs 3 --verbose" && make versus SEEDS=200 ARGS=--verbose`},
	{name: "random-operations", files: faultFiles, script: `scripts/setup.sh random-ops SEEDS=200 ARGS="--jobs 8"`},
	{name: "power-cuts", files: append(judged("faults/powercut"), "e2e/torn/"), script: "scripts/setup.sh power-cut"},
	e2eCheck("damaged-files", "damage", "grown").with(judged("faults/filedamage differential/bboltfile")...),
	e2eCheck("migrations", "import", "check", "upgrade").with(judged("operations/takeover differential/upgradecheck operations/upgrade")...),
	e2eCheck("membership", "join", "behind", "discovery", "authority").with(judged("operations/join operations/catchup differential/discovery operations/carotation")...),
	e2eCheck("backups", "snapshot", "offline", "history").with(judged("operations/snapshot operations/offlinetools operations/history")...),
	e2eCheck("load", "crowd", "leases", "lease-writes", "shares", "watchload").with(judged("load/manyclients load/leases load/fairness load/watchload")...),
	e2eCheck("soak", "soak").with(judged("load/soak")...),
	e2eCheck("no-maintenance", "no-maintenance").with(judged("load/k8sload")...),
	{name: "kubernetes", files: append(judged("operations/kubernetes operations/history"), "e2e/k8sstorage/"), script: "make kubernetes kubernetes-storage"},
	{name: "chart", files: slices.Concat(manualFiles, packageTests("kubelet/ chart.sh test_chart.py parent-values.yaml")), script: `scripts/setup.sh chart
scripts/setup.sh kubelet PROGRAM="$PROGRAM"`},
	{name: "readme", fromSource: true, files: packageTests("bare.py"), script: "scripts/setup.sh readme-test"},
	benchmarkCheck("benchmarks", "--only-headlines --rounds 3"),
	benchmarkCheck("other-benchmarks", "--skip-headlines --rounds 1"),
})

// matching returns the checks whose names match, after the first check, which builds, if one of them needs that.
func matching(all []check, wanted *regexp.Regexp) []check {
	selected := slices.DeleteFunc(slices.Clone(all[1:]), func(c check) bool { return !wanted.MatchString(c.name) })
	if wanted.MatchString(all[0].name) || slices.ContainsFunc(selected, func(c check) bool { return !c.fromSource }) {
		return slices.Insert(selected, 0, all[0])
	}
	return selected
}

// partOf returns the first check, which builds, and the part "N/M" of the others. A suite stays with its baseline.
func partOf(all []check, part string) []check {
	var number, count int
	if _, err := fmt.Sscanf(part+"\n", "%d/%d\n", &number, &count); err != nil || number < 1 || number > count {
		step.Failf("--part %q: want N/M, with N from 1 to M", part)
	}
	selected, owner := []check{all[0]}, 0
	for _, c := range all[1:] {
		if c.suite == "" {
			owner = owner%count + 1
		}
		if owner == number {
			selected = append(selected, c)
		}
	}
	return selected
}
