package history

import (
	"bytes"
	"encoding/binary"
	"errors"
	"net"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/net/http2"
	"golang.org/x/sys/unix"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// bareWatch is the least that anybody does who wants every change: it watches all keys, up to 1 GiB of them, and empties
// the socket 50 times a second without a look at the bytes. Its end fails unless so many have come.
func bareWatch(n *harness.Node, bytesMin int) (end func()) {
	connection := step.Get(net.Dial("tcp", n.Addr)).(*net.TCPConn)
	defer connection.Close()
	step.Get(connection.Write(callOfWatch(n.Addr)))
	// Of its own, since Go's poller would be woken by each event.
	var socket int
	step.Must(step.Get(connection.SyscallConn()).Control(func(fd uintptr) {
		socket = step.Get(unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0))
	}))
	var over atomic.Bool
	came := make(chan int)
	go func() {
		buffer, all := make([]byte, 1<<20), 0
		for ; !over.Load(); time.Sleep(20 * time.Millisecond) {
			count, _ := unix.Read(socket, buffer)
			all += max(count, 0)
		}
		came <- all
	}()
	return func() {
		over.Store(true)
		defer unix.Close(socket)
		if all := <-came; all < bytesMin {
			step.Failf("the bare watch got %d bytes, not %d", all, bytesMin)
		}
	}
}

// callOfWatch is all that such a client ever says.
func callOfWatch(addr string) []byte {
	const window = 1 << 30
	create := &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}}
	request := step.Get((&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}).Marshal())
	call := bytes.NewBufferString(http2.ClientPreface)
	frames := http2.NewFramer(call, nil)
	step.Must(errors.Join(
		frames.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: window}),
		frames.WriteWindowUpdate(0, window),
		frames.WriteHeaders(harness.CallHeaders(addr, "/etcdserverpb.Watch/Watch")(1)),
		frames.WriteData(1, false, append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(request))), request...)),
	))
	return call.Bytes()
}
