// Package carotation has a cluster change its authority under load, by the steps of docs/operations/cluster.md.
package carotation

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "authority",
	Help:     "three members change their authority under load: no restart, no client refused, none reconnects twice",
	Programs: []harness.Program{harness.Rusd},
	Run:      run,
}

const (
	// settle is longer than members take to end connections that they trust no more.
	settle   = 3 * time.Second
	patience = 20 * time.Second
)

// load is clients that each write over one connection, and dial again with the files of that moment.
type load struct {
	harness.Violations
	files        atomic.Pointer[tls.Config]
	over         atomic.Bool
	running      sync.WaitGroup
	puts, broken atomic.Int64
	again        atomic.Int64
}

func (l *load) client(id int, n *harness.Node) {
	defer l.running.Done()
	var dials atomic.Int64
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		dials.Add(1)
		return (&tls.Dialer{Config: l.files.Load()}).DialContext(ctx, "tcp", addr)
	}
	// The dialer has done the handshake.
	conn, err := grpc.Dial(n.Addr, grpc.WithContextDialer(dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		l.Violate("client %d: %v", id, err)
		return
	}
	defer conn.Close()
	for last := false; !last; time.Sleep(100 * time.Millisecond) {
		last = l.over.Load()
		ctx, cancel := harness.Ctx(patience)
		_, err = pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: fmt.Append(nil, id)})
		cancel()
		if l.puts.Add(1); err != nil {
			l.broken.Add(1)
		}
	}
	l.again.Add(dials.Load() - 1)
	if err != nil || dials.Load() > 2 {
		l.Violate("client %d has dialled %d times; its last put: %v", id, dials.Load(), err)
	}
}

// use gives the clients a certificate, and authorities to trust.
func (l *load) use(own *harness.Certs, trusted []byte) {
	config := own.Client.Clone()
	config.RootCAs, config.NextProtos = x509.NewCertPool(), []string{"h2"}
	config.RootCAs.AppendCertsFromPEM(trusted)
	l.files.Store(config)
}

func read(path string) []byte { return step.Get(os.ReadFile(path)) }

func file(n *harness.Node, kind string) string { return filepath.Join(n.Cwd, n.Name+"."+kind) }

func write(n *harness.Node, kind string, text []byte) {
	step.Must(os.WriteFile(file(n, kind), text, 0o600))
}

// welcomes sees that a new connection is served.
func (l *load) welcomes(n *harness.Node, when string) {
	n.TLS = l.files.Load()
	step.Mustf(n.Healthy(patience), "%s, %s", n.Name, when)
}

// replace writes a member's file as a slow tool would.
func (l *load) replace(n *harness.Node, kind string, text []byte) {
	write(n, kind, text[:len(text)-100])
	l.welcomes(n, "with a part of its "+kind)
	write(n, kind, text)
	l.welcomes(n, "with its new "+kind)
}

func start(bin string, certs *harness.Certs) []*harness.Node {
	nodes := harness.Cluster(harness.Opts{Bins: harness.Copies(3, bin), TLS: "self"})
	for _, n := range nodes {
		for kind, from := range map[string]string{"trusted-ca": certs.CA, "cert": certs.Cert, "key": certs.Key} {
			write(n, kind, read(from))
			n.Args = append(n.Args, "--"+kind+"-file", file(n, kind), "--peer-"+kind+"-file", file(n, kind))
		}
		n.TLS = certs.Client
	}
	step.Must(harness.StartAll(nodes, patience))
	for _, n := range nodes {
		// It would dial again with the old certificate.
		n.Close()
	}
	return nodes
}

func run(f *harness.Flags) {
	clients := f.Int("clients", 100, "that write all the time")
	f.Parse()
	authority := func() *harness.Certs {
		return harness.MakeCerts(step.Get(os.MkdirTemp(harness.TempDir(), "authority")))
	}
	old, next := authority(), authority()
	both := append(read(old.CA), read(next.CA)...)
	nodes := start(f.Rusd, old)
	defer harness.StopAll(nodes)
	// Members that start slowly give up on handshakes with each other.
	logged := map[*harness.Node]int{}
	for _, n := range nodes {
		logged[n] = len(n.LogText())
	}
	l := &load{}
	l.use(old, both)
	for i := 0; i < *clients; i++ {
		l.running.Add(1)
		go l.client(i, nodes[i%len(nodes)])
	}
	time.Sleep(settle)
	for _, n := range nodes {
		l.replace(n, "trusted-ca", both)
	}
	for _, n := range nodes {
		l.replace(n, "key", read(next.Key))
		l.replace(n, "cert", read(next.Cert))
	}
	stale := l.files.Load()
	l.use(next, both)
	time.Sleep(settle)
	if broken := l.broken.Load(); broken > 0 {
		step.Failf("%d puts failed while both authorities were trusted", broken)
	}
	for _, n := range nodes {
		l.replace(n, "trusted-ca", read(next.CA))
		time.Sleep(settle)
	}
	l.use(next, read(next.CA))
	l.over.Store(true)
	l.running.Wait()
	for _, n := range nodes {
		l.welcomes(n, "in the end")
		if _, rest, found := strings.Cut(n.LogText()[logged[n]:], "rejected connection"); found {
			step.Failf("%s has rejected a connection%.300s", n.Name, rest)
		}
		if !strings.Contains(n.LogText(), "TLS files cannot be used") {
			step.Failf("%s has not told of half a file", n.Name)
		}
		if n.TLS = stale; n.Healthy(time.Second) == nil {
			step.Failf("%s still serves a client of the old authority", n.Name)
		}
	}
	if len(l.Violated()) > 0 || l.again.Load() != int64(*clients) {
		step.Failf("%d violations; %d of %d connections of the old authority were made again", len(l.Violated()), l.again.Load(), *clients)
	}
	fmt.Printf("%d clients reconnected once each, none was refused; %d of %d puts were cut off with a connection\n",
		*clients, l.broken.Load(), l.puts.Load())
}
