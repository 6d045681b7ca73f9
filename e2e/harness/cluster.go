package harness

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"rusd/e2e/step"
)

// Opts of a cluster.
type Opts struct {
	Bins     []string // one per member
	Extra    []string // flags for every member
	PeerUnix bool
	TLS      string // "", "self" (own CA, both roles), "peer-auto"
	// Advertise, when set, replaces the advertised URLs, so that two separate
	// one-member clusters get the same IDs.
	AdvPeer, AdvClient string
	Token              string
}

var serial int

// Cluster makes, without starting, the nodes of one statically bootstrapped cluster.
func Cluster(o Opts) []*Node {
	serial++
	base := filepath.Join(TempDir(), fmt.Sprintf("c%d", serial))
	step.Must(os.MkdirAll(base, 0o755))
	if o.Token == "" {
		o.Token = "judge"
	}
	var certs *Certs
	if o.TLS == "self" {
		certs = MakeCerts(base)
	}
	cs, ps := "http", "http"
	if o.TLS == "self" {
		cs, ps = "https", "https"
	}
	if o.TLS == "peer-auto" {
		ps = "https"
	}
	if o.PeerUnix {
		ps = "unix"
		if o.TLS != "" {
			ps = "unixs"
		}
	}
	var nodes []*Node
	var ic []string
	for i, bin := range o.Bins {
		name := fmt.Sprintf("m%d", i+1)
		n := &Node{Name: name, Bin: bin, Cwd: base, Dir: filepath.Join(base, name+".data"), Log: filepath.Join(base, name+".log")}
		n.Addr = fmt.Sprintf("127.0.0.1:%d", FreePort())
		if o.PeerUnix {
			n.Peer = fmt.Sprintf("%s://localhost:%d", ps, FreePort())
		} else {
			n.Peer = fmt.Sprintf("%s://127.0.0.1:%d", ps, FreePort())
		}
		adv := n.Peer
		if o.AdvPeer != "" {
			adv = o.AdvPeer
		}
		ic = append(ic, name+"="+adv)
		nodes = append(nodes, n)
	}
	for _, n := range nodes {
		advP, advC := n.Peer, cs+"://"+n.Addr
		if o.AdvPeer != "" {
			advP = o.AdvPeer
		}
		if o.AdvClient != "" {
			advC = o.AdvClient
		}
		n.Args = []string{
			"--name", n.Name, "--data-dir", n.Dir,
			"--listen-client-urls", cs + "://" + n.Addr, "--advertise-client-urls", advC,
			"--listen-peer-urls", n.Peer, "--initial-advertise-peer-urls", advP,
			"--initial-cluster", strings.Join(ic, ","),
			"--initial-cluster-token", o.Token, "--initial-cluster-state", "new",
		}
		if certs != nil {
			n.Args = append(n.Args, "--cert-file", certs.Cert, "--key-file", certs.Key, "--trusted-ca-file", certs.CA, "--client-cert-auth",
				"--peer-cert-file", certs.Cert, "--peer-key-file", certs.Key, "--peer-trusted-ca-file", certs.CA, "--peer-client-cert-auth")
			n.TLS = certs.Client
		}
		if o.TLS == "peer-auto" {
			n.Args = append(n.Args, "--peer-auto-tls")
		}
		n.Args = append(n.Args, o.Extra...)
	}
	return nodes
}

// StartAll starts every node and waits until each serves.
func StartAll(nodes []*Node, d time.Duration) error {
	for _, n := range nodes {
		if err := n.Start(); err != nil {
			return err
		}
	}
	for _, n := range nodes {
		if err := n.WaitReady(d); err != nil {
			return err
		}
	}
	return nil
}

// StopAll kills every node and closes its connection.
func StopAll(nodes []*Node) {
	for _, n := range nodes {
		n.End()
	}
}

// startLimit is how long members may take to serve.
const startLimit = 30 * time.Second

// Started makes a cluster of which every member serves.
func Started(o Opts) []*Node {
	nodes := Cluster(o)
	if err := StartAll(nodes, startLimit); err != nil {
		StopAll(nodes)
		step.Must(err)
	}
	return nodes
}

// Single starts a cluster of one.
func Single(o Opts) *Node {
	return Started(o)[0]
}

// InitialCluster is the flag's value for these members.
func InitialCluster(nodes []*Node) string {
	var all []string
	for _, n := range nodes {
		url := n.Peer
		if n.Adv != "" {
			url = n.Adv
		}
		all = append(all, n.Name+"="+url)
	}
	return strings.Join(all, ",")
}

// Copies are the binaries of so many members that are all the same.
func Copies(members int, bin string) []string {
	bins := make([]string, members)
	for i := range bins {
		bins[i] = bin
	}
	return bins
}

// Pair starts an etcd and the server under judgement, each alone. Both advertise the same URLs, so that they have
// the same ids, and know their cluster's version, which some answers depend on.
func Pair(f *Flags, o Opts) (pair [2]*Node) {
	scheme := "http"
	if o.TLS == "self" {
		scheme = "https"
	}
	o.AdvPeer, o.AdvClient = scheme+"://127.0.0.1:1", scheme+"://127.0.0.1:2"
	for i, bin := range []string{f.Etcd, f.Rusd} {
		o.Bins = []string{bin}
		pair[i] = Cluster(o)[0]
	}
	step.Must(StartAll(pair[:], startLimit))
	for _, n := range pair {
		step.Must(Eventually(startLimit, func() error {
			version := n.Page("/version")
			if !strings.Contains(version, `"etcdcluster":"3.`) || strings.Contains(version, `"etcdcluster":"3.0.`) {
				return fmt.Errorf("%s does not know its cluster's version", n.Bin)
			}
			return nil
		}))
	}
	return pair
}

// Discard ends nodes whose data nobody needs any more.
func Discard(nodes []*Node) {
	StopAll(nodes)
	for _, n := range nodes {
		if !KeepLogs {
			os.RemoveAll(n.Dir)
		}
	}
}
