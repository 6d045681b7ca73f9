package faults

// This file has the actions that copy a member's data and go back to such a copy.

import (
	"context"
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
	"rusd/e2e/robustness/cluster"
	"rusd/e2e/robustness/history"
	"rusd/e2e/step"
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
var orderOption = option{name: "order", values: []string{"ascending", "descending"}}

// startOnCopy copies the directory of a member, usually under writes, and starts rusd on the copy in isolation.
var startOnCopy = &Kind{
	name: "copy", group: "copy", weight: 5, hasMember: true,
	options: []option{orderOption},
	allowed: func(m *cluster.Model, op Step) bool { return cluster.IsMember(&m.Members[op.member]) },
	execute: func(c *Env, _ *cluster.Model, op Step) {
		defer c.clearScratch()
		member, copied := c.Members[op.member], c.scratchPath("copy")
		copyFileByFile(member.Dir, copied, op.option("order"))
		c.checkStartsWhereEtcdDoes(op.member, copied, member.VerifiedAt)
	},
}

// copyBack copies the directory of a single member under writes, and later copies that over the original.
var copyBack = &Kind{
	name: "copy-back", traits: MayLoseStore, group: "copy", weight: 3, hasMember: true,
	options: []option{orderOption, stopOption},
	allowed: func(m *cluster.Model, op Step) bool {
		return m.Count(cluster.IsMember) == 1 && m.ServesWrites(op.member)
	},
	execute: func(c *Env, _ *cluster.Model, op Step) {
		defer c.clearScratch()
		member := c.Members[op.member]
		dir, backup, original := member.Dir, c.scratchPath("backup"), c.scratchPath("original")
		backedUp := member.VerifiedAt
		copyFileByFile(dir, backup, op.option("order"))
		c.writeAfterBackup()
		c.EndRound(c.Model)
		c.Stop(op.member, op.option("stop"))
		copyTree(dir, original)
		step.Get(harness.RunTool("cp", "-r", "--sparse=always", backup+"/.", dir))
		if !c.checkStartsWhereEtcdDoes(op.member, dir, backedUp) {
			replaceTree(original, dir)
			backedUp = history.Now()
		}
		c.Start(op.member)
		c.BeginRound(backedUp)
	},
}

// rollBackDisk sets a rusd back to an earlier image of its disk, as a VM snapshot does. It must catch up or exit. If it
// exits, the operator removes it and adds it again.
var rollBackDisk = &Kind{
	name: "roll-back-disk", traits: MayLoseStore, group: "restore", weight: 2, hasMember: true,
	allowed: func(m *cluster.Model, op Step) bool {
		member := &m.Members[op.member]
		return m.AllHealthy() && m.Count(cluster.IsVoter) >= 3 && cluster.IsVoter(member) && member.Server == cluster.Rusd
	},
	apply: func(m *cluster.Model, op Step) {
		m.Members[op.member].MaxLearners = max(m.Members[op.member].MaxLearners, m.MostLearners)
	},
	execute: func(c *Env, _ *cluster.Model, op Step) {
		defer c.clearScratch()
		member, image := c.Members[op.member], c.scratchPath("image")
		others := c.MembersOf(slices.DeleteFunc(c.Model.Readers(), func(i int) bool { return i == op.member }))
		member.Signal(syscall.SIGSTOP)
		copyFileByFile(member.Dir, image, "ascending")
		member.Signal(syscall.SIGCONT)
		c.writeAfterBackup()
		c.RecordStores()
		c.Stop(op.member, "kill")
		// The member is about to forget what it acknowledged. That is safe only once all other voters have it.
		for _, member := range others {
			c.Put(member, "after-the-image", nil)
		}
		replaceTree(image, member.Dir)
		c.StartProcess(op.member, true)
		c.Await(history.Unavailable, func() error {
			if err := member.Serves(); err != nil && member.Alive() {
				return fmt.Errorf("%s neither catches up nor exits: %w", member.Name, err)
			}
			return nil
		})
		if !member.Alive() {
			c.Remove(op.member, others[0])
			c.Join(op.member, others[0])
		}
		member.MayExit.Store(false)
	},
}

// restoreSnapshot saves a snapshot from a member and makes a new cluster of all voters from it. With when=running the
// directories are replaced before the old processes are stopped.
var restoreSnapshot = &Kind{
	name: "restore", traits: MayLoseStore, group: "restore", weight: 3, hasMember: true,
	options: []option{{name: "when", values: []string{"stopped", "running"}}},
	allowed: func(m *cluster.Model, op Step) bool {
		// A running etcd writes its next snapshot into the restored directory.
		return slices.Contains(m.Readers(), op.member) &&
			(op.option("when") == "stopped" || m.AllHealthy() && m.Count(cluster.RunsEtcd) == 0)
	},
	apply: func(m *cluster.Model, _ Step) {
		for i, old := range m.Members {
			m.Members[i] = cluster.MemberModel{}
			if cluster.IsVoter(&old) {
				m.Members[i] = cluster.MemberModel{MemberFlags: old.MemberFlags, Role: cluster.Voter, Server: old.Server, Version: old.Version, Running: true}
			}
		}
		m.MostLearners = 0
	},
	execute: executeRestore,
}

func executeRestore(c *Env, before *cluster.Model, op Step) {
	defer c.clearScratch()
	source, snapshot := c.Members[op.member], c.scratchPath("snapshot.db")
	backupMark := source.VerifiedAt
	c.Await(history.FailedAction, func() error {
		return source.Login.Do(context.Background(), func(ctx context.Context) error {
			_, err := source.SaveSnapshotWith(ctx, snapshot)
			return err
		})
	})
	if before.ServesWrites(op.member) {
		c.Put(source, afterBackupKey, nil)
	}
	underRunningMembers := op.option("when") == "running"
	c.EndRound(*before)
	writing, stopWriting := context.WithCancel(context.Background())
	defer stopWriting()
	if underRunningMembers {
		go writeUntilCancelled(writing, c.MembersOf(before.Readers()))
	} else {
		c.StopAll("term")
	}
	for _, i := range before.Indexes(cluster.IsMember) {
		member := c.Members[i]
		member.MayExit.Store(true)
		member.Host.FreeDisk()
		step.Must(os.Rename(member.Dir, member.Dir+".old"))
		if underRunningMembers {
			time.Sleep(restorePause)
		}
		if cluster.IsMember(&c.Model.Members[i]) {
			step.Get(harness.RunTool(c.Programs.Etcdutl, "snapshot", "restore", snapshot, "--name", member.Name,
				"--data-dir", member.Dir, "--initial-cluster", c.InitialCluster(), "--initial-advertise-peer-urls", member.Peer))
		}
	}
	if underRunningMembers {
		time.Sleep(restorePause)
	}
	stopWriting()
	c.StopAll("term")
	for _, i := range before.Indexes(cluster.IsMember) {
		step.Must(os.RemoveAll(c.Members[i].Dir + ".old"))
		c.Members[i].Joins, c.Members[i].VerifiedAt = false, 0
	}
	c.StartAll()
	c.BeginRound(backupMark)
	c.decideVersionAfterRestore()
	for _, member := range c.MembersOf(c.Model.Readers()) {
		if len(c.Read(member, &pb.RangeRequest{Key: []byte(afterBackupKey)}).Kvs) > 0 {
			history.Fail(history.LostWrite, "%s was restored and has a key that was written after the snapshot", member.Name)
		}
	}
}

// writeUntilCancelled keeps members busy whose writes a restore is about to discard.
func writeUntilCancelled(ctx context.Context, members []*cluster.Member) {
	for i := 0; cluster.Sleep(ctx, copyPause); i++ {
		go members[i%len(members)].Call(ctx, &pb.PutRequest{Key: []byte(afterBackupKey)})
	}
}

// writeAfterBackup makes sure that the cluster has moved on since a backup.
func (c *Env) writeAfterBackup() {
	for range writesAfterBackup {
		c.AwaitWrite(c.AnyReader())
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
