package k8s

import (
	"errors"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

func TestRetryRepeatsOnlyTimeoutsAndOnlySoOften(t *testing.T) {
	for _, test := range []struct {
		err            error
		retries, calls int
	}{
		{nil, 2, 1},
		{errors.New("refused"), 2, 1},
		{rpctypes.ErrGRPCTimeout, 0, 1},
		{rpctypes.ErrGRPCTimeout, 2, 3},
	} {
		load, calls := &Load{config: Config{TimeoutRetries: test.retries}}, 0
		retried, err := load.retry(func() error { calls++; return test.err })
		if calls != test.calls || retried != (calls > 1) || err != test.err {
			t.Errorf("%+v: %d calls, retried %v, %v", test, calls, retried, err)
		}
	}
}
