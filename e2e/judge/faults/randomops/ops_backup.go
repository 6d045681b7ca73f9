package randomops

// This file has the operations that copy a member's data and go back to such a copy.

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
	"rusd/e2e/workload"
)

const (
	// copyPause is the time between two files of a copy. It stands for the time that a large directory takes.
	copyPause = 30 * time.Millisecond
	// restorePause is the time that an operator takes between two commands of a restore under running members.
	restorePause = 1500 * time.Millisecond
	// writesAfterBackup puts are acknowledged between a backup and the return to it.
	writesAfterBackup = 5
	// afterBackupKey is written after a snapshot was saved, and must be gone once that is restored.
	afterBackupKey = "written-after-the-backup"
)

// orderOption is the order of the file names in a copy. cp and tar use whichever order the file system gives them.
var orderOption = option{"order", []string{"ascending", "descending"}}

// startOnCopy copies the directory of a member, usually under writes, and starts rusd on the copy in isolation.
var startOnCopy = &operationKind{
	name: "copy", family: "copy", weight: 5, hasMember: true,
	options: []option{orderOption},
	allowed: func(m *model, op operation) bool { return isMember(&m.members[op.member]) },
	execute: func(c *cluster, _ *model, op operation) {
		defer c.clearScratch()
		member, copied := &c.members[op.member], c.scratchPath("copy")
		copyFileByFile(member.node.Dir, copied, op.option("order"))
		c.checkStartsWhereEtcdDoes(op.member, copied, member.verifiedAt)
	},
}

// copyBack copies the directory of a single member under writes, and later copies that over the original.
var copyBack = &operationKind{
	name: "copy-back", family: "copy", weight: 3, hasMember: true,
	options: []option{orderOption, stopOption},
	allowed: func(m *model, op operation) bool { return m.count(isMember) == 1 && m.servesWrites(op.member) },
	execute: func(c *cluster, _ *model, op operation) {
		defer c.clearScratch()
		member := &c.members[op.member]
		dir, backup, original := member.node.Dir, c.scratchPath("backup"), c.scratchPath("original")
		copyFileByFile(dir, backup, op.option("order"))
		c.writeAfterBackup()
		c.stopWriters()
		c.stop(op.member, op.option("stop"))
		copyTree(dir, original)
		step.Get(harness.RunTool("cp", "-r", "--sparse=always", backup+"/.", dir))
		if c.checkStartsWhereEtcdDoes(op.member, dir, member.verifiedAt) {
			c.history.ForgetAfter(member.verifiedAt)
		} else {
			replaceTree(original, dir)
		}
		c.start(op.member)
		c.startWriters()
	},
}

// rollBack sets a rusd back to an earlier image of its disk, as a VM snapshot does. It must catch up or exit. If it
// exits, the operator removes it and adds it again.
var rollBack = &operationKind{
	name: "roll-back", family: "restore", weight: 2, hasMember: true,
	allowed: func(m *model, op operation) bool {
		member := &m.members[op.member]
		return m.allHealthy() && m.count(isVoter) >= 3 && isVoter(member) && member.server == rusd
	},
	apply: func(m *model, op operation) {
		m.members[op.member].maxLearners = max(m.members[op.member].maxLearners, m.mostLearners)
	},
	execute: func(c *cluster, _ *model, op operation) {
		defer c.clearScratch()
		member, image := &c.members[op.member], c.scratchPath("image")
		others := c.nodesOf(slices.DeleteFunc(c.model.readers(), func(i int) bool { return i == op.member }))
		member.node.Signal(syscall.SIGSTOP)
		copyFileByFile(member.node.Dir, image, "ascending")
		member.node.Signal(syscall.SIGCONT)
		c.writeAfterBackup()
		c.checkStores()
		c.stop(op.member, "kill")
		// The member is about to forget what it acknowledged. That is safe only once all other voters have it.
		for _, node := range others {
			c.put(node, "after-the-image", nil)
		}
		replaceTree(image, member.node.Dir)
		c.startProcess(op.member, true)
		c.await(checkAvailability, func() error {
			if _, err := call[*pb.RangeResponse](member.node, workload.ReadRequest()); err != nil && member.node.Alive() {
				return fmt.Errorf("%s neither catches up nor exits: %w", member.node.Name, err)
			}
			return nil
		})
		if member.mayExit = false; !member.node.Alive() {
			c.remove(op.member, others[0])
			c.join(op.member, others)
		}
	},
}

