package faults

import (
	"log"
	"path/filepath"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/check"
	"rusd/e2e/robustness/cluster"
	"rusd/e2e/robustness/history"
	"rusd/e2e/step"
)

// checkStartsWhereEtcdDoes starts rusd on dir, which holds a copy of a member's directory with the writes up to asOf, and
// reports whether it served them. If it did not, etcd gets the same files, and the check fails if etcd does.
func (c *Env) checkStartsWhereEtcdDoes(index int, dir string, asOf history.Instant) (served bool) {
	untouched, forEtcd := c.scratchPath("untouched"), c.scratchPath("for-etcd")
	copyTree(dir, untouched)
	rusdErr := c.serveCopy(index, cluster.Rusd, dir, asOf)
	if rusdErr == nil {
		c.Counts.Add(check.AnyClient, check.CopiesServed, 1)
		return true
	}
	copyTree(untouched, forEtcd)
	etcdErr := c.serveCopy(index, cluster.Etcd, forEtcd, asOf)
	if etcdErr == nil {
		copyTree(untouched, filepath.Join(c.Dir, "copy.data"))
		history.Fail(history.Crash, "etcd serves all writes from a copy of %s, but rusd does not: %v", cluster.MemberName(index), rusdErr)
	}
	log.Printf("neither server can use the copy.\nrusd: %v\netcd: %v", rusdErr, etcdErr)
	c.Counts.Add(check.AnyClient, check.CopiesUnusable, 1)
	return false
}

// serveCopy starts a server on dir and verifies its keys. A member of a larger cluster has no quorum in isolation. It is
// first started as it is, and then with --force-new-cluster to read its keys.
func (c *Env) serveCopy(index int, server, dir string, asOf history.Instant) error {
	run := func(request func(*cluster.Member) error, flags ...string) {
		m := c.StartIsolated(index, server, dir, flags...)
		defer m.End()
		step.Must(harness.Poll(c.Patience, func() error {
			if !m.Alive() {
				step.Failf("it exits; its log ends:\n%s", m.LogEnd())
			}
			return request(m)
		}))
	}
	return step.Try(func() {
		var flags []string
		// A member that was not healthy may still believe in an older, larger membership.
		if c.Model.Count(cluster.IsMember) > 1 || !c.Model.AllHealthy() {
			flags = []string{"--force-new-cluster"}
			run(func(m *cluster.Member) error {
				_, err := c.MemberList(m)
				return err
			})
		}
		var store history.Store
		run(func(m *cluster.Member) (err error) {
			store, err = c.ReadStore(m, 0)
			return err
		}, flags...)
		store.AsOf = asOf
		c.History.Record(func(h *history.History) {
			for _, violation := range check.Stores(h, store) {
				step.Must(violation)
			}
		})
	})
}
