package chaos

import (
	"fmt"
	"math/rand"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/status"

	"rusd/e2e/harness"
)

const (
	// burstLength requests go to one object through one member without a pause, so that a read follows the change that it
	// must observe as closely as it can.
	burstLength = 3
	// burstPauseFactor is the pause between bursts, in pauses of a key-value client.
	burstPauseFactor = 4
	// requestsPerObject are sent before the clients move on to a new object. Short histories are quick to check even if
	// many outcomes are unknown.
	requestsPerObject = 30
	// errorPause keeps a client from spinning while a member is down.
	errorPause = 20 * time.Millisecond
)

// objectID is the ID of a lease, or the number in the name of a user and its role.
type objectID int64

func (id objectID) name() string { return fmt.Sprintf("object-%d", id) }

// key is outside the prefixes of the rounds, whose events must all come from the key-value clients.
func (id objectID) key() []byte { return []byte("objects/" + id.name()) }

// objectFamily is the leases, or the users and roles, of a whole run.
type objectFamily struct {
	name     string
	requests []*objectRequest
	// sent counts requests. All clients derive the current object from it, so that they contend for the same one.
	sent atomic.Int64
}

func newObjectFamilies() []*objectFamily {
	return []*objectFamily{{name: "lease", requests: leaseRequests}, {name: "user and role", requests: authRequests}}
}

// nextBurst returns the object for a burst of requests.
func (f *objectFamily) nextBurst() objectID {
	return objectID(1 + (f.sent.Add(burstLength)-burstLength)/requestsPerObject)
}

// skipToNewObject makes the next request go to an object that has no history.
func (f *objectFamily) skipToNewObject() { f.sent.Add(requestsPerObject) }

// definiteErrors are the errors that say that a request was applied and changed nothing.
var definiteErrors = []string{
	leaseNotFound, leaseExists, userNotFound, userExists, roleNotFound, roleExists, roleNotGranted, permissionNotGranted,
}

// objectClient sends bursts of requests to the objects of a family until the load ends.
func (l *load) objectClient(client int, family *objectFamily, r *rand.Rand, pause time.Duration) {
	defer l.wg.Done()
	for {
		select {
		case <-l.stop:
			return
		case <-time.After(time.Duration(r.Int63n(int64(2*burstPauseFactor*pause) + 1))):
		}
		members := l.c.members()
		member, id := members[r.Intn(len(members))], family.nextBurst()
		for range burstLength {
			op := objectOp{client: client, object: fmt.Sprintf("%s %d", family.name, id), request: family.requests[r.Intn(len(family.requests))]}
			if !l.sendObjectOp(op, id, member) {
				time.Sleep(errorPause)
				break
			}
		}
	}
}

// sendObjectOp sends a request, records it, and reports whether its outcome is known.
func (l *load) sendObjectOp(op objectOp, id objectID, member *harness.Node) bool {
	ctx, cancel := harness.Ctx(opTimeout)
	defer cancel()
	op.member, op.call = member.Name, int64(time.Since(l.c.start))
	response, err := harness.Call(ctx, member.Conn(), op.request.build(id))
	op.ret = int64(time.Since(l.c.start))
	switch text := status.Convert(err).Message(); {
	case err == nil:
		op.outcome, op.term = succeeded, response.(interface{ GetHeader() *pb.ResponseHeader }).GetHeader().GetRaftTerm()
		if op.request.describe != nil {
			op.outcome = op.request.describe(response)
		}
	case slices.Contains(definiteErrors, text):
		op.outcome = text
	case neverSent(err):
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.objectOps = append(l.objectOps, op)
	return op.outcome != unknownOutcome
}

// neverSent reports whether a request failed before it had a connection.
func neverSent(err error) bool {
	return strings.Contains(err.Error(), "connection error: desc = \"transport: Error while dialing")
}
