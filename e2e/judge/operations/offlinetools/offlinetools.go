package offlinetools

import (
	"fmt"
	"math/rand"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "offline",
	Help:     "--force-new-cluster, backups, defragmenting with etcd's tools, and who waits for whom, on directories of both servers",
	Programs: []harness.Program{harness.Server, harness.Etcd, harness.Etcdctl, harness.Etcdutl},
	Run:      run,
}

func run(f *harness.Flags) {
	cases := f.Cases()
	seed := f.Int64("seed", 1, "of the histories")
	f.Parse()
	o := offline{f, rand.New(rand.NewSource(*seed))}
	for _, from := range []string{o.Etcd, o.Rusd} {
		for _, to := range []string{o.Etcd, o.Rusd} {
			has, gets := filepath.Base(from), filepath.Base(to)
			if from == o.Etcd && to == o.Etcd {
				// The control: what etcd itself does.
				has = "control: " + has
			}
			cases.Run(has+"'s member of three forced alone by "+gets, func() { o.forced(from, to, 3, 100) })
			cases.Run(has+"'s member of three without a snapshot forced alone by "+gets, func() { o.forced(from, to, 3, 100_000) })
			cases.Run(has+"'s only member forced by "+gets, func() { o.forced(from, to, 1, 100) })
			cases.Run(has+"'s directory defragmented, started by "+gets, func() { o.defragmented(from, to) })
			cases.Run(has+"'s directory in use, wanted by "+gets+" and etcdutl", func() { o.inUse(from, to) })
			for _, backup := range []struct {
				tool string
				v3   bool
			}{{o.Etcdctl, true}, {o.Etcdctl, false}, {o.Etcdutl, true}} { // etcdutl always takes the store along
				name := fmt.Sprintf("%s's directory backed up by %s with-v3=%v, started by %s", has, filepath.Base(backup.tool), backup.v3, gets)
				cases.Run(name, func() { o.backedUp(from, to, backup.tool, backup.v3) })
			}
		}
	}
	cases.End()
}

type offline struct {
	*harness.Flags
	r *rand.Rand
}

func (o offline) cluster(bin string, members, snapshotCount int) []*harness.Node {
	opts := harness.Opts{Bins: harness.Copies(members, bin), Extra: []string{"--snapshot-count", fmt.Sprint(snapshotCount), "--log-level", "warn"}}
	ns := harness.Started(opts)
	ns[0].RandomHistory(o.r, 400)
	ns[0].Furnish()
	return ns
}

// only waits until a member serves as the only one of its cluster.
func only(n *harness.Node) {
	step.Must(n.WaitReady(30 * time.Second))
	r := step.Get(harness.Ask[*pb.MemberListResponse](n, &pb.MemberListRequest{Linearizable: true}))
	if len(r.Members) != 1 || r.Members[0].ID != r.Header.MemberId || r.Members[0].IsLearner || len(r.Members[0].PeerURLs) == 0 {
		step.Failf("the members are %v, of which it is %x", r.Members, r.Header.MemberId)
	}
	step.Must(n.Healthy(5 * time.Second))
}

// forced ends a cluster and goes on with one of its members, which others then join again.
func (o offline) forced(from, to string, members, snapshotCount int) {
	ns := o.cluster(from, members, snapshotCount)
	defer harness.StopAll(ns)
	n := ns[members-1]
	before := n.Tell()
	for _, n := range ns {
		n.Kill()
	}
	plain := n.Args
	n.Bin, n.Args = to, append(append([]string{}, plain...), "--force-new-cluster")
	step.Must(n.Start())
	step.During("forced", func() { only(n) })
	step.Mustf(before.SameAs(n), "forced")
	n.RandomHistory(o.r, 200)
	// Forced again, as by a start script, and then both servers without the flag.
	for i, bin := range []string{to, from, to} {
		before = n.Tell()
		n.Kill()
		n.Bin = bin
		if i > 0 {
			n.Args = plain
		}
		step.Must(n.Start())
		who := fmt.Sprintf("start %d after it, %s", i+1, filepath.Base(bin))
		step.During(who, func() { only(n) })
		step.Mustf(before.SameAs(n), "%s", who)
		step.Mustf(before.SameMembers(n), "%s", who)
	}
}

