// Package delay gives a cluster on one machine the latencies of a network disk and of a network between its members.
// It needs no help from the server, so etcd and rusd are slowed in the same way. The delays need Linux.
package delay

import (
	"fmt"
	"net/url"
	"slices"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// Config has the added latencies. Zero adds none.
type Config struct {
	// Fsync is added to each fsync and fdatasync of a member.
	Fsync time.Duration
	// Peer is added to each direction of the connections between members, so a round trip takes twice as much longer.
	Peer time.Duration
}

// Apply prepares members that have not been started. Call the returned function after they have stopped.
func (c Config) Apply(members []*harness.Node) (release func()) {
	if c.Fsync < 0 || c.Peer < 0 {
		step.Failf("a delay must not be negative: %+v", c)
	}
	var closers []func()
	if c.Fsync > 0 {
		disk, err := newSlowDisk(c.Fsync)
		step.Mustf(err, "delaying fsync needs seccomp notifications, of Linux 5.19 or later")
		closers = append(closers, disk.close)
		for _, m := range members {
			m.Spawn = disk.start
		}
	}
	if c.Peer > 0 {
		for _, m := range members {
			closers = append(closers, proxyPeerURL(m, c.Peer).close)
		}
	}
	return func() {
		for _, closer := range closers {
			closer()
		}
	}
}

// proxyPeerURL moves a member's peer listener to a new port, and puts a proxy on the port that it advertises.
func proxyPeerURL(member *harness.Node, delay time.Duration) *proxy {
	peerURL := step.Get(url.Parse(member.Peer))
	target := fmt.Sprintf("127.0.0.1:%d", harness.FreePort())
	p, err := newProxy(peerURL.Host, target, delay)
	step.Mustf(err, "delaying the peers of %s", member.Name)
	peerURL.Host = target
	member.Adv, member.Peer = member.Peer, peerURL.String()
	member.Args[slices.Index(member.Args, "--listen-peer-urls")+1] = member.Peer
	return p
}
