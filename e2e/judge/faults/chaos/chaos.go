package chaos

import (
	"fmt"
	"math/rand"
	"sort"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "chaos",
	Help:     "kills, pauses, broken links, slow disks and replaced members under clients whose history must be linearizable",
	Programs: []harness.Program{harness.Server, harness.Etcd.Unless("there are no --etcd-members")},
	Run:      run,
}

const (
	opTimeout = 2 * time.Second
	// Time in which everybody must serve once nothing goes wrong any more.
	healLimit = 40 * time.Second
	// Time for a key's order to be found.
	orderLimit = time.Minute
)

// chaos is one cluster and what happens to it.
type chaos struct {
	harness.Violations
	r          *rand.Rand
	net        *harness.Net
	etcd, rusd string
	flags      map[string][]string // by binary
	failpoints bool
	start      time.Time
	families   []*objectFamily
	// objectClients is the number of clients for each family.
	objectClients int

	mu    sync.Mutex
	nodes []*harness.Node        // the members, as they are now
	down  map[*harness.Node]bool // killed or taken out by us
	names int

	counts  map[string]int // faults by kind
	slowest time.Duration  // from the end of the faults until everybody served
}

// members as they are now.
func (c *chaos) members() []*harness.Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return append([]*harness.Node(nil), c.nodes...)
}

func run(f *harness.Flags) {
	members := f.Int("members", 3, "3 or 5")
	nEtcd := f.Int("etcd-members", 0, "so many of them are etcd")
	minutes := f.Float64("minutes", 10, "how long, about; at least one round")
	seed := f.Int64("seed", time.Now().UnixNano()%1_000_000, "of the faults and the clients' choices")
	length := f.Duration("round", 25*time.Second, "time with faults in a round")
	clients := f.Int("clients", 10, "concurrent clients")
	objectClients := f.Int("object-clients", 3, "concurrent clients of leases, and as many of users and roles")
	watchers := f.Int("watchers", 6, "concurrent watchers")
	pause := f.Duration("pause", 4*time.Millisecond, "mean pause of a client between operations")
	only := f.String("faults", "", "only these, by comma: "+strings.Join(faultNames(), ", "))
	flags := f.String("flags", "", "further flags of rusd, by space")
	etcdFlags := f.String("etcd-flags", "--snapshot-count 100000000", "further flags of etcd, by space")
	failpoints := f.Bool("failpoints", false, "the server has failpoints (a build for tests): slow and full disks too")
	f.Parse()
	if (*members != 3 && *members != 5) || *nEtcd > *members || *nEtcd > 0 && f.Etcd == "" {
		step.Failf("--members 3 or 5, and --etcd for --etcd-members are needed")
	}
	kinds := faultsOf(*only, *failpoints)
	c := &chaos{
		r: rand.New(rand.NewSource(*seed)), net: harness.NewNet(), etcd: f.Etcd, rusd: f.Rusd, failpoints: *failpoints,
		flags: map[string][]string{f.Rusd: strings.Fields(*flags), f.Etcd: strings.Fields(*etcdFlags)},
		start: time.Now(), down: map[*harness.Node]bool{}, counts: map[string]int{}, names: *members,
		families: newObjectFamilies(), objectClients: *objectClients,
	}
	c.Since = c.start
	defer c.net.Close()
	var bins []string
	for i := 0; i < *members; i++ {
		if i < *nEtcd {
			bins = append(bins, f.Etcd)
		} else {
			bins = append(bins, f.Rusd)
		}
	}
	c.nodes = harness.Cluster(harness.Opts{Bins: bins, Net: c.net, Token: fmt.Sprintf("chaos-%d", *seed), Extra: []string{"--log-level", "warn"}})
	for _, n := range c.nodes {
		n.Args = append(n.Args, c.flags[n.Bin]...)
	}
	defer func() { harness.StopAll(c.members()) }()
	step.Must(harness.StartAll(c.nodes, 30*time.Second))
	c.learnIDs()
	fmt.Printf("seed %d: %d members, %d of them etcd, %d clients, %d watchers\n", *seed, *members, *nEtcd, *clients, *watchers)
	var total roundResult
	rounds := 0
	for end := c.start.Add(time.Duration(*minutes * float64(time.Minute))); rounds == 0 || time.Now().Before(end); {
		rounds++
		step.During(fmt.Sprintf("round %d (seed %d)", rounds, *seed), func() {
			res := c.round(rounds, *seed, *clients, *watchers, *pause, *length, kinds)
			total.add(res)
			fmt.Printf("round %d at %v: %s; %d violations\n", rounds, time.Since(c.start).Round(time.Second), res, len(c.Violated()))
		})
		if len(c.Violated()) > 0 {
			break
		}
	}
	var faults []string
	for name, n := range c.counts {
		faults = append(faults, fmt.Sprintf("%s %d", name, n))
	}
	sort.Strings(faults)
	fmt.Printf("members %d (%d etcd), seed %d, rounds %d in %v, faults: %s; %s; slowest recovery %v; violations %d\n",
		*members, *nEtcd, *seed, rounds, time.Since(c.start).Round(time.Second), strings.Join(faults, ", "), total, c.slowest.Round(time.Millisecond), len(c.Violated()))
	if len(c.Violated()) > 0 {
		step.Failf("%d violations (seed %d)", len(c.Violated()), *seed)
	}
}

// roundResult is what a round came to.
type roundResult struct {
	operations, unknown, refused, events, undecided int
	// objectOps are requests to leases, users and roles; exemptReads of them were not checked.
	objectOps, exemptReads int
}

