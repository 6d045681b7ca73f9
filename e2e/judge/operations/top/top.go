// Package top runs `rusd top` in a real terminal, and as scripts do.
package top

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "top",
	Help:     "`rusd top` in tmux at 80×24 with members that are down or hang, and with users, etcd and hostile keys",
	Programs: []harness.Program{harness.Rusd, harness.Etcd},
	Run:      run,
}

const (
	// hostileKey would set the terminal's title and clear its screen.
	hostileKey = "/a/\x1b]2;X\a\x1b[2J/k"
	// keyLimit is how long a key press may take. It is below the timeout of a call to a member that hangs.
	keyLimit = 3 * time.Second
)

func run(f *harness.Flags) {
	cases := f.Cases()
	f.Parse()
	cases.Run("every view", func() { everyView(f.Rusd) })
	cases.Run("filter, totals and opened rows", func() { navigation(f.Rusd) })
	cases.Run("members that fail", func() { failingMembers(f.Rusd) })
	cases.Run("the terminal is restored", func() { exits(f.Rusd) })
	cases.Run("users", func() { users(f.Rusd) })
	cases.Run("etcd 3.5", func() { againstEtcd(f.Rusd, f.Etcd) })
	cases.Run("etcd 3.7", func() { againstEtcd(f.Rusd, harness.BuildEtcd(filepath.Dir(f.Etcd), "3.7")) })
	cases.Run("a mixed cluster", func() { mixedCluster(f.Rusd, f.Etcd) })
	cases.Run("du shows its download", func() { duProgress(f.Rusd) })
	cases.End()
}

// keepWriting puts a key through a member, until the returned function is called.
func keepWriting(n *harness.Node, key string) (stop func()) {
	ctx, stop := context.WithCancel(context.Background())
	kv := n.KV()
	go func() {
		for ctx.Err() == nil {
			// Errors are expected while members fail.
			_, _ = kv.Put(ctx, &pb.PutRequest{Key: []byte(key)})
			time.Sleep(50 * time.Millisecond)
		}
	}()
	return stop
}

// once runs `rusd top` without a terminal, and fails unless it exits with this code and prints all these texts.
func once(rusd string, args []string, code int, texts ...string) (stdout []byte) {
	ctx, cancel := harness.Ctx(screenLimit)
	defer cancel()
	command := exec.CommandContext(ctx, rusd, append([]string{"top"}, args...)...)
	var stderr strings.Builder
	command.Stderr = &stderr
	stdout, err := command.Output()
	all := stderr.String() + string(stdout)
	if command.ProcessState.ExitCode() != code || strings.Contains(all, "\x1b") {
		step.Failf("%v: %v, want exit code %d and no escape sequence:\n%q", args, err, code, all)
	}
	for _, text := range texts {
		if !strings.Contains(all, text) {
			step.Failf("%v: no %q in:\n%s", args, text, all)
		}
	}
	return stdout
}

func everyView(rusd string) {
	n := harness.Single(harness.Opts{Bins: []string{rusd}})
	defer n.End()
	n.AskAll(&pb.LeaseGrantRequest{ID: 0xabc, TTL: 600}, &pb.PutRequest{Key: []byte("/gone/1")},
		&pb.DeleteRangeRequest{Key: []byte("/gone/"), RangeEnd: []byte("/gone0")})
	watch := step.Get(harness.OpenWatch(pb.NewWatchClient(n.Conn())))
	defer watch.Cancel()
	step.Must(watch.S.Send(harness.CreateWatch(&pb.WatchCreateRequest{Key: []byte("/watched/"), RangeEnd: []byte("/watched0")})))
	defer keepWriting(n, hostileKey)()
	t := openTerminal(rusd, "top", "--endpoints", n.Addr)
	defer t.close()
	t.shows(`^m1 +ok +\d`, `^PREFIX +CALLS/S +IN/S +OUT/S +TIME/S +P99 +ERR/S +THROT/S`, `\\x1b\]2;X\\x07\\x1b\[2J/`, `METHODS\s+Put:`, `^q quit`)
	for i, pattern := range []string{`^127\.0\.0\.1 +\d`, `^/a/\\x1b.*/k +0 +\d`, `^/watched/\* +0 `, `^127\.0\.0\.1 +1 +1 +0 +10m 0+abc`,
		`^Requests that took \d`, ` 1 /gone/\* +3 127\.0\.0\.1:`, `^Members, with`} {
		t.press(fmt.Sprint(i + 2))
		t.shows(pattern)
	}
	t.press("Tab")
	t.press("s")
	t.press("p")
	t.shows(`^PAUSED +Prefixes by calls`)
	t.tmux("resize-window", "-x180", "-y40")
	t.shows(`^PREFIX .* METHODS +LAST CLIENT`)
	if title := t.tmux("display-message", "-p", "#{pane_title}"); title == "X\n" {
		step.Failf("a key has set the terminal's title")
	}
	once(rusd, []string{"--once", "--endpoints", n.Addr}, 0, `/a/\x1b]2;X\x07\x1b[2J/k`, "/watched/*", "/gone/*")
	once(rusd, []string{"--endpoints", n.Addr}, 1, "use --once")
}

