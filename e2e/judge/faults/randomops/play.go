package randomops

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

const (
	// playDirVariable is set for a child process that plays one sequence. It names the directory for logs and the outcome.
	playDirVariable = "RANDOM_OPS_PLAY_DIR"
	outcomeFile     = "outcome.json"
	// loadTime is the least time for which the writers run between two operations.
	loadTime = 150 * time.Millisecond
	// patiencesPerOperation bounds a whole run, in case a request without a deadline hangs.
	patiencesPerOperation = 3
)

// outcome is the result of playing a sequence.
type outcome struct {
	// Check is the violated check, or "" if the sequence passed.
	Check  check
	Detail string
	// Played is the number of operations that had begun.
	Played int
	counts
}

// counts show how much the checks had to go on.
type counts struct {
	Writes int // acknowledged
	// CopiesServed counts the copies on which rusd served the right data, CopiesUnusable those on which neither server did.
	CopiesServed, CopiesUnusable int
}

func (c *counts) add(other counts) {
	c.Writes += other.Writes
	c.CopiesServed += other.CopiesServed
	c.CopiesUnusable += other.CopiesUnusable
}

func (o outcome) failed() bool { return o.Check != "" }

// player plays sequences, each in a child process with network and mount namespaces of its own. So runs cannot disturb
// each other, and the kernel removes their mounts however they end.
type player struct {
	// childArgs are the arguments that give a child the same programs and settings.
	childArgs []string
	// keepPassed keeps the logs of sequences that pass.
	keepPassed bool
	patience   time.Duration
}

// play plays a sequence with its logs in dir. It removes dir if the sequence passes.
func (p *player) play(operations sequence, dir string) (result outcome) {
	step.Must(os.MkdirAll(dir, 0o755))
	args := []string{"--net", "--mount"}
	if os.Geteuid() != 0 {
		args = append(args, "--map-root-user")
	}
	args = append(args, "sh", "-c", `ip link set lo up && exec "$0" "$@"`, step.Get(os.Executable()))
	child := &harness.Node{
		Name: "player", Bin: "unshare", Args: slices.Concat(args, p.childArgs, []string{"--replay", operations.String()}),
		Env: []string{playDirVariable + "=" + dir}, Log: filepath.Join(dir, "operations.log"),
	}
	step.Must(child.Start())
	defer child.Kill()
	child.WaitExit(p.patience * time.Duration(patiencesPerOperation*len(operations)))
	encoded, err := os.ReadFile(filepath.Join(dir, outcomeFile))
	if err != nil {
		harness.KeepLogs = true
		step.Failf("%q was not played to an outcome; %s ends:\n%s", operations, child.Log, child.LogTail(20))
	}
	step.Must(json.Unmarshal(encoded, &result))
	if !result.failed() && !p.keepPassed {
		step.Must(os.RemoveAll(dir))
	}
	return result
}

// playHere is the child's side of play.
func playHere(c *cluster, operations sequence) {
	var result outcome
	err := step.Try(func() {
		for _, op := range operations {
			result.Played++
			c.perform(op)
		}
		// Members that are down at the end must come back, with every write.
		for _, op := range c.model.recovery() {
			c.perform(op)
		}
		c.checkAll()
		c.checkNoStoreDiffered()
	})
	result.counts = c.counts
	result.Writes = int(c.history.Now())
	if err != nil {
		result.Check, result.Detail = checkOperation, err.Error()
		if violated := new(violation); errors.As(err, &violated) {
			result.Check = violated.check
		}
		c.keepData()
	}
	step.Must(os.WriteFile(filepath.Join(c.dir, outcomeFile), step.Get(json.Marshal(result)), 0o644))
}

// perform executes one operation and checks the cluster.
func (c *cluster) perform(op operation) {
	fmt.Println(time.Now().UTC().Format("15:04:05.000"), op)
	step.During(op.String(), func() {
		before := c.model
		c.model.apply(op)
		op.kind.execute(c, &before, op)
		c.checkAll()
		time.Sleep(loadTime)
	})
}