// restoreSnapshot saves a snapshot from a member and makes a new cluster of all voters from it. With when=running the
// directories are replaced before the old processes are stopped.
var restoreSnapshot = &operationKind{
	name: "restore", family: "restore", weight: 3, hasMember: true,
	options: []option{{"when", []string{"stopped", "running"}}},
	allowed: func(m *model, op operation) bool {
		// A running etcd writes its next snapshot into the restored directory.
		return slices.Contains(m.readers(), op.member) &&
			(op.option("when") == "stopped" || m.allHealthy() && m.count(runsEtcd) == 0)
	},
	apply: func(m *model, _ operation) {
		for i, old := range m.members {
			m.members[i] = memberModel{}
			if isVoter(&old) {
				m.members[i] = memberModel{memberFlags: old.memberFlags, role: voter, server: old.server, version: old.version, running: true}
			}
		}
		m.mostLearners = 0
	},
	execute: executeRestore,
}

func executeRestore(c *cluster, before *model, op operation) {
	defer c.clearScratch()
	source, snapshot := &c.members[op.member], c.scratchPath("snapshot.db")
	backupMark := source.verifiedAt
	c.await(checkOperation, func() error {
		_, err := source.node.SaveSnapshot(snapshot)
		return err
	})
	if before.servesWrites(op.member) {
		c.put(source.node, afterBackupKey, nil)
	}
	underRunningMembers := op.option("when") == "running"
	if !underRunningMembers {
		c.stopAll("term")
	}
	for _, i := range before.indexes(isMember) {
		member := &c.members[i]
		member.mayExit = true
		step.Must(errors.Join(os.RemoveAll(member.fillerPath()), os.Rename(member.node.Dir, member.node.Dir+".old")))
		if underRunningMembers {
			time.Sleep(restorePause)
		}
		if isMember(&c.model.members[i]) {
			step.Get(harness.RunTool(c.programs.etcdutl, "snapshot", "restore", snapshot, "--name", member.node.Name,
				"--data-dir", member.node.Dir, "--initial-cluster", c.initialCluster(), "--initial-advertise-peer-urls", member.node.Peer))
		}
	}
	if underRunningMembers {
		time.Sleep(restorePause)
	}
	c.stopAll("term")
	c.stopWriters()
	c.history.ForgetAfter(backupMark)
	for _, i := range before.indexes(isMember) {
		step.Must(os.RemoveAll(c.members[i].node.Dir + ".old"))
		c.members[i].joins, c.members[i].verifiedAt = false, 0
	}
	c.startAll()
	c.startWriters()
	c.decideVersionAfterRestore()
	for _, node := range c.nodesOf(c.model.readers()) {
		if len(c.read(node, &pb.RangeRequest{Key: []byte(afterBackupKey)}).Kvs) > 0 {
			fail(checkLostWrite, "%s was restored and has a key that was written after the snapshot", node.Name)
		}
	}
}

// writeAfterBackup makes sure that the cluster has moved on since a backup.
func (c *cluster) writeAfterBackup() {
	for range writesAfterBackup {
		c.awaitWrite(c.anyReader())
	}
}

// copyFileByFile copies a directory that may be changing. Like cp and tar, it skips files that vanish meanwhile.
func copyFileByFile(from, to, order string) {
	entries, err := os.ReadDir(from)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	step.Must(errors.Join(err, os.Mkdir(to, 0o700)))
	if order == "descending" {
		slices.Reverse(entries)
	}
	for _, entry := range entries {
		source, target := filepath.Join(from, entry.Name()), filepath.Join(to, entry.Name())
		if entry.IsDir() {
			copyFileByFile(source, target, order)
			continue
		}
		if _, err := harness.RunTool("cp", "--sparse=always", source, target); err != nil {
			if _, statErr := os.Stat(source); !errors.Is(statErr, fs.ErrNotExist) {
				step.Get(harness.RunTool("cp", "--sparse=always", source, target)) // it was replaced under cp
			}
		}
		time.Sleep(copyPause)
	}
}

// copyTree copies a directory that is not changing.
func copyTree(from, to string) { step.Get(harness.RunTool("cp", "-a", "--sparse=always", from, to)) }

func replaceTree(from, to string) {
	step.Must(os.RemoveAll(to))
	copyTree(from, to)
}
