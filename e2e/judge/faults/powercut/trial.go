package powercut

import (
	"context"
	"fmt"
	"math/rand"
	"path/filepath"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
	"rusd/e2e/workload"
)

const (
	// readyTimeout bounds a start, and the wait for the first writes after it.
	readyTimeout = time.Minute
	// minWritesPerCut acknowledgements precede every cut under load, so that each has something to lose.
	minWritesPerCut = 20
	// maxLoadTime is the longest time between those acknowledgements and the cut.
	maxLoadTime = 700 * time.Millisecond
	// startupCutPercent of the recoveries are interrupted by another cut, at most maxStartupTime after they begin.
	startupCutPercent = 20
	maxStartupTime    = 150 * time.Millisecond

	writers       = 4
	writerPause   = 3 * time.Millisecond
	maxValueBytes = 600
)

// serverFlags make both servers write and purge snapshots and WAL segments often, and elect a leader quickly.
var serverFlags = []string{
	"--snapshot-count=100", "--max-snapshots=2", "--max-wals=2", "--heartbeat-interval=30", "--election-timeout=300",
	"--log-level=warn",
}

// trial is one cluster on one disk.
type trial struct {
	options
	disk     *loopDisk
	random   *rand.Rand
	nodes    []*harness.Node
	baseArgs [][]string // of each node, without the flags that only rusd gets
	history  workload.History
}

// runTrial creates a cluster on disk, cuts its power the given number of times, and adds what it did to total.
func runTrial(opts options, disk *loopDisk, random *rand.Rand, cuts int, total *totals) {
	t := &trial{options: opts, disk: disk, random: random}
	t.nodes = harness.Cluster(harness.Opts{Bins: harness.Copies(opts.members, opts.rusd), Extra: serverFlags})
	defer harness.StopAll(t.nodes)
	for _, node := range t.nodes {
		node.Dir = filepath.Join(disk.dir, node.Name)
		node.Args[slices.Index(node.Args, "--data-dir")+1] = node.Dir
		t.baseArgs = append(t.baseArgs, node.Args)
	}
	t.startAndVerify(t.rusd)
	for range cuts {
		total.cuts++
		err := step.Try(func() {
			total.writes += t.cutUnderLoad()
			t.recoverFromCut(total)
		})
		if err != nil {
			t.keepData()
			step.Mustf(err, "cut %d", total.cuts)
		}
	}
}

// cutUnderLoad cuts the power while writes are in flight, and returns the number that were acknowledged before.
func (t *trial) cutUnderLoad() (writes int) {
	begin := t.history.Now()
	stopWriters := t.history.Start(workload.Config{
		Writers: writers, MeanPause: writerPause, MaxValueBytes: maxValueBytes, Seed: t.random.Int63(),
		Targets: func() []*harness.Node { return t.nodes },
	})
	defer stopWriters()
	ctx, stopMaintenance := context.WithCancel(context.Background())
	defer stopMaintenance()
	go runMaintenance(ctx, t.nodes[t.random.Intn(len(t.nodes))].Conn(), rand.New(rand.NewSource(t.random.Int63())))

	step.Must(harness.Poll(readyTimeout, func() error {
		if acknowledged := t.history.Now() - begin; acknowledged < minWritesPerCut {
			return fmt.Errorf("only %d writes were acknowledged", acknowledged)
		}
		return nil
	}))
	time.Sleep(time.Duration(t.random.Int63n(int64(maxLoadTime))))
	// A machine without power sends no responses. Those that arrive between this mark and the kill promise nothing.
	beforeCut := t.history.Now()
	t.cutPower()
	stopWriters()
	t.history.ForgetAfter(beforeCut)
	return int(beforeCut - begin)
}

func (t *trial) cutPower() {
	for _, node := range t.nodes {
		if !node.Alive() {
			step.Failf("%s exited before the cut; its log ends:\n%s", node.Name, node.LogTail(12))
		}
	}
	step.Must(t.disk.shutDown())
	for _, node := range t.nodes {
		node.Kill()
	}
	step.Must(t.disk.remount())
}

// recoverFromCut brings rusd back after a cut, sometimes through a second cut or through etcd.
func (t *trial) recoverFromCut(total *totals) {
	if t.random.Intn(100) < startupCutPercent {
		total.startupCuts++
		t.start(t.rusd)
		time.Sleep(time.Duration(t.random.Int63n(int64(maxStartupTime))))
		t.cutPower()
	}
	if t.random.Intn(100) < t.etcdPercent {
		total.etcdRecoveries++
		t.startAndVerify(t.etcd)
		for _, node := range t.nodes {
			node.Kill()
		}
	}
	t.startAndVerify(t.rusd)
}

func (t *trial) start(binary string) {
	for i, node := range t.nodes {
		node.Bin, node.Args = binary, t.baseArgs[i]
		if binary == t.rusd {
			node.Args = slices.Concat(node.Args, t.rusdFlags)
		}
		step.Must(node.Start())
	}
}

// startAndVerify starts all members and checks that each of them serves every acknowledged write.
func (t *trial) startAndVerify(binary string) {
	t.start(binary)
	for _, node := range t.nodes {
		step.During(filepath.Base(binary)+" as "+node.Name, func() {
			step.Must(node.WaitReady(readyTimeout))
			var response *pb.RangeResponse
			step.Must(harness.Poll(readyTimeout, func() (err error) {
				response, err = harness.Ask[*pb.RangeResponse](node, workload.ReadRequest())
				return err
			}))
			step.Must(t.history.Verify(response.Kvs, t.history.Now()))
		})
	}
}

// keepData copies the data directories next to the logs, which outlive the disk.
func (t *trial) keepData() {
	harness.KeepLogs = true
	for _, node := range t.nodes {
		node.Kill()
		if _, err := harness.RunTool("cp", "-a", "--sparse=always", node.Dir, filepath.Join(node.Cwd, node.Name+".data")); err != nil {
			fmt.Println("the data directory was not kept:", err)
		}
	}
}