func navigation(rusd string) {
	n := harness.Single(harness.Opts{Bins: []string{rusd}})
	defer n.End()
	for _, key := range []string{"/queue/1", "/queue/2", "/other/1"} {
		step.Get(n.Put(key, nil))
	}
	t := openTerminal(rusd, "top", "--endpoints", n.Addr)
	defer t.close()
	t.shows(`^m1 +ok +\d+ leader +\d+K +2G +[\d.]+[um]?s`, `^\(none\)`)
	t.press("t")
	t.shows(`^PREFIX +CALLS +IN `, `^/queue/ +2 `, `^/other/ +1 `)
	// In a filter, q does not quit.
	t.press("/que")
	t.shows(`^Filter: que_`, `^PREFIX.*\n/queue/.*\n *\n`)
	t.press("Enter")
	t.press("Enter")
	t.shows(`Clients of /queue/`, `^127\.0\.0\.1 +2 `)
	t.press("Enter")
	t.shows(`Prefixes of 127\.0\.0\.1`, `^/other/ +1 `)
	t.press("Escape")
	t.shows(`Clients by`)
}

func failingMembers(rusd string) {
	nodes := harness.Started(harness.Opts{Bins: harness.Copies(3, rusd)})
	defer harness.Discard(nodes)
	defer keepWriting(nodes[1], "/through/m2/key")()
	// The others are found through the one endpoint, which then fails itself.
	t := openTerminal(rusd, "top", "--endpoints", nodes[0].Addr)
	defer t.close()
	t.shows(`^m1 +ok`, `^m2 +ok`, `^m3 +ok`, `^/through/m2/`)

	nodes[0].Kill()
	t.shows(`^m1 +down .*refused`, `^m2 +ok`, `^/through/m2/`)
	var report struct {
		Members []struct{ Member, State string }
	}
	both := nodes[0].Addr + "," + nodes[1].Addr
	step.Must(json.Unmarshal(once(rusd, []string{"-w", "json", "--view=keys", "--endpoints", both}, 0, "not counted: m1: down"), &report))
	if got := fmt.Sprint(report.Members); got != "[{m1 down} {m2 ok} {m3 ok}]" {
		step.Failf("the members in JSON: %s", got)
	}
	step.Must(nodes[0].Serve(screenLimit))
	t.shows(`^m1 +ok +\d`)

	nodes[2].Signal(syscall.SIGSTOP)
	t.shows(`^m3 +no response`)
	t.press("3")
	t.showsWithin(keyLimit, `^Single keys`)
	t.shows(`^m3 +down`, `^m2 +ok`, `^/through/m2/key`)
	nodes[2].Signal(syscall.SIGCONT)
	t.shows(`^m3 +ok +\d`)

	learner := &harness.Node{Peer: fmt.Sprintf("http://127.0.0.1:%d", harness.FreePort())}
	t.shows(fmt.Sprintf(`^%x +down .*started`, harness.AddMember(nodes[1], learner, true)))

	harness.StopAll(nodes[1:])
	t.shows(`^m1 +no leader`, `^m2 +down .*refused`, `^m3 +down .*refused`)
	harness.StopAll(nodes[:1])
	t.shows(`^m1 +down`, `^m2 +down`, `^m3 +down`)
	t.press("q")
	t.isRestored(0)
	once(rusd, []string{"--once", "--endpoints", both}, 1, "refused")
}

func exits(rusd string) {
	n := harness.Single(harness.Opts{Bins: []string{rusd}})
	defer n.End()
	inTerminal := func(steps func(*terminal)) {
		t := openTerminal(rusd, "top", "--endpoints", n.Addr)
		defer t.close()
		t.shows(`^m1 +ok`)
		steps(t)
	}
	for _, key := range []string{"q", "C-c"} {
		inTerminal(func(t *terminal) { t.press(key); t.isRestored(0) })
	}
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT} {
		inTerminal(func(t *terminal) { step.Must(syscall.Kill(t.pid(), signal)); t.isRestored(0) })
	}
	inTerminal(func(t *terminal) {
		pid := t.pid()
		t.close()
		step.Must(harness.Eventually(screenLimit, func() error {
			// A zombie has no command line.
			if line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)); len(line) > 0 {
				return fmt.Errorf("process %d outlives its terminal", pid)
			}
			return nil
		}))
	})
}

func users(rusd string) {
	n := harness.Single(harness.Opts{Bins: []string{rusd}, Extra: []string{"--bcrypt-cost=4"}})
	defer n.End()
	options := &authpb.UserAddOptions{}
	n.AskAll(&pb.AuthUserAddRequest{Name: "root", Password: "secret", Options: options}, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"},
		&pb.AuthUserAddRequest{Name: "app", Password: "secret", Options: options}, &pb.AuthEnableRequest{})
	args := []string{"--once", "--view=members", "--endpoints", n.Addr}
	once(rusd, args, 1, "user name is empty")
	once(rusd, append(args, "--user=app:secret"), 1, "permission denied")
	once(rusd, append(args, "--user=root:wrong"), 1, "authentication failed")
	once(rusd, append(args, "--user=root:secret"), 0, "m1      ok")
}

func againstEtcd(rusd, etcd string) {
	n := harness.Single(harness.Opts{Bins: []string{etcd}})
	defer n.End()
	once(rusd, []string{"--once", "--endpoints", n.Addr}, 1, "top needs rusd")
	t := openTerminal(rusd, "top", "--endpoints", n.Addr)
	defer t.close()
	t.shows("top needs rusd")
	t.isRestored(1)
}

func mixedCluster(rusd, etcd string) {
	mixed := harness.Started(harness.Opts{Bins: []string{etcd, rusd, rusd}})
	defer harness.Discard(mixed)
	// A member serves before the others have applied its name and URLs.
	step.Get(mixed[0].Put("key", nil))
	once(rusd, []string{"--once", "--endpoints", mixed[0].Addr}, 0, "not counted: m1: needs rusd", "m2      ok")
}
