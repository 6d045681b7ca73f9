package robustness

import (
	"encoding/json"
	"errors"
	"log"
	"os"
	"path/filepath"
	"slices"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/cluster"
	"rusd/e2e/robustness/faults"
	"rusd/e2e/step"
)

const (
	// dirVariable is set for a child process that plays a scenario on one cluster. It names a directory after the server,
	// for these files and the logs.
	dirVariable  = "ROBUSTNESS_DIR"
	scenarioFile = "scenario.txt"
	outcomeFile  = "outcome.json"
	// readyFile shows the other child that it need not wait for this one's cluster any longer.
	readyFile = "ready"
	// patiencesPerStep bounds a whole run, in case a call without a deadline hangs.
	patiencesPerStep = 8
)

// playOnce plays both clusters at the same time, so that whatever else the machine does affects both.
func (r *runner) playOnce(s faults.Scenario, dir string, withEtcd bool) (played run) {
	outcomes, servers := []*outcome{&played.rusd}, []string{cluster.Rusd, cluster.Etcd}
	if withEtcd {
		played.etcd = new(outcome)
		outcomes = append(outcomes, played.etcd)
	}
	for _, server := range servers[:len(outcomes)] {
		step.Must(os.MkdirAll(filepath.Join(dir, server), 0o755))
		step.Must(os.WriteFile(filepath.Join(dir, server, scenarioFile), []byte(s.String()), 0o644))
	}
	harness.Parallel(len(outcomes), len(outcomes), func(i int) { *outcomes[i] = r.playInChild(s, filepath.Join(dir, servers[i])) })
	return played
}

func (r *runner) playInChild(s faults.Scenario, dir string) (result outcome) {
	args := []string{"--net", "--mount"}
	if os.Geteuid() != 0 {
		args = append(args, "--map-root-user")
	}
	child := &harness.Node{
		Bin: "unshare", Args: slices.Concat(args, []string{step.Get(os.Executable())}, os.Args[1:]), Log: filepath.Join(dir, "clients.log"),
		// Servers and clients would send their requests for the hosts' addresses to a proxy.
		Env: []string{dirVariable + "=" + dir, "http_proxy=", "https_proxy=", "all_proxy=", "HTTP_PROXY=", "HTTPS_PROXY=", "ALL_PROXY="},
	}
	step.Must(child.Start())
	child.WaitExit(s.FaultTime() + r.patience*time.Duration(patiencesPerStep*len(s)))
	child.Kill()
	step.Must(os.WriteFile(filepath.Join(dir, readyFile), nil, 0o644))
	encoded, err := os.ReadFile(filepath.Join(dir, outcomeFile))
	if err != nil {
		return outcome{Aborted: "no outcome; the log ends:\n" + child.LogTail(10)}
	}
	step.Must(json.Unmarshal(encoded, &result))
	return result
}

func (r *runner) playAsChild(dir string) {
	log.SetFlags(log.Ltime | log.Lmicroseconds | log.LUTC)
	// The text has them already, unless shrinking has removed them.
	r.Overrides = ""
	c := &cluster.Cluster{Programs: r.programs(), Reference: filepath.Base(dir) == cluster.Etcd, Dir: dir, Patience: r.patience}
	// After a crash rusd's voters campaign in the order of their IDs, and etcd's by chance. So each run gets other IDs.
	c.Token = filepath.Base(filepath.Dir(dir))
	p := &player{Env: &faults.Env{Cluster: c, WithoutSelfJoin: !r.selfJoin}}
	p.scenario = step.Get(r.Syntax.Parse(string(step.Get(os.ReadFile(filepath.Join(dir, scenarioFile))))))
	count := func(file string) int { return len(step.Get(filepath.Glob(filepath.Join(dir, "..", "*", file)))) }
	p.awaitOpponent = func() {
		step.Must(os.WriteFile(filepath.Join(dir, readyFile), nil, 0o644))
		step.Must(harness.Poll(2*r.patience, func() error {
			if count(readyFile) < count(scenarioFile) {
				return errors.New("the other cluster has not started")
			}
			return nil
		}))
	}
	step.Must(os.WriteFile(filepath.Join(dir, outcomeFile), step.Get(json.Marshal(p.play())), 0o644))
}
