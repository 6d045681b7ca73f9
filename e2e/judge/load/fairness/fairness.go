// Package fairness has one party list without end, and measures how long the same page takes for it and for another.
package fairness

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "shares",
	Help:     "a flood of lists by one user, by one certificate or of one prefix: the pages of another pass it",
	Programs: []harness.Program{harness.Server},
	Run:      run,
}

const (
	pods, nodes = "/registry/pods/", "/registry/nodes/"
	keys        = 2000
	pageKeys    = 200
	callers     = 200
	connections = 8
	// The flood's own pages wait behind it: another party's must be so many times quicker.
	leadMin  = 3
	patience = time.Minute
)

// A party is who asks, and for what.
type party struct{ certificate, user, prefix string }

func run(f *harness.Flags) {
	cases := f.Cases()
	f.Parse()
	cases.Run("certificate", func() { beside(f.Rusd, party{"a", "", pods}, party{"b", "", pods}) })
	cases.Run("user", func() { beside(f.Rusd, party{"a", "root", pods}, party{"a", "calm", pods}) })
	cases.Run("prefix", func() { beside(f.Rusd, party{"a", "", pods}, party{"a", "", nodes}) })
	cases.End()
}

// lister logs in on a connection of its own. What it gives reads so many keys, or with 0 all, and throws them away.
func (p party) lister(ctx context.Context, n *harness.Node) func(limit int64) error {
	conn := harness.Dial(n.Addr, step.Get(harness.ClientCert(n.TLS, p.certificate)))
	context.AfterFunc(ctx, func() { conn.Close() })
	if p.user != "" {
		login := step.Get(pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: p.user, Password: p.user}))
		ctx = metadata.AppendToOutgoingContext(ctx, "token", login.Token)
	}
	return func(limit int64) error {
		q := &pb.RangeRequest{Key: []byte(p.prefix), RangeEnd: harness.PrefixEnd([]byte(p.prefix)), Limit: limit}
		return conn.Invoke(ctx, "/etcdserverpb.KV/Range", q, new(int), grpc.ForceCodec(harness.Lengths{}))
	}
}

func furnish(n *harness.Node, users ...string) {
	harness.Parallel(50, keys, func(i int) {
		for _, prefix := range []string{pods, nodes} {
			step.Get(n.Put(fmt.Sprint(prefix, i), make([]byte, 1024)))
		}
	})
	if users[0] == "" {
		return
	}
	n.AskAll(&pb.AuthRoleAddRequest{Name: "root"})
	for _, name := range users {
		n.AskAll(&pb.AuthUserAddRequest{Name: name, Password: name, Options: &authpb.UserAddOptions{}},
			&pb.AuthUserGrantRoleRequest{User: name, Role: "root"})
	}
	n.AskAll(&pb.AuthEnableRequest{})
}

func beside(server string, flood, other party) {
	members := harness.Started(harness.Opts{Bins: []string{server}, TLS: "self", Extra: []string{"--bcrypt-cost=4"}})
	defer harness.Discard(members)
	n := members[0]
	furnish(n, flood.user, other.user)
	ctx, cancel := harness.Ctx(patience)
	defer cancel()
	// page is the median in milliseconds.
	page := func(p party) float64 {
		list := p.lister(ctx, n)
		var took []float64
		for began := time.Now(); len(took) < 5 || time.Since(began) < 2*time.Second; time.Sleep(10 * time.Millisecond) {
			sent := time.Now()
			step.Must(list(pageKeys))
			took = append(took, time.Since(sent).Seconds()*1000)
		}
		return harness.Median(took)
	}
	idle := page(other)
	ended := make(chan error, callers)
	for range connections {
		list := flood.lister(ctx, n)
		for range callers / connections {
			go func() {
				var err error
				for err == nil {
					err = list(0)
				}
				ended <- errors.Join(errors.New("a caller of the flood has ended"), err)
			}()
		}
	}
	time.Sleep(time.Second)
	own, others := page(flood), page(other)
	if len(ended) > 0 {
		step.Must(<-ended)
	}
	fmt.Printf("     a page takes %.1f ms before the flood; beside it %.1f ms for its party, %.1f ms for the other\n", idle, own, others)
	if others*leadMin > own {
		step.Failf("the other party is not %d times quicker", leadMin)
	}
}
