package history

import (
	"fmt"
	"os"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// largeDeletion checks that the recorder gets past one revision that deletes so many keys, without a gap.
func (j *judge) largeDeletion(server string, keys, keyBytes int) {
	members := harness.Started(harness.Opts{Bins: []string{server}, Extra: []string{"--max-txn-ops=1000"}})
	defer harness.Discard(members)
	member, target := members[0], InFolder(j.Rusd)
	defer os.RemoveAll(target.dir)
	perTxn := min(1000, 1<<20/keyBytes)
	harness.Parallel(4, keys/perTxn, func(batch int) {
		var txn pb.TxnRequest
		for i := range perTxn {
			key := fmt.Appendf(nil, "/%0*d", keyBytes-1, batch*perTxn+i)
			txn.Success = append(txn.Success, harness.Op(&pb.PutRequest{Key: key}))
		}
		step.Must(harness.Eventually(patience, func() error { _, err := member.Ask(&txn); return err }))
	})
	defer target.Record(members).Kill()
	target.Reach(1, member)

	before := step.Get(member.Revision())
	// A deletion that outlasts the request timeout is applied all the same, and the next one deletes nothing.
	step.Must(harness.Eventually(patience, func() error {
		_, err := member.Ask(&pb.DeleteRangeRequest{Key: []byte("/"), RangeEnd: []byte("0")})
		return err
	}))
	if revision := step.Get(member.Revision()); revision != before+1 {
		step.Failf("the deletion led from revision %d to %d", before, revision)
	}
	start := time.Now()
	step.Get(member.Ask(put(0)))
	target.Reach(1, member)
	fmt.Printf("     %d deleted keys are recorded after %.1f s\n", keys, time.Since(start).Seconds())
	if left := step.Get(Ask[struct{}](target, "show", "--at=latest", "--prefix=/", "--keys-only")); len(left) != 1 {
		step.Failf("the history has %d keys after the deletion and one put", len(left))
	}
}
