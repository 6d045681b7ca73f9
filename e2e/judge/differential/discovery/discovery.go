package discovery

import (
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "discovery",
	Help:     "clusters of etcd and rusd that find each other through an etcd or by DNS; what both refuse, in the same words",
	Programs: []harness.Program{harness.Etcd, harness.Rusd},
	Run:      run,
}

// zone is the domain whose records serveDNS has. m1, m2, … in it are loopback; w1, w2, … have
// addresses of their own, which are known by these names.
const zone = "judge.test"

// ownDNS makes this program the name server, and gives it some more addresses.
const ownDNS = `ip link set lo up && for i in 1 2 3; do ip addr add 10.9.0.$i/32 dev lo; done &&
	conf=$(mktemp) && printf 'nameserver 127.0.0.1\noptions timeout:1 attempts:1\n' >$conf &&
	mount --bind $conf /etc/resolv.conf && rm $conf`

// The ways in which members find each other.
const (
	byService = "a service"
	bySRV     = "SRV records"
	byTLS     = "SRV records, with wildcard certificates"
)

func run(f *harness.Flags) {
	f.Parse()
	kinds := map[string]string{"etcd": f.Etcd, "rusd": f.Rusd}
	harness.InNamespaces("-rnm", ownDNS, "JUDGE_OWN_DNS")
	service := harness.Single(harness.Opts{Bins: []string{kinds["etcd"]}, Extra: []string{"--enable-v2"}})
	defer service.End()
	d := &discoverer{service: "http://" + service.Addr + "/v2/keys/_etcd/registry/", records: map[string][]string{}}
	d.serveDNS()
	for _, way := range []string{byService, bySRV, byTLS} {
		for _, order := range [][]string{{"rusd", "rusd", "rusd"}, {"etcd", "rusd", "etcd"}, {"rusd", "etcd", "rusd"}} {
			step.During(fmt.Sprintf("%s by %s", strings.Join(order, ", "), way), func() { d.scene(way, []string{kinds[order[0]], kinds[order[1]], kinds[order[2]]}) })
			fmt.Printf("%s found each other by %s: all agree\n", strings.Join(order, ", "), way)
		}
	}
	for _, r := range d.refusals() {
		for _, kind := range []string{"etcd", "rusd"} {
			step.During(fmt.Sprintf("%s, %s", r.what, kind), func() { d.refused(kinds[kind], r) })
		}
		fmt.Printf("%s: both end with %q\n", r.what, r.want)
	}
}

type discoverer struct {
	service string
	tokens  int
	// records has, by the name of an SRV record, what stands behind it: "host port".
	records map[string][]string
	asked   chan func()
}

// set makes a key of the discovery service.
func (d *discoverer) set(key, value string) {
	req := step.Get(http.NewRequest("PUT", d.service+key, strings.NewReader(url.Values{"value": {value}}.Encode())))
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	resp := step.Get(http.DefaultClient.Do(req))
	defer resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		step.Failf("%s: %s", key, resp.Status)
	}
}

// token is the URL of a new cluster of this size; without one if it is empty.
func (d *discoverer) token(size string) string {
	d.tokens++
	t := fmt.Sprintf("token%d", d.tokens)
	if size != "" {
		d.set(t+"/_config/size", size)
	}
	return d.service + t
}

// without takes a flag and its value out.
func without(args []string, flag string) []string {
	at := slices.Index(args, flag)
	return append(slices.Clone(args[:at]), args[at+2:]...)
}

func (d *discoverer) scene(way string, bins []string) {
	nodes := harness.Cluster(harness.Opts{Bins: bins, Token: fmt.Sprintf("d-%d", time.Now().UnixNano())})
	defer harness.StopAll(nodes)
	d.introduce(way, nodes)
	step.Must(harness.StartAll(nodes, 30*time.Second))
	m := &harness.Mixer{}
	m.Agree(nodes, 100, "after the first writes")
	// With its data a member needs neither.
	nodes[1].Term()
	step.Must(harness.StartAll(nodes[1:2], 30*time.Second))
	m.Same(nodes, "after a start")
	if way != byService {
		step.During("a new member by the same records", func() { joinAgain(nodes[0], nodes[2]) })
		m.Agree(nodes, 100, "after a new member has joined")
		return
	}
	// Without it, it may not begin anew.
	nodes[1].Kill()
	step.Must(os.RemoveAll(nodes[1].Dir))
	step.Must(nodes[1].Start())
	ends(nodes[1], "discovery: found duplicate id")
}

