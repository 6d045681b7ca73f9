package main

import (
	"bytes"
	"encoding/binary"
	"net"
	"os"
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"golang.org/x/sys/unix"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// The bare server shows what client, kernel and disk take of a lone put. It has rusd's threads and makes its calls to the
// kernel: an edge reads the put, the log's thread syncs it, the store's wakes the edges, and those send event and
// answer. It has no raft and no store, checks nothing, and serves one put at a time.

const (
	bareVerb = "bare"
	// Its log is a ring of written blocks, as quick to sync as a file can be.
	bareLogBytes = 4 * mib
	frameHead    = 9 // bytes before a frame of HTTP/2
	messageHead  = 5 // and before a message of gRPC
)

func startBare(tools string) *cluster {
	n := harness.Cluster(harness.Opts{Bins: []string{step.Get(os.Executable())}})[0]
	n.Args, n.Env = []string{bareVerb, n.Addr}, []string{"GODEBUG=asyncpreemptoff=1"}
	step.Must(n.Start())
	step.Must(harness.Eventually(time.Minute, func() error {
		conn, err := net.Dial("tcp", n.Addr)
		if err != nil {
			return err
		}
		return conn.Close()
	}))
	return &cluster{tools: tools, nodes: []*harness.Node{n}}
}

// call keeps Go's scheduler out of a call that blocks; its other arguments are a buffer and up to two numbers.
func call[T any](trap uintptr, fd int, buffer []T, last int) int {
	for {
		n, _, failed := unix.RawSyscall6(trap, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(buffer))), uintptr(len(buffer)), uintptr(last), 0, 0)
		if failed != unix.EINTR {
			return int(n)
		}
	}
}

// An eventfd wakes a thread.
type eventfd int

var increment = binary.NativeEndian.AppendUint64(nil, 1)

func newEventfd() eventfd { return eventfd(step.Get(unix.Eventfd(0, 0))) }
func (b eventfd) wake()   { call(unix.SYS_WRITE, int(b), increment, 0) }
func (b eventfd) wait()   { call(unix.SYS_READ, int(b), make([]byte, len(increment)), 0) }

type barePut struct {
	from    *bareConn
	stream  uint32
	message []byte
	header  pb.ResponseHeader
	event   []byte
}

type bareServer struct {
	log, store eventfd
	edges      []*bareEdge
	put        atomic.Pointer[barePut]
}

type bareEdge struct {
	poll     int
	waker    eventfd
	conns    map[int32]*bareConn
	watchers atomic.Int32
}

type bareConn struct {
	fd            int
	edge          *bareEdge
	in, out       bytes.Buffer
	frames        *http2.Framer
	block         bytes.Buffer
	fields        *hpack.Encoder
	watch         uint32 // its stream
	isPastPreface bool
}

// serveBare goes on until it is killed.
func serveBare(addr string) {
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(256 * mib)
	// Each thread keeps a processor of Go's, also while it waits.
	runtime.GOMAXPROCS(runtime.NumCPU() + 4)
	s := &bareServer{log: newEventfd(), store: newEventfd()}
	// As many as rusd has at work for a few connections.
	for range max(runtime.NumCPU()-1, 1) {
		e := &bareEdge{poll: step.Get(unix.EpollCreate1(0)), waker: newEventfd(), conns: map[int32]*bareConn{}}
		e.add(int(e.waker), unix.EPOLLIN|unix.EPOLLET)
		s.edges = append(s.edges, e)
		go s.serve(e)
	}
	go s.sync(bareLog())
	go s.apply()
	listener := step.Get(net.Listen("tcp", addr))
	for i := 0; ; i++ {
		conn := step.Get(listener.Accept())
		step.Must(step.Get(conn.(syscall.Conn).SyscallConn()).Control(func(fd uintptr) {
			s.edges[i%len(s.edges)].add(step.Get(unix.Dup(int(fd))), unix.EPOLLIN)
		}))
		conn.Close()
	}
}

func bareLog() *os.File {
	file := step.Get(os.CreateTemp("", "log"))
	step.Must(os.Remove(file.Name()))
	for range bareLogBytes / pageBytes {
		step.Get(file.Write(make([]byte, pageBytes)))
	}
	step.Must(file.Sync())
	return file
}

func (s *bareServer) sync(file *os.File) {
	runtime.LockOSThread()
	for offset := 0; ; {
		s.log.wait()
		offset += call(unix.SYS_PWRITE64, int(file.Fd()), s.put.Load().message, offset%bareLogBytes)
		call[byte](unix.SYS_FDATASYNC, int(file.Fd()), nil, 0)
		s.store.wake()
	}
}

