package k8s

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/url"
	"sync"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
)

// An invoker makes unary calls, as a *grpc.ClientConn does.
type invoker interface {
	Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error
	Close() error
}

const (
	// initialWindowBytes and frameBytesMax are what HTTP/2 grants before any settings (RFC 9113 §6.5.2).
	initialWindowBytes = 65535
	frameBytesMax      = 16384
	headerTableBytes   = 4096
	// receiveWindowBytes is so large that no response waits for the client.
	receiveWindowBytes = 1 << 30
	// messageHeadBytes are gRPC's flag for compression, and the length.
	messageHeadBytes = 5
)

// A unaryConn is a gRPC connection for small unary calls only. It takes far less CPU time than grpc-go, which on two
// cores leaves the server no room for the largest load. A request must fit into one frame, a call sends no deadline,
// and the first error of the connection ends it.
type unaryConn struct {
	conn      net.Conn
	authority string
	scheme    string
	// hasOutput wakes the writer.
	hasOutput chan struct{}
	// ended is closed when err is set.
	ended chan struct{}

	mu sync.Mutex
	// output has the frames that the writer is to send. The send window bounds it.
	output       frameBuffer
	framer       *http2.Framer
	headers      frameBuffer
	encoder      *hpack.Encoder
	nextStream   uint32
	calls        map[uint32]*unaryCall
	sendWindow   int
	windowOpened *sync.Cond
	err          error
}

type unaryCall struct {
	body []byte
	done chan error
}

type frameBuffer []byte

func (b *frameBuffer) Write(data []byte) (int, error) {
	*b = append(*b, data...)
	return len(data), nil
}

// dialUnary connects to a member, with TLS unless config is nil.
func dialUnary(addr string, config *tls.Config) (*unaryConn, error) {
	c := &unaryConn{
		authority: addr, scheme: "http", hasOutput: make(chan struct{}, 1), ended: make(chan struct{}),
		nextStream: 1, calls: map[uint32]*unaryCall{}, sendWindow: initialWindowBytes,
	}
	var err error
	if config == nil {
		c.conn, err = net.Dial("tcp", addr)
	} else {
		config = config.Clone()
		config.NextProtos, c.scheme = []string{http2.NextProtoTLS}, "https"
		c.conn, err = tls.Dial("tcp", addr, config)
	}
	if err != nil {
		return nil, err
	}
	c.output = frameBuffer(http2.ClientPreface)
	c.framer, c.encoder, c.windowOpened = http2.NewFramer(&c.output, nil), hpack.NewEncoder(&c.headers), sync.NewCond(&c.mu)
	// Here and below the framer writes valid frames to memory, which cannot fail.
	c.send(func() {
		c.framer.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: receiveWindowBytes})
		c.framer.WriteWindowUpdate(0, receiveWindowBytes)
	})
	go func() { c.end(c.writeFrames()) }()
	go func() { c.end(c.readFrames()) }()
	return c, nil
}

// Close fails the calls in flight.
func (c *unaryConn) Close() error {
	c.end(net.ErrClosed)
	return nil
}

// Invoke ignores the options, and uses directCodec.
func (c *unaryConn) Invoke(ctx context.Context, method string, request, response any, _ ...grpc.CallOption) error {
	message := request.(interface {
		Size() int
		MarshalToSizedBuffer([]byte) (int, error)
	})
	data := make([]byte, messageHeadBytes+message.Size())
	if len(data) > frameBytesMax {
		return fmt.Errorf("a request of %d bytes does not fit into one frame", len(data))
	}
	binary.BigEndian.PutUint32(data[1:], uint32(len(data)-messageHeadBytes))
	if _, err := message.MarshalToSizedBuffer(data[messageHeadBytes:]); err != nil {
		return err
	}
	call := &unaryCall{done: make(chan error, 1)}
	c.send(func() { c.begin(call, method, data) })
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-c.ended:
		return c.err
	case err := <-call.done:
		if err != nil {
			return err
		}
	}
	if len(call.body) < messageHeadBytes {
		return errors.New("a response without a message")
	}
	return directCodec{}.Unmarshal(call.body[messageHeadBytes:], response)
}

// send runs write under the lock, and has the writer send its frames.
func (c *unaryConn) send(write func()) {
	c.mu.Lock()
	write()
	c.mu.Unlock()
	select {
	case c.hasOutput <- struct{}{}:
	default:
	}
}