// joinAgain takes a member out and puts a new one in its place, which finds the others as it did.
func joinAgain(at, n *harness.Node) {
	harness.RemoveMember(at, n, step.Get(n.Status()).Header.MemberId)
	step.Must(os.RemoveAll(n.Dir))
	for i, arg := range n.Args {
		if arg == "--initial-advertise-peer-urls" { // the last one counts
			n.Adv = n.Args[i+1]
		}
	}
	n.Args = append(n.Args, "--initial-cluster-state", "existing")
	harness.StartAdded(at, n, harness.AddMember(at, n, false), false)
}

// introduce gives members, in place of a list of all, a way to find each other.
func (d *discoverer) introduce(way string, nodes []*harness.Node) {
	if way == byService {
		t := d.token("3")
		for _, n := range nodes {
			n.Args = append(without(n.Args, "--initial-cluster"), "--discovery", t)
		}
		return
	}
	scheme, host, record, secure := "http", "m", "_etcd-server-scene", []string(nil)
	if way == byTLS {
		certs := harness.MakeCerts(nodes[0].Cwd, "*."+zone)
		scheme, host, record = "https", "w", "_etcd-server-ssl-scene"
		secure = []string{"--peer-cert-file", certs.Cert, "--peer-key-file", certs.Key, "--peer-trusted-ca-file", certs.CA, "--peer-client-cert-auth"}
	}
	var targets []string
	for i, n := range nodes {
		port := n.Peer[strings.LastIndex(n.Peer, ":")+1:]
		name := fmt.Sprintf("%s%d.%s", host, i+1, zone)
		targets = append(targets, name+". "+port)
		n.Args = append(without(n.Args, "--initial-cluster"), "--discovery-srv", zone, "--discovery-srv-name", "scene",
			"--initial-advertise-peer-urls", fmt.Sprintf("%s://%s:%s", scheme, name, port))
		if way == byTLS {
			n.Args = append(n.Args, "--listen-peer-urls", fmt.Sprintf("https://10.9.0.%d:%s", i+1, port))
		}
		n.Args = append(n.Args, secure...)
	}
	d.do(func() {
		clear(d.records)
		d.records[record+"._tcp."+zone+"."] = targets
	})
}

// hopeless is a start that has to fail.
type hopeless struct {
	what, want string
	args       func(n *harness.Node) []string
}

func (d *discoverer) refusals() []hopeless {
	byToken := func(size string, keys map[string]string, more ...string) func(*harness.Node) []string {
		return func(n *harness.Node) []string {
			t := d.token(size)
			for key, value := range keys {
				d.set(strings.TrimPrefix(t, d.service)+"/"+key, strings.ReplaceAll(value, "OWN", n.Peer))
			}
			return append([]string{"--discovery", t, "--discovery-fallback", "exit"}, more...)
		}
	}
	byRecord := func(record string, more ...string) func(*harness.Node) []string {
		return func(n *harness.Node) []string {
			port := n.Peer[strings.LastIndex(n.Peer, ":")+1:]
			d.do(func() {
				clear(d.records)
				d.records[record+"._tcp."+zone+"."] = []string{"m1." + zone + ". " + port, "m2." + zone + ". 1"}
			})
			return append([]string{"--discovery-srv", zone}, more...)
		}
	}
	return []hopeless{
		{"a full cluster", "discovery: cluster is full", byToken("1", map[string]string{"1": "x=http://127.0.0.1:1"})},
		{"a name that is taken", "discovery: found duplicate name", byToken("2", map[string]string{"1": "m1=http://127.0.0.1:1"})},
		{"another member's URL that is none", "discovery: invalid URL", byToken("2", map[string]string{"1": "x=y"})},
		{"another member's URL that is this one's", "has duplicate url", byToken("2", map[string]string{"1": "x=OWN"})},
		{"a size that is none", "discovery: size key is bad", byToken("three", nil)},
		{"no size", "100: Key not found (", byToken("", nil)},
		{"a token for a running cluster", "discovery URL should not be set when joining existing initial cluster",
			byToken("1", nil, "--initial-cluster-state", "existing")},
		{"no SRV records", "error setting up initial cluster: error querying DNS SRV records for _etcd-server-ssl lookup _etcd-server-ssl._tcp.judge.test",
			byRecord("_other")},
		{"SRV records of others", `cannot find local etcd member \"m1\" in SRV records`,
			byRecord("_etcd-server", "--initial-advertise-peer-urls", "http://127.0.0.1:2")},
		{"SRV records of another scheme", `cannot find local etcd member \"m1\" in SRV records`, byRecord("_etcd-server-ssl")},
	}
}

