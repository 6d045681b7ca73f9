package lowerbound

import (
	"encoding/binary"
	"strconv"
	"unsafe"

	"golang.org/x/sys/unix"

	"rusd/e2e/step"
)

const (
	// logBytes is the size of a WAL segment. The log is a ring.
	logBytes    = 64 << 20
	readBytes   = 256 << 10
	headerBytes = 12

	// logFD is the first of exec.Cmd.ExtraFiles. The sockets follow.
	logFD = 3
	// Indexes of member.links.
	clientLink, firstPeerLink = 0, 1
)

type messageKind byte

const (
	ready messageKind = iota
	proposal
	appendEntry
	appendResponse
	commit
	response
	event
)

// A message is a header and a payload of zeros.
type message struct {
	kind messageKind
	// origin is the member that received the write from its client.
	origin              byte
	watched             bool
	index, payloadBytes int
}

func (m message) appendTo(b []byte) []byte {
	var watched byte
	if m.watched {
		watched = 1
	}
	b = append(b, byte(m.kind), m.origin, watched, 0)
	b = binary.LittleEndian.AppendUint32(b, uint32(m.index))
	b = binary.LittleEndian.AppendUint32(b, uint32(m.payloadBytes))
	return append(b, make([]byte, m.payloadBytes)...)
}

func decodeHeader(b []byte) message {
	return message{messageKind(b[0]), b[1], b[2] == 1, int(binary.LittleEndian.Uint32(b[4:])), int(binary.LittleEndian.Uint32(b[8:]))}
}

// A link is the state of one connection.
type link struct {
	in, out []byte
	// match is the last index that the follower on this link has synced.
	match int
}

func (l *link) send(m message) { l.out = m.appendTo(l.out) }

// A member is Raft's replication under a fixed leader. Its methods do no I/O.
type member struct {
	id    byte
	links []link
	// entries[i] has index i+1.
	entries []message
	// unsynced is the encoding of the entries after synced.
	unsynced                   []byte
	synced, committed, applied int
}

func newMember(id int) *member {
	peers := 1
	if id == leaderID {
		peers = members - 1
	}
	return &member{id: byte(id), links: make([]link, firstPeerLink+peers)}
}

// receive handles the complete messages in a link's input.
func (m *member) receive(from *link, data []byte) {
	from.in = append(from.in, data...)
	rest := from.in
	for len(rest) >= headerBytes {
		msg := decodeHeader(rest)
		if len(rest) < headerBytes+msg.payloadBytes {
			break
		}
		rest = rest[headerBytes+msg.payloadBytes:]
		switch {
		case msg.kind == proposal && m.id != leaderID:
			m.sendToPeers(msg)
		case msg.kind == proposal || msg.kind == appendEntry:
			msg.kind = appendEntry
			m.entries, m.unsynced = append(m.entries, msg), msg.appendTo(m.unsynced)
			if m.id == leaderID {
				m.sendToPeers(msg)
			}
		case msg.kind == appendResponse:
			from.match = msg.index
		case msg.kind == commit:
			m.committed = msg.index
		}
	}
	from.in = append(from.in[:0], rest...)
}

func (m *member) sendToPeers(msg message) {
	for i := firstPeerLink; i < len(m.links); i++ {
		m.links[i].send(msg)
	}
}

// onSynced records that all entries are on disk.
func (m *member) onSynced() {
	m.synced, m.unsynced = len(m.entries), m.unsynced[:0]
	if m.id != leaderID {
		m.sendToPeers(message{kind: appendResponse, index: m.synced})
	}
}

// advance commits what a quorum has synced, and applies what is committed.
func (m *member) advance() {
	if m.id == leaderID {
		a, b := m.links[firstPeerLink].match, m.links[firstPeerLink+1].match
		if quorum := max(min(a, b), min(m.synced, max(a, b))); quorum > m.committed {
			m.committed = quorum
			m.sendToPeers(message{kind: commit, index: quorum})
		}
	}
	for ; m.applied < m.committed; m.applied++ {
		entry := m.entries[m.applied]
		if entry.origin == m.id {
			m.links[clientLink].send(message{kind: response})
		}
		if entry.watched {
			// The value and the previous value.
			m.links[clientLink].send(message{kind: event, payloadBytes: 2 * entry.payloadBytes})
		}
	}
}

// Serve is the process of the member with this ID. It returns when a socket closes.
func Serve(id string) {
	m := newMember(step.Get(strconv.Atoi(id)))
	sockets := make([]unix.PollFd, len(m.links))
	for i := range sockets {
		sockets[i] = unix.PollFd{Fd: int32(logFD + 1 + i), Events: unix.POLLIN}
		step.Must(unix.SetNonblock(int(sockets[i].Fd), false))
	}
	flush := func() {
		m.advance()
		for i := range m.links {
			writeAll(uintptr(sockets[i].Fd), m.links[i].out)
			m.links[i].out = m.links[i].out[:0]
		}
	}
	m.links[clientLink].send(message{kind: ready})
	buffer, logOffset := make([]byte, readBytes), logBytes
	for {
		// Entries go to the followers before the leader syncs them.
		flush()
		if len(m.unsynced) > 0 {
			if logOffset += len(m.unsynced); logOffset > logBytes {
				step.Get(unix.Seek(logFD, 0, 0))
				logOffset = len(m.unsynced)
			}
			writeAll(logFD, m.unsynced)
			rawSyscall(unix.SYS_FDATASYNC, logFD, nil, 0)
			m.onSynced()
			flush()
		}
		if _, _, errno := unix.RawSyscall6(unix.SYS_PPOLL, uintptr(unsafe.Pointer(&sockets[0])), uintptr(len(sockets)), 0, 0, 0, 0); errno != 0 {
			continue // A signal.
		}
		for i, socket := range sockets {
			if socket.Revents == 0 {
				continue
			}
			n := rawSyscall(unix.SYS_READ, uintptr(socket.Fd), &buffer[0], len(buffer))
			if n == 0 {
				return
			}
			m.receive(&m.links[i], buffer[:n])
		}
	}
}

func writeAll(fd uintptr, data []byte) {
	for len(data) > 0 {
		data = data[rawSyscall(unix.SYS_WRITE, fd, &data[0], len(data)):]
	}
}

// rawSyscall blocks without Go's scheduler, which would wake other threads.
func rawSyscall(trap, fd uintptr, buffer *byte, length int) int {
	for {
		n, _, errno := unix.RawSyscall(trap, fd, uintptr(unsafe.Pointer(buffer)), uintptr(length))
		if errno == 0 {
			return int(n)
		}
		if errno != unix.EINTR {
			step.Mustf(errno, "system call %d", trap)
		}
	}
}
