package clients

import (
	"cmp"
	"context"
	"fmt"
	"math/rand"
	"path"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/gogo/protobuf/proto"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/status"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/cluster"
	"rusd/e2e/robustness/history"
)

// Config describes a load. The numbers are for each kind of client.
type Config struct {
	Kinds, Workloads []string
	// Callers use the keys, each with a mean of Pause between two calls. If Callers is negative, a call begins every
	// Pause without waiting for the one before, so that a slow server gets as many as a fast one.
	Callers int
	Pause   time.Duration
	// Watchers is negative for one at each member.
	Watchers int
	// ObjectCallers use leases, and as many use users and roles.
	ObjectCallers int
	// Passwords makes clientv3 log in, even while authentication is off.
	Passwords bool
	Seed      int64
}

// user is a client that logs in as cluster.AppUser.
type user struct {
	client
	*cluster.Login
	kind string
	home *cluster.Member
}

// Load is the clients of one round.
type Load struct {
	Config
	cluster.Settings
	cluster *cluster.Cluster
	history *history.Recorder
	members []*cluster.Member
	// users has the clients of each kind.
	users  [][]*user
	random *rand.Rand
	// shared holds what the clients of a kind have in common.
	shared map[string]any

	// Leases are abandoned until leasing ends, so that all can expire while the rest goes on. Calls are made until
	// calling ends, after which the watchers catch up. Everything ends with open.
	leasing, calling, open           context.Context
	EndLeasing, endCalling, closeAll context.CancelFunc
	callers                          sync.WaitGroup
	// afterStart runs when all streams are open, and afterClose when the round is over.
	afterStart, afterClose []func()
	// watchers has the current watch of each watcher. The recorder guards it.
	watchers map[*history.Watch]*user
}

// Connect returns idle clients of the members that must serve.
func Connect(c *cluster.Cluster, config Config) *Load {
	l := &Load{
		Config: config, Settings: c.Model.Settings, cluster: c, history: c.History, members: c.MembersOf(c.Model.Readers()),
		random: rand.New(rand.NewSource(config.Seed + int64(c.History.Round))), shared: map[string]any{}, watchers: map[*history.Watch]*user{},
	}
	l.open, l.closeAll = context.WithCancel(context.Background())
	l.calling, l.endCalling = context.WithCancel(l.open)
	l.leasing, l.EndLeasing = context.WithCancel(l.calling)
	for _, kind := range config.Kinds {
		var users []*user
		for i, home := range l.members {
			u := newUser(kind, KindNamed(kind).connect(l, slices.Concat(l.members[i:], l.members[:i])), home)
			c.Await(history.Unavailable, func() error {
				_, err := l.callUncounted(u.Login, &pb.RangeRequest{Key: []byte(l.history.Prefix)})
				return err
			})
			users = append(users, u)
		}
		l.users = append(l.users, users)
	}
	return l
}

func newUser(kind string, c client, home *cluster.Member) *user {
	return &user{c, &cluster.Login{User: cluster.AppUser, Send: c.send}, kind, home}
}

// Start starts the workloads.
func (l *Load) Start() {
	for _, name := range l.Workloads {
		Workloads[name](l)
	}
	for _, f := range l.afterStart {
		f()
	}
}

// Stop waits for the calls in flight. The watchers go on.
func (l *Load) Stop() {
	l.history.Record(func(h *history.History) { h.LoadEnded = cmp.Or(h.LoadEnded, history.Now()) })
	l.endCalling()
	l.callers.Wait()
}

// Close ends all clients.
func (l *Load) Close() {
	l.Stop()
	l.closeAll()
	for _, f := range l.afterClose {
		f()
	}
	l.afterClose = nil
}

// once returns what the first call with this name has created.
func once[T any](l *Load, name string, create func() T) T {
	if l.shared[name] == nil {
		l.shared[name] = create()
	}
	return l.shared[name].(T)
}

func (l *Load) spawn(caller func()) {
	l.callers.Add(1)
	go func() {
		defer l.callers.Done()
		caller()
	}()
}

// every starts a call at each interval until ctx ends. The calls are prepared in order, and run concurrently.
func (l *Load) every(ctx context.Context, interval time.Duration, prepare func(serial int) (call func())) {
	l.spawn(func() {
		for serial, began := 0, time.Now(); cluster.Sleep(ctx, time.Until(began.Add(time.Duration(serial)*interval))); serial++ {
			l.spawn(prepare(serial))
		}
	})
}

// repeat makes one call after the other, with a mean pause between them.
func (l *Load) repeat(pause time.Duration, call func(*rand.Rand) error) {
	// errorPause keeps a caller from spinning while a member is down.
	const errorPause = 20 * time.Millisecond
	random := rand.New(rand.NewSource(l.random.Int63()))
	l.spawn(func() {
		for cluster.Sleep(l.calling, time.Duration(random.Int63n(int64(2*pause)+1))) {
			if call(random) != nil {
				time.Sleep(errorPause)
			}
		}
	})
}

func (l *Load) callUncounted(login *cluster.Login, request proto.Message) (proto.Message, error) {
	ctx, cancel := harness.Ctx(l.CallTimeout())
	defer cancel()
	return login.Call(ctx, request)
}

// call makes a call with a deadline, and counts it.
func (l *Load) call(u *user, request proto.Message) (proto.Message, error) {
	sent := history.Now()
	response, err := l.callUncounted(u.Login, request)
	method, _, _ := harness.Method(request)
	l.count(u, path.Base(method), sent, err)
	return response, err
}

// ephemeralPort makes errors differ that are the same.
var ephemeralPort = regexp.MustCompile(`:\d{5}\b`)

func (l *Load) count(u *user, method string, sent history.Instant, err error) {
	text := ""
	if err != nil {
		text = fmt.Sprintf("%.200s", ephemeralPort.ReplaceAllString(status.Convert(err).Message(), ""))
		l.cluster.Timeline.Add("failed calls of "+u.kind, text, sent)
		text = method + ": " + text
	}
	l.history.Record(func(h *history.History) {
		if h.Calls[u.kind] == nil {
			h.Calls[u.kind] = map[string]int{}
		}
		h.Calls[u.kind][text]++
	})
}

func endpoints(members []*cluster.Member) (urls []string) {
	for _, m := range members {
		urls = append(urls, m.ClientURL())
	}
	return urls
}
