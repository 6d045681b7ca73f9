package clients

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"time"

	bolt "go.etcd.io/bbolt"
	clientv3 "go.etcd.io/etcd/client/v3"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/cluster"
	"rusd/e2e/robustness/history"
)

const (
	// BackupInterval is the time between two backups.
	BackupInterval = 2 * time.Second
	backupAttempts = 4
)

// startBackups saves snapshots through clientv3 with all endpoints.
func startBackups(l *Load) {
	client := l.newClientv3(cluster.RootUser, endpoints(l.members)...)
	l.every(l.calling, BackupInterval, func(int) func() { return func() { l.saveBackup(client.Client) } })
}

// saveBackup downloads a snapshot, and records its revision.
func (l *Load) saveBackup(client *clientv3.Client) {
	backup := history.Backup{Requested: history.Now()}
	snapshot, err := downloadSnapshot(client, l.CallTimeout())
	// clientv3 logs in anew for each stream, and etcd rejects a token that another member has only just issued.
	for attempt := 1; attempt < backupAttempts && cluster.NeedsLogin(err); attempt++ {
		snapshot, err = downloadSnapshot(client, l.CallTimeout())
	}
	if backup.Received, backup.Failed = history.Now(), err != nil; backup.Failed {
		l.cluster.Timeline.Add("failed backups", err.Error(), backup.Requested)
	} else {
		backup.Revision, backup.Corruption = snapshotRevision(snapshot, l.cluster.Dir)
	}
	l.history.Record(func(h *history.History) { h.Backups = append(h.Backups, backup) })
}

func downloadSnapshot(client *clientv3.Client, timeout time.Duration) ([]byte, error) {
	ctx, cancel := harness.Ctx(timeout)
	defer cancel()
	stream, err := client.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	defer stream.Close()
	return io.ReadAll(stream)
}

// snapshotRevision verifies a snapshot's digest and returns its newest revision. It needs a temporary file in dir.
func snapshotRevision(snapshot []byte, dir string) (revision int64, err error) {
	database := snapshot[:max(0, len(snapshot)-sha256.Size)]
	if digest := sha256.Sum256(database); !bytes.Equal(digest[:], snapshot[len(database):]) {
		return 0, errors.New("its digest is wrong")
	}
	file, err := os.CreateTemp(dir, "backup-")
	if err != nil {
		return 0, err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	if _, err := file.Write(database); err != nil {
		return 0, err
	}
	// bbolt panics on a corrupt page, or reads beyond its mapping.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("bbolt: %v", cause)
		}
	}()
	db, err := bolt.Open(file.Name(), 0o600, &bolt.Options{ReadOnly: true})
	if err != nil {
		return 0, err
	}
	defer db.Close()
	err = db.View(func(tx *bolt.Tx) error {
		bucket := tx.Bucket([]byte("key"))
		if bucket == nil {
			return errors.New("it has no bucket of keys")
		}
		// A row's key begins with its revision.
		if last, _ := bucket.Cursor().Last(); len(last) >= 8 {
			revision = int64(binary.BigEndian.Uint64(last))
		}
		return nil
	})
	return revision, err
}
