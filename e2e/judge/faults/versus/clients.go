package versus

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

const (
	rootUser = "root"
	// appUser may read and write the keys with keyPrefix, which are all keys.
	appUser   = "app"
	password  = "versus"
	keyPrefix = "/"

	// callInterval is the time between two puts, and between two reads. Neither waits for the call before it, so that
	// both servers get the same number of calls.
	callInterval = 100 * time.Millisecond
	// retryDelay is the time after which a client replaces a watch that has ended, or polls a member again.
	retryDelay = 200 * time.Millisecond
)

// connect returns a client with the members' endpoints. A user has a password even while authentication is off.
func (c *cluster) connect(user string, members ...*member) *clientv3.Client {
	// With gRPC's limit of two minutes, the time to reconnect would depend on chance more than on the server.
	reconnect := backoff.DefaultConfig
	reconnect.MaxDelay = 2 * time.Second
	return step.Get(clientv3.New(clientv3.Config{
		Endpoints: endpoints(members), Username: user, Password: password, Logger: zap.NewNop(), DialTimeout: patience,
		// gRPC allows no more frequent pings.
		DialKeepAliveTime: 10 * time.Second, DialKeepAliveTimeout: 3 * time.Second,
		DialOptions: []grpc.DialOption{
			grpc.WithConnectParams(grpc.ConnectParams{Backoff: reconnect, MinConnectTimeout: 20 * time.Second}),
			grpc.WithChainStreamInterceptor(c.recordRenewals),
		},
	}))
}

func endpoints(members []*member) (urls []string) {
	for _, m := range members {
		urls = append(urls, m.clientURL())
	}
	return urls
}

// load is the clients of a cluster. Each has all endpoints.
type load struct {
	*cluster
	// Short leases are granted and renewed until leasing ends, so that all can expire while the rest goes on. Calls are
	// made until calling ends, after which the watchers catch up.
	leasing, calling, watching          context.Context
	endLeasing, endCalling, endWatching context.CancelFunc
	callers                             sync.WaitGroup
}

func startLoad(c *cluster) *load {
	l := &load{cluster: c}
	l.watching, l.endWatching = context.WithCancel(context.Background())
	l.calling, l.endCalling = context.WithCancel(l.watching)
	l.leasing, l.endLeasing = context.WithCancel(l.calling)
	// A stream stays at the member where it began. Each member gets a watch and a session, from a client that learns of
	// the other endpoints afterwards.
	for _, m := range c.members {
		client := c.connect(appUser, m)
		l.startWatcher(client)
		l.startLocker(client)
		client.SetEndpoints(endpoints(c.members)...)
	}
	// Calls go to the endpoints in turn. On a shared client, each kind of call could keep to the same members.
	l.every(l.calling, callInterval, c.connect(appUser, c.members...), l.put)
	l.every(l.calling, callInterval, c.connect(appUser, c.members...), l.get)
	l.every(l.leasing, leaseInterval, c.connect(appUser, c.members...), l.useLease)
	l.every(l.calling, backupInterval, c.connect(c.backupUser(), c.members...), l.saveBackup)
	return l
}

// every starts a call at each interval until ctx ends, and numbers them.
func (l *load) every(ctx context.Context, interval time.Duration, client *clientv3.Client, call func(*clientv3.Client, int)) {
	l.spawn(func() {
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		for serial := 0; ctx.Err() == nil; serial++ {
			l.spawn(func() { call(client, serial) })
			<-ticker.C
		}
	})
}

func (l *load) spawn(caller func()) {
	l.callers.Add(1)
	go func() {
		defer l.callers.Done()
		caller()
	}()
}

// stop waits for the calls in flight.
func (l *load) stop() {
	l.history.record(func(h *history) { h.loadEnded = l.history.now() })
	l.endCalling()
	l.callers.Wait()
}

func (l *load) put(client *clientv3.Client, serial int) {
	ctx, cancel := harness.Ctx(l.callTimeout())
	defer cancel()
	key, value, sent := fmt.Sprintf("%swrites/%d", keyPrefix, serial), fmt.Sprintf("value %d", serial), l.history.now()
	if response, err := client.Put(ctx, key, value); l.history.call("put", err) {
		l.history.record(func(h *history) {
			h.writes = append(h.writes, write{keyVersion{key, value, response.Header.Revision}, sent, l.history.now()})
		})
	}
}

// get reads the key whose put was acknowledged last.
func (l *load) get(client *clientv3.Client, _ int) {
	var want keyVersion
	l.history.record(func(h *history) {
		if len(h.writes) > 0 {
			want = h.writes[len(h.writes)-1].keyVersion
		}
	})
	if want.key == "" {
		return
	}
	ctx, cancel := harness.Ctx(l.callTimeout())
	defer cancel()
	if response, err := client.Get(ctx, want.key); l.history.call("get", err) {
		r := read{want: want, at: l.history.now()}
		if len(response.Kvs) > 0 {
			r.got = versionOf(response.Kvs[0])
		}
		l.history.record(func(h *history) { h.reads = append(h.reads, r) })
	}
}

func versionOf(kv *mvccpb.KeyValue) keyVersion {
	return keyVersion{string(kv.Key), string(kv.Value), kv.ModRevision}
}

// startWatcher returns when a watch of all keys, which requires a leader, has been created.
func (l *load) startWatcher(client *clientv3.Client) {
	ctx, cancel := harness.Ctx(patience)
	defer cancel()
	seen := &watchLog{startRevision: step.Get(client.Get(ctx, oldKey)).Header.Revision + 1}
	l.history.record(func(h *history) { h.watches = append(h.watches, seen) })
	watch := func() clientv3.WatchChan {
		return client.Watch(clientv3.WithRequireLeader(l.watching), keyPrefix, clientv3.WithPrefix(), clientv3.WithRev(seen.revision()+1))
	}
	first := watch()
	go func() {
		for responses := first; l.watching.Err() == nil; responses = watch() {
			l.receive(responses, seen)
			time.Sleep(retryDelay)
		}
	}()
}

// receive records the events of a watch until it ends.
func (l *load) receive(responses clientv3.WatchChan, seen *watchLog) {
	// It stays nil if the server cancels the watch, since clientv3 then just closes the channel.
	var err error
	for response := range responses {
		err = response.Err()
		l.history.record(func(h *history) {
			for _, e := range response.Events {
				seen.events = append(seen.events, event{versionOf(e.Kv), e.Type == mvccpb.DELETE, l.history.now()})
			}
		})
	}
	log.Printf("a watch has ended: %v", err)
	// A client that requires a leader expects these errors, the second from its login. Any other end surprises it.
	if l.watching.Err() == nil && !errors.Is(err, rpctypes.ErrNoLeader) && !errors.Is(err, rpctypes.ErrLeaderChanged) {
		l.history.record(func(h *history) { h.cancelledWatches++ })
	}
}
