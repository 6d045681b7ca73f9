package versus

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"runtime/debug"
	"strings"
	"time"

	bolt "go.etcd.io/bbolt"
	clientv3 "go.etcd.io/etcd/client/v3"

	"rusd/e2e/harness"
)

const (
	backupInterval = time.Second
	backupAttempts = 4
)

// backupUser is nobody if authentication stays off. clientv3 logs in before each snapshot, which a member that lags
// cannot serve, so a login would hide its stale snapshots.
func (s schedule) backupUser() string {
	if s.auth || s.has(enablesAuth) {
		return rootUser
	}
	return ""
}

// saveBackup downloads a snapshot, and records its revision.
func (l *load) saveBackup(client *clientv3.Client, _ int) {
	b := backup{requested: l.history.now()}
	snapshot, err := downloadSnapshot(client, l.callTimeout())
	// clientv3 logs in anew for each stream, and etcd rejects a token that another member has only just issued.
	for attempt := 1; attempt < backupAttempts && err != nil && strings.Contains(err.Error(), "invalid auth token"); attempt++ {
		snapshot, err = downloadSnapshot(client, l.callTimeout())
	}
	b.received = l.history.now()
	if err != nil {
		log.Printf("backup: %v", err)
		l.history.record(func(h *history) { h.failedBackups++ })
		return
	}
	if b.revision, err = snapshotRevision(snapshot, l.dir); err != nil {
		l.history.violate(wrongData, "the backup of %v is unusable: %v", rounded(b.requested), err)
		return
	}
	l.history.record(func(h *history) { h.backups = append(h.backups, b) })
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
