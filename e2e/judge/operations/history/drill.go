package history

import (
	"fmt"
	"hash/crc32"
	"math/rand"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/gogo/protobuf/proto"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// A witness is what the cluster has said of one revision.
type witness struct {
	revision, compacted int64
	hash, keys          uint32
}

// leaseSeconds and its id are a lease's TTL.
const leaseSeconds = 10000

// drill records three members under faults, and has the judges, in turns, start on what is saved.
func (j *judge) drill(t *Target, server string, judges ...string) {
	// Requests are small, so that watches come in fragments.
	members := harness.Started(harness.Opts{Bins: harness.Copies(3, server), Extra: []string{"--max-request-bytes=65536"}})
	defer harness.Discard(members)
	flags := []string{"--snapshot-every=10s", "--interval=500ms"}
	recorders := []*harness.Node{t.Record(members, flags...), t.Record(members, flags...)}
	defer harness.StopAll(recorders)
	t.Reach(1, members[0])

	d := harness.StartDrill(nil, 0, 0, 0)
	defer d.Halt()
	var witnesses []witness
	var witnessed atomic.Int64
	for _, n := range members {
		random := rand.New(rand.NewSource(j.random.Int63()))
		d.Go(func() { write(d, n, random) })
	}
	d.Go(func() { witnesses = observe(d, members, &witnessed) })
	j.harass(t, members, recorders)
	missed := compactUnseen(members[0], recorders)
	t.Reach(2, members[0])
	j.harass(t, members, recorders)
	// On a busy machine the faults are over before there is enough to draw from.
	for end := time.Now().Add(patience); witnessed.Load() < 2*int64(j.moments) && time.Now().Before(end); {
		time.Sleep(time.Second)
	}
	d.Halt()

	stretches := t.Reach(2, members[0])
	step.Get(Ask[any](t, "verify", "--endpoints", members[0].Addr))
	if _, err := Ask[any](t, "show", "--revision", fmt.Sprint(missed)); stretches[1].Branch != 1 || !strings.Contains(fmt.Sprint(err), "is not in the history") {
		step.Failf("the gap at %d is not told: %+v, %v", missed, stretches, err)
	}
	witnesses = slices.DeleteFunc(witnesses, func(w witness) bool {
		return w.revision > stretches[0].Last.Revision && w.revision < stretches[1].First.Revision
	})
	if len(witnesses) < j.moments {
		step.Failf("the cluster has told the hashes of only %d revisions", len(witnesses))
	}
	j.restoreTwice(t, members, stretches[1].First.Revision)
	harness.StopAll(recorders)
	harness.StopAll(members)
	step.Get(Ask[any](t, "show", "--verify"))
	for i, drawn := range j.random.Perm(len(witnesses))[:j.moments] {
		w := witnesses[drawn]
		step.During(fmt.Sprintf("%+v", w), func() { j.compare(t, w, judges[i%len(judges)], i%5 == 0) })
	}
	fmt.Printf("     %d of %d revisions have the cluster's hash; %d faults, %d snapshots, a gap and two restores told\n",
		j.moments, stretches[1].Last.Revision, j.faults, len(stretches[0].Snapshots)+len(stretches[1].Snapshots))
}

// harass does half of the faults, none of which may cost a revision.
func (j *judge) harass(t *Target, members, recorders []*harness.Node) {
	pause := func() { time.Sleep(time.Duration(j.random.Intn(2000)) * time.Millisecond) }
	restart := func(nodes ...*harness.Node) {
		for _, n := range nodes {
			if !n.Alive() {
				step.Failf("%s has ended: %s", n.Name, n.LogTail(5))
			}
			n.Kill()
		}
		pause()
		for _, n := range nodes {
			step.Must(n.Start())
		}
	}
	for _, fault := range j.random.Perm(j.faults / 2) {
		pause()
		member, recorder := members[j.random.Intn(len(members))], recorders[j.random.Intn(len(recorders))]
		switch fault % 5 {
		case 0:
			restart(recorder)
		case 1:
			restart(recorders...)
		case 2:
			restart(member)
			step.Must(member.WaitReady(patience))
		case 3:
			recorder.Signal(syscall.SIGSTOP)
			pause()
			recorder.Signal(syscall.SIGCONT)
		case 4:
			stretches := step.Get(Ask[Stretch](t, "show"))
			compact(member, stretches[len(stretches)-1].Last.Revision)
		}
	}
}

func compact(n *harness.Node, revision int64) {
	step.Must(harness.Eventually(patience, func() error {
		_, err := n.Ask(&pb.CompactionRequest{Revision: revision, Physical: true})
		if err != nil && strings.Contains(err.Error(), "has been compacted") {
			return nil
		}
		return err
	}))
}

// compactUnseen makes a revision that no recorder can get.
func compactUnseen(n *harness.Node, recorders []*harness.Node) (missed int64) {
	harness.StopAll(recorders)
	var next int64
	for _, revision := range []*int64{&missed, &next} {
		step.Must(harness.Eventually(patience, func() (err error) { *revision, err = n.Put("unseen", nil); return err }))
	}
	compact(n, next)
	for _, recorder := range recorders {
		step.Must(recorder.Start())
	}
	return missed
}

// restoreTwice takes the cluster back under its recorders' eyes: to revisions that they know, then with the leap.
func (j *judge) restoreTwice(t *Target, members []*harness.Node, revision int64) {
	saved := t.Save("--revision", fmt.Sprint(revision))
	for i, how := range []Saved{saved.asItIs(), saved} {
		harness.StopAll(members)
		how.Replace(j.Etcdutl, members...)
		if last := t.Reach(3+i, members[0])[2+i]; last.Branch != 2+i || !strings.Contains(last.Cause, "restored") {
			step.Failf("after %s: %+v", how.Restore, last)
		}
	}
}

// write makes every kind of revision. What is refused does not matter: the cluster says what it has.
func write(d *harness.Drill, n *harness.Node, random *rand.Rand) {
	key := func() []byte { return fmt.Appendf(nil, "k/%02d/\xff%d", random.Intn(40), random.Intn(10)) }
	put := func(bytes int, lease int64) *pb.PutRequest {
		value := make([]byte, random.Intn(bytes))
		random.Read(value[:len(value)/2])
		return &pb.PutRequest{Key: key(), Value: value, Lease: lease}
	}
	for ; !d.Stopped(); time.Sleep(15 * time.Millisecond) {
		lease, prefix := 1+random.Int63n(50), key()[:4]
		kinds := []proto.Message{
			put(2, 0), put(100, 0), put(100, 0), put(3000, 0), put(60000, 0), put(100, lease), put(100, lease),
			&pb.PutRequest{Key: []byte(secretKey), Value: []byte(secretValue)},
			&pb.LeaseGrantRequest{ID: lease, TTL: leaseSeconds + lease},
			&pb.LeaseRevokeRequest{ID: 1 + lease%10},
			&pb.DeleteRangeRequest{Key: prefix, RangeEnd: harness.PrefixEnd(prefix)},
			&pb.TxnRequest{Success: []*pb.RequestOp{harness.Op(put(9000, 0)), harness.Op(&pb.DeleteRangeRequest{Key: key()}), harness.Op(put(100, 0))}},
		}
		n.Ask(kinds[random.Intn(len(kinds))])
	}
}

// observe asks the members for hashes while they still have the revisions.
func observe(d *harness.Drill, members []*harness.Node, count *atomic.Int64) (all []witness) {
	seen := int64(1)
	for turn := 0; !d.Stopped(); turn++ {
		time.Sleep(30 * time.Millisecond)
		n := members[turn%len(members)]
		// Not the newest: a snapshot of that could yet be taken behind a later compaction.
		newest, err := n.Revision()
		if err != nil || newest-1 <= seen {
			continue
		}
		seen = newest - 1
		hash, err := n.HashAt(seen)
		if keys, _, unread := keysAt(n, seen); err == nil && unread == nil && hash.CompactRevision < seen {
			all = append(all, witness{seen, hash.CompactRevision, hash.Hash, keys})
			count.Add(1)
		}
	}
	return all
}

// keysAt sums up all keys of a revision with all that belongs to them.
func keysAt(n *harness.Node, revision int64) (sum uint32, leases []int64, err error) {
	all, err := harness.Ask[*pb.RangeResponse](n, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Revision: revision})
	for _, kv := range all.GetKvs() {
		sum = crc32.Update(sum, crc32.IEEETable, step.Get(kv.Marshal()))
		if kv.Lease != 0 {
			leases = append(leases, kv.Lease)
		}
	}
	return sum, leases, err
}

