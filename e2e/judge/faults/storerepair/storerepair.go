// Package storerepair damages the store of one member of three under load, and waits for it to be whole again.
package storerepair

import (
	"bytes"
	"fmt"
	"math/rand"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "heal",
	Help:     "one store of three is damaged or wrong, under load: no wrong answer, no lost write, whole again",
	Programs: []harness.Program{{Flag: "rusd", Binary: "failpoints", Usage: "rusd with failpoints"}},
	Run:      run,
	Damages:  true,
}

const (
	// Values have 5 kB on average, so that half of them fill more than a page.
	valueBytesMax, valuesPerMB = 10_000, 200
	valuesPerTxn               = 100
	writers                    = 8
	patience                   = 2 * time.Minute
)

type cluster struct {
	nodes  []*harness.Node
	drill  *harness.Drill
	chance *rand.Rand
	noise  []byte // which values are cut from
	values int
	reads  atomic.Int64
	limit  time.Duration
}

func run(f *harness.Flags) {
	megabytes := f.Int("megabytes", 100, "of values in the store")
	limit := f.Duration("limit", 30*time.Second, "within which a member must be whole again")
	errors := f.Duration("errors", time.Minute, "for which a disk returns errors")
	older := f.String("older", "", "an older rusd that the members are at first, and are upgraded from one by one")
	seed := f.Int64("seed", 1, "of the damage")
	only := f.Only("scenes")
	f.Parse()
	c := &cluster{chance: rand.New(rand.NewSource(*seed)), values: *megabytes * valuesPerMB, limit: *limit}
	first := f.Rusd
	if *older != "" {
		first = step.Get(filepath.Abs(*older))
	}
	c.start(first)
	defer harness.StopAll(c.nodes)
	c.drill = harness.StartDrill(c.nodes, writers, *seed, 20*time.Millisecond)
	defer c.drill.Halt()
	c.drill.Go(c.read)
	if *older != "" {
		c.upgrade(f.Rusd)
	}
	follower, unfollow := harness.Follow(c.nodes[0])
	defer unfollow()

	played := 0
	for _, s := range c.scenes(*errors) {
		if only.Matches(s.name) {
			step.During(s.name, func() { c.play(s, played%2 == 0) })
			played++
		}
	}
	c.drill.Halt()
	for _, n := range c.nodes {
		c.drill.Check(n, true)
	}
	revision := step.Get(harness.SameHash(c.nodes))
	step.Must(follower.Reaches(revision, patience))
	step.Must(follower.Agrees(revision, step.Get(c.nodes[1].HashAt(revision)).Hash))
	unfollow()
	if violated := c.drill.Violated(); len(violated) > 0 {
		step.Failf("%d violations, the first: %s", len(violated), violated[0])
	}
	// Without load and watcher: a member that applies wrongly answers wrongly until it is found out.
	if name := "a planted difference"; only.Matches(name) {
		step.During(name, c.plant)
	}
	for _, n := range c.nodes[1:] {
		if strings.Contains(n.LogText(), harness.SaysGaveUp) || len(step.Get(n.Status()).Errors) > 0 {
			step.Failf("a false alarm at %s: %s", n.Name, n.LogTail(5))
		}
	}
	acks, incs := c.drill.Acknowledged()
	fmt.Printf("%d MB, %d scenes under load: %d writes, none lost; %d reads and %d events, none wrong\n",
		*megabytes, played, len(acks)+len(incs), c.reads.Load()+c.drill.Reads.Load(), follower.Events)
}

func key(i int) []byte { return fmt.Appendf(nil, "bulk/%08d", i) }

func (c *cluster) value(i int) []byte { return c.noise[i%valueBytesMax:][:1+i*7919%valueBytesMax] }

// While these files are there, the first member's disk returns errors, and it stores other values than it is told.
func (c *cluster) badDisk() string { return c.nodes[0].Dir + ".bad-disk" }
func (c *cluster) badPuts() string { return c.nodes[0].Dir + ".bad-puts" }

func (c *cluster) start(bin string) {
	c.noise = make([]byte, 2*valueBytesMax)
	c.chance.Read(c.noise)
	// Snapshots soon, so that the log cannot stand in for the store; and none from the leader, which would mend it too.
	c.nodes = harness.Cluster(harness.Opts{Bins: harness.Copies(3, bin), Extra: []string{"--snapshot-count", "500",
		"--experimental-snapshot-catchup-entries", "1000000", "--quota-backend-bytes", "8000000000"}})
	failpoints := fmt.Sprintf("FAILPOINTS=apply-put=return(while %s)", c.badPuts())
	for _, name := range []string{"database-read", "engine-commit", "checkpoint-write", "snap-write", "snap-receive"} {
		failpoints += fmt.Sprintf(";%s=return(while %s)", name, c.badDisk())
	}
	c.nodes[0].Env = []string{failpoints}
	step.Must(harness.StartAll(c.nodes, patience))
	harness.Parallel(2, c.values/valuesPerTxn, func(at int) {
		txn := &pb.TxnRequest{}
		for i := at * valuesPerTxn; i < (at+1)*valuesPerTxn; i++ {
			txn.Success = append(txn.Success, harness.Op(&pb.PutRequest{Key: key(i), Value: c.value(i)}))
		}
		step.Must(harness.Eventually(patience, func() error { _, err := c.nodes[0].Ask(txn); return err }))
	})
}

