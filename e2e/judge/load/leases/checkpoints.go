package leases

import (
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// WritesCommand checks that a checkpoint costs by the leases that changed, not by those that exist.
var WritesCommand = harness.Command{
	Name:     "lease-writes",
	Help:     "a few of 500,000 leases change between checkpoints: few bytes are written, and etcd finds the right leases",
	Programs: []harness.Program{harness.Server, harness.Etcd},
	Run:      runWrites,
}

const (
	// snapshotCount is low, so that the puts that bring on a checkpoint add few bytes.
	snapshotCount     = 20
	changesPerRound   = 5
	longTTL           = 24 * time.Hour
	checkpointTimeout = 5 * time.Minute
)

func runWrites(f *harness.Flags) {
	count := f.Int("count", 500_000, "leases")
	rounds := f.Int("rounds", 5, fmt.Sprintf("rounds of %d grants, %[1]d revokes and one or two checkpoints", changesPerRound))
	limitKiB := f.Float64("max-kib", 1024, "the most that the median round may write to disk")
	f.Parse()
	changes := *rounds * changesPerRound
	if *rounds < 1 || *count < changes {
		step.Failf("--rounds must be positive, and --count at least %d times as large", changesPerRound)
	}
	n := harness.Single(harness.Opts{Bins: []string{f.Rusd}, Extra: []string{fmt.Sprintf("--snapshot-count=%d", snapshotCount)}})
	defer n.End()
	harness.GrantLeases([]*harness.Node{n}, *count, time.Now().Add(longTTL))
	live := map[int64]bool{}
	for id := 1; id <= *count; id++ {
		live[int64(id)] = true
	}
	checkpoint(n)

	var writtenKiB []float64
	for round := range *rounds {
		before, databaseBefore := n.NetWritten(), metric(n, "rusd_checkpoint_bytes_total")
		for i := range changesPerRound {
			// Each round's revokes are spread over the whole bucket.
			change := i**rounds + round
			revoked, granted := int64(1+change*(*count/changes)), int64(*count+1+change)
			n.AskAll(&pb.LeaseRevokeRequest{ID: revoked}, &pb.LeaseGrantRequest{ID: granted, TTL: int64(longTTL.Seconds())})
			delete(live, revoked)
			live[granted] = true
		}
		checkpoint(n)
		writtenKiB = append(writtenKiB, (n.NetWritten()-before)/1024)
		fmt.Printf("round %d: %.0f KiB written, of which %.0f KiB to the database file\n",
			round+1, writtenKiB[round], (metric(n, "rusd_checkpoint_bytes_total")-databaseBefore)/1024)
	}

	// etcd reads only the database file and the WAL after it.
	n.Kill()
	n.Bin = f.Etcd
	step.Must(n.Serve(time.Minute))
	found := step.Get(harness.Ask[*pb.LeaseLeasesResponse](n, &pb.LeaseLeasesRequest{})).Leases
	for _, lease := range found {
		if !live[lease.ID] {
			step.Failf("etcd finds lease %d, which was revoked", lease.ID)
		}
	}
	if len(found) != len(live) {
		step.Failf("etcd finds %d leases, want %d", len(found), len(live))
	}
	median := harness.Median(writtenKiB)
	summary := fmt.Sprintf("the median round, of %d changes among %d leases, writes %.0f KiB", 2*changesPerRound, *count, median)
	if median > *limitKiB {
		step.Failf("%s, more than %.0f", summary, *limitKiB)
	}
	fmt.Println(summary)
}

// checkpoint brings the database file up to what is applied now, and waits for the writes to end.
func checkpoint(n *harness.Node) {
	applied := step.Get(n.Status()).RaftAppliedIndex
	for range snapshotCount + 1 {
		step.Get(n.Put("filler", nil))
	}
	step.Must(harness.Eventually(checkpointTimeout, func() error {
		if index := uint64(metric(n, "rusd_checkpoint_index")); index < applied {
			return fmt.Errorf("the database file is at index %d, want %d", index, applied)
		}
		return nil
	}))
	harness.WaitForIdleDisk([]*harness.Node{n})
}

func metric(n *harness.Node, name string) float64 {
	value, known := n.Metric(name)
	if !known {
		step.Failf("the server has no metric %s", name)
	}
	return value
}
