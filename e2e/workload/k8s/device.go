package k8s

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// DeviceWrittenBytes syncs the file systems, and returns the bytes that the block device below dir has written since
// boot. Unlike /proc/PID/io, that includes the journal and metadata, and also the writes of all other processes.
// It fails if dir is on no block device, as on tmpfs or overlayfs.
func DeviceWrittenBytes(dir string) (float64, error) {
	var file unix.Stat_t
	if err := unix.Stat(dir, &file); err != nil {
		return 0, err
	}
	path := fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(uint64(file.Dev)), unix.Minor(uint64(file.Dev)))
	if _, err := os.Stat(path); err != nil {
		return 0, fmt.Errorf("%s is on no block device: %w", dir, err)
	}
	unix.Sync()
	stat, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	return parseWrittenBytes(string(stat))
}

// parseWrittenBytes reads the format of Linux's Documentation/block/stat.rst.
func parseWrittenBytes(stat string) (float64, error) {
	const writeSectorsField, sectorBytes = 6, 512
	fields := strings.Fields(stat)
	if len(fields) <= writeSectorsField {
		return 0, fmt.Errorf("malformed block device statistics: %q", stat)
	}
	sectors, err := strconv.ParseUint(fields[writeSectorsField], 10, 64)
	return float64(sectors) * sectorBytes, err
}
