package check

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"rusd/e2e/robustness/history"
)

// deletionGrace is the time in which a member has to notice that its files are gone.
const deletionGrace = 5 * time.Second

// Stores requires every acknowledged write in each store, and the same keys in stores of the same revision. The clients
// may still be running.
func Stores(h *history.History, stores ...history.Store) (violations []history.Violation) {
	ops := slices.Concat(h.Restored, h.Ops)
	// deletedUntil has the latest revision at which each key may have been deleted.
	deletedUntil := map[string]int64{}
	for _, op := range ops {
		if op.Kind == history.Delete && (op.Changed || op.Revision == 0) {
			deletedUntil[op.Key] = max(deletedUntil[op.Key], cmp.Or(op.Revision, math.MaxInt64))
		}
	}
	for _, op := range ops {
		if !op.Changed || h.OnlyCopyDeleted != 0 && op.Sent < h.OnlyCopyDeleted+deletionGrace {
			continue
		}
		if i := slices.IndexFunc(stores, func(s history.Store) bool { return op.Returned <= s.AsOf && !holds(s, op, deletedUntil[op.Key]) }); i >= 0 {
			violations = append(violations, history.Violationf(history.LostWrite, "%s has %+v after %+v", stores[i].Member, stores[i].Keys[op.Key], op))
		}
	}
	for i := 1; i < len(stores); i++ {
		if a, b := stores[i-1], stores[i]; a.Revision == b.Revision && !maps.Equal(a.Keys, b.Keys) {
			violations = append(violations, history.Violationf(history.WrongData, "%s and %s differ at revision %d", a.Member, b.Member, a.Revision))
		}
	}
	return violations
}

// holds reports whether a store has an acknowledged write, or one that came after it.
func holds(store history.Store, write history.Op, deletedUntil int64) bool {
	version, present := store.Keys[write.Key]
	if !present {
		return deletedUntil >= write.Revision && store.Revision >= write.Revision
	}
	if version.Value == write.Value {
		return version.ModRevision == write.Revision
	}
	return version.ModRevision > write.Revision
}

// checkStores also compares each store with the log.
func (c *checker) checkStores() {
	c.violations = append(c.violations, Stores(c.History, c.Stores...)...)
	versions := versionsOf(c.log)
	for _, store := range c.Stores {
		for key := range versions {
			if want := versions.at(key, store.Revision); store.Revision <= c.logEnd && c.OnlyCopyDeleted == 0 && store.Keys[key] != want {
				c.violate(history.WrongData, "%s has %s as %+v at revision %d, and the log as %+v", store.Member, key, store.Keys[key], store.Revision, want)
				break
			}
		}
	}
}
