package ports

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/net/http2"
	"golang.org/x/net/websocket"
	"google.golang.org/grpc/status"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "ports",
	Help:     "every protocol on every kind of client port, of two servers: who is answered, and how",
	Programs: []harness.Program{harness.Rusd, harness.Etcd},
	Run:      run,
}

// answerLimit is how long an answer may take; some clients get none.
const answerLimit = 2 * time.Second

// kinds are the flags that a server can have for its client ports; A is one address, B another.
var kinds = []struct{ name, client, http string }{
	{"plain", "http://A", ""},
	{"tls", "https://A", ""},
	{"both", "http://A,https://A", ""},
	{"plain apart", "http://A", "http://B"},
	{"tls apart", "https://A", "https://B"},
}

// pages are what every door but gRPC's may have.
var pages = []string{"POST /v3/kv/range", "GET /version", "GET /health", "GET /metrics", "GET /debug/vars", "GET /none"}

// offers are the protocols that a TLS client may name.
var offers = [][]string{nil, {"http/1.1"}, {"h2"}, {"h2", "http/1.1"}, {"http/1.1", "h2"}, {"spdy"}, {"spdy", "http/1.1"}}

// isMeant says whether rusd differs on purpose: it answers both versions of HTTP where etcd
// knows one of them, but on a port for gRPC alone it has no pages either.
func isMeant(kind, asked, etcd, rusd string) bool {
	if strings.HasSuffix(kind, "apart") && strings.HasPrefix(asked, "A ") && !strings.Contains(rusd, " 404 ") {
		return false
	}
	for _, silent := range []string{"no answer", "415 application/grpc", "Unavailable"} {
		if strings.HasSuffix(etcd, silent) {
			return rusd != "no answer"
		}
	}
	return false
}

func run(f *harness.Flags) {
	list := f.Bool("list", false, "print every row with the reference's answer")
	f.Parse()
	rows, meant, differ := 0, 0, 0
	for _, kind := range kinds {
		var answers [2][]row
		for i, bin := range []string{f.Etcd, f.Rusd} {
			step.During(fmt.Sprintf("%s: %s", kind.name, bin), func() { answers[i] = rowsOf(bin, kind.client, kind.http) })
		}
		for i, row := range answers[0] {
			rows++
			if *list {
				fmt.Printf("%-12s %-60s %s\n", kind.name, row.asked, row.answer)
			}
			other := answers[1][i]
			switch {
			case other.answer == row.answer:
			case isMeant(kind.name, row.asked, row.answer, other.answer):
				meant++
			default:
				fmt.Printf("%s: %s\n  etcd: %s\n  rusd: %s\n", kind.name, row.asked, row.answer, other.answer)
				differ++
			}
		}
	}
	if differ > 0 {
		step.Failf("%d of %d rows differ", differ, rows)
	}
	fmt.Printf("%d rows alike but for %d in which only rusd has an answer\n", rows, meant)
}

type row struct{ asked, answer string }

// rowsOf starts a server with these listeners and tries every client on each of its addresses.
func rowsOf(bin, client, http string) (rows []row) {
	a, b := fmt.Sprintf("127.0.0.1:%d", harness.FreePort()), fmt.Sprintf("127.0.0.1:%d", harness.FreePort())
	urls := strings.NewReplacer("A", a, "B", b)
	certs := harness.MakeCerts(harness.TempDir())
	extra := []string{"--listen-client-urls", urls.Replace(client), "--advertise-client-urls", urls.Replace(strings.Split(client, ",")[0])}
	if http != "" {
		extra = append(extra, "--listen-client-http-urls", urls.Replace(http))
	}
	if strings.Contains(client, "https") {
		extra = append(extra, "--cert-file", certs.Cert, "--key-file", certs.Key)
	}
	nodes := harness.Cluster(harness.Opts{Bins: []string{bin}, Extra: extra})
	node := nodes[0]
	node.Addr = a
	if !strings.Contains(client, "http:") {
		node.TLS = certs.Client
	}
	defer node.End()
	step.Must(harness.StartAll(nodes, 30*time.Second))
	for _, door := range []struct{ name, addr string }{{"A", a}, {"B", b}} {
		if door.name == "B" && http == "" {
			continue
		}
		for _, t := range []*tls.Config{nil, certs.Client} {
			name := door.name + " plain "
			if t != nil {
				name = door.name + " tls "
			}
			rows = append(rows, row{name + "gRPC", askGRPC(door.addr, t)})
			for _, version := range []string{"1.1", "2", "upgrade"} {
				for _, page := range pages {
					rows = append(rows, row{name + "HTTP/" + version + " " + page, askHTTP(door.addr, t, version, page)})
				}
			}
			rows = append(rows, row{name + "WebSocket", askWebSocket(door.addr, t)})
			if t == nil {
				continue
			}
			for _, offer := range offers {
				rows = append(rows, row{fmt.Sprintf("%sALPN %q", name, offer), askALPN(door.addr, t, offer)})
			}
		}
	}
	return rows
}

