package clients

import (
	"errors"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"rusd/e2e/robustness/cluster"
)

func TestAFailedLoginIsNoCancelledWatch(t *testing.T) {
	for _, c := range []struct {
		err                     error
		wasCreated, isCancelled bool
	}{
		{rpctypes.ErrNoLeader, true, false},
		{rpctypes.ErrLeaderChanged, true, false},
		{rpctypes.ErrTimeout, false, false},
		{rpctypes.ErrTimeout, true, true},
		{rpctypes.ErrPermissionDenied, false, true},
		{nil, true, true},
	} {
		if got := errors.Is(watchEnd(c.err, c.wasCreated), cluster.ErrWatchCancelled); got != c.isCancelled {
			t.Errorf("%v, created %t: cancelled is %t", c.err, c.wasCreated, got)
		}
	}
}
