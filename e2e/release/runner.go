package main

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"rusd/e2e/step"
)

const (
	// checkTimeout ends a check that hangs.
	checkTimeout = 4 * time.Hour
	// stopTimeout is how long a check may clean up after SIGTERM.
	stopTimeout = 30 * time.Second
)

// runner runs checks on the commit that is checked out in root.
type runner struct {
	root string
	// head is the commit that is checked out.
	head   string
	inputs inputs
	// out has the result file, the packaged server and a log for each check.
	out    string
	record record
}

// checkedOut returns a runner without a record, and fails if the files differ from the commit that is checked out.
func checkedOut(root string, all []check) *runner {
	r := &runner{root: root}
	r.head = r.cleanCommit()
	r.inputs = r.readInputs(all)
	return r
}

// newRunner goes on from the results of an earlier run with the same inputs, if the program that it tested is still there.
func newRunner(root string, all []check) *runner {
	r := checkedOut(root, all)
	r.open(r.head)
	return r
}

// continuingRunner goes on from the published results, which may come from another machine. It fails if anything has
// changed that all checks depend on.
func continuingRunner(root string, all []check) *runner {
	r := checkedOut(root, all)
	var published record
	readJSON(filepath.Join(root, publishedRecord), &published)
	if published.Inputs != r.inputs.shared {
		changed := strings.Fields(r.git("diff", "--name-only", "--no-renames", published.Commit, r.head, "--"))
		shared := slices.DeleteFunc(changed, func(path string) bool { return !isShared(path, all) })
		step.Failf("cannot continue the check of %.10s, since the toolchain or these files have changed: %v", published.Commit, shared)
	}
	published.void(r.inputs)
	r.open(published.Commit)
	r.record.adopt(published)
	return r
}

// open reads this machine's record of the shared inputs, or begins one for a commit.
func (r *runner) open(commit string) {
	r.out = filepath.Join(r.root, "e2e", "out", "release", r.inputs.shared)
	step.Must(os.MkdirAll(r.out, 0o755))
	if _, err := os.Stat(r.recordPath()); err == nil {
		readJSON(r.recordPath(), &r.record)
	}
	if r.record.Inputs != r.inputs.shared || r.record.ProgramSHA256 != r.programDigest() {
		r.record = record{Commit: commit, Inputs: r.inputs.shared, Cores: runtime.NumCPU(), Checks: map[string]outcome{}}
	}
	r.record.void(r.inputs)
}

func (r *runner) recordPath() string { return filepath.Join(r.out, "result.json") }
func (r *runner) program() string    { return filepath.Join(r.out, "rusd") }

func (r *runner) reportPath(c check) string { return filepath.Join(r.out, c.name+".json") }

// programDigest returns "" if there is no program yet.
func (r *runner) programDigest() string {
	program, err := os.ReadFile(r.program())
	if err != nil {
		return ""
	}
	return fmt.Sprintf("%x", sha256.Sum256(program))
}

func (r *runner) git(args ...string) string {
	output, err := exec.Command("git", append([]string{"-C", r.root}, args...)...).CombinedOutput()
	step.Mustf(err, "git %s: %s", args[0], output)
	return strings.TrimSpace(string(output))
}

// cleanCommit returns the commit that is checked out, and fails if the files differ from it.
func (r *runner) cleanCommit() string {
	if changes := r.git("status", "--porcelain"); changes != "" {
		step.Failf("a release is one commit, but these files differ from it:\n%s", changes)
	}
	return r.git("rev-parse", "HEAD")
}

// runAll runs the checks that have not passed, until ctx ends. Only a failure of the build, which comes first if at all,
// ends the run.
func (r *runner) runAll(ctx context.Context, all []check) {
	for i, c := range all {
		isBuild := i == 0 && !c.fromSource
		if last := r.record.Checks[c.name]; last.Passed && r.lacksOutput(c, isBuild) {
			r.record.Checks[c.name] = outcome{Failures: last.Failures}
		}
		if !r.record.Checks[c.name].Passed {
			fmt.Printf("%s [%d/%d] %-20s", time.Now().Format(time.TimeOnly), i+1, len(all), c.name)
			r.run(ctx, c)
		}
		if ctx.Err() != nil || isBuild && !r.record.Checks[c.name].Passed {
			return
		}
	}
}

// lacksOutput reports whether later checks need a file of c that is not here, as after a pass on another machine: the
// packaged server, or the baseline's report for a suite that has yet to pass.
func (r *runner) lacksOutput(c check, isBuild bool) bool {
	if isBuild {
		return r.record.Checks[c.name].ProgramSHA256 != r.programDigest()
	}
	_, err := os.Stat(r.reportPath(c))
	return err != nil && c.baselineOf != "" && !r.record.Checks[c.baselineOf].Passed
}

// run runs one check and records its outcome, unless ctx has stopped it.
func (r *runner) run(ctx context.Context, c check) {
	log := step.Get(os.OpenFile(filepath.Join(r.out, c.name+".log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644))
	defer log.Close()
	report := r.reportPath(c)
	step.Must(os.RemoveAll(report))
	limited, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	command := exec.CommandContext(limited, "bash", "-euxo", "pipefail", "-c", c.script)
	command.Dir, command.Stdout, command.Stderr = r.root, log, log
	command.Env = r.environment(c)
	command.SysProcAttr, command.WaitDelay = &syscall.SysProcAttr{Setpgid: true}, stopTimeout
	command.Cancel = func() error { return syscall.Kill(-command.Process.Pid, syscall.SIGTERM) }
	began := time.Now()
	err := command.Run()
	if ctx.Err() != nil {
		fmt.Println("stopped")
		return
	}
	if r.cleanCommit() != r.head {
		step.Failf("another commit was checked out during %s", c.name)
	}

	result := outcome{
		Passed: err == nil, Seconds: int(time.Since(began).Seconds()), Failures: r.record.Checks[c.name].Failures,
		Inputs: r.inputs.ofCheck[c.name], ProgramSHA256: r.programDigest(), Cores: runtime.NumCPU(),
	}
	if err != nil {
		result.Failures++
		fmt.Printf("FAILED (%v): %s\n", err, log.Name())
	} else {
		fmt.Printf("passed in %d s\n", result.Seconds)
	}
	// The counts of a failed suite are kept too, so that a partial result shows them.
	if _, statErr := os.Stat(report); c.suite != "" && (result.Passed || statErr == nil) {
		readJSON(report, &result.Suite)
	}
	r.record.Checks[c.name], r.record.ProgramSHA256 = result, result.ProgramSHA256
	r.record.write(r.recordPath())
}

// environment points a check at the packaged server. It drops the variables by which the make that started this
// program would pass its own arguments on, those that would shorten a check, and those that servers read as flags.
func (r *runner) environment(c check) (env []string) {
	for _, variable := range os.Environ() {
		switch name, _, _ := strings.Cut(variable, "="); name {
		case "MAKEFLAGS", "MFLAGS", "MAKELEVEL", "ARGS", "NAME", "RUN", "SEED", "SEEDS", "STATES", "BUG", "PROGRAM", "RUSD", "RUSD_BIN":
		default:
			if !strings.HasPrefix(name, "ETCD_") {
				env = append(env, variable)
			}
		}
	}
	if !c.fromSource {
		env = append(env, "PROGRAM="+r.program(), "RUSD="+r.program(), "RUSD_BIN="+r.program())
	}
	return append(env, "COMMIT="+r.record.Commit, "OUT="+r.out)
}
