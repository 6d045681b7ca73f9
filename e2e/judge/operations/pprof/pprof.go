// Package pprof takes CPU profiles of members under load, and opens them with `go tool pprof`.
package pprof

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
	"rusd/e2e/workload/k8s"
)

var Command = harness.Command{
	Name:     "pprof",
	Help:     "CPU profiles under load open in `go tool pprof`, and do the members no harm",
	Programs: []harness.Program{harness.Rusd},
	Run:      run,
}

const (
	profilePath = "/debug/pprof/profile"
	enabledLine = "pprof is enabled"
	// stopLimit is how long a member may go on sampling after its client has left.
	stopLimit = 15 * time.Second
)

func run(f *harness.Flags) {
	cases := f.Cases()
	profiles := f.Int("profiles", 3, "profiles of two seconds to take of each member under load")
	f.Parse()
	cases.Run("under load", func() { underLoad(f.Rusd, *profiles) })
	cases.Run("one at a time", func() { oneAtATime(f.Rusd) })
	cases.Run("flags and ports", func() { flagsAndPorts(f.Rusd) })
	cases.Run("no temporary directory", func() { noTemporaryDirectory(f.Rusd) })
	cases.End()
}

func get(ctx context.Context, addr, path string) (status int, body string, err error) {
	request := step.Get(http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+path, nil))
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, "", err
	}
	defer response.Body.Close()
	content, err := io.ReadAll(response.Body)
	return response.StatusCode, string(content), err
}

func expect(addr, path string, status int, text string) error {
	ctx, cancel := harness.Ctx(time.Minute)
	defer cancel()
	got, body, err := get(ctx, addr, path)
	if err != nil || got != status || !strings.Contains(body, text) {
		return fmt.Errorf("%s: %d %.200q %v, want %d %q", path, got, body, err, status, text)
	}
	return nil
}

func start(rusd string, members int, env string, flags ...string) []*harness.Node {
	nodes := harness.Cluster(harness.Opts{Bins: harness.Copies(members, rusd), Extra: flags})
	for _, n := range nodes {
		n.Env = append(n.Env, env)
	}
	step.Must(harness.StartAll(nodes, 30*time.Second))
	return nodes
}

// underLoad profiles every member again and again, while the workload verifies each response and event.
func underLoad(rusd string, profiles int) {
	nodes := start(rusd, 3, "TMPDIR="+harness.TempDir(), "--enable-pprof")
	defer harness.Discard(nodes)
	load := k8s.Start(nodes, k8s.Config{Nodes: 200, Pods: 200, UnpacedCallers: 16, CompactInterval: 3 * time.Second})
	defer load.Close()
	sampled := make(chan error, 1)
	go func() {
		sampled <- step.Try(func() {
			harness.Parallel(len(nodes), len(nodes), func(i int) { saveProfiles(nodes[i], profiles) })
		})
	}()
	calls := 0
	for len(sampled) == 0 {
		calls += load.Run(4 * time.Second).Calls
	}
	step.Must(<-sampled)
	step.Get(harness.SameHash(nodes))
	files := step.Get(filepath.Glob(filepath.Join(nodes[0].Cwd, "*.pprof")))
	out, err := exec.Command("go", append([]string{"tool", "pprof", "-top", "-nodefraction=0"}, files...)...).CombinedOutput()
	// These are on the path of every call, and of every write.
	for _, want := range []string{"Type: cpu", "h2::", "RaftActor"} {
		if err != nil || !strings.Contains(string(out), want) {
			step.Failf("no %q in the profiles: %v\n%s", want, err, out)
		}
	}
	fmt.Printf("     %d profiles during %d calls\n", len(files), calls)
}

func saveProfiles(n *harness.Node, count int) {
	for i := range count {
		ctx, cancel := harness.Ctx(time.Minute)
		status, body, err := get(ctx, n.Addr, profilePath+"?seconds=2")
		cancel()
		if err != nil || status != http.StatusOK {
			step.Failf("%s: %d %.200q %v", n.Name, status, body, err)
		}
		step.Must(os.WriteFile(filepath.Join(n.Cwd, fmt.Sprintf("%s-%d.pprof", n.Name, i)), []byte(body), 0o600))
	}
}

func oneAtATime(rusd string) {
	nodes := start(rusd, 1, "TMPDIR="+harness.TempDir(), "--enable-pprof")
	defer harness.Discard(nodes)
	addr := nodes[0].Addr
	step.Must(expect(addr, profilePath+"?seconds=301", http.StatusBadRequest, "at most 300"))
	ctx, leave := context.WithCancel(context.Background())
	defer leave()
	go func() {
		// It is rejected if a probe below came first.
		for ctx.Err() == nil {
			get(ctx, addr, profilePath+"?seconds=300")
			time.Sleep(10 * time.Millisecond)
		}
	}()
	step.Must(harness.Eventually(stopLimit, func() error {
		return expect(addr, profilePath+"?seconds=1", http.StatusInternalServerError, "in progress")
	}))
	leave()
	step.Must(harness.Eventually(stopLimit, func() error { return expect(addr, profilePath+"?seconds=1", http.StatusOK, "") }))
}

func flagsAndPorts(rusd string) {
	for flag, status := range map[string]int{
		"--enable-pprof=false": http.StatusNotFound,
		"--enable-pprof":       http.StatusOK,
		"--log-level=debug":    http.StatusOK,
	} {
		metrics := fmt.Sprintf("127.0.0.1:%d", harness.FreePort())
		n := harness.Single(harness.Opts{Bins: []string{rusd}, Extra: []string{flag, "--listen-metrics-urls=http://" + metrics}})
		step.Must(expect(n.Addr, "/debug/pprof/", status, ""))
		step.Must(expect(n.Addr, "/debug/pprof/heap", http.StatusNotFound, ""))
		step.Must(expect(metrics, profilePath, http.StatusNotFound, ""))
		n.Term()
		if strings.Contains(n.LogText(), enabledLine) != (status == http.StatusOK) {
			step.Failf("%s: the log is wrong about %q", flag, enabledLine)
		}
	}
}

func noTemporaryDirectory(rusd string) {
	dir := filepath.Join(harness.TempDir(), "created-later")
	nodes := start(rusd, 1, "TMPDIR="+dir, "--enable-pprof")
	defer harness.Discard(nodes)
	step.Must(expect(nodes[0].Addr, profilePath+"?seconds=1", http.StatusInternalServerError, dir+" is not writable"))
	step.Must(os.Mkdir(dir, 0o700))
	step.Must(expect(nodes[0].Addr, profilePath+"?seconds=1", http.StatusOK, ""))
}
