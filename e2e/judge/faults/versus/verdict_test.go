package versus

import (
	"strings"
	"testing"
)

func runWith(etcd, rusd counts) run { return run{outcome{Counts: etcd}, outcome{Counts: rusd}} }

func TestJudge(t *testing.T) {
	even := runWith(counts{failedCalls: 100}, counts{failedCalls: 130})
	manyFailed := runWith(counts{failedCalls: 2}, counts{failedCalls: 60})
	longGap := runWith(counts{longestWriteGap: 1}, counts{longestWriteGap: 5})
	noBackups := runWith(nil, counts{failedBackups: 12})
	aborted := run{etcd: outcome{Aborted: "no port"}, rusd: outcome{Counts: counts{failedCalls: 60}}}
	stuck := runWith(nil, counts{failedToRecover: 1})
	overloaded := func(r run) run {
		r.rusd.SchedulingDelay = overloadDelay
		return r
	}
	const passes, repeats = "passes", "repeats"
	for _, test := range []struct {
		name, schedule string
		runs           []run
		want           string
	}{
		{"no run yet", "", nil, repeats},
		{"similar counts", "", []run{even}, passes},
		{"etcd's wrong result", "", []run{runWith(counts{lostWrites: 1}, nil)}, passes},
		{"one wrong result", "", []run{runWith(counts{lostWrites: 9}, counts{lostWrites: 1})}, string(lostWrites)},
		{"wrong result in a repeat", "", []run{longGap, runWith(nil, counts{staleReads: 1})}, string(staleReads)},
		{"worse once", "", []run{manyFailed}, repeats},
		{"worse twice", "", []run{manyFailed, manyFailed}, repeats},
		{"worse three times", "", []run{manyFailed, manyFailed, manyFailed}, "Failed calls: etcd / rusd, 2 / 60, 2 / 60, 2 / 60"},
		{"worse, then not", "", []run{manyFailed, manyFailed, even}, passes},
		{"worse in different counts", "", []run{manyFailed, longGap}, passes},
		{"gap within a long election timeout", "election-timeout=3s", []run{longGap}, passes},
		{"quorum needs deleted files", "delete-wal m1; absence m2", []run{manyFailed}, passes},
		{"quorum without the deleted files", "delete-wal m1", []run{manyFailed}, repeats},
		{"backups of the only, corrupt store", "members=1; flip-database-bit", []run{noBackups}, passes},
		{"backups beside a corrupt store", "flip-database-bit", []run{noBackups}, repeats},
		{"aborted", "", []run{aborted}, repeats},
		{"aborted runs confirm nothing", "", []run{aborted, manyFailed, manyFailed}, repeats},
		{"aborted, then played", "", []run{aborted, even}, passes},
		{"always aborted", "", []run{aborted, aborted, aborted}, "No verdict: etcd: no port"},
		{"failure to recover", "", []run{stuck}, string(failedToRecover)},
		{"failure to recover under overload", "", []run{overloaded(stuck)}, repeats},
		{"wrong result under overload", "", []run{overloaded(runWith(nil, counts{lostWrites: 1}))}, string(lostWrites)},
		{"more late leases of more", "", []run{runWith(counts{lateLeases: 20, allLeases: 25}, counts{lateLeases: 45, allLeases: 60})}, passes},
		{"more late leases of as many", "", []run{runWith(counts{lateLeases: 20, allLeases: 60}, counts{lateLeases: 45, allLeases: 60})}, repeats},
	} {
		failures, needsRun := judge(mustParse(t, test.schedule), test.runs)
		got := strings.Join(failures, "\n")
		if needsRun {
			got = repeats + got
		} else if got == "" {
			got = passes
		}
		if !strings.HasPrefix(got, test.want) || len(failures) > 1 {
			t.Errorf("%s: want %q, got %q", test.name, test.want, got)
		}
	}
}

func TestSummaryAddsCountsAndKeepsTheLongestDuration(t *testing.T) {
	total := summary{}
	total.add(mustParse(t, "full-disk"), runWith(counts{failedCalls: 1, longestWriteGap: 2.5}, counts{failedCalls: 2}))
	total.add(mustParse(t, "pause; full-disk"), runWith(counts{failedCalls: 10, longestWriteGap: 1}, counts{longestWriteGap: 3}))
	for _, row := range []string{
		"| etcd / rusd | Disk | Pairs | All |\n",
		"| Schedules | 1 | 1 | 2 |\n",
		"| Failed calls | 1 / 2 | 10 / 0 | 11 / 2 |\n",
		"| Longest gap between writes, s | 2.5 / 0.0 | 1.0 / 3.0 | 2.5 / 3.0 |\n",
	} {
		if !strings.Contains(total.String(), row) {
			t.Errorf("no row %q in\n%v", row, total)
		}
	}
}
