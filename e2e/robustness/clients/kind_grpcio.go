package clients

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gogo/protobuf/proto"
	"google.golang.org/grpc/metadata"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/cluster"
	"rusd/e2e/step"
)

// Grpcio names the kind that is Python's grpcio with round_robin.
const Grpcio = "grpcio"

const (
	grpcioRelease = "grpcio==1.86.1"
	// maxQueuedResponses bounds the responses of one call that wait for its goroutine.
	maxQueuedResponses = 64
)

//go:embed kind_grpcio.py
var grpcioRelay string

// InstallGrpcio returns a Python with grpcio. It installs that next to this program if it is missing.
func InstallGrpcio() (python string) {
	dir := filepath.Join(filepath.Dir(step.Get(os.Executable())), "grpcio")
	if _, err := os.Stat(filepath.Join(dir, grpcioRelease)); err != nil {
		step.Get(harness.RunTool("python3", "-m", "venv", dir))
		step.Get(harness.RunTool(filepath.Join(dir, "bin/pip"), "install", "--quiet", grpcioRelease))
		step.Must(os.WriteFile(filepath.Join(dir, grpcioRelease), nil, 0o644))
	}
	return filepath.Join(dir, "bin/python")
}

// relayMessage is a call, its cancellation if it has no Method, a response, or the Error that ends a call.
type relayMessage struct {
	ID            int64
	Method, Error string
	Body          []byte
	Metadata      metadata.MD
	// Timeout is in seconds, or 0 for none.
	Timeout float64
}

type grpcioClient struct {
	input  io.WriteCloser
	lastID atomic.Int64
	// receivers has a func(relayMessage) for the ID of each call in flight.
	receivers sync.Map
}

func connectGrpcio(l *Load, members []*cluster.Member) client {
	return once(l, Grpcio, func() client {
		target, caFile := strings.ReplaceAll(strings.Join(endpoints(members), ","), cluster.Scheme(l.ClientTLS), ""), ""
		if l.ClientTLS {
			caFile = l.cluster.ClientCA()
		}
		relay := exec.Command(InstallGrpcio(), "-c", grpcioRelay, "ipv4:"+target, fmt.Sprint(maxReconnectDelay.Milliseconds()), caFile)
		relay.Stderr = os.Stderr
		c, output := &grpcioClient{input: step.Get(relay.StdinPipe())}, json.NewDecoder(step.Get(relay.StdoutPipe()))
		step.Must(relay.Start())
		// The relay ends with its input, also if this program is killed.
		l.afterClose = append(l.afterClose, func() { c.input.Close() })
		go func() {
			defer relay.Wait()
			for message := (relayMessage{}); output.Decode(&message) == nil; message = (relayMessage{}) {
				if receiver, waits := c.receivers.Load(message.ID); waits {
					receiver.(func(relayMessage))(message)
				}
			}
		}()
		return streamer(c.relay)
	})
}

func (c *grpcioClient) relay(ctx context.Context, request proto.Message, receive func(proto.Message) (more bool)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	call, messages := relayMessage{ID: c.lastID.Add(1), Body: step.Get(proto.Marshal(request))}, make(chan relayMessage, maxQueuedResponses)
	call.Method, _, _ = harness.Method(request)
	call.Metadata, _ = metadata.FromOutgoingContext(ctx)
	if deadline, has := ctx.Deadline(); has {
		call.Timeout = time.Until(deadline).Seconds()
	}
	c.receivers.Store(call.ID, func(message relayMessage) {
		select {
		case messages <- message:
		case <-ctx.Done():
		}
	})
	defer c.receivers.Delete(call.ID)
	if err := json.NewEncoder(c.input).Encode(call); err != nil {
		return err
	}
	for {
		select {
		case <-ctx.Done():
			json.NewEncoder(c.input).Encode(relayMessage{ID: call.ID})
			return ctx.Err()
		case message := <-messages:
			if message.Error != "" {
				return errors.New(message.Error)
			}
			_, response, _ := harness.Method(request)
			if err := proto.Unmarshal(message.Body, response); err != nil || !receive(response) {
				return err
			}
		}
	}
}
