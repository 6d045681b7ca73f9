package harness

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"rusd/e2e/step"
)

// A Group is a control group of the kernel's, in which processes may have so much memory and no more.
type Group struct {
	dir   string
	files map[string]string
}

// The names of its files, in the two versions of control groups.
var groupFiles = []map[string]string{
	{"max": "memory.limit_in_bytes", "peak": "memory.max_usage_in_bytes", "kills": "memory.oom_control"},
	{"max": "memory.max", "peak": "memory.peak", "kills": "memory.events"},
}

// groups numbers those of this process.
var groups atomic.Int64

// MemoryGroup makes one with so many bytes, which goes with Close. It needs root.
func MemoryGroup(bytes int64) *Group {
	root, files := "/sys/fs/cgroup", groupFiles[1]
	if _, err := os.Stat(filepath.Join(root, "memory", groupFiles[0]["max"])); err == nil {
		root, files = filepath.Join(root, "memory"), groupFiles[0]
	} else {
		// It may be there already.
		os.WriteFile(filepath.Join(root, "cgroup.subtree_control"), []byte("+memory"), 0)
	}
	g := &Group{dir: filepath.Join(root, fmt.Sprintf("judge-%d-%d", os.Getpid(), groups.Add(1))), files: files}
	step.Mustf(os.Mkdir(g.dir, 0o755), "a control group")
	step.Mustf(os.WriteFile(filepath.Join(g.dir, files["max"]), fmt.Append(nil, bytes), 0), "its limit")
	return g
}

// Hold has a node start within the group.
func (g *Group) Hold(n *Node) {
	enter := fmt.Sprintf(`echo $$ > %s/cgroup.procs && exec "$0" "$@"`, g.dir)
	n.Bin, n.Args = "/bin/sh", append([]string{"-c", enter, n.Bin}, n.Args...)
}

func (g *Group) read(file string) string {
	return string(step.Get(os.ReadFile(filepath.Join(g.dir, g.files[file]))))
}

// Peak is the most that its processes have had, in bytes, with the kernel's copies of their files.
func (g *Group) Peak() int64 { return number(g.read("peak"), "") }

// Kills counts the processes that the kernel has ended for want of memory.
func (g *Group) Kills() int64 { return number(g.read("kills"), "oom_kill ") }

// Close takes the group away once its processes have ended.
func (g *Group) Close() { os.Remove(g.dir) }

// Anon is what its processes have in memory that is in no file, in bytes.
func (g *Group) Anon() int64 {
	stat := string(step.Get(os.ReadFile(filepath.Join(g.dir, "memory.stat"))))
	return max(number(stat, "rss "), number(strings.ReplaceAll(stat, "\nanon_thp", ""), "anon "))
}
