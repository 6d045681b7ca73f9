package main

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

const startLimit = 30 * time.Second

// worksOrRefuses starts rusd, with no release and as the newest known one, on the directory of an etcd that it does not
// emulate. It must serve the data and give it back, or exit with no file changed.
func worksOrRefuses(rusd, etcd, minor, known string) {
	for _, emulated := range []string{"", known} {
		member := harness.Single(harness.Opts{Bins: []string{etcd}})
		// Until then the directory is that of any version.
		member.WaitVersion(minor, startLimit)
		step.Get(member.Put("key", []byte("value")))
		member.Term()
		before := digests(member.Dir)
		member.Bin, member.Env = rusd, []string{"RUSD_ETCD_VERSION=" + emulated}
		if member.Serve(startLimit) == nil {
			requireKey(member)
			member.Term()
			member.Bin = etcd
			step.Must(member.Serve(startLimit))
			requireKey(member)
			fmt.Printf("  with RUSD_ETCD_VERSION=%s rusd serves its directory, and gives it back\n", emulated)
		} else if code, hasExited := member.WaitExit(time.Second); !hasExited || code != 1 || !maps.Equal(before, digests(member.Dir)) {
			step.Failf("with RUSD_ETCD_VERSION=%s rusd neither serves nor leaves the directory as it was: %s", emulated, member.LogTail(3))
		} else {
			fmt.Printf("  with RUSD_ETCD_VERSION=%s rusd refuses its directory, and changes nothing: %s\n", emulated, member.LogTail(1))
		}
		harness.Discard([]*harness.Node{member})
	}
}

func requireKey(member *harness.Node) {
	found := step.Get(harness.Ask[*pb.RangeResponse](member, &pb.RangeRequest{Key: []byte("key")})).Kvs
	if len(found) != 1 || string(found[0].Value) != "value" {
		step.Failf("%s has %v", member.Bin, found)
	}
}

// digests returns those of all files in a directory.
func digests(dir string) map[string][sha256.Size]byte {
	found := map[string][sha256.Size]byte{}
	step.Must(filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			found[path] = sha256.Sum256(step.Get(os.ReadFile(path)))
		}
		return err
	}))
	return found
}
