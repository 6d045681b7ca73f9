// Package incidents plants faults on top of the Kubernetes workload, and checks that one command names each cause.
package incidents

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"

	"rusd/e2e/harness"
	"rusd/e2e/step"
	"rusd/e2e/workload/k8s"
)

var Command = harness.Command{
	Name:     "incidents",
	Help:     "twelve incidents on top of the Kubernetes workload: one command names each cause within 10 s",
	Programs: []harness.Program{{Flag: "rusd", Binary: "failpoints", Usage: "rusd, built with its failpoints"}},
	Run:      run,
}

const (
	// diagnosisLimit is the time from an incident's beginning until the command must have named its cause.
	diagnosisLimit = 10 * time.Second
	// warmUp lets the workload fill the statistics before an incident begins.
	warmUp = 2 * time.Second
	// headStart lets an incident take effect before the first command. It counts towards diagnosisLimit.
	headStart = time.Second
	// pods is the size of the workload's store: 1.2 MiB.
	pods = 200
	// runSlice is the length of one run of the workload, which is repeated until the incident is diagnosed.
	runSlice = 3 * time.Second
	// shownLines is how much of a command's text output --show prints.
	shownLines = 12
	// auditLogs are the members' files, in the directory where the commands run.
	auditLogs = "m1.audit m2.audit m3.audit"
)

// An incident is a fault, and the command that reveals it.
type incident struct {
	name string
	// culprit is the name in the certificate of the client that causes it.
	culprit string
	// failpoints are set on the member m2.
	failpoints string
	// losesQuorum kills m2 and m3, after which the workload fails.
	losesQuorum bool
	// cause runs once if pause is zero, and otherwise in a loop with that pause.
	cause func(ctx context.Context, conn *grpc.ClientConn, round int)
	pause time.Duration
	// command is rusd's arguments.
	command string
	// rows is the field of the command's JSON output whose first row must name the cause. Without it, the first line must.
	rows string
	// want has values that the row must have, by paths such as "client.common_name".
	want map[string]any
	// holds is a further condition on the row.
	holds func(row) bool
}

// A row is one JSON object of a command's output.
type row map[string]any

func (r row) at(path string) any {
	var value any = map[string]any(r)
	for _, field := range strings.Split(path, ".") {
		object, _ := value.(map[string]any)
		value = object[field]
	}
	return value
}

func (r row) number(path string) float64 {
	number, _ := r.at(path).(float64)
	return number
}

func run(f *harness.Flags) {
	cases := f.Cases()
	nodes := f.Int("nodes", 300, "Kubernetes nodes of the workload")
	show := f.Bool("show", false, "print each command and the first lines of its output")
	f.Parse()
	for _, i := range incidents {
		cases.Run(i.name, func() { i.play(f.Rusd, k8s.Config{Nodes: *nodes, Pods: pods}, *show) })
	}
	cases.End()
}

func (i incident) play(rusd string, config k8s.Config, show bool) {
	members := harness.Cluster(k8s.ClusterOptions(rusd, 3))
	defer harness.Discard(members)
	for _, member := range members {
		member.Args = append(member.Args, "--audit-log", filepath.Join(members[0].Cwd, member.Name+".audit"))
	}
	if i.failpoints != "" {
		members[1].Env = append(members[1].Env, "FAILPOINTS="+i.failpoints)
	}
	step.Must(harness.StartAll(members, 30*time.Second))
	load := k8s.Start(members, config)
	defer load.Close()
	load.Run(warmUp)

	ctx, end := context.WithCancel(context.Background())
	defer end()
	workload := background(func() {
		for ctx.Err() == nil {
			load.Run(runSlice)
		}
	})
	began := time.Now()
	if i.losesQuorum {
		members[1].Kill()
		members[2].Kill()
	}
	cause := background(func() { i.plant(ctx, members[2]) })
	time.Sleep(headStart)
	err := harness.Eventually(diagnosisLimit-headStart, func() error { return i.check(i.diagnose(members)) })
	elapsed := time.Since(began)
	if show && err == nil {
		lines := strings.Split(strings.TrimSpace(string(i.output(members))), "\n")
		fmt.Printf("\n$ %s\n%s\n", i.commandLine(), strings.Join(lines[:min(len(lines), shownLines)], "\n"))
	}
	end()
	step.Must(<-cause)
	if failure := <-workload; !i.losesQuorum {
		step.Must(failure)
	}
	step.Must(err)
	if elapsed > diagnosisLimit {
		step.Failf("the cause was named only after %v", elapsed)
	}
	fmt.Printf("     %.1f s: %s\n", elapsed.Seconds(), i.commandLine())
}

func background(steps func()) <-chan error {
	result := make(chan error, 1)
	go func() { result <- step.Try(steps) }()
	return result
}

func (i incident) plant(ctx context.Context, member *harness.Node) {
	if i.cause == nil {
		return
	}
	conn := member.Keep(step.Get(harness.ClientCert(member.TLS, i.culprit)))
	i.cause(ctx, conn, 0)
	for round := 1; i.pause > 0 && ctx.Err() == nil; round++ {
		time.Sleep(i.pause)
		i.cause(ctx, conn, round)
	}
}

func (i incident) commandLine() string { return "rusd " + i.command }

// output runs the incident's command against the first member.
func (i incident) output(members []*harness.Node, flags ...string) []byte {
	member := members[0]
	file := func(flag string) string { return member.Args[slices.Index(member.Args, flag)+1] }
	command := exec.Command(member.Bin, append(strings.Fields(i.command), flags...)...)
	command.Env = []string{"TMPDIR=" + harness.TempDir(), "ETCDCTL_ENDPOINTS=https://" + member.Addr,
		"ETCDCTL_CACERT=" + file("--trusted-ca-file"), "ETCDCTL_CERT=" + file("--cert-file"), "ETCDCTL_KEY=" + file("--key-file")}
	var stderr strings.Builder
	command.Dir, command.Stderr = member.Cwd, &stderr
	out, err := command.Output()
	if err != nil {
		step.Failf("%s: %v: %s", i.commandLine(), err, &stderr)
	}
	return out
}

// diagnose returns the first row of the command's output, or nil if there is none.
func (i incident) diagnose(members []*harness.Node) row {
	var report row
	out := i.output(members, "-w", "json")
	if len(out) == 0 {
		return nil
	}
	if err := json.NewDecoder(strings.NewReader(string(out))).Decode(&report); err != nil {
		step.Failf("%s: %v: %s", i.commandLine(), err, out)
	}
	if i.rows == "" {
		return report
	}
	rows, _ := report.at(i.rows).([]any)
	if len(rows) == 0 {
		return nil
	}
	first, _ := rows[0].(map[string]any)
	return first
}

func (i incident) check(first row) error {
	for path, want := range i.want {
		if got := first.at(path); fmt.Sprint(got) != fmt.Sprint(want) {
			return fmt.Errorf("%s: %s is %v, not %v, in the first row: %v", i.commandLine(), path, got, want, first)
		}
	}
	if i.holds != nil && !i.holds(first) {
		return fmt.Errorf("%s: the first row does not show the cause: %v", i.commandLine(), first)
	}
	return nil
}
