package objects

import (
	"github.com/gogo/protobuf/proto"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// leaseTTLSeconds is far longer than a round, so a lease ends only when it is revoked.
const leaseTTLSeconds = 3600

// Outcomes of lease requests. Errors are named by etcd's text.
var (
	leaseNotFound = rpctypes.ErrLeaseNotFound.Error()
	leaseExists   = rpctypes.ErrLeaseExist.Error()
)

const (
	keyPresent = "key present"
	keyAbsent  = "key absent"
)

// Requests are drawn from these lists with equal probability.
var (
	leaseChanges = []*request{leaseGrant, leaseGrant, leaseRevoke, leaseRevoke, putWithLease}
	leaseReads   = []*request{leaseTimeToLive, leaseKeepAlive, getLeasedKey}
)

var leaseGrant = &request{
	name:  "LeaseGrant",
	build: func(id objectID) proto.Message { return &pb.LeaseGrantRequest{ID: int64(id), TTL: leaseTTLSeconds} },
	apply: func(s *objectState) string {
		if s.leaseExists {
			return leaseExists
		}
		s.leaseExists = true
		return succeeded
	},
}

var leaseRevoke = &request{
	name:  "LeaseRevoke",
	build: func(id objectID) proto.Message { return &pb.LeaseRevokeRequest{ID: int64(id)} },
	apply: func(s *objectState) string {
		outcome := findLease(s)
		s.leaseExists, s.keyAttached = false, false
		return outcome
	},
}

var leaseTimeToLive = &request{
	name: "LeaseTimeToLive", readOnly: true, leaderLocal: true,
	build:    func(id objectID) proto.Message { return &pb.LeaseTimeToLiveRequest{ID: int64(id)} },
	describe: describeTTL,
	apply:    findLease,
}

var leaseKeepAlive = &request{
	name: "LeaseKeepAlive", readOnly: true, leaderLocal: true,
	build:    func(id objectID) proto.Message { return &pb.LeaseKeepAliveRequest{ID: int64(id)} },
	describe: describeTTL,
	apply:    findLease,
}

var putWithLease = &request{
	name:  "Put with lease",
	build: func(id objectID) proto.Message { return &pb.PutRequest{Key: id.key(), Lease: int64(id)} },
	apply: func(s *objectState) string {
		s.keyAttached = s.leaseExists
		return findLease(s)
	},
}

var getLeasedKey = &request{
	name: "Range of the leased key", readOnly: true,
	build:    func(id objectID) proto.Message { return &pb.RangeRequest{Key: id.key()} },
	describe: func(response proto.Message) string { return describeKey(len(response.(*pb.RangeResponse).Kvs) > 0) },
	apply:    func(s *objectState) string { return describeKey(s.keyAttached) },
}

func findLease(s *objectState) string {
	if s.leaseExists {
		return succeeded
	}
	return leaseNotFound
}

// describeTTL maps the way in which both lease reads report a missing lease, a TTL of 0 or -1, to the error's outcome.
func describeTTL(response proto.Message) string {
	if response.(interface{ GetTTL() int64 }).GetTTL() > 0 {
		return succeeded
	}
	return leaseNotFound
}

func describeKey(present bool) string {
	if present {
		return keyPresent
	}
	return keyAbsent
}
