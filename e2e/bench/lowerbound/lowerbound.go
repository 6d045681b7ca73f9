// Package lowerbound measures what the Kubernetes workload costs if three members do nothing but Raft's I/O.
//
// A write goes from a member to the leader, which replicates it. Each member syncs it to its log and learns of the commit;
// the first member responds, and all send the watch event. Each member is a process with one working thread. There is no
// TLS, HTTP/2, protobuf, heartbeat or store, and reads are free.
package lowerbound

import (
	"bufio"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
	"rusd/e2e/workload/k8s"
)

const (
	// Verb is the first argument of a member's process. The program must then call Serve with the second one.
	Verb = "lower-bound-member"

	members      = 3
	leaderID     = 0
	drainTimeout = time.Minute
)

// A Result is a run's cost, summed over the members.
type Result struct {
	// Calls includes the reads, so that the costs per call compare with a server's.
	Calls, Writes int
	// DeviceBytes is zero without a block device.
	CPUSeconds, ContextSwitches, DeviceBytes float64
}

// Measure sends the workload's writes on its schedule. It fails unless all responses and events arrive.
func Measure(config k8s.Config, duration time.Duration) (r Result) {
	nodes, clients := startMembers()
	defer harness.StopAll(nodes)
	for _, conn := range clients {
		defer conn.Close()
		step.Must(conn.SetDeadline(time.Now().Add(duration + drainTimeout)))
		step.Get(io.ReadFull(conn, make([]byte, headerBytes))) // The member is ready.
	}
	calls := config.Schedule(duration)
	received := make(chan error, members)
	for id, conn := range clients {
		go func() { received <- step.Try(func() { receiveAll(conn, id, calls) }) }()
	}

	deviceBefore, deviceErr := k8s.DeviceWrittenBytes(harness.TempDir())
	switches := harness.NewSwitchCounter(nodes)
	for _, n := range nodes {
		r.CPUSeconds -= n.CPU()
	}
	begin := time.Now()
	for i, call := range calls {
		if call.ValueBytes == 0 {
			continue
		}
		time.Sleep(time.Until(begin.Add(call.Offset)))
		write := message{kind: proposal, origin: byte(i % members), watched: call.Watched, payloadBytes: call.ValueBytes}
		step.Get(clients[write.origin].Write(write.appendTo(nil)))
		r.Writes++
	}
	for range members {
		step.Mustf(<-received, "the lower bound's responses and events")
	}
	r.Calls, r.ContextSwitches = len(calls), float64(switches.Poll())
	for _, n := range nodes {
		r.CPUSeconds += n.CPU()
	}
	if deviceErr == nil {
		r.DeviceBytes = step.Get(k8s.DeviceWrittenBytes(harness.TempDir())) - deviceBefore
	}
	return r
}

// receiveAll reads the responses and events that a member owes for the calls.
func receiveAll(conn net.Conn, id int, calls []k8s.ScheduledCall) {
	owed := map[messageKind]int{}
	for i, call := range calls {
		if call.Watched {
			owed[event]++
		}
		if call.ValueBytes > 0 && i%members == id {
			owed[response]++
		}
	}
	in, header := bufio.NewReaderSize(conn, readBytes), make([]byte, headerBytes)
	for owed[event]+owed[response] > 0 {
		step.Get(io.ReadFull(in, header))
		m := decodeHeader(header)
		step.Get(in.Discard(m.payloadBytes))
		if owed[m.kind]--; owed[m.kind] < 0 {
			step.Failf("member %d sent an unexpected message: %+v", id, m)
		}
	}
}

// startMembers starts this program three times. A member inherits its log, its client's socket and its peers' sockets.
func startMembers() (nodes []*harness.Node, clients []net.Conn) {
	var files [members][]*os.File
	inherit := func(id int, conn *net.TCPConn) {
		files[id] = append(files[id], step.Get(conn.File()))
		conn.Close()
	}
	for id := range members {
		files[id] = append(files[id], newLog())
		client, server := connectedPair()
		clients = append(clients, client)
		inherit(id, server)
		if id != leaderID {
			atLeader, atFollower := connectedPair()
			inherit(leaderID, atLeader)
			inherit(id, atFollower)
		}
	}
	for id := range members {
		n := &harness.Node{
			Bin: step.Get(os.Executable()), Args: []string{Verb, strconv.Itoa(id)}, Log: filepath.Join(harness.TempDir(), Verb+".log"),
			Env: []string{"GOMAXPROCS=1", "GOGC=off", "GODEBUG=asyncpreemptoff=1"},
			// A member exits when its client's socket closes, so it does not outlive this process.
			Spawn: func(cmd *exec.Cmd) error { cmd.ExtraFiles = files[id]; return cmd.Start() },
		}
		step.Must(n.Start())
		nodes = append(nodes, n)
		for _, f := range files[id] {
			f.Close()
		}
	}
	return nodes, clients
}

// newLog returns a file without a name whose blocks are written, so that a sync has no metadata to record.
func newLog() *os.File {
	log := step.Get(os.CreateTemp(harness.TempDir(), "log"))
	step.Must(os.Remove(log.Name()))
	// Larger writes would get larger folios in the page cache, and a sync can write a whole folio.
	page := make([]byte, os.Getpagesize())
	for range logBytes / len(page) {
		step.Get(log.Write(page))
	}
	step.Must(log.Sync())
	return log
}

func connectedPair() (a, b *net.TCPConn) {
	listener := step.Get(net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}))
	defer listener.Close()
	return step.Get(net.DialTCP("tcp", nil, listener.Addr().(*net.TCPAddr))), step.Get(listener.AcceptTCP())
}
