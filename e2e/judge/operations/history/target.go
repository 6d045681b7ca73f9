package history

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// A Target is a history, and the commands that are given about it.
type Target struct {
	rusd, place string
	dir         string   // for logs and saved files
	env         []string // all that the commands get
	recorders   int
	// The keys of an encrypted history.
	recordFlags, readFlags []string
}

// InFolder is a history that is yet to be recorded.
func InFolder(rusd string) *Target {
	dir := step.Get(os.MkdirTemp(harness.TempDir(), "history-"))
	return &Target{rusd: rusd, place: filepath.Join(dir, "target"), dir: dir, env: []string{"TMPDIR=" + dir}}
}

// Record starts a recorder of these members.
func (t *Target) Record(members []*harness.Node, flags ...string) *harness.Node {
	t.recorders++
	name := fmt.Sprint("recorder", t.recorders)
	args := append([]string{"history", "record", "--to", t.place}, t.recordFlags...)
	for i := range members {
		args = append(args, "--endpoints", members[(i+t.recorders)%len(members)].Addr)
	}
	n := &harness.Node{Name: name, Bin: t.rusd, Args: append(args, flags...), Env: t.env, Log: filepath.Join(t.dir, name+".log")}
	step.Must(n.Start())
	return n
}

// Ask gives a command, and reads each line of its answer.
func Ask[Line any](t *Target, command string, flags ...string) (lines []Line, err error) {
	ctx, cancel := harness.Ctx(patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, t.rusd, slices.Concat([]string{"history", command, "--from", t.place, "-w", "json"}, t.readFlags, flags)...)
	var out, notes bytes.Buffer
	cmd.Env, cmd.Stdout, cmd.Stderr = t.env, &out, &notes
	if err := cmd.Run(); err != nil {
		return nil, fmt.Errorf("%s %v: %w: %s", command, flags, err, &notes)
	}
	for reader := json.NewDecoder(&out); reader.More() && err == nil; {
		var line Line
		err = reader.Decode(&line)
		lines = append(lines, line)
	}
	return lines, err
}

// A Stretch is revisions that can be had back; First is 0 while it has no snapshot.
type Stretch struct {
	Branch      int
	Cause       string
	First, Last struct{ Revision int64 }
	Snapshots   []struct{}
}

// Reach waits until the history has so many stretches, and the last has all that this member has now.
func (t *Target) Reach(stretches int, member *harness.Node) (all []Stretch) {
	var revision int64
	step.Must(harness.Eventually(patience, func() (err error) { revision, err = member.Revision(); return err }))
	step.Must(harness.Eventually(patience, func() (err error) {
		if all, err = Ask[Stretch](t, "show"); len(all) > stretches {
			step.Failf("the history has a gap without need: %+v", all)
		}
		if len(all) < stretches || all[stretches-1].First.Revision == 0 || all[stretches-1].Last.Revision < revision {
			return fmt.Errorf("revision %d is not in stretch %d of %+v (%v)", revision, stretches, all, err)
		}
		return nil
	}))
	return all
}

// Saved is what `save` says.
type Saved struct {
	File, Restore string
	Revision      int64
}

// Save writes a moment, over the one that was saved before.
func (t *Target) Save(flags ...string) Saved {
	return step.Get(Ask[Saved](t, "save", append(flags, filepath.Join(t.dir, "saved.db"))...))[0]
}

// Replace ends a cluster, and starts it again from the file by the command that `save` has printed.
func (s Saved) Replace(etcdutl string, members ...*harness.Node) {
	for _, n := range members {
		n.Kill()
		step.Must(os.RemoveAll(n.Dir))
		step.Get(harness.RunTool(etcdutl, append(strings.Fields(s.Restore)[1:], "--name", n.Name, "--data-dir", n.Dir,
			"--initial-cluster", harness.InitialCluster(members), "--initial-advertise-peer-urls", n.Peer, "--initial-cluster-token", "judge")...))
	}
	step.Must(harness.StartAll(members, patience))
}

// asItIs is the same file, to be restored without a leap of its revision.
func (s Saved) asItIs() Saved {
	s.Restore, _, _ = strings.Cut(s.Restore, " --bump-revision")
	return s
}
