package permissions

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"sort"
	"strings"
	"time"

	"github.com/gogo/protobuf/proto"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "authtable",
	Help:     "every call as every kind of caller, with auth enabled, to two servers; code, message and content compared",
	Programs: []harness.Program{harness.Rusd, harness.Etcd},
	Run:      run,
}

// row is one line of the table: a call, and what puts the server right again after it.
type row struct {
	name string
	call func(ctx context.Context, c *grpc.ClientConn) (proto.Message, error)
	// after is called as root; its errors do not matter.
	after func(ctx context.Context, c *grpc.ClientConn)
}

// fewForms of a call are tried with tokens of the second and third kind.
const fewForms = 9

// users are the users with passwords; nil is the whole of their roles.
var users = []struct {
	name  string
	roles []string
}{
	{"root", []string{"root"}},
	{"adm", []string{"root"}},
	{"alice", []string{"plain"}},
	{"bob", []string{"one"}},
	{"carol", nil},
	{"dave", []string{"reader"}},
}

func grantKey(t authpb.Permission_Type, key, end string) *authpb.Permission {
	p := &authpb.Permission{PermType: t, Key: []byte(key)}
	if end != "" {
		p.RangeEnd = []byte(end)
	}
	return p
}

var roles = map[string][]*authpb.Permission{
	"plain": {
		grantKey(authpb.READWRITE, "one", ""), grantKey(authpb.READ, "ro", ""), grantKey(authpb.WRITE, "wo", ""),
		grantKey(authpb.READWRITE, "w/", "w0"), grantKey(authpb.READ, "r1", "r5"), grantKey(authpb.WRITE, "r3", "r7"),
		grantKey(authpb.READWRITE, "z", "\x00"),
	},
	"one":    {grantKey(authpb.READWRITE, "one", "")},
	"reader": {grantKey(authpb.READ, "\x00", "\x00")},
	"root":   nil,
	"spare":  nil,
}

// keys and the lease each of them is on. 103 is a lease without keys, 105 holds one key
// that alice may write and one that she may not.
var keys = []struct {
	key   string
	lease int64
}{
	{"one", 101}, {"ro", 104}, {"wo", 0}, {"secret", 102}, {"secret2", 105}, {"w/a", 105}, {"w/b", 0},
	{"r1", 0}, {"r2", 0}, {"r3", 0}, {"r4", 0}, {"r5", 0}, {"r6", 0}, {"r8", 0}, {"z1", 0}, {"w/elect2/67", 103},
}

// caller is who calls: how it gets its token (or certificate).
type caller struct {
	name string
	// token gives what stands in the metadata; nil: nothing.
	token func(s *side) string
	field string // of the metadata, "token" when empty
	cert  string // common name of the client certificate, where the run has those
}

type side struct {
	node    *harness.Node
	conns   [2]*grpc.ClientConn
	root    string // root's token
	saved   map[string]string
	byName  map[string]*grpc.ClientConn // by common name
	opts    *options
	machine *jwtMaker
}

type options struct {
	programs *harness.Flags
	only     *harness.Filter
	mode     string
	list     bool
}

func run(f *harness.Flags) {
	var o options
	o.only = f.Only("lines")
	f.StringVar(&o.mode, "mode", "", "simple, jwt or cert: how callers say who they are (default: all three in turn)")
	f.BoolVar(&o.list, "list", false, "print the whole table with the reference's answers")
	f.Parse()
	o.programs = f
	modes := []string{"simple", "jwt", "cert"}
	if o.mode != "" {
		modes = strings.Split(o.mode, ",")
	}
	total, rows, used := 0, 0, map[int]bool{}
	for _, m := range modes {
		o.mode = m
		step.During(m, func() {
			n, r := runMode(&o, used)
			total, rows = total+n, rows+r
		})
	}
	if f.Rusd != f.Etcd && o.only.Text == "" && len(modes) == 3 {
		for i, k := range allowedDifferences {
			if !used[i] {
				fmt.Printf("STALE: rusd answers as etcd does where a difference is listed: %s as %s (%s)\n", k.row, k.callers, k.why)
				total++
			}
		}
	}
	if total > 0 {
		step.Failf("%d differences", total)
	}
	fmt.Printf("%d calls agree but for the %d listed differences\n", rows, len(used))
}