func (r *roundResult) add(o roundResult) {
	r.operations += o.operations
	r.unknown += o.unknown
	r.refused += o.refused
	r.events += o.events
	r.undecided += o.undecided
	r.objectOps += o.objectOps
	r.exemptReads += o.exemptReads
}

func (r roundResult) String() string {
	return fmt.Sprintf("%d operations, %d unknown outcomes, %d refused, %d events watched, %d lease and auth operations (%d lease reads exempt around elections), %d keys undecided",
		r.operations, r.unknown, r.refused, r.events, r.objectOps, r.exemptReads, r.undecided)
}

func (c *chaos) learnIDs() {
	for _, n := range c.members() {
		c.learnID(n)
	}
}

func (c *chaos) learnID(n *harness.Node) {
	step.Must(harness.Eventually(10*time.Second, func() error {
		s, err := n.Status()
		if err == nil {
			c.net.Know(fmt.Sprintf("%x", s.Header.MemberId), n.Name)
		}
		return err
	}))
}

// round lets clients and watchers work under faults, heals everything, and looks at what they saw.
func (c *chaos) round(number int, seed int64, clients, watchers int, pause, length time.Duration, kinds []fault) roundResult {
	prefix := fmt.Sprintf("r%04d/", number)
	first := step.Get(c.members()[0].Revision())
	load := &load{c: c, prefix: prefix, stop: make(chan struct{})}
	for i := 0; i < clients; i++ {
		load.wg.Add(1)
		go load.client(i, rand.New(rand.NewSource(seed+int64(1000*number+i))), pause)
	}
	client := clients
	for _, family := range c.families {
		family.skipToNewObject()
		for range c.objectClients {
			load.wg.Add(1)
			go load.objectClient(client, family, rand.New(rand.NewSource(seed+int64(1000*number+client))), pause)
			client++
		}
	}
	var ws []*watcher
	for i := 0; i < watchers; i++ {
		w := &watcher{c: c, name: fmt.Sprintf("watcher %d", i), prefix: prefix, next: first + 1, fragment: i%2 == 0, stop: make(chan struct{}), done: make(chan struct{})}
		go w.run(rand.New(rand.NewSource(seed + int64(1000*number+500+i))))
		ws = append(ws, w)
	}
	defer func() {
		load.end()
		for _, w := range ws {
			w.end()
		}
	}()
	// A compaction of what earlier rounds wrote goes on meanwhile.
	if number > 1 {
		c.compact(first)
	}
	for end := time.Now().Add(length); time.Now().Before(end) && len(c.Violated()) == 0; {
		c.fault(kinds)
		c.noneEnded()
	}
	c.heal()
	t := time.Now()
	for _, n := range c.members() {
		step.Mustf(n.WaitReady(healLimit), "after the faults")
	}
	c.slowest = max(c.slowest, time.Since(t))
	time.Sleep(time.Second) // some operations of a cluster that is well
	load.end()
	// What the history ends with.
	var last int64
	step.Mustf(harness.Eventually(healLimit, func() error {
		r, err := harness.Ask[*pb.PutResponse](c.members()[0], &pb.PutRequest{Key: []byte(prefix + "end"), Value: []byte("end")})
		if err == nil {
			last = r.Header.Revision
		}
		return err
	}), "the last put")
	return c.look(load, ws, prefix, first, last)
}

// look compares what everybody saw.
func (c *chaos) look(load *load, ws []*watcher, prefix string, first, last int64) roundResult {
	var history []event
	for i, n := range c.members() {
		var got []event
		step.During("history of "+n.Name, func() { got = readHistory(n, prefix, first+1, last) })
		if i == 0 {
			history = got
		} else if err := checkWatcher(n.Name, got, history); err != nil {
			c.Violate("histories differ: %v", err)
		}
	}
	res := roundResult{operations: len(load.ops)}
	for _, o := range load.ops {
		switch {
		case o.refused:
			res.refused++
		case !o.known:
			res.unknown++
		}
	}
	for _, w := range ws {
		if err := w.waitFor(last, 20*time.Second); err != nil {
			c.Violate("%s: %v", w.name, err)
		}
		w.end()
		res.events += len(w.got)
		if err := checkWatcher(w.name, upTo(w.got, last), history); err != nil {
			c.Violate("%v (it was at %s)", err, strings.Join(w.stations, ", "))
		}
	}
	if k := len(history); k == 0 || history[k-1].key != prefix+"end" {
		step.Failf("the history does not end with the end")
	}
	found := checkHistory(load.ops, history[:len(history)-1], orderLimit)
	objects := checkObjects(load.objectOps, orderLimit)
	res.undecided = found.undecided + objects.undecided
	res.objectOps, res.exemptReads = len(load.objectOps), objects.exempt
	for _, v := range append(found.violations, objects.violations...) {
		c.Violate("%s", v)
	}
	if _, err := harness.SameHash(c.members()); err != nil {
		c.Violate("%v", err)
	}
	return res
}

func upTo(events []event, rev int64) []event {
	i := sort.Search(len(events), func(i int) bool { return events[i].rev > rev })
	return events[:i]
}

func (c *chaos) compact(rev int64) {
	n := c.members()[0]
	ctx, cancel := harness.Ctx(5 * time.Second)
	defer cancel()
	n.KV().Compact(ctx, &pb.CompactionRequest{Revision: rev})
}

// noneEnded: nobody ends without having been told to.
func (c *chaos) noneEnded() {
	for _, n := range c.members() {
		if !c.down[n] && !n.Alive() {
			c.Violate("%s ended by itself; its log ends:\n%s", n.Name, n.LogTail(12))
		}
	}
}
