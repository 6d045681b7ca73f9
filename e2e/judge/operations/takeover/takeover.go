package takeover

import (
	"errors"
	"fmt"
	"math/rand"
	"path/filepath"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "import",
	Help:     "a directory of an etcd that has released parts of its log, taken over and given back",
	Programs: []harness.Program{harness.Server, harness.Etcd},
	Run:      run,
}

func run(f *harness.Flags) {
	mb := f.Int("mb", 200, "MB written, so that segments of the log are released; 64 MB are one")
	seed := f.Int64("seed", 1, "of the history")
	f.Parse()
	// Flags that both servers know.
	extra := []string{"--snapshot-count", "500", "--max-wals", "1", "--max-snapshots", "1"}
	n := harness.Single(harness.Opts{Bins: []string{f.Etcd}, Extra: extra})
	defer n.End()
	n.RandomHistory(rand.New(rand.NewSource(*seed)), 500)
	changeMembers(n)
	n.Fill(*mb)
	n.WaitReleased()
	for round, bin := range []string{f.Rusd, f.Etcd, f.Rusd} {
		before := n.Tell()
		n.End()
		n.Bin = bin
		began := time.Now()
		step.Must(n.Serve(time.Minute))
		took := time.Since(began)
		who := fmt.Sprintf("%s in round %d", filepath.Base(bin), round)
		step.Mustf(errors.Join(before.SameAs(n), before.SameMembers(n)), "%s", who)
		fmt.Printf("import: %s took over at revision %d after %v: same HashKV, keys, leases and members\n", who, before.Rev, took.Round(time.Millisecond))
		n.Fill(2)
	}
}

// changeMembers adds a learner that never starts and removes it, so that its id is known as removed.
func changeMembers(n *harness.Node) {
	a := step.Get(harness.Ask[*pb.MemberAddResponse](n, &pb.MemberAddRequest{PeerURLs: []string{"http://127.0.0.1:1"}, IsLearner: true}))
	step.Get(n.Ask(&pb.MemberRemoveRequest{ID: a.Member.ID}))
}
