package objects

import (
	"fmt"
	"math/rand"
	"slices"
	"sync/atomic"
	"time"

	"github.com/gogo/protobuf/proto"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/status"
)

// changesPerObject are sent before the clients move on to a new object. Short histories are quick to check even if many
// outcomes are unknown.
const changesPerObject = 15

// objectID is the ID of a lease, or the number in the name of a user and its role.
type objectID int64

func (id objectID) name() string { return fmt.Sprintf("object-%d", id) }
func (id objectID) key() []byte  { return []byte("objects/" + id.name()) }

// Family is the leases, or the users and roles, of one round.
type Family struct {
	name           string
	changes, reads []*request
	round          int
	// sent counts changes. All clients derive the current object from it, so that they contend for the same one.
	sent atomic.Int64
}

// Families returns objects that no other round uses. Rounds count from 1.
func Families(round int) (leases, users *Family) {
	return &Family{name: "lease", changes: leaseChanges, reads: leaseReads, round: round},
		&Family{name: "user and role", changes: authChanges, reads: authReads, round: round}
}

// definiteErrors say that a request was applied and changed nothing.
var definiteErrors = []string{
	leaseNotFound, leaseExists, userNotFound, userExists, roleNotFound, roleExists, roleNotGranted, permissionNotGranted,
}

// ChangeAndRead sends a change of the current object, and then at once a read. It stops at the first request whose
// outcome is unknown, which is then the last of ops, and returns its error.
func (f *Family) ChangeAndRead(random *rand.Rand, now func() time.Duration, send func(proto.Message) (proto.Message, error)) (ops []Op, _ error) {
	id := objectID(int64(f.round)<<32 + f.sent.Add(1)/changesPerObject)
	for _, requests := range [][]*request{f.changes, f.reads} {
		op := Op{object: fmt.Sprintf("%s %d", f.name, id), request: requests[random.Intn(len(requests))], call: int64(now())}
		response, err := send(op.request.build(id))
		op.ret = int64(now())
		switch text := status.Convert(err).Message(); {
		case err == nil:
			op.outcome, op.term = succeeded, response.(interface{ GetHeader() *pb.ResponseHeader }).GetHeader().GetRaftTerm()
			if op.request.describe != nil {
				op.outcome = op.request.describe(response)
			}
		case slices.Contains(definiteErrors, text):
			op.outcome = text
		default:
			return append(ops, op), err
		}
		ops = append(ops, op)
	}
	return ops, nil
}
