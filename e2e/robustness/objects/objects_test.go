package objects

import (
	"math/rand"
	"slices"
	"strings"
	"testing"
	"time"
)

const testTerm = 2

// sent is one request of a test history and its outcome.
type sent struct {
	request *request
	outcome string
}

// oneAfterAnother builds a history of one object in which no requests overlap, in an established term.
func oneAfterAnother(requests ...sent) []Op {
	var ops []Op
	add := func(object string, s sent) {
		at := int64(len(ops)) * int64(time.Millisecond)
		ops = append(ops, Op{object: object, request: s.request, outcome: s.outcome, term: testTerm, call: at, ret: at + 1})
	}
	add("earlier", sent{leaseGrant, succeeded})
	add("earlier", sent{leaseRevoke, succeeded})
	for _, s := range requests {
		add("tested", s)
	}
	return ops
}

func TestCheckOnSequentialHistories(t *testing.T) {
	granted, revoked := sent{leaseGrant, succeeded}, sent{leaseRevoke, succeeded}
	user, role, bound := sent{userAdd, succeeded}, sent{roleAdd, succeeded}, sent{grantRole, succeeded}
	for _, test := range []struct {
		name     string
		legal    bool
		requests []sent
	}{
		{"life of a lease", true, []sent{
			{leaseTimeToLive, leaseNotFound}, granted, {leaseGrant, leaseExists}, {leaseKeepAlive, succeeded}, {putWithLease, succeeded},
			{getLeasedKey, keyPresent}, revoked, {getLeasedKey, keyAbsent}, {putWithLease, leaseNotFound}, {leaseRevoke, leaseNotFound},
		}},
		{"granted lease has no TTL", false, []sent{granted, {leaseTimeToLive, leaseNotFound}}},
		{"granted lease is not renewed", false, []sent{granted, {leaseKeepAlive, leaseNotFound}}},
		{"revoked lease is renewed", false, []sent{granted, revoked, {leaseKeepAlive, succeeded}}},
		{"revoked lease takes a key", false, []sent{granted, revoked, {putWithLease, succeeded}}},
		{"key outlives its lease", false, []sent{granted, {putWithLease, succeeded}, revoked, {getLeasedKey, keyPresent}}},
		{"lease is granted twice", false, []sent{granted, granted}},
		{"unanswered grant takes effect late", true, []sent{{leaseGrant, unknownOutcome}, {leaseTimeToLive, leaseNotFound}, {leaseTimeToLive, succeeded}}},
		{"unanswered grant has no effect", true, []sent{{leaseGrant, unknownOutcome}, {leaseRevoke, leaseNotFound}}},
		{"unanswered grant takes effect twice", false, []sent{{leaseGrant, unknownOutcome}, revoked, revoked}},
		{"life of a user and a role", true, []sent{
			{grantRole, userNotFound}, user, {grantRole, roleNotFound}, role, bound, {userGet, "1 roles"}, {grantRead, succeeded},
			{grantWrite, succeeded}, {roleGet, "permission [WRITE]"}, {revokePermission, succeeded}, {revokePermission, permissionNotGranted},
			{roleDelete, succeeded}, {userGet, "0 roles"}, {revokeRole, roleNotGranted}, {userDelete, succeeded}, {userGet, userNotFound},
		}},
		{"added user is missing", false, []sent{user, {userGet, userNotFound}}},
		{"user keeps a revoked role", false, []sent{user, role, bound, {revokeRole, succeeded}, {userGet, "1 roles"}}},
		{"user keeps a deleted role", false, []sent{user, role, bound, {roleDelete, succeeded}, {userGet, "1 roles"}}},
		{"role keeps a revoked permission", false, []sent{role, {grantRead, succeeded}, {revokePermission, succeeded}, {roleGet, "permission [READ]"}}},
	} {
		result := Check(oneAfterAnother(test.requests...), time.Minute)
		if legal := len(result.Violations) == 0; legal != test.legal || result.Exempt > 0 || result.Shortened > 0 {
			t.Errorf("%s: %+v", test.name, result)
		}
	}
}

func TestCheckAcceptsOverlappingRequests(t *testing.T) {
	for seed := range int64(50) {
		r := rand.New(rand.NewSource(seed))
		requests := [][]*request{slices.Concat(leaseChanges, leaseReads), slices.Concat(authChanges, authReads)}[seed%2]
		var state objectState
		var ops []Op
		for i := range int64(2 * changesPerObject) {
			op := Op{object: "tested", request: requests[r.Intn(len(requests))], term: testTerm, call: 10*i - r.Int63n(25), ret: 10*i + r.Int63n(25)}
			if answered := r.Intn(6) > 0; answered {
				op.outcome = op.request.apply(&state)
			} else if r.Intn(2) == 0 {
				op.request.apply(&state)
			}
			ops = append(ops, op)
		}
		if result := Check(ops, time.Minute); len(result.Violations) > 0 || result.Shortened > 0 {
			t.Errorf("seed %d: %+v", seed, result)
		}
	}
}

func TestCheckExemptsLeaseReadsOnlyAroundElections(t *testing.T) {
	stale := func() []Op {
		return oneAfterAnother(sent{leaseGrant, succeeded}, sent{leaseTimeToLive, leaseNotFound})
	}
	withNewTermAfter := func(delay time.Duration) []Op {
		ops := stale()
		at := ops[len(ops)-1].ret + int64(delay)
		return append(ops, Op{object: "later", request: leaseGrant, outcome: succeeded, term: testTerm + 1, call: at - 1, ret: at})
	}
	fromNewLeader := stale()
	fromNewLeader[len(fromNewLeader)-1].term++
	for name, ops := range map[string][]Op{"deposed leader": withNewTermAfter(termMargin / 2), "new leader": fromNewLeader} {
		if result := Check(ops, time.Minute); len(result.Violations) > 0 || result.Exempt != 1 {
			t.Errorf("%s: %+v", name, result)
		}
	}
	if result := Check(withNewTermAfter(2*termMargin), time.Minute); len(result.Violations) != 1 {
		t.Errorf("long before an election: %+v", result)
	}
}

func TestCheckShowsTheFirstWrongResponse(t *testing.T) {
	requests := []sent{{leaseGrant, succeeded}, {leaseTimeToLive, leaseNotFound}}
	for range 2 * illegalOpsShown {
		requests = append(requests, sent{leaseKeepAlive, succeeded})
	}
	lines := strings.Split(Check(oneAfterAnother(requests...), time.Minute).Violations[0], "\n")
	if last := lines[len(lines)-1]; !strings.Contains(last, "LeaseTimeToLive") {
		t.Errorf("the report ends with %q", last)
	}
}
