package storerepair

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

const (
	flips     = 1000
	pageBytes = 4096
	// pagesTriedMax are looked at for one that holds a value.
	pagesTriedMax = 1000
)

type scene struct {
	name    string
	damage  func()
	stopped bool
	// hides: only who reads the whole store is sure to meet it soon.
	hides bool
	// removes is true if the file loses its name only, so that a running member can write it again.
	removes bool
}

func (c *cluster) scenes(errors time.Duration) (all []scene) {
	kinds := []scene{
		{name: fmt.Sprintf("%d bits flipped", flips), damage: c.flip},
		{name: "a page of zeros", damage: c.zero, hides: true},
		{name: "a truncated file", damage: func() { step.Must(os.Truncate(c.database(), step.Get(os.Stat(c.database())).Size()/2)) }},
		{name: "a missing file", damage: func() { step.Must(os.Remove(c.database())) }, removes: true},
	}
	for _, s := range kinds {
		s.name += ", running"
		all = append(all, s)
	}
	all = append(all, scene{name: fmt.Sprintf("a disk with errors for %v", errors), damage: func() { c.failDisk(errors) }})
	for _, s := range kinds {
		s.name, s.stopped = s.name+", stopped", true
		all = append(all, s)
	}
	return all
}

func (c *cluster) database() string { return filepath.Join(c.nodes[0].Dir, "member/snap/db") }

// flip gives one bit in ten to the engine's files, which are small, and the others to the database file.
func (c *cluster) flip() {
	engine := []string{c.database()}
	for _, dir := range step.Get(filepath.Glob(filepath.Join(c.nodes[0].Dir, "member/fjall*"))) {
		filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
			if err == nil && entry.Type().IsRegular() {
				engine = append(engine, path)
			}
			return nil
		})
	}
	for i := 0; i < flips; i++ {
		// Tables come and go.
		if i%10 > 0 || c.flipIn(engine[c.chance.Intn(len(engine))]) != nil {
			step.Must(c.flipIn(c.database()))
		}
	}
}

func (c *cluster) flipIn(path string) error {
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	at, one := c.chance.Int63n(max(1, step.Get(file.Stat()).Size())), []byte{0}
	if _, err = file.ReadAt(one, at); err == nil {
		_, err = file.WriteAt([]byte{one[0] ^ 1<<c.chance.Intn(8)}, at)
	}
	return err
}

// zero wipes the last page of a long value: the checksum goes with it.
func (c *cluster) zero() {
	file := step.Get(os.OpenFile(c.database(), os.O_RDWR, 0))
	defer file.Close()
	page := make([]byte, pageBytes)
	for i := 0; i < pagesTriedMax; i++ {
		at := c.chance.Int63n(step.Get(file.Stat()).Size()/pageBytes) * pageBytes
		step.Get(file.ReadAt(page, at))
		if bytes.Contains(c.noise, page[:16]) && bytes.HasSuffix(page, []byte("c32c")) {
			step.Get(file.WriteAt(make([]byte, pageBytes), at))
			return
		}
	}
	step.Failf("the file has no long values")
}

// failDisk has all of the store's reads and writes fail, and sees that its member is still needed for a majority.
func (c *cluster) failDisk(d time.Duration) {
	end, before := time.Now().Add(d), c.said(harness.SaysGaveUp)
	step.Must(os.WriteFile(c.badDisk(), nil, 0o600))
	c.says(harness.SaysGaveUp, before)
	c.nodes[2].Kill()
	step.Mustf(harness.Eventually(patience, func() error { _, err := c.nodes[1].Put("voted", nil); return err }), "with its vote")
	step.Must(c.nodes[2].Serve(patience))
	time.Sleep(time.Until(end))
	step.Must(os.Remove(c.badDisk()))
}