func askGRPC(addr string, t *tls.Config) string {
	conn := harness.Dial(addr, t)
	defer conn.Close()
	ctx, cancel := context.WithTimeout(context.Background(), answerLimit)
	defer cancel()
	_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("k")})
	return status.Code(err).String()
}

// askHTTP gives status, protocol and kind of an answer, or says that there was none.
func askHTTP(addr string, t *tls.Config, version, page string) string {
	scheme := "http"
	if t != nil {
		scheme = "https"
		t = t.Clone()
	}
	var transport http.RoundTripper = &http.Transport{TLSClientConfig: t, DisableKeepAlives: true}
	if version == "2" {
		dial := func(ctx context.Context, network, addr string, c *tls.Config) (net.Conn, error) {
			if t == nil {
				return (&net.Dialer{}).DialContext(ctx, network, addr)
			}
			return (&tls.Dialer{Config: c}).DialContext(ctx, network, addr)
		}
		transport = &http2.Transport{TLSClientConfig: t, AllowHTTP: true, DialTLSContext: dial}
	}
	method, path, _ := strings.Cut(page, " ")
	ctx, cancel := context.WithTimeout(context.Background(), answerLimit)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, scheme+"://"+addr+path, strings.NewReader(`{"key":"aw=="}`))
	if err != nil {
		return err.Error()
	}
	if version == "upgrade" {
		request.Header.Set("Connection", "Upgrade, HTTP2-Settings")
		request.Header.Set("Upgrade", "h2c")
		request.Header.Set("HTTP2-Settings", "AAMAAABkAAQCAAAAAAIAAAAA")
	}
	answer, err := transport.RoundTrip(request)
	if err != nil {
		return "no answer"
	}
	defer answer.Body.Close()
	if _, err := io.ReadAll(answer.Body); err != nil {
		return "half an answer"
	}
	kind, _, _ := strings.Cut(answer.Header.Get("Content-Type"), ";")
	return strings.TrimSpace(fmt.Sprintf("%s %d %s", answer.Proto, answer.StatusCode, kind))
}

// askWebSocket watches a key and tells whether the watch was made.
func askWebSocket(addr string, t *tls.Config) string {
	scheme := "ws"
	if t != nil {
		scheme = "wss"
		t = t.Clone()
	}
	config, err := websocket.NewConfig(scheme+"://"+addr+"/v3/watch", "http://localhost")
	if err != nil {
		return err.Error()
	}
	config.TlsConfig = t
	config.Dialer = &net.Dialer{Timeout: answerLimit, Deadline: time.Now().Add(answerLimit)}
	socket, err := websocket.DialConfig(config)
	if err != nil {
		return "refused"
	}
	defer socket.Close()
	socket.SetDeadline(time.Now().Add(answerLimit))
	if _, err := io.WriteString(socket, `{"create_request":{"key":"aw=="}}`); err != nil {
		return "no request"
	}
	var line string
	if err := websocket.Message.Receive(socket, &line); err != nil {
		return "no answer"
	}
	_, said, _ := strings.Cut(line, `"raft_term"`)
	return said
}

// askALPN offers protocols by name and then speaks HTTP/1.1, whatever the server chose.
func askALPN(addr string, t *tls.Config, offer []string) string {
	t = t.Clone()
	t.NextProtos = offer
	conn, err := tls.DialWithDialer(&net.Dialer{Timeout: answerLimit}, "tcp", addr, t)
	if err != nil {
		if strings.Contains(err.Error(), "no application protocol") {
			return "no application protocol"
		}
		return "no handshake"
	}
	defer conn.Close()
	chosen := fmt.Sprintf("%q", conn.ConnectionState().NegotiatedProtocol)
	conn.SetDeadline(time.Now().Add(answerLimit))
	fmt.Fprintf(conn, "GET /version HTTP/1.1\r\nHost: %s\r\nConnection: close\r\n\r\n", addr)
	answer, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return chosen + ", no answer"
	}
	answer.Body.Close()
	return chosen + ", " + answer.Status
}
