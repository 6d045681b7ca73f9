package badinput

import (
	"errors"
	"net"
	"sync"
	"time"

	"golang.org/x/net/http2"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

const (
	// resetStreams are opened on one connection, and each is left with a part of its message.
	resetStreams, resetPart = 20_000, 16 << 10
	// resetMemory is what they may cost the server: its window for one connection, and as much again.
	resetMemory = 32 << 20
	resetLimit  = time.Minute
)

// resets opens streams, sends a part of a put on each, and resets it. The server forgets such streams some time later.
func (b *suite) resets() string {
	node := b.nodes[0]
	step.Must(node.ForgetPeak())
	before := node.RSS()
	conn := step.Get(net.DialTimeout("tcp", node.Addr, time.Second))
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(resetLimit))
	step.Get(conn.Write(h2preface))
	framer := http2.NewFramer(conn, conn)
	step.Must(framer.WriteSettings())

	var state sync.Mutex
	changed := sync.NewCond(&state)
	window, ended := 65_535, error(nil)
	go func() {
		for {
			frame, err := framer.ReadFrame()
			state.Lock()
			switch frame := frame.(type) {
			case *http2.WindowUpdateFrame:
				if frame.StreamID == 0 {
					window += int(frame.Increment)
				}
			case *http2.GoAwayFrame:
				err = errors.New(frame.String())
			}
			ended = err
			changed.Signal()
			state.Unlock()
			if err != nil {
				return
			}
		}
	}()

	headers := harness.CallHeaders(node.Addr, "/etcdserverpb.KV/Put")
	part := make([]byte, resetPart)
	part[1] = 1 // of a message of 16 MiB
	for i := range uint32(resetStreams) {
		state.Lock()
		for window < resetPart && ended == nil {
			changed.Wait()
		}
		window -= resetPart
		err := ended
		state.Unlock()
		step.Mustf(err, "after %d streams", i)
		stream := 2*i + 1
		step.Must(framer.WriteHeaders(headers(stream)))
		step.Must(framer.WriteData(stream, false, part))
		step.Must(framer.WriteRSTStream(stream, http2.ErrCodeCancel))
	}
	step.Must(node.Healthy(b.o.health))
	if grown := node.PeakRSS() - before; grown > resetMemory {
		step.Failf("%d MiB for streams that were reset", grown>>20)
	}
	return ""
}
