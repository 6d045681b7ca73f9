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
	// changesPerObject are sent before the clients move on to a new object. Short histories are quick to check even if
	// many outcomes are unknown.
	changesPerObject = 15
	// otherMemberPercent of the reads go to a member that is drawn anew.
	otherMemberPercent = 30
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
	name           string
	changes, reads []*objectRequest
	// sent counts changes. All clients derive the current object from it, so that they contend for the same one.
	sent atomic.Int64
}

func newObjectFamilies() []*objectFamily {
	return []*objectFamily{
		{name: "lease", changes: leaseChanges, reads: leaseReads},
		{name: "user and role", changes: authChanges, reads: authReads},
	}
}

// nextObject returns the object for the next change.
func (f *objectFamily) nextObject() objectID { return objectID(1 + f.sent.Add(1)/changesPerObject) }

// skipToNewObject makes the next request go to an object that has no history.
func (f *objectFamily) skipToNewObject() { f.sent.Add(changesPerObject) }

// definiteErrors are the errors that say that a request was applied and changed nothing.
var definiteErrors = []string{
	leaseNotFound, leaseExists, userNotFound, userExists, roleNotFound, roleExists, roleNotGranted, permissionNotGranted,
}

// objectClient changes the objects of a family until the load ends. A read follows each change at once, usually through the
// same member, since a member that has just acknowledged a change is the first that could contradict itself.
func (l *load) objectClient(client int, family *objectFamily, r *rand.Rand, pause time.Duration) {
	defer l.wg.Done()
	for {
		select {
		case <-l.stop:
			return
		case <-time.After(time.Duration(r.Int63n(int64(2*pause) + 1))):
		}
		members := l.c.members()
		member, id := members[r.Intn(len(members))], family.nextObject()
		for _, requests := range [][]*objectRequest{family.changes, family.reads} {
			op := objectOp{client: client, object: fmt.Sprintf("%s %d", family.name, id), request: requests[r.Intn(len(requests))]}
			if !l.sendObjectOp(op, id, member) {
				time.Sleep(errorPause)
				break
			}
			if r.Intn(100) < otherMemberPercent {
				member = members[r.Intn(len(members))]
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