// begin writes a call's frames once the connection's window admits them.
func (c *unaryConn) begin(call *unaryCall, method string, data []byte) {
	for c.sendWindow < len(data) && c.err == nil {
		c.windowOpened.Wait()
	}
	c.sendWindow -= len(data)
	c.headers = c.headers[:0]
	for _, field := range [][2]string{
		{":method", "POST"}, {":scheme", c.scheme}, {":path", method}, {":authority", c.authority},
		{"content-type", "application/grpc"}, {"te", "trailers"}, {"client-api-version", "3.5"},
	} {
		c.encoder.WriteField(hpack.HeaderField{Name: field[0], Value: field[1]})
	}
	c.framer.WriteHeaders(http2.HeadersFrameParam{StreamID: c.nextStream, BlockFragment: c.headers, EndHeaders: true})
	c.framer.WriteData(c.nextStream, true, data)
	c.calls[c.nextStream] = call
	c.nextStream += 2
}

func (c *unaryConn) end(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err == nil {
		c.err = fmt.Errorf("connection to %s: %w", c.authority, err)
		close(c.ended)
		c.windowOpened.Broadcast()
		c.conn.Close()
	}
}

func (c *unaryConn) writeFrames() error {
	var sending frameBuffer
	for {
		select {
		case <-c.ended:
			return c.err
		case <-c.hasOutput:
		}
		c.mu.Lock()
		sending, c.output = c.output, sending[:0]
		c.mu.Unlock()
		if _, err := c.conn.Write(sending); err != nil {
			return err
		}
	}
}

func (c *unaryConn) readFrames() error {
	framer := http2.NewFramer(nil, bufio.NewReaderSize(c.conn, 4*frameBytesMax))
	framer.ReadMetaHeaders = hpack.NewDecoder(headerTableBytes, nil)
	framer.SetReuseFrames()
	for received := uint32(0); ; {
		frame, err := framer.ReadFrame()
		if err != nil {
			return err
		}
		switch frame := frame.(type) {
		case *http2.DataFrame:
			c.withCall(frame.StreamID, func(call *unaryCall) { call.body = append(call.body, frame.Data()...) })
			if received += frame.Length; received >= receiveWindowBytes/2 {
				c.send(func() { c.framer.WriteWindowUpdate(0, received) })
				received = 0
			}
		case *http2.MetaHeadersFrame:
			if frame.StreamEnded() {
				c.finish(frame.StreamID, statusError(frame.Fields))
			}
		case *http2.RSTStreamFrame:
			c.finish(frame.StreamID, fmt.Errorf("the stream was reset: %v", frame.ErrCode))
		case *http2.WindowUpdateFrame:
			if frame.StreamID == 0 {
				c.mu.Lock()
				c.sendWindow += int(frame.Increment)
				c.mu.Unlock()
				c.windowOpened.Broadcast()
			}
		case *http2.SettingsFrame:
			if window, isSet := frame.Value(http2.SettingInitialWindowSize); isSet && window < frameBytesMax {
				return fmt.Errorf("a stream window of %d bytes is too small", window)
			}
			if !frame.IsAck() {
				c.send(func() { c.framer.WriteSettingsAck() })
			}
		case *http2.PingFrame:
			if !frame.IsAck() {
				c.send(func() { c.framer.WritePing(true, frame.Data) })
			}
		case *http2.GoAwayFrame:
			return fmt.Errorf("GOAWAY: %v", frame.ErrCode)
		}
	}
}

// withCall runs do under the lock, unless the stream's call has finished.
func (c *unaryConn) withCall(stream uint32, do func(*unaryCall)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if call := c.calls[stream]; call != nil {
		do(call)
	}
}

func (c *unaryConn) finish(stream uint32, err error) {
	c.withCall(stream, func(call *unaryCall) {
		delete(c.calls, stream)
		call.done <- err
	})
}

// statusError returns nil if the trailers have the status OK.
func statusError(trailers []hpack.HeaderField) error {
	var code, message string
	for _, field := range trailers {
		switch field.Name {
		case "grpc-status":
			code = field.Value
		case "grpc-message":
			message = field.Value
		}
	}
	if code == "0" {
		return nil
	}
	if decoded, err := url.PathUnescape(message); err == nil {
		message = decoded
	}
	return fmt.Errorf("gRPC status %q: %s", code, message)
}
