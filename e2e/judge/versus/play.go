package versus

import (
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

const (
	// startsToGiveUp is the number of restarts, with no fault left, that shows that a member cannot start.
	startsToGiveUp = 4
	// logTailLines is the number of lines by which a violation quotes a member's log.
	logTailLines = 2
)

// play plays a schedule on a cluster of one server. It takes over this process's network and mount namespaces.
func play(s schedule, server, etcdutl, dir string) (result outcome) {
	// Servers and gRPC would send their requests for the hosts' addresses to a proxy.
	for _, name := range []string{"http_proxy", "https_proxy", "all_proxy"} {
		os.Unsetenv(name)
		os.Unsetenv(strings.ToUpper(name))
	}
	c := &cluster{schedule: s, server: server, etcdutl: etcdutl, dir: dir, history: newRecorder(), faultsEnded: make(chan struct{})}
	log.SetFlags(log.Ltime | log.Lmicroseconds | log.LUTC)
	log.Printf("times in violations count from now: %v", s)
	err := step.Try(func() {
		step.During("start", c.start)
		clients := startLoad(c)
		// Leases of every age exist by then.
		time.Sleep(time.Second + 2*s.electionTimeout)
		c.playFaults()
		clients.endLeasing()
		if s.losesOnlyCopy() {
			c.restartWithoutFiles(clients)
		} else {
			c.awaitRecovery(clients)
		}
		c.checkLogs()
	})
	if err != nil {
		return outcome{Aborted: err.Error()}
	}
	c.history.record(func(h *history) { result = evaluate(s, h) })
	return result
}

// playFaults returns when all faults have been taken away.
func (c *cluster) playFaults() {
	c.attempt("keep the first leader", c.callTimeout(), func() error { return c.moveLeader(c.member(firstLeader)) })
	c.faultsBegan = time.Now()
	c.history.record(func(h *history) { h.faultsBegan = c.history.now() })
	time.AfterFunc(c.faultDuration(), func() {
		log.Print("the faults end")
		c.history.record(func(h *history) { h.faultsEnded = c.history.now() })
		close(c.faultsEnded)
	})
	harness.Parallel(len(c.faults), len(c.faults), func(i int) {
		f := c.faults[i]
		c.sleep(f.delay)
		log.Printf("fault: %v", f)
		step.During(f.String(), func() { f.play(c, c.member(f.target)) })
	})
	c.awaitFaultsEnd()
}

// restartWithoutFiles finds out what a single member has kept after a deletion. It may refuse to start, or start empty,
// which the clients must not see.
func (c *cluster) restartWithoutFiles(clients *load) {
	clients.stop()
	clients.endWatching()
	m := c.members[0]
	m.stop(syscall.SIGTERM)
	m.resumeAll()
	if c.awaitServing(m) == nil {
		c.readStores([]*member{m})
	}
}

// awaitRecovery requires that all members serve again, that the short leases end, and that the watchers catch up.
func (c *cluster) awaitRecovery(clients *load) {
	require := func(kind count, err error) {
		if err != nil {
			c.history.violate(kind, "%v", err)
		}
	}
	for _, m := range c.members {
		if m.needsReplacement {
			require(failedToRecover, c.replace(m))
		}
	}
	var serving []*member
	for _, m := range c.members {
		err := c.awaitServing(m)
		if require(failedToRecover, err); err == nil {
			serving = append(serving, m)
		}
	}
	if len(serving) == 0 {
		clients.stop()
		return
	}
	recovered := c.history.now()
	require(failedToRecover, c.awaitHistory(func(h *history) error {
		if len(h.writes) == 0 || h.writes[len(h.writes)-1].sent < recovered {
			return errors.New("no put succeeds")
		}
		if remaining := h.remainingLeases(); remaining > 0 {
			return fmt.Errorf("%d leases that nobody renews do not end", remaining)
		}
		return nil
	}))
	clients.stop()
	revision := c.readStores(serving)
	require(wrongEvents, c.awaitHistory(func(h *history) error {
		for _, w := range h.watches {
			if w.revision() < revision {
				return fmt.Errorf("a watcher stays at revision %d of %d", w.revision(), revision)
			}
		}
		return nil
	}))
}

func (c *cluster) awaitHistory(condition func(*history) error) error {
	return harness.Eventually(patience, func() (err error) {
		c.history.record(func(h *history) { err = condition(h) })
		return err
	})
}

// awaitServing waits until a member serves a linearizable read, or has exited too often.
func (c *cluster) awaitServing(m *member) error {
	for began := time.Now(); ; time.Sleep(retryDelay) {
		m.admin.ActiveConnection().ResetConnectBackoff()
		ctx, cancel := harness.Ctx(c.callTimeout())
		_, err := m.admin.Get(ctx, oldKey)
		cancel()
		switch {
		case err == nil:
			return nil
		case m.startsAfter(began) >= startsToGiveUp:
			m.suspendRestarts()
			m.WaitExit(restartDelay)
			return fmt.Errorf("%s cannot start; its log ends: %s", m.Name, m.LogTail(logTailLines))
		case time.Since(began) > patience:
			return fmt.Errorf("%s does not serve: %w; its log ends: %s", m.Name, err, m.LogTail(logTailLines))
		}
	}
}

// readStores records the members' keys at one revision, which it returns. It also reads the old value, which a member
// may refuse but not alter.
func (c *cluster) readStores(members []*member) (revision int64) {
	for _, m := range members {
		var response *clientv3.GetResponse
		if err := harness.Eventually(patience, func() (err error) {
			ctx, cancel := harness.Ctx(c.callTimeout())
			defer cancel()
			response, err = m.admin.Get(ctx, keyPrefix, clientv3.WithPrefix(), clientv3.WithRev(revision))
			return err
		}); err != nil {
			c.history.violate(failedToRecover, "%s does not list its keys: %v", m.Name, err)
			continue
		}
		if revision == 0 {
			revision = response.Header.Revision
		}
		store := memberStore{m.Name, map[string]keyVersion{}}
		for _, kv := range response.Kvs {
			store.keys[string(kv.Key)] = versionOf(kv)
		}
		c.history.record(func(h *history) { h.stores = append(h.stores, store) })
	}
	// Last, since it may be what makes a member notice the damage.
	for _, m := range members {
		ctx, cancel := harness.Ctx(statusTimeout)
		old, err := m.admin.Get(ctx, oldKey, clientv3.WithRev(c.oldValueRevision))
		cancel()
		if err == nil && len(old.Kvs) > 0 && string(old.Kvs[0].Value) != oldValue {
			c.history.violate(wrongData, "%s serves a corrupt value at revision %d", m.Name, c.oldValueRevision)
		}
	}
	return revision
}

// checkLogs finds what clients may not notice: a Rust panic, or a member that doubts a store that nobody has damaged.
func (c *cluster) checkLogs() {
	for _, m := range c.members {
		if _, after, found := strings.Cut(m.LogText(), "panicked at "); found {
			c.history.violate(failedToRecover, "%s panicked at %.300s", m.Name, after)
		}
		if line := harness.AlarmIn(m.Log); line != "" && !c.has(damaging) {
			c.history.violate(wrongData, "%s logged %s", m.Name, line)
		}
	}
}