func (d *discoverer) refused(bin string, r hopeless) {
	nodes := harness.Cluster(harness.Opts{Bins: []string{bin}})
	n := nodes[0]
	defer n.End()
	n.Args = append(without(n.Args, "--initial-cluster"), r.args(n)...)
	step.Must(n.Start())
	ends(n, r.want)
}

// ends waits for a member to end with 1 and this reason.
func ends(n *harness.Node, want string) {
	code, exited := n.WaitExit(20 * time.Second)
	if !exited || code != 1 || !strings.Contains(n.LogText(), want) {
		step.Failf("ended: %v, with %d; wanted %q in its log, which ends:\n%s", exited, code, want, n.LogTail(12))
	}
}

// do runs f while no question is looked at.
func (d *discoverer) do(f func()) {
	done := make(chan struct{})
	d.asked <- func() { f(); close(done) }
	<-done
}

// serveDNS answers for the zone: every name in it is this machine.
func (d *discoverer) serveDNS() {
	conn := step.Get(net.ListenPacket("udp", "127.0.0.1:53"))
	d.asked = make(chan func())
	go func() {
		for f := range d.asked {
			f()
		}
	}()
	go func() {
		buffer := make([]byte, 4096)
		for {
			n, from, err := conn.ReadFrom(buffer)
			if err != nil {
				return
			}
			var m dnsmessage.Message
			if m.Unpack(buffer[:n]) != nil || len(m.Questions) == 0 {
				continue
			}
			d.do(func() { d.answer(&m) })
			if packed, err := m.Pack(); err == nil {
				conn.WriteTo(packed, from)
			}
		}
	}()
}

func (d *discoverer) answer(m *dnsmessage.Message) {
	q := m.Questions[0]
	name := strings.ToLower(q.Name.String())
	m.Response, m.Authoritative, m.RecursionAvailable, m.Additionals = true, true, true, nil
	head := dnsmessage.ResourceHeader{Name: q.Name, Type: q.Type, Class: q.Class, TTL: 1}
	targets := d.records[name]
	inZone := strings.HasSuffix(name, "."+zone+".") && !strings.HasPrefix(name, "_")
	number, known := strings.CutSuffix(name, ".0.9.10.in-addr.arpa.")
	switch {
	case q.Type == dnsmessage.TypePTR && known:
		ptr := dnsmessage.MustNewName("w" + number + "." + zone + ".")
		m.Answers = append(m.Answers, dnsmessage.Resource{Header: head, Body: &dnsmessage.PTRResource{PTR: ptr}})
	case targets == nil && !inZone:
		m.RCode = dnsmessage.RCodeNameError
	case q.Type == dnsmessage.TypeSRV:
		for _, t := range targets {
			host, port, _ := strings.Cut(t, " ")
			p, _ := strconv.Atoi(port)
			body := &dnsmessage.SRVResource{Port: uint16(p), Target: dnsmessage.MustNewName(host)}
			m.Answers = append(m.Answers, dnsmessage.Resource{Header: head, Body: body})
		}
	case q.Type == dnsmessage.TypeA:
		a := [4]byte{127, 0, 0, 1}
		if name[0] == 'w' {
			a = [4]byte{10, 9, 0, name[1] - '0'}
		}
		m.Answers = append(m.Answers, dnsmessage.Resource{Header: head, Body: &dnsmessage.AResource{A: a}})
	}
}
