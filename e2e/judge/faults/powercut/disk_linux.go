package powercut

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"rusd/e2e/harness"
)

const (
	// shutdownRequest is FS_IOC_SHUTDOWN, _IOR('X', 125, __u32). ext4 and XFS share it.
	shutdownRequest = 0x8004587d
	// shutdownNoLogFlush is FS_SHUTDOWN_FLAGS_NOLOGFLUSH: neither data nor the journal is written first.
	shutdownNoLogFlush = 2
	// attachAttempts bounds the retries when another process takes the free loop device first.
	attachAttempts = 10
)

// loopDisk is a file system on a loop device that this process has attached to an image file of its own.
//
// The device is attached with LO_FLAGS_AUTOCLEAR and mounted in a private mount namespace, so the kernel releases both
// however this process exits.
type loopDisk struct {
	fileSystem string
	dir        string // the mount point
	image      *os.File
	device     *os.File
}

// newLoopDisk creates a sparse image, formats it and mounts it on dir.
func newLoopDisk(fileSystem, imagePath, dir string, bytes int64) (*loopDisk, error) {
	image, err := os.OpenFile(imagePath, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	d := &loopDisk{fileSystem: fileSystem, dir: dir, image: image}
	if err := d.setUp(bytes); err != nil {
		d.close()
		return nil, err
	}
	return d, nil
}

func (d *loopDisk) setUp(bytes int64) (err error) {
	if err := errors.Join(d.image.Truncate(bytes), os.MkdirAll(d.dir, 0o700)); err != nil {
		return err
	}
	if _, err := harness.RunTool("mkfs."+d.fileSystem, "-q", d.image.Name()); err != nil {
		return err
	}
	if d.device, err = attach(d.image); err != nil {
		return err
	}
	return d.mount()
}

// attach binds a free loop device to image.
func attach(image *os.File) (*os.File, error) {
	control, err := os.OpenFile("/dev/loop-control", os.O_RDWR, 0)
	if err != nil {
		return nil, fmt.Errorf("loop devices are not available: %w", err)
	}
	defer control.Close()
	config := &unix.LoopConfig{Fd: uint32(image.Fd()), Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR}}
	for attempt := 1; ; attempt++ {
		number, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
		if err != nil {
			return nil, fmt.Errorf("no loop device is free: %w", err)
		}
		device, err := os.OpenFile(fmt.Sprintf("/dev/loop%d", number), os.O_RDWR, 0)
		if err != nil {
			return nil, err
		}
		if err = unix.IoctlLoopConfigure(int(device.Fd()), config); err == nil {
			return device, nil
		}
		device.Close()
		if !errors.Is(err, unix.EBUSY) || attempt == attachAttempts {
			return nil, fmt.Errorf("LOOP_CONFIGURE (Linux 5.8 or later) on %s: %w", device.Name(), err)
		}
	}
}

func (d *loopDisk) mount() error {
	err := unix.Mount(d.device.Name(), d.dir, d.fileSystem, 0, "")
	if errors.Is(err, unix.ENODEV) {
		return fmt.Errorf("this kernel does not support %s", d.fileSystem)
	} else if err != nil {
		return fmt.Errorf("mount %s: %w", d.device.Name(), err)
	}
	return nil
}

// shutDown stops the file system as a power cut would: whatever has not reached the device is lost.
func (d *loopDisk) shutDown() error {
	root, err := os.Open(d.dir)
	if err != nil {
		return err
	}
	defer root.Close()
	if err := d.checkContains(root); err != nil {
		return fmt.Errorf("refusing to shut down the file system of %s: %w", d.dir, err)
	}
	if err := unix.IoctlSetPointerInt(int(root.Fd()), shutdownRequest, shutdownNoLogFlush); err != nil {
		return fmt.Errorf("FS_IOC_SHUTDOWN on %s: %w", d.fileSystem, err)
	}
	return nil
}

// checkContains verifies that file is on this disk's loop device, and that the device is backed by this disk's image.
// Without the mount, the mount point is a directory of the host's file system, which a shutdown would take down.
func (d *loopDisk) checkContains(file *os.File) error {
	var fileStat, deviceStat, imageStat unix.Stat_t
	if err := errors.Join(
		unix.Fstat(int(file.Fd()), &fileStat),
		unix.Fstat(int(d.device.Fd()), &deviceStat),
		unix.Fstat(int(d.image.Fd()), &imageStat),
	); err != nil {
		return err
	}
	if fileStat.Dev != deviceStat.Rdev {
		return fmt.Errorf("it is not on %s", d.device.Name())
	}
	backing, err := unix.IoctlLoopGetStatus64(int(d.device.Fd()))
	if err != nil {
		return err
	}
	if backing.Device != uint64(imageStat.Dev) || backing.Inode != imageStat.Ino {
		return fmt.Errorf("%s is not backed by %s", d.device.Name(), d.image.Name())
	}
	return nil
}

// remount drops the page cache of the file system and replays its journal. No process may have a file open on it.
func (d *loopDisk) remount() error {
	if err := unix.Unmount(d.dir, 0); err != nil {
		return fmt.Errorf("unmount %s: %w", d.dir, err)
	}
	return d.mount()
}

// close unmounts the file system, releases the loop device and removes the image.
func (d *loopDisk) close() {
	if d.device != nil {
		unix.Unmount(d.dir, unix.MNT_DETACH)
		d.device.Close()
	}
	d.image.Close()
	os.Remove(d.image.Name())
}
