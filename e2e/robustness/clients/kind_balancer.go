package clients

import (
	"io"
	"net"
	"time"

	"rusd/e2e/robustness/cluster"
	"rusd/e2e/step"
)

// connectThroughBalancer is clientv3 behind a TCP balancer, which gives each connection to the next member that accepts
// it. Each client has a balancer of its own, so that its member does not depend on the order of their connections.
func connectThroughBalancer(l *Load, members []*cluster.Member) client {
	listener := step.Get(net.Listen("tcp", "127.0.0.1:0"))
	l.afterClose = append(l.afterClose, func() { listener.Close() })
	go balance(listener, members)
	return l.newClientv3(cluster.AppUser, cluster.Scheme(l.ClientTLS)+listener.Addr().String())
}

func balance(listener net.Listener, members []*cluster.Member) {
	const dialTimeout = time.Second
	forward := func(to, from net.Conn) {
		io.Copy(to, from)
		to.Close()
	}
	for next := 0; ; {
		front, err := listener.Accept()
		if err != nil {
			return
		}
		var back net.Conn
		for last := next + len(members); back == nil && next < last; next++ {
			back, _ = net.DialTimeout("tcp", members[next%len(members)].Addr, dialTimeout)
		}
		if back == nil {
			front.Close()
			continue
		}
		go forward(back, front)
		go forward(front, back)
	}
}