func runMode(o *options, used map[int]bool) (differences, compared int) {
	sides, callers := setUp(o)
	defer func() {
		for _, s := range sides {
			harness.Discard([]*harness.Node{s.node})
		}
	}()
	start := time.Now()
	lines, perMethod, judged := allRows(), map[string]int{}, answers{}
	for i, line := range lines {
		if !o.only.Matches(line.name) {
			continue
		}
		// All forms of a call with one kind of token; with the others, enough of each call.
		method, _, _ := strings.Cut(line.name, " ")
		if perMethod[method]++; o.mode != "simple" && perMethod[method] > fewForms {
			continue
		}
		for _, who := range callers {
			var out [2]harness.Answer
			step.During(line.name+" as "+who.name, func() {
				harness.Parallel(len(sides), len(sides), func(i int) { sides[i].explained(func() { out[i] = sides[i].ask(line, who) }) })
			})
			compared++
			judged[line.name+" as "+who.name] = out[1].String()
			if o.list {
				fmt.Printf("%-8s %-52s %-10s %.160s\n", o.mode, line.name, who.name, out[0])
			}
			if harness.SameAnswer(out[0], out[1]) {
				continue
			}
			if at := judged.meant(line.name, who.name, out[1]); at >= 0 {
				used[at] = true
				continue
			}
			differences++
			fmt.Printf("DIFFERENCE (%s) %s as %s\n  etcd:   %.600s\n  judged: %.600s\n", o.mode, line.name, who.name, out[0], out[1])
		}
		if i%40 == 39 {
			fmt.Printf("%s: %d of %d lines, %d differences, %v\n", o.mode, i+1, len(lines), differences, time.Since(start).Round(time.Second))
		}
	}
	fmt.Printf("%s: %d calls of %d lines as %d callers, %d differences, %v\n", o.mode, compared, len(lines), len(callers), differences, time.Since(start).Round(time.Second))
	return differences, compared
}

// explained takes steps, whose failure is told with the end of the server's log.
func (s *side) explained(steps func()) {
	if err := step.Try(steps); err != nil {
		step.Failf("%s: %w; its log ends:\n%s", s.node.Bin, err, s.node.LogTail(8))
	}
}

// ask puts the state right, makes the call as who, and puts right what the call may have broken.
func (s *side) ask(line row, who caller) harness.Answer {
	s.reset()
	conn, ctx := s.conns[1], context.Background()
	if who.cert != "" {
		conn = s.byName[who.cert]
	}
	if who.token != nil {
		field := who.field
		if field == "" {
			field = "token"
		}
		ctx = metadata.AppendToOutgoingContext(ctx, field, who.token(s))
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	m, err := line.call(ctx, conn)
	if err == nil {
		blank(m)
		contentOnly(m)
	}
	if line.after != nil {
		actx, acancel := s.asRoot()
		line.after(actx, s.conns[0])
		acancel()
	}
	return harness.Answer{M: m, Err: err}
}

func (s *side) asRoot() (context.Context, context.CancelFunc) {
	ctx := metadata.AppendToOutgoingContext(context.Background(), "token", s.root)
	return context.WithTimeout(ctx, 5*time.Second)
}

func (s *side) login(user string) string {
	ctx, c := harness.Ctx(5 * time.Second)
	defer c()
	r, err := pb.NewAuthClient(s.conns[0]).Authenticate(ctx, &pb.AuthenticateRequest{Name: user, Password: user + "-pw"})
	step.Mustf(err, "login of %s", user)
	return r.Token
}

// reset brings back keys, leases, users, roles and the alarm state.
func (s *side) reset() {
	s.root = s.login("root")
	ctx, c := s.asRoot()
	defer c()
	lc := pb.NewLeaseClient(s.conns[0])
	for id := int64(101); id <= 105; id++ {
		lc.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id, TTL: 50_000}) // or it exists
	}
	q := &pb.TxnRequest{}
	for _, k := range keys {
		q.Success = append(q.Success, harness.Op(&pb.PutRequest{Key: []byte(k.key), Value: []byte("v-" + k.key), Lease: k.lease}))
	}
	for _, k := range []string{"w/new", "w/lock", "w/elect/", "secret/lock", "secret/elect/", "/"} {
		q.Success = append(q.Success, harness.Op(&pb.DeleteRangeRequest{Key: []byte(k), RangeEnd: harness.PrefixEnd([]byte(k))}))
	}
	step.Get(pb.NewKVClient(s.conns[0]).Txn(ctx, q))
}

// restoreAuth puts users, roles and permissions back after a line of the auth service.
func restoreAuth(ctx context.Context, c *grpc.ClientConn) {
	a := pb.NewAuthClient(c)
	for _, u := range []string{"tmp", "", "nopw"} {
		a.UserDelete(ctx, &pb.AuthUserDeleteRequest{Name: u})
	}
	for _, r := range []string{"tmp", ""} {
		a.RoleDelete(ctx, &pb.AuthRoleDeleteRequest{Role: r})
	}
	for r, perms := range roles {
		a.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: r})
		if r == "spare" { // whatever it was given
			for _, p := range [][2]string{{"k", ""}, {"k", "\x00"}, {"k", "l"}, {"\x00", "\x00"}} {
				a.RoleRevokePermission(ctx, &pb.AuthRoleRevokePermissionRequest{Role: r, Key: []byte(p[0]), RangeEnd: []byte(p[1])})
			}
		}
		for _, p := range perms {
			a.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: r, Perm: p})
		}
	}
	for _, u := range users {
		a.UserAdd(ctx, &pb.AuthUserAddRequest{Name: u.name, Password: u.name + "-pw"})
		a.UserRevokeRole(ctx, &pb.AuthUserRevokeRoleRequest{Name: u.name, Role: "spare"})
		for _, r := range u.roles {
			a.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: u.name, Role: r})
		}
	}
	a.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "nopw", Options: &authpb.UserAddOptions{NoPassword: true}})
	a.AuthEnable(ctx, &pb.AuthEnableRequest{})
}

