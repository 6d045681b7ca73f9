package versus

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

const (
	// These variables are set for a child process that plays a schedule on one server. They name the server's program,
	// and the directory for the logs and the outcome.
	serverVariable = "VERSUS_SERVER"
	dirVariable    = "VERSUS_DIR"
	outcomeFile    = "outcome.json"
	// startedFile shows the other child that it need not wait for this one's cluster any longer.
	startedFile = "started"
	// childTimeout bounds a run in which each wait takes all of its patience.
	childTimeout = 15 * time.Minute
)

// runner plays each cluster in a child process with network and mount namespaces of its own. So both servers have the
// same addresses, and the kernel removes devices, rules and mounts however a run ends.
type runner struct {
	etcd, rusd string
	// childArgs give a child this command and the same programs.
	childArgs []string
}

// playUntilJudged plays a schedule as often as the verdict needs, with the logs below dir.
func (r *runner) playUntilJudged(s schedule, dir string) (runs []run, failures []string) {
	for {
		failures, needsRun := judge(s, runs)
		if !needsRun {
			return runs, failures
		}
		runs = append(runs, r.playBoth(s, filepath.Join(dir, fmt.Sprintf("run-%d", len(runs)+1))))
	}
}

// playBoth plays the two clusters at the same time, so that whatever else the machine does affects both.
func (r *runner) playBoth(s schedule, dir string) run {
	etcdDir, rusdDir := filepath.Join(dir, "etcd"), filepath.Join(dir, "rusd")
	etcd, rusd := r.startChild(s, r.etcd, etcdDir), r.startChild(s, r.rusd, rusdDir)
	return run{awaitOutcome(etcd, etcdDir), awaitOutcome(rusd, rusdDir)}
}

func (r *runner) startChild(s schedule, server, dir string) *harness.Node {
	step.Must(os.MkdirAll(dir, 0o755))
	args := []string{"--net", "--mount"}
	if os.Geteuid() != 0 {
		args = append(args, "--map-root-user")
	}
	args = append(append(args, step.Get(os.Executable())), r.childArgs...)
	child := &harness.Node{
		Bin: "unshare", Args: append(args, "--replay", s.String()), Log: filepath.Join(dir, "clients.log"),
		Env: []string{serverVariable + "=" + server, dirVariable + "=" + dir},
	}
	step.Must(child.Start())
	return child
}

func awaitOutcome(child *harness.Node, dir string) (result outcome) {
	child.WaitExit(childTimeout)
	child.Kill()
	encoded, err := os.ReadFile(filepath.Join(dir, outcomeFile))
	if err != nil {
		return outcome{Aborted: "no outcome; the log ends:\n" + child.LogTail(10)}
	}
	step.Must(json.Unmarshal(encoded, &result))
	return result
}

// playAsChild plays the schedule if this process is a runner's child, and reports whether it is.
func playAsChild(s schedule, etcdutl string) bool {
	dir := os.Getenv(dirVariable)
	if dir == "" {
		return false
	}
	announceStart := func() { step.Must(os.WriteFile(filepath.Join(dir, startedFile), nil, 0o644)) }
	result := play(s, os.Getenv(serverVariable), etcdutl, dir, func() {
		announceStart()
		step.Must(harness.Poll(2*patience, func() error {
			if started, _ := filepath.Glob(filepath.Join(dir, "..", "*", startedFile)); len(started) < 2 {
				return errors.New("the other cluster has not started")
			}
			return nil
		}))
	})
	announceStart()
	step.Must(os.WriteFile(filepath.Join(dir, outcomeFile), step.Get(json.MarshalIndent(result, "", "  ")), 0o644))
	return true
}