// read asks the member that is damaged for old values: it may refuse, but not be wrong.
func (c *cluster) read() {
	for !c.drill.Stopped() {
		time.Sleep(5 * time.Millisecond)
		i := rand.Intn(c.values)
		r, err := harness.Ask[*pb.RangeResponse](c.nodes[0], &pb.RangeRequest{Key: key(i), Serializable: true})
		if err != nil {
			continue
		}
		c.reads.Add(1)
		if len(r.Kvs) != 1 || !bytes.Equal(r.Kvs[0].Value, c.value(i)) {
			c.drill.Violate("a wrong answer for %s", key(i))
		}
	}
}

func (c *cluster) upgrade(bin string) {
	for _, n := range c.nodes {
		n.Term()
		n.Bin = bin
		step.Must(n.Serve(patience))
		time.Sleep(3 * time.Second)
	}
	for _, n := range c.nodes {
		c.reaches(n, "rusd_store_agreed_index")
	}
	harness.NoFalseAlarm()
	fmt.Println("a rolling upgrade: all members compare their stores, no alarm")
}

// reaches waits until a metric has come to the index that is committed now.
func (c *cluster) reaches(n *harness.Node, metric string) {
	index := step.Get(n.Status()).RaftIndex
	step.Must(harness.Eventually(patience, func() error {
		if at, _ := n.Metric(metric); uint64(at) < index {
			return fmt.Errorf("%s of %s stays at %v, before %d", metric, n.Name, at, index)
		}
		return nil
	}))
}

func (c *cluster) said(text string) int { return strings.Count(c.nodes[0].LogText(), text) }

// says waits until the first member has logged a text more often than so many times.
func (c *cluster) says(text string, before int) {
	for end := time.Now().Add(patience); c.said(text) <= before; time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) || !c.nodes[0].Alive() {
			step.Failf("it does not say %q; its log ends:\n%s", text, c.nodes[0].LogTail(8))
		}
	}
}

func (c *cluster) lead(to *harness.Node) {
	id := step.Get(to.Status()).Header.MemberId
	step.Must(harness.Eventually(patience, func() error {
		leader, err := harness.FindLeader(c.nodes)
		if err == nil && leader != to {
			_, err = leader.Ask(&pb.MoveLeaderRequest{TargetID: id})
		}
		return err
	}))
}

func (c *cluster) play(s scene, leads bool) {
	n, leader, role := c.nodes[0], c.nodes[1], "follower"
	if leads {
		leader, role = n, "leader"
	}
	c.lead(leader)
	c.says("saved snapshot", 0)
	c.reaches(n, "rusd_checkpoint_index")
	repair := harness.SaysExchanged
	if s.removes && !s.stopped {
		repair = "the database file was deleted or replaced: wrote it again"
	}
	before := c.said(repair)
	if s.stopped {
		n.Kill()
	}
	s.damage()
	began := time.Now()
	if s.stopped {
		step.Must(n.Start())
		step.Must(n.WaitReady(patience))
	}
	if s.hides {
		// It fails when it meets the damage.
		n.HashAt(0)
	}
	c.says(repair, before)
	step.Must(n.WaitReady(patience))
	took := time.Since(began)
	step.Get(harness.SameHash(c.nodes))
	step.Get(os.Stat(c.database()))
	if repair == harness.SaysExchanged {
		step.Get(os.Stat(filepath.Join(n.Dir, "member/aside/REASON")))
	}
	fmt.Printf("%-40s %-8s whole after %.1f s\n", s.name, role, took.Seconds())
	if took > c.limit {
		c.drill.Violate("%s: it took longer than %v", s.name, c.limit)
	}
}

func (c *cluster) plant() {
	n := c.nodes[0]
	c.lead(n)
	before := c.said(harness.SaysExchanged)
	index := step.Get(n.Status()).RaftIndex + 1
	step.Must(os.WriteFile(c.badPuts(), nil, 0o600))
	began := time.Now()
	step.Get(n.Put("planted", []byte("right")))
	step.Must(os.Remove(c.badPuts()))
	c.says(fmt.Sprintf("entry %d has done something else", index), 0)
	told := time.Since(began)
	c.says(harness.SaysExchanged, before)
	took := time.Since(began)
	step.Get(harness.SameHash(c.nodes))
	fmt.Printf("a planted difference: told with entry %d after %.2f s, whole after %.1f s\n", index, told.Seconds(), took.Seconds())
	if told > time.Second || took > c.limit {
		step.Failf("that is too late")
	}
	if step.Get(harness.FindLeader(c.nodes)) == n {
		step.Failf("it has not handed over")
	}
}