// blank clears what depends on the order of calls or on the node: headers and revisions of rows.
func blank(m proto.Message) {
	harness.Visit(m, func(name string, v reflect.Value) bool {
		if h, ok := v.Interface().(*pb.ResponseHeader); ok {
			*h = pb.ResponseHeader{}
			return true
		}
		switch name {
		case "CreateRevision", "ModRevision", "Version", "CompactRevision", "Rev", "AuthRevision":
			if v.CanInt() || v.CanUint() {
				v.SetZero()
			}
		}
		return false
	})
}

// contentOnly leaves of an answer what both servers must say in the same way.
func contentOnly(m proto.Message) {
	switch r := m.(type) {
	case *pb.AuthenticateResponse:
		if r.Token != "" {
			r.Token = "some"
		}
	case *pb.StatusResponse:
		*r = pb.StatusResponse{Version: r.Version, IsLearner: r.IsLearner}
	case *pb.HashResponse:
		*r = pb.HashResponse{}
	case *pb.HashKVResponse:
		*r = pb.HashKVResponse{}
	case *pb.SnapshotResponse:
		*r = pb.SnapshotResponse{}
	case *pb.LeaseTimeToLiveResponse:
		sort.Slice(r.Keys, func(i, j int) bool { return string(r.Keys[i]) < string(r.Keys[j]) })
	case *pb.MemberListResponse:
		for _, x := range r.Members {
			x.ID = 0
		}
	case *pb.MemberAddResponse:
		r.Member.ID = 0
		for _, x := range r.Members {
			x.ID = 0
			if x.IsLearner {
				x.PeerURLs = nil
			}
		}
		r.Member.PeerURLs = nil
		sort.Slice(r.Members, func(i, j int) bool { return r.Members[i].Name > r.Members[j].Name })
	case *pb.AlarmResponse:
		for _, x := range r.Alarms {
			x.MemberID = 0
		}
	case *pb.LeaseGrantResponse:
		if r.ID > 1_000_000 {
			r.ID = 0 // drawn by the server
		}
	case *harness.LockResponse:
		r.Key = r.Key[:strings.LastIndexByte(string(r.Key), '/')+1]
	case *harness.CampaignResponse:
		if r.Leader.Lease > 1_000_000 {
			r.Leader.Lease = 0 // drawn by the server
		}
		r.Leader.Key = r.Leader.Key[:strings.LastIndexByte(string(r.Leader.Key), '/')+1]
	}
}

func setUp(o *options) ([]*side, []caller) {
	extra := []string{"--log-level", "error", "--unsafe-no-fsync", "--bcrypt-cost", "4"}
	dir := filepath.Join(harness.TempDir(), "auth-"+o.mode)
	step.Must(os.MkdirAll(dir, 0o755))
	var machine *jwtMaker
	tls := ""
	switch o.mode {
	case "simple":
		extra = append(extra, "--auth-token-ttl", "2")
	case "jwt":
		machine = newJWTMaker(dir)
		extra = append(extra, "--auth-token", machine.flag())
	case "cert":
		tls = "self"
	default:
		step.Failf("unknown mode %q", o.mode)
	}
	pair := harness.Pair(o.programs, harness.Opts{Extra: extra, TLS: tls})
	var sides []*side
	for _, n := range pair {
		sides = append(sides, &side{node: n, conns: [2]*grpc.ClientConn{n.Keep(n.TLS), n.Keep(n.TLS)},
			saved: map[string]string{}, byName: map[string]*grpc.ClientConn{}, opts: o, machine: machine})
	}
	callers := callersOf(o, sides)
	harness.Parallel(len(sides), len(sides), func(i int) { sides[i].explained(sides[i].fill) })
	if o.mode == "simple" {
		time.Sleep(3500 * time.Millisecond) // the token saved as "expired" is, then
	}
	return sides, callers
}

// fill makes users, roles and the first keys, enables auth and keeps tokens that will be no good.
func (s *side) fill() {
	for i := 0; i < 5; i++ {
		step.Get(s.node.Put("one", []byte("first")))
	}
	s.node.AskAll(&pb.CompactionRequest{Revision: 4, Physical: true})
	ctx, c := harness.Ctx(20 * time.Second)
	defer c()
	restoreAuth(ctx, s.conns[0])
	s.reset()
	ctx, c2 := s.asRoot()
	defer c2()
	s.saved["expired"] = s.login("alice")
	a := pb.NewAuthClient(s.conns[0])
	step.Get(a.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "tmp", Password: "tmp-pw"}))
	s.saved["deleted"] = s.login("tmp")
	step.Get(a.UserDelete(ctx, &pb.AuthUserDeleteRequest{Name: "tmp"}))
}
