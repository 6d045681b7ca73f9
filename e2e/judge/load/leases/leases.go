package leases

import (
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "leases",
	Help:     "many leases that expire in the same second, under writers: all gone soon, each key deleted once",
	Programs: []harness.Program{harness.Server},
	Run:      run,
}

func run(f *harness.Flags) {
	members := f.Int("members", 1, "members")
	count := f.Int("count", 100_000, "leases; every tenth has a key")
	live := f.Duration("live", 40*time.Second, "from the first grant to the expiry")
	within := f.Duration("within", 5*time.Second, "all must be gone so long after the last has expired")
	f.Parse()
	nodes := harness.Started(harness.Opts{Bins: harness.Copies(*members, f.Rusd)})
	defer harness.StopAll(nodes)
	last := nodes[len(nodes)-1]
	w := step.Get(harness.OpenWatch(pb.NewWatchClient(last.Conn())))
	defer w.Cancel()
	step.Must(w.S.Send(harness.CreateWatch(&pb.WatchCreateRequest{Key: []byte("leased/"), RangeEnd: []byte("leased0"),
		Filters: []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_NOPUT}})))
	end := time.Now().Add(*live)
	harness.GrantLeases(nodes, *count, end)
	if left := time.Until(end); left < 2*time.Second {
		step.Failf("granting took too long: %v are left of --live", left)
	}
	d := harness.StartDrill(nodes, 8, 1, 2*time.Millisecond)
	defer d.Halt()
	time.Sleep(time.Until(end.Add(-1200 * time.Millisecond)))
	left := func(want int) {
		if r := step.Get(harness.Ask[*pb.LeaseLeasesResponse](last, &pb.LeaseLeasesRequest{})); len(r.Leases) != want {
			step.Failf("there are %d leases, not %d", len(r.Leases), want)
		}
	}
	left(*count)
	harness.WaitRevoked(last, *count, time.Until(end.Add(*within)))
	gone := time.Since(end)
	left(0)
	d.Halt()
	if failed := d.Unknown.Load() + d.Refused.Load() + int64(len(d.Violated())); failed > 0 {
		step.Failf("%d writes beside them failed", failed)
	}
	deleted := 0
	_, err := w.WaitFor(0, 10*time.Second, "every deletion", func(r *pb.WatchResponse) bool {
		deleted += len(r.Events)
		return deleted >= *count/10
	})
	step.Must(err)
	rev := step.Get(harness.SameHash(nodes))
	if _, err := w.WaitFor(w.Len(), time.Second, "", harness.HasEvents); deleted > *count/10 || err == nil {
		step.Failf("a watch saw more than %d deletions", *count/10)
	}
	fmt.Printf("%d leases all gone %v after the last has expired, beside %d writes; the same store at revision %d\n",
		*count, gone.Round(time.Millisecond), d.Ops.Load(), rev)
}
