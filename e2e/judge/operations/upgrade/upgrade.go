// Package upgrade moves a cluster from one minor version of etcd to the next, and back.
package upgrade

import (
	"fmt"
	"math/rand"
	"os"
	"path/filepath"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "upgrade",
	Help:     "three members go from version to version, one by one, under writers, watchers and a lease",
	Programs: []harness.Program{harness.Rusd},
	Run:      run,
}

const (
	readyLimit = 60 * time.Second
	// versionLimit is how long a cluster may take to see that all its members have a version.
	versionLimit = 40 * time.Second
	leaseID      = 77
	leaseSeconds = 15
	leasedKey    = "leased"
)

func run(f *harness.Flags) {
	seeds := f.Seeds(1)
	way := f.String("way", "3.5,3.6,3.7,3.6,3.5", "the versions, in this order")
	real := f.Int("real", 50, "how often, in percent, a member goes on as a real etcd instead of rusd")
	f.Parse()
	versions := strings.Split(*way, ",")
	etcds, bin := map[string]string{}, filepath.Dir(step.Get(os.Executable()))
	for _, version := range versions {
		etcds[version] = harness.BuildEtcd(bin, version)
	}
	seeds(func(seed int64) string {
		m := &move{rusd: f.Rusd, etcds: etcds, real: *real, random: rand.New(rand.NewSource(seed))}
		return m.all(versions, seed)
	})
}

type move struct {
	rusd   string
	etcds  map[string]string
	real   int
	random *rand.Rand
	nodes  []*harness.Node
}

func (m *move) all(versions []string, seed int64) string {
	m.nodes = harness.Cluster(harness.Opts{Bins: harness.Copies(3, m.rusd), Extra: []string{"--log-level", "warn"}})
	defer harness.Discard(m.nodes)
	for _, n := range m.nodes {
		m.become(n, versions[0])
	}
	step.Must(harness.StartAll(m.nodes, readyLimit))
	m.waitVersion(versions[0])
	followers := make([]*harness.Follower, len(m.nodes))
	for i, n := range m.nodes {
		f, end := harness.Follow(n)
		defer end()
		followers[i] = f
	}
	d := harness.StartDrill(m.nodes, 4, seed, 5*time.Millisecond)
	defer d.Halt()
	step.Get(m.nodes[0].Ask(&pb.LeaseGrantRequest{ID: leaseID, TTL: leaseSeconds}))
	step.Get(m.nodes[0].Ask(&pb.PutRequest{Key: []byte(leasedKey), Lease: leaseID}))
	d.Go(func() { m.renew(d) })
	for i, to := range versions[1:] {
		from := versions[i]
		step.During(fmt.Sprintf("from %s to %s", from, to), func() { m.step(from, to, d) })
	}
	d.Halt()
	rev := step.Get(harness.SameHash(m.nodes))
	acks, incs := d.Acknowledged()
	for i, n := range m.nodes {
		d.CheckAll(n)
		step.Must(followers[i].Agrees(rev, step.Get(n.HashAt(rev)).Hash))
		if missing, first := followers[i].Lacks(append(acks, incs...)); missing > 0 {
			step.Failf("%s: %d events are missing: %s", n.Name, missing, first)
		}
	}
	if all := d.Violated(); len(all) > 0 {
		step.Failf("%d violations, the first: %s", len(all), all[0])
	}
	return fmt.Sprintf("%s; %d writes acknowledged, %d unknown", strings.Join(versions, " → "), len(acks)+len(incs), d.Unknown.Load())
}

// become makes a member one of this version, from its next start on: rusd or a real etcd, on what either has left.
func (m *move) become(n *harness.Node, version string) {
	n.Bin, n.Env = m.rusd, []string{"RUSD_ETCD_VERSION=" + version}
	if m.random.Intn(100) < m.real {
		n.Bin, n.Env = m.etcds[version], nil
	}
}

// step moves all members by one minor version.
func (m *move) step(from, to string, d *harness.Drill) {
	if to < from {
		// The last one ends by itself, some seconds after its last member has gone down.
		step.Must(harness.Eventually(versionLimit, func() error {
			_, err := m.nodes[0].Ask(&pb.DowngradeRequest{Action: pb.DowngradeRequest_VALIDATE, Version: to + ".0"})
			return err
		}))
		step.Get(m.nodes[0].Ask(&pb.DowngradeRequest{Action: pb.DowngradeRequest_ENABLE, Version: to + ".0"}))
		m.waitVersion(to)
	}
	for _, i := range m.random.Perm(len(m.nodes)) {
		n := m.nodes[i]
		if m.random.Intn(2) == 0 {
			n.Kill()
		} else {
			n.Term()
		}
		m.become(n, to)
		step.Mustf(n.Serve(readyLimit), "%s as %s", n.Name, filepath.Base(n.Bin))
		d.Check(n, false)
		step.Get(harness.SameHash(m.nodes))
	}
	m.waitVersion(to)
}

func (m *move) waitVersion(version string) {
	for _, n := range m.nodes {
		n.WaitVersion(version, versionLimit)
	}
}

// renew keeps the lease, through any member. Its key may not go.
func (m *move) renew(d *harness.Drill) {
	for i := 0; !d.Stopped(); i++ {
		n := m.nodes[i%len(m.nodes)]
		if r, err := harness.Ask[*pb.LeaseKeepAliveResponse](n, &pb.LeaseKeepAliveRequest{ID: leaseID}); err == nil && r.TTL <= 0 {
			d.Violate("%s: the lease is over", n.Name)
		}
		if r, err := harness.Ask[*pb.RangeResponse](n, &pb.RangeRequest{Key: []byte(leasedKey)}); err == nil && len(r.Kvs) != 1 {
			d.Violate("%s: the lease's key is gone", n.Name)
		}
		time.Sleep(500 * time.Millisecond)
	}
}
