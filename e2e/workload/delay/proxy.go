package delay

import (
	"bytes"
	"context"
	"net"
	"time"
)

const (
	chunkBytes = 64 << 10
	// maxChunks bounds the reads that are in flight in one direction of a connection.
	maxChunks = 1024
)

// A proxy forwards TCP connections, and delivers each byte a fixed time after it arrived. The delays overlap, as on a
// long wire. harness.Net does not serve here: it must read the peers' requests, which TLS hides, and polls every 2 ms.
type proxy struct {
	listener net.Listener
	target   string
	delay    time.Duration
	cancel   context.CancelFunc
}

func newProxy(address, target string, delay time.Duration) (*proxy, error) {
	// Fail now, not at the first connection, on a system without the timer.
	t, err := newTimer()
	if err != nil {
		return nil, err
	}
	t.close()
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	p := &proxy{listener, target, delay, cancel}
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go p.serve(ctx, conn)
		}
	}()
	return p, nil
}

// close closes the listener and all connections.
func (p *proxy) close() {
	p.listener.Close()
	p.cancel()
}

// serve ends both directions when either ends. Peers do not half-close.
func (p *proxy) serve(ctx context.Context, client net.Conn) {
	defer client.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	server, err := new(net.Dialer).DialContext(ctx, "tcp", p.target)
	if err != nil {
		return
	}
	defer server.Close()
	go func() { p.forward(ctx, client, server); cancel() }()
	go func() { p.forward(ctx, server, client); cancel() }()
	<-ctx.Done()
}

type chunk struct {
	data []byte
	due  time.Time
}

// forward copies one direction. It returns after it has delivered all that came before the end of the input.
func (p *proxy) forward(ctx context.Context, from, to net.Conn) {
	t, err := newTimer()
	if err != nil {
		return
	}
	defer t.close()
	inflight := make(chan chunk, maxChunks)
	go func() {
		defer close(inflight)
		buffer := make([]byte, chunkBytes)
		for {
			n, err := from.Read(buffer)
			if err != nil {
				return
			}
			select {
			case inflight <- chunk{bytes.Clone(buffer[:n]), time.Now().Add(p.delay)}:
			case <-ctx.Done():
				return
			}
		}
	}()
	for c := range inflight {
		if t.sleepUntil(c.due) != nil {
			return
		}
		if _, err := to.Write(c.data); err != nil {
			return
		}
	}
}
