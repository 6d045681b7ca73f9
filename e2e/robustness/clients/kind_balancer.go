package clients

import (
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"rusd/e2e/robustness/cluster"
	"rusd/e2e/step"
)

// connectThroughBalancer is clientv3 behind a TCP balancer, which gives each connection to the next member that accepts
// it. Each client has a balancer of its own, so that its member does not depend on the order of their connections.
func connectThroughBalancer(l *Load, members []*cluster.Member) client {
	return l.connectThrough(&balancer{members: members, open: map[*cluster.Member]int{}})
}

// connectThroughLeastConnections is clientv3 behind a TCP balancer that prefers the member with the fewest open
// connections, as nginx's least_conn and HAProxy's leastconn do. All clients share it.
func connectThroughLeastConnections(l *Load, members []*cluster.Member) client {
	if l.shared[LeastConnections] == nil {
		l.shared[LeastConnections] = &balancer{members: members, open: map[*cluster.Member]int{}, prefersIdle: true}
	}
	return l.connectThrough(l.shared[LeastConnections].(*balancer))
}

func (l *Load) connectThrough(b *balancer) client {
	listener := step.Get(net.Listen("tcp", "127.0.0.1:0"))
	l.afterClose = append(l.afterClose, func() { listener.Close() })
	go b.serve(listener)
	return l.newClientv3(cluster.AppUser, cluster.Scheme(l.ClientTLS)+listener.Addr().String())
}

// balancer checks only whether a member's port accepts a connection.
type balancer struct {
	members     []*cluster.Member
	prefersIdle bool

	mu sync.Mutex
	// next is the index of the member whose turn it is.
	next int
	open map[*cluster.Member]int
}

func (b *balancer) serve(listener net.Listener) {
	for {
		front, err := listener.Accept()
		if err != nil {
			return
		}
		member, back := b.dial()
		if back == nil {
			front.Close()
			continue
		}
		go forward(back, front)
		go func() {
			forward(front, back)
			b.mu.Lock()
			defer b.mu.Unlock()
			b.open[member]--
		}()
	}
}

func forward(to, from net.Conn) {
	io.Copy(to, from)
	to.Close()
}

// dial connects to the most preferred member that accepts. The connection is nil if none does.
func (b *balancer) dial() (*cluster.Member, net.Conn) {
	const dialTimeout = time.Second
	b.mu.Lock()
	defer b.mu.Unlock()
	order := slices.Concat(b.members[b.next:], b.members[:b.next])
	if b.prefersIdle {
		slices.SortStableFunc(order, func(x, y *cluster.Member) int { return b.open[x] - b.open[y] })
	}
	for _, member := range order {
		if back, err := net.DialTimeout("tcp", member.Addr, dialTimeout); err == nil {
			b.open[member]++
			b.next = (slices.Index(b.members, member) + 1) % len(b.members)
			return member, back
		}
	}
	return nil, nil
}
