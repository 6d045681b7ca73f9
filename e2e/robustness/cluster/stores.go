package cluster

import (
	"cmp"
	"context"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/history"
)

const (
	// oldKey has had oldValue for one revision before the first round, for the faults that flip a bit.
	oldKey = "old"
	// OldValueMark begins oldValue.
	OldValueMark = "overwritten long ago"
)

// oldValue is larger than a page of the database, as are the values before and after it. So no live key shares its pages.
var oldValue = OldValueMark + strings.Repeat(".", 6000)

// populate creates the users and the old value, and enables authentication if the model has it.
func (c *Cluster) populate() {
	m, padding := c.AnyReader(), strings.Repeat(".", len(oldValue))
	for _, value := range []string{padding, padding, padding, oldValue, padding, padding, padding, "current"} {
		if revision := c.Put(m, oldKey, []byte(value)); value == oldValue {
			c.oldValueRevision = revision
		}
	}
	for _, user := range []string{RootUser, AppUser} {
		c.Change(m, &pb.AuthRoleAddRequest{Name: user}, rpctypes.ErrRoleAlreadyExist)
		c.Change(m, &pb.AuthUserAddRequest{Name: user, Password: Password}, rpctypes.ErrUserAlreadyExist)
		c.Change(m, &pb.AuthUserGrantRoleRequest{User: user, Role: user}, nil)
	}
	permission := &authpb.Permission{PermType: authpb.READWRITE, Key: []byte("/"), RangeEnd: []byte("0")}
	c.Change(m, &pb.AuthRoleGrantPermissionRequest{Name: AppUser, Perm: permission}, nil)
	if c.Model.Auth {
		c.Change(m, &pb.AuthEnableRequest{}, nil)
	}
}

// ReadStore reads the clients' keys from a member. Revision 0 is the current one, read linearizably.
func (c *Cluster) ReadStore(m *Member, revision int64) (history.Store, error) {
	store := history.Store{Member: m.Name, AsOf: history.Now(), Keys: map[string]history.Version{}}
	// A learner serves only serializable reads. It fails this one until it has reached the revision.
	serializable := revision != 0 && IsLearner(&c.Model.Members[m.Index])
	response, err := Call[*pb.RangeResponse](m, &pb.RangeRequest{
		Key: []byte(c.History.FirstPrefix), RangeEnd: []byte(history.KeysEnd), Revision: revision, Serializable: serializable,
	})
	store.Revision = cmp.Or(revision, response.GetHeader().GetRevision())
	for _, kv := range response.GetKvs() {
		store.Keys[string(kv.Key)] = history.Version{Value: string(kv.Value), ModRevision: kv.ModRevision}
	}
	return store, err
}

// RecordStores records the keys of all members that must serve, at one revision.
func (c *Cluster) RecordStores() {
	indexes, asOf := c.Model.Readers(), history.Now()
	if c.Model.HasHealthyQuorum() {
		indexes = append(indexes, c.Model.Indexes(func(m *MemberModel) bool { return IsLearner(m) && m.Healthy() })...)
	}
	var store history.Store
	for _, m := range c.MembersOf(indexes) {
		c.Await(history.Unavailable, func() (err error) {
			store, err = c.ReadStore(m, store.Revision)
			return err
		})
		store.AsOf, m.VerifiedAt = asOf, asOf
		c.History.Record(func(h *history.History) { h.Stores = append(h.Stores, store) })
	}
}

// RecordIfServing records the keys of a member that need not serve, and reports whether it does.
func (c *Cluster) RecordIfServing(m *Member) bool {
	store, err := c.ReadStore(m, 0)
	if err == nil {
		c.History.Record(func(h *history.History) { h.Stores = append(h.Stores, store) })
	}
	return err == nil
}

// replay reads the round's events after one revision and up to another. It watches all keys, so that a revision without
// an event is a violation.
func (c *Cluster) replay(m *Member, after, through int64) *history.Watch {
	w, everything := &history.Watch{Name: "the replay of " + m.Name, After: after, Through: after}, []byte{0}
	c.Await(history.Unavailable, func() error {
		if w.Through >= through {
			return nil
		}
		ctx, cancel := harness.Ctx(c.Patience)
		defer cancel()
		request := &pb.WatchCreateRequest{Key: everything, RangeEnd: everything, StartRevision: w.Through + 1}
		return m.Login.Do(ctx, func(ctx context.Context) error {
			return Watch(ctx, m.Conn(), request, func(response *pb.WatchResponse) {
				for _, received := range response.Events {
					e := history.EventOf(received)
					if e.Revision < w.Through || e.Revision > w.Through+1 {
						history.Fail(history.WrongEvent, "in %s, revision %d follows %d", w.Name, e.Revision, w.Through)
					}
					if w.Through = e.Revision; strings.HasPrefix(e.Key, c.History.Prefix) {
						w.Events = append(w.Events, e)
					}
				}
				if w.Through >= through {
					cancel()
				}
			})
		})
	})
	return w
}

// ExtendLog completes the history's log, at least up to a revision.
func (c *Cluster) ExtendLog(m *Member, revision int64) {
	var after int64
	c.History.Record(func(h *history.History) { after = h.LogEnd })
	w := c.replay(m, after, revision)
	c.History.Record(func(h *history.History) { h.Log, h.LogEnd = append(h.Log, w.Events...), w.Through })
}

// RecordLogs completes the history's log from the first member, and has the others replay what is not compacted.
func (c *Cluster) RecordLogs(members []*Member) (revision int64) {
	revision = c.Revision(members[0])
	c.ExtendLog(members[0], revision)
	var after int64
	c.History.Record(func(h *history.History) { after = h.Compacted })
	for _, m := range members[1:] {
		w := c.replay(m, after, revision)
		c.History.Record(func(h *history.History) { h.Watches = append(h.Watches, w) })
	}
	return revision
}

// Revision reads the current revision through a member, with retries.
func (c *Cluster) Revision(m *Member) int64 {
	return c.Read(m, &pb.RangeRequest{Key: []byte("absent")}).Header.Revision
}