// compare starts a server on a revision with its history, and if asked also as `save` gives it by default.
func (j *judge) compare(t *Target, w witness, server string, compacted bool) {
	alone := harness.Cluster(harness.Opts{Bins: []string{server}, Extra: []string{"--heartbeat-interval=10", "--election-timeout=50"}})
	defer harness.Discard(alone)
	n, moment := alone[0], fmt.Sprint("--revision=", w.revision)
	t.Save("--branch=1", moment, "--history").asItIs().Replace(j.Etcdutl, n)
	if w.compacted > 0 {
		compact(n, w.compacted)
	}
	if got := step.Get(n.HashAt(0)); got.Hash != w.hash || got.Header.Revision != w.revision {
		step.Failf("restored, it is %v", got)
	}
	if !compacted {
		return
	}
	t.Save("--branch=1", moment).Replace(j.Etcdutl, n)
	keys, leases, err := keysAt(n, 0)
	// The last branch has leapt once already.
	if revision := step.Get(n.Revision()); err != nil || keys != w.keys || revision < 2e9 {
		step.Failf("compacted and restored, it has the keys %d at revision %d (%v)", keys, revision, err)
	}
	for _, id := range leases {
		granted := step.Get(harness.Ask[*pb.LeaseTimeToLiveResponse](n, &pb.LeaseTimeToLiveRequest{ID: id})).GrantedTTL
		// The first ten are revoked now and then, perhaps before the recorder has asked.
		if granted != leaseSeconds+id && (id > 10 || granted == 0) {
			step.Failf("lease %d has a TTL of %d", id, granted)
		}
	}
}
