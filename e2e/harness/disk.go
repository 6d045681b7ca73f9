package harness

import (
	"os"
	"os/exec"

	"rusd/e2e/step"
)

// A Disk is an ext4 file system in a file, which a test may fill or stall.
type Disk struct{ dir, image string }

// MountDisk puts one of so many bytes at dir, until Close. It needs root.
func MountDisk(dir string, bytes int64) *Disk {
	d := &Disk{dir, dir + ".image"}
	step.Must(os.MkdirAll(dir, 0o700))
	step.Must(os.WriteFile(d.image, nil, 0o600))
	step.Must(os.Truncate(d.image, bytes))
	// Or the kernel finishes it some seconds later, and holds up the syncs of all who share the disk below.
	step.Get(RunTool("mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", d.image))
	step.Get(RunTool("mount", "-o", "loop", d.image, dir))
	return d
}

// Stall lets no write finish while something is done.
func (d *Disk) Stall(meanwhile func()) {
	// A process of its own lets go when its input ends, also if this one is killed: who waits for the disk cannot be.
	thaw := exec.Command("sh", "-c", `trap '' INT TERM; cat; fsfreeze --unfreeze "$0"`, d.dir)
	in := step.Get(thaw.StdinPipe())
	step.Must(thaw.Start())
	defer func() { in.Close(); thaw.Wait() }()
	step.Get(RunTool("fsfreeze", "--freeze", d.dir))
	meanwhile()
}

// Close takes it away, with all that is on it.
func (d *Disk) Close() {
	RunTool("umount", "--lazy", d.dir)
	os.Remove(d.image)
}
