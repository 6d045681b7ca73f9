package powercut

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// testDisk returns a small ext4 disk, or skips the test on a machine that cannot provide one.
func testDisk(t *testing.T) *loopDisk {
	t.Helper()
	if _, err := exec.LookPath("mkfs.ext4"); err != nil {
		t.Skip(err)
	}
	if err := unix.Access("/dev/loop-control", unix.W_OK); err != nil {
		t.Skipf("/dev/loop-control: %v", err)
	}
	dir := t.TempDir()
	disk, err := newLoopDisk("ext4", filepath.Join(dir, "image"), filepath.Join(dir, "mount"), 16<<20)
	if errors.Is(err, os.ErrPermission) || errors.Is(err, os.ErrNotExist) {
		t.Skip(err)
	} else if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(disk.close)
	return disk
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestShutDownLosesOnlyUnsyncedData(t *testing.T) {
	disk := testDisk(t)
	path := filepath.Join(disk.dir, "file")
	file, err := os.Create(path)
	must(t, err)
	_, err = file.WriteString("synced")
	must(t, errors.Join(err, file.Sync()))
	_, err = file.WriteString(", and not synced")
	must(t, errors.Join(err, file.Close()))
	must(t, disk.shutDown())
	must(t, disk.remount())
	if got, err := os.ReadFile(path); string(got) != "synced" {
		t.Errorf("after the cut the file holds %q (%v)", got, err)
	}
}

func TestShutDownRejectsAnotherFileSystem(t *testing.T) {
	disk, other := testDisk(t), testDisk(t)
	misdirected := *disk
	misdirected.dir = other.dir
	if err := misdirected.shutDown(); err == nil || !strings.Contains(err.Error(), "it is not on /dev/loop") {
		t.Errorf("with the mount point of another disk: %v", err)
	}
	misdirected.device = other.device
	if err := misdirected.shutDown(); err == nil || !strings.Contains(err.Error(), "is not backed by") {
		t.Errorf("with the loop device of another disk: %v", err)
	}
	must(t, os.WriteFile(filepath.Join(other.dir, "still writable"), nil, 0o600))
}