func (s *bareServer) apply() {
	runtime.LockOSThread()
	for revision := int64(2); ; revision++ {
		s.store.wait()
		put, asked := s.put.Load(), pb.PutRequest{}
		step.Must(asked.Unmarshal(put.message))
		put.header.Revision = revision
		event := mvccpb.Event{Kv: &mvccpb.KeyValue{Key: asked.Key, Value: asked.Value, ModRevision: revision}}
		put.event = step.Get((&pb.WatchResponse{Header: &put.header, Events: []*mvccpb.Event{&event}}).Marshal())
		for _, e := range s.edges {
			if e == put.from.edge || e.watchers.Load() > 0 {
				e.waker.wake()
			}
		}
	}
}

func (e *bareEdge) add(fd int, events uint32) {
	step.Must(unix.EpollCtl(e.poll, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: events, Fd: int32(fd)}))
}

func (s *bareServer) serve(e *bareEdge) {
	runtime.LockOSThread()
	ready, buffer := make([]unix.EpollEvent, 16), make([]byte, 16<<10)
	for {
		for _, event := range ready[:call(unix.SYS_EPOLL_PWAIT, e.poll, ready, -1)] {
			if event.Fd == int32(e.waker) {
				e.answer(s.put.Load())
				continue
			}
			c := e.conns[event.Fd]
			if c == nil {
				c = e.greet(event.Fd)
			}
			n := call(unix.SYS_READ, c.fd, buffer, 0)
			if n <= 0 {
				e.drop(c)
				continue
			}
			c.in.Write(buffer[:n])
			s.read(c)
		}
	}
}

func (e *bareEdge) greet(fd int32) *bareConn {
	c := &bareConn{fd: int(fd), edge: e}
	c.frames, c.fields = http2.NewFramer(&c.out, &c.in), hpack.NewEncoder(&c.block)
	c.frames.WriteSettings()
	c.frames.WriteSettingsAck()
	c.frames.WriteWindowUpdate(0, 1<<30)
	e.conns[fd] = c
	return c
}

func (e *bareEdge) drop(c *bareConn) {
	if c.watch != 0 {
		e.watchers.Add(-1)
	}
	delete(e.conns, int32(c.fd))
	unix.Close(c.fd)
}

// read takes the frames that are whole. A message that ends its stream is a put, another begins a watch. Pings get no
// answer, so that the client sends no more.
func (s *bareServer) read(c *bareConn) {
	if !c.isPastPreface {
		if c.in.Len() < len(http2.ClientPreface) {
			return
		}
		c.in.Next(len(http2.ClientPreface))
		c.isPastPreface = true
	}
	for c.in.Len() >= frameHead && c.in.Len() >= frameHead+int(binary.BigEndian.Uint32(c.in.Bytes())>>8) {
		switch data, _ := step.Get(c.frames.ReadFrame()).(*http2.DataFrame); {
		case data == nil || len(data.Data()) < messageHead:
		case data.StreamEnded():
			s.put.Store(&barePut{from: c, stream: data.StreamID, message: bytes.Clone(data.Data()[messageHead:])})
			s.log.wake()
		case c.watch == 0:
			c.watch = data.StreamID
			c.edge.watchers.Add(1)
			c.begin(c.watch, step.Get((&pb.WatchResponse{Header: &pb.ResponseHeader{Revision: 1}, Created: true}).Marshal()))
		}
	}
	c.flush()
}

// answer sends the events first, as rusd does.
func (e *bareEdge) answer(put *barePut) {
	for _, c := range e.conns {
		if c.watch != 0 {
			c.message(c.watch, put.event)
			c.flush()
		}
	}
	if c := put.from; c.edge == e {
		c.begin(put.stream, step.Get((&pb.PutResponse{Header: &put.header}).Marshal()))
		c.headers(put.stream, true, "grpc-status", "0")
		c.flush()
	}
}

func (c *bareConn) begin(stream uint32, first []byte) {
	c.headers(stream, false, ":status", "200", "content-type", "application/grpc")
	c.message(stream, first)
}

func (c *bareConn) headers(stream uint32, ends bool, namesAndValues ...string) {
	c.block.Reset()
	for i := 0; i < len(namesAndValues); i += 2 {
		c.fields.WriteField(hpack.HeaderField{Name: namesAndValues[i], Value: namesAndValues[i+1]})
	}
	c.frames.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: c.block.Bytes(), EndHeaders: true, EndStream: ends})
}

func (c *bareConn) message(stream uint32, message []byte) {
	c.frames.WriteData(stream, false, append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...))
}

func (c *bareConn) flush() {
	if c.out.Len() > 0 {
		call(unix.SYS_WRITE, c.fd, c.out.Bytes(), 0)
		c.out.Reset()
	}
}
