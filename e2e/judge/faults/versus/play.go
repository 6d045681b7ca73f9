package versus

import (
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// startsToGiveUp is the number of restarts, with no fault left, that shows that a member cannot start.
const startsToGiveUp = 4

var errCannotStart = errors.New("cannot start")

// play plays a schedule on a cluster of one server. It takes over this process's network and mount namespaces.
// awaitOpponent returns when the other server's cluster has started too.
func play(s schedule, server, etcdutl, dir string, awaitOpponent func()) (result outcome) {
	// Servers and gRPC would send their requests for the hosts' addresses to a proxy.
	for _, name := range []string{"http_proxy", "https_proxy", "all_proxy"} {
		os.Unsetenv(name)
		os.Unsetenv(strings.ToUpper(name))
	}
	c := &cluster{schedule: s, server: server, etcdutl: etcdutl, dir: dir, history: newRecorder(), faultsEnded: make(chan struct{})}
	log.SetFlags(log.Ltime | log.Lmicroseconds | log.LUTC)
	log.Printf("times in violations count from now: %v", s)
	var schedulingDelay func() time.Duration
	err := step.Try(func() {
		step.During("start", c.start)
		awaitOpponent()
		schedulingDelay = measureSchedulingDelay()
		var clients *load
		step.During("before any fault", func() {
			clients = startLoad(c)
			c.warmUp()
		})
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
	result.SchedulingDelay = schedulingDelay()
	return result
}

// measureSchedulingDelay returns a function that gives the mean time by which timers have been late since this call.
func measureSchedulingDelay() func() time.Duration {
	const interval = 50 * time.Millisecond
	var wakeups atomic.Int64
	began := time.Now()
	go func() {
		for ; ; time.Sleep(interval) {
			wakeups.Add(1)
		}
	}()
	return func() time.Duration { return max(0, time.Since(began)/time.Duration(max(1, wakeups.Load()))-interval) }
}

// warmUp elects firstLeader and lets the clients work. A leader checks its quorum once per election timeout, and the
// faults begin shortly after a check. That is the worst time: a leader that is cut off then goes on for longest.
func (c *cluster) warmUp() {
	const timeAfterCheck = 400 * time.Millisecond
	step.Must(harness.Poll(patience, func() error { return c.moveLeader(c.member(firstLeader)) }))
	time.Sleep(2*c.electionTimeout + timeAfterCheck)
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
	require := func(err error) {
		if errors.Is(err, errCannotStart) {
			c.history.violate(failedStarts, "%v", err)
		} else if err != nil {
			c.history.violate(failedToRecover, "%v", err)
		}
	}
	for _, m := range c.members {
		if m.needsReplacement {
			require(c.replace(m))
		}
	}
	var serving []*member
	for _, m := range c.members {
		err := c.awaitServing(m)
		if require(err); err == nil {
			serving = append(serving, m)
		}
	}
	if len(serving) == 0 {
		clients.stop()
		return
	}
	recovered := c.history.now()
	require(c.awaitHistory(func(h *history) error {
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
	require(c.awaitHistory(func(h *history) error {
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
			return fmt.Errorf("%s %w; its log ends: %s", m.Name, errCannotStart, m.LogTail(1))
		case time.Since(began) > patience:
			return fmt.Errorf("%s does not serve: %w; its log ends: %s", m.Name, err, m.LogTail(1))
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
			c.history.violate(failedStarts, "%s panicked at %.300s", m.Name, after)
		}
		if line := harness.AlarmIn(m.Log); line != "" && !c.has(damaging) {
			c.history.violate(wrongData, "%s logged %s", m.Name, line)
		}
	}
}
