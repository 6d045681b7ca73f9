//go:build linux

package main

import (
	"cmp"
	"path"
	"regexp"
	"slices"
)

// timedTests assert a latency or a rate, so that other tests on the same CPUs can fail them. They run once, alone, after
// all the others.
var timedTests = []*regexp.Regexp{
	// A watch response may be 150 ms late, beside readers that use all the CPU they get.
	regexp.MustCompile(`^TestWatchDelayFor`),
	// A fixed number of calls within a time limit.
	regexp.MustCompile(`^TestCtlV3AuthCertCNWithWithConcurrentOperation$`),
	regexp.MustCompile(`^TestEtcdHealthyWithTinySnapshotCatchupEntries$`),
	// The leader must compact its log before a member has restarted. rusd first writes a checkpoint, at a low priority.
	regexp.MustCompile(`^TestMixVersionsSnapshotByMockingPartition$`),
	// Each case has 10 s to start a cluster, and etcdctl more than 20 times.
	regexp.MustCompile(`^TestKVGet$`),
	// 15 s for dozens of etcdctl calls, whose passwords the server hashes one by one.
	regexp.MustCompile(`^TestCtlV3Auth(FromKey|Prefix)Perm$`),
	// 100 or more curl processes have 3 s to open their streams.
	regexp.MustCompile(`^Test(V3Curl|CurlV3)_MaxStreams.*_(Medium|Large)$`),
	// etcdctl has 200 ms to start and install its signal handler.
	regexp.MustCompile(`^TestCtlV3(Elect|Lock)$`),
	// The test closes the backup command's terminal when that exits, and fails unless it has read all output by then.
	regexp.MustCompile(`^TestUtlCtlV2Backup$`),
	// Since 3.6 the test signals etcdctl without waiting for it, and expects its watch to have ended once curl has started.
	regexp.MustCompile(`^TestV3Metrics(Secure|Insecure)$`),
	// Its case "corrupt" has 20 s for four starts of a member and eleven of etcdctl, which each take a second on busy CPUs.
	regexp.MustCompile(`^TestHTTPLivezReadyzHandler$`),
}

// longestFirst orders tests by their seconds in the ledger, so that no long one runs alone at the end of a parallel run.
func longestFirst(names []string, seconds map[string]float64) {
	slices.SortStableFunc(names, func(a, b string) int { return cmp.Compare(seconds[b], seconds[a]) })
}

// splitTimed returns the tests that may share the machine, and those that need it for themselves.
func splitTimed(names []string) (shared, timed []string) {
	for _, name := range names {
		if slices.ContainsFunc(timedTests, func(rule *regexp.Regexp) bool { return rule.MatchString(path.Base(name)) }) {
			timed = append(timed, name)
		} else {
			shared = append(shared, name)
		}
	}
	return shared, timed
}