// start runs a server on a directory that is not its own.
func (o offline) start(bin, dir string, flags ...string) *harness.Node {
	ns := harness.Cluster(harness.Opts{Bins: []string{bin}, Extra: append([]string{"--data-dir", dir}, flags...)})
	ns[0].Dir = dir
	step.Must(ns[0].Start())
	return ns[0]
}

// stopped makes a single member's directory whose server was killed.
func (o offline) stopped(bin string) (dir string, t harness.Told) {
	ns := o.cluster(bin, 1, 100)
	defer harness.StopAll(ns)
	t = ns[0].Tell()
	if o.r.Intn(2) == 0 {
		ns[0].Term()
	} else {
		time.Sleep(300 * time.Millisecond) // etcd writes to its database every 100 ms
		ns[0].Kill()
	}
	return ns[0].Dir, t
}

// keptOut is how long those who want a directory that is in use are watched.
const keptOut = 3 * time.Second

// inUse wants a server and etcdutl to wait for a directory, or to refuse it, for as long as another
// server has it, and the server to have all of it afterwards.
func (o offline) inUse(from, to string) {
	ns := o.cluster(from, 1, 100)
	first := ns[0]
	defer first.End()
	second := o.start(to, first.Dir)
	defer second.End()
	db := filepath.Join(first.Dir, "member", "snap", "db")
	var tools sync.WaitGroup
	errs := make(chan error, 2)
	for _, args := range [][]string{{"defrag", "--data-dir", first.Dir}, {"snapshot", "status", db}} {
		tools.Add(1)
		go func() {
			defer tools.Done()
			ctx, c := harness.Ctx(keptOut)
			defer c()
			if out, err := exec.CommandContext(ctx, o.Etcdutl, args...).CombinedOutput(); err == nil {
				errs <- fmt.Errorf("etcdutl %v did not wait: %s", args, out)
			}
		}()
	}
	first.RandomHistory(o.r, 200)
	tools.Wait()
	select {
	case err := <-errs:
		step.Must(err)
	default:
	}
	if err := second.WaitReady(time.Second); err == nil {
		step.Failf("two servers serve one directory")
	}
	before := first.Tell()
	first.Kill()
	if code, exited := second.WaitExit(0); exited {
		if log := second.LogTail(3); code == 0 || !strings.Contains(log, first.Dir) {
			step.Failf("ended with %d and without the directory's name: %s", code, log)
		}
		step.Must(second.Start())
	}
	only(second)
	step.Must(before.SameAs(second))
}

func (o offline) defragmented(from, to string) {
	dir, before := o.stopped(from)
	if out, err := harness.RunTool(o.Etcdutl, "defrag", "--data-dir", dir); err != nil || strings.Contains(string(out), "Failed") {
		step.Failf("%v: %s", err, out)
	}
	harness.WholeDatabase(dir)
	n := o.start(to, dir)
	defer harness.StopAll([]*harness.Node{n})
	only(n)
	step.Must(before.SameAs(n))
}

// backedUp makes a backup as of old, which is another member of another cluster.
func (o offline) backedUp(from, to, tool string, v3 bool) {
	dir, before := o.stopped(from)
	backup := dir + ".backup"
	defer os.RemoveAll(backup)
	args := []string{"backup", "--data-dir", dir, "--backup-dir", backup}
	if v3 {
		args = append(args, "--with-v3")
	}
	if tool == o.Etcdctl {
		tool, args = "env", append([]string{"ETCDCTL_API=2", tool}, args...)
	}
	step.Get(harness.RunTool(tool, args...))
	n := o.start(to, backup, "--force-new-cluster")
	defer harness.StopAll([]*harness.Node{n})
	only(n)
	if v3 {
		step.Must(before.SameAs(n))
	} else if rev, err := n.Revision(); err != nil || rev > 10 {
		step.Failf("a backup without the store is at revision %d (%v)", rev, err)
	}
	now := n.Tell()
	for _, bin := range []string{to, from} {
		n.Kill()
		n.Bin = bin
		step.Must(n.Start())
		step.During(fmt.Sprintf("%s once more", filepath.Base(bin)), func() { only(n) })
		step.Mustf(now.SameAs(n), "%s once more", filepath.Base(bin))
	}
}
