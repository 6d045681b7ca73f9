package main

import (
	"errors"
	"hash/crc32"
	"io"
	"math/rand"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// What kernel, disk and client take without the server: the reasons for goals that are out of reach.

func (c *cluster) database() string { return filepath.Join(c.nodes[0].Dir, "member", "snap", "db") }

// syncer writes as much as a put has, and waits for the disk.
func syncer() func() error {
	file := step.Get(os.CreateTemp("", "syncs"))
	step.Must(os.Remove(file.Name()))
	return func() error {
		_, err := file.WriteAt(make([]byte, 256), 0)
		return errors.Join(err, syscall.Fdatasync(int(file.Fd())))
	}
}

// repeated is a line of something that the bench does itself, one time after the other.
func repeated(name string, times int, do func()) sample {
	var took []float64
	begin, own := time.Now(), harness.OwnCPU()
	for range times {
		took = append(took, once(do).Took...)
	}
	s := timed(took, time.Since(begin))
	s.Row, s.CPU = name, (harness.OwnCPU()-own)*1000/float64(times)
	return s
}

// fetched reads and sums as many pages of a file, from all over it, as a page of keys has rows.
func fetched(file string) sample {
	from, page := step.Get(os.Open(file)), make([]byte, pageBytes)
	defer from.Close()
	pages, table := step.Get(from.Stat()).Size()/int64(len(page)), crc32.MakeTable(crc32.Castagnoli)
	return repeated("– 500 reads of 4 KiB from the file, with checksums", 50, func() {
		for range pageKeys {
			step.Get(from.ReadAt(page, rand.Int63n(pages)*int64(len(page))))
			crc32.Checksum(page, table)
		}
	})
}

// copied is what disk and network alone take to move a file.
func copied(file string) sample {
	from, to := step.Get(os.Open(file)), step.Get(os.CreateTemp(harness.TempDir(), "copy"))
	listener := step.Get(net.Listen("tcp", "127.0.0.1:0"))
	defer func() { from.Close(); to.Close(); listener.Close(); os.Remove(to.Name()) }()
	s := once(func() {
		out := step.Get(net.Dial("tcp", listener.Addr().String()))
		go func() { io.Copy(out, from); out.Close() }()
		in := step.Get(listener.Accept())
		defer in.Close()
		step.Get(io.Copy(to, in))
		step.Must(to.Sync())
	})
	s.Row = plainCopy
	return s
}
