package bboltfile

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"math/rand"
	"os"
	"os/exec"
	"path/filepath"
	"sort"
	"time"

	bolt "go.etcd.io/bbolt"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "grown",
	Help:     "a bbolt file that rusd's grower and bbolt change in turns: bbolt's check, etcdutl, the same rows",
	Programs: []harness.Program{{Flag: "grow", Binary: "grow", Usage: "the program of examples/grow.rs"}, harness.Etcdutl},
	Run:      run,
}

// image is what a file must hold: bucket, key, value.
type image map[string]map[string]string

func (m image) copy() image {
	c := image{}
	for b, rows := range m {
		c[b] = map[string]string{}
		for k, v := range rows {
			c[b][k] = v
		}
	}
	return c
}

func (m image) equal(o image) bool {
	if len(m) != len(o) {
		return false
	}
	for b, rows := range m {
		other, ok := o[b]
		if !ok || len(rows) != len(other) {
			return false
		}
		for k, v := range rows {
			if w, ok := other[k]; !ok || v != w {
				return false
			}
		}
	}
	return true
}

// newestRevision returns the revision of the last row in the bucket "key", or 0, as `etcdutl snapshot status` does.
// It is below the last revision written if compact has removed that row.
func (m image) newestRevision() (newest uint64) {
	for key := range m["key"] {
		newest = max(newest, binary.BigEndian.Uint64([]byte(key)))
	}
	return newest
}

// etcdBuckets but for the one of keys.
var etcdBuckets = []string{"alarm", "auth", "authRoles", "authUsers", "cluster", "lease", "members", "members_removed", "meta"}

func run(f *harness.Flags) {
	each := f.Seeds(10)
	rounds := f.Int("rounds", 12, "turns of each of the two")
	f.Parse()
	each(func(s int64) string {
		g := &grown{r: rand.New(rand.NewSource(s)), file: filepath.Join(harness.TempDir(), fmt.Sprint(s)), grow: f.Grow, etcdutl: f.Etcdutl, model: image{}, tall: s%5 == 0}
		defer os.Remove(g.file)
		g.run(*rounds)
		return fmt.Sprintf("%d growths, %d of them cut short, %d changes by bbolt, %d rows, %d pages (%d dead): ok",
			g.growths, g.cut, g.changes, len(g.model["key"]), g.pages, g.dead)
	})
}

// tallRows make a tree whose branches stand on branches.
const tallRows = 250_000

type grown struct {
	tall                  bool
	r                     *rand.Rand
	file, grow, etcdutl   string
	model                 image
	rev                   uint64
	growths, cut, changes int
	dead, pages           int
}

func (g *grown) run(rounds int) {
	for i := 0; i < rounds; i++ {
		step.During(fmt.Sprintf("round %d, grower", i), func() { g.grows() })
		// With and without a free list on disk, and both ways to hold it in memory.
		opts := &bolt.Options{Timeout: time.Second, NoFreelistSync: g.r.Intn(2) == 0, FreelistType: bolt.FreelistArrayType}
		if g.r.Intn(2) == 0 {
			opts.FreelistType = bolt.FreelistMapType
		}
		step.During(fmt.Sprintf("round %d, bbolt", i), func() { g.bbolt(opts, g.r.Intn(3)) })
		out, err := exec.Command(g.etcdutl, "snapshot", "status", "-w", "json", g.file).Output()
		if err != nil {
			step.Failf("round %d, etcdutl: %v: %s", i, err, out)
		}
		var status struct{ Revision, TotalKey int }
		step.Must(json.Unmarshal(out, &status))
		rows := 0
		for _, b := range g.model {
			rows += len(b)
		}
		if newest := g.model.newestRevision(); status.TotalKey != rows || uint64(status.Revision) != newest {
			step.Failf("round %d: etcdutl counts %+v, not %d rows up to revision %d", i, status, rows, newest)
		}
	}
}

func (g *grown) value() []byte {
	n := g.r.Intn(200)
	if g.tall {
		n = 60 + g.r.Intn(60)
	}
	switch g.r.Intn(30) {
	case 0:
		n = 3000 + g.r.Intn(40000)
	case 1, 2, 3:
		n = 200 + g.r.Intn(3000)
	}
	v := make([]byte, n)
	g.r.Read(v)
	return v
}

// revision is a key as etcd's store has them, some being tombstones.
func (g *grown) revision() []byte {
	g.rev++
	k := binary.BigEndian.AppendUint64(nil, g.rev)
	k = binary.BigEndian.AppendUint64(append(k, '_'), 0)
	if g.r.Intn(8) == 0 {
		k = append(k, 't')
	}
	return k
}

// compact takes rows out as a compaction does: mostly from the oldest on, most of them.
func (g *grown) compact(rows map[string]string, script *bytes.Buffer) {
	keys := make([]string, 0, len(rows))
	for k := range rows {
		keys = append(keys, k)
	}
	if len(keys) == 0 {
		return
	}
	sort.Strings(keys)
	from, kept := 0, 1+g.r.Intn(2000)
	if g.r.Intn(4) == 0 {
		from = g.r.Intn(len(keys))
	}
	for _, k := range keys[from : from+g.r.Intn(len(keys)-from+1)] {
		if g.r.Intn(kept) > 0 {
			delete(rows, k)
			fmt.Fprintf(script, "d %x\n", k)
		}
	}
}

// grows lets the grower change the file; sometimes it is killed meanwhile.
func (g *grown) grows() {
	var script bytes.Buffer
	states := []image{g.model}
	revs := []uint64{g.rev}
	row := func(m map[string]string, k, v []byte) {
		m[string(k)] = string(v)
		value := hex.EncodeToString(v)
		if len(v) == 0 {
			value = "-"
		}
		fmt.Fprintf(&script, "r %x %s\n", k, value)
	}
	for n := 1 + g.r.Intn(8); n > 0; n-- {
		m := states[len(states)-1].copy()
		if g.r.Intn(2) == 0 {
			g.compact(m["key"], &script)
		}
		if g.r.Intn(5) > 0 {
			fmt.Fprintf(&script, "b %x\n", "key")
			if m["key"] == nil {
				m["key"] = map[string]string{}
			}
			count := g.r.Intn(20)
			if g.r.Intn(6) == 0 {
				count = g.r.Intn(3000)
			}
			if g.tall && n == 1 && len(m["key"]) < tallRows {
				count = tallRows
			}
			for ; count > 0; count-- {
				row(m["key"], g.revision(), g.value())
			}
		}
		for _, i := range g.r.Perm(len(etcdBuckets))[:g.r.Intn(4)] {
			name := etcdBuckets[i]
			fmt.Fprintf(&script, "b %x\n", name)
			m[name] = map[string]string{}
			count := g.r.Intn(4)
			if g.r.Intn(4) == 0 {
				count = g.r.Intn(400)
			}
			for k := 0; k < count; k++ {
				v := make([]byte, g.r.Intn(60))
				g.r.Read(v)
				row(m[name], []byte(fmt.Sprintf("row/%06d", k*3+g.r.Intn(3))), v)
			}
		}
		script.WriteString("c\n")
		states = append(states, m)
		revs = append(revs, g.rev)
	}
	cmd := exec.Command(g.grow, g.file)
	cmd.Stdin = &script
	cmd.Stderr = os.Stderr
	out := step.Get(cmd.StdoutPipe())
	step.Must(cmd.Start())
	kill := g.growths > 0 && g.r.Intn(2) == 0
	if kill {
		timer := time.AfterFunc(time.Duration(1+g.r.Intn(20))*time.Millisecond, func() { cmd.Process.Kill() })
		defer timer.Stop()
	}
	told := 0
	for lines := bufio.NewScanner(out); lines.Scan(); told++ {
		step.Get(fmt.Sscan(lines.Text(), &g.dead, &g.pages))
	}
	err := cmd.Wait()
	if told < len(states)-1 && !kill {
		step.Failf("ended after %d of %d growths: %v", told, len(states)-1, err)
	}
	g.growths += told
	if told == len(states)-1 {
		g.model, g.rev = states[told], revs[told]
		return
	}
	// What was told is there; what was not may be.
	g.cut++
	found := step.Get(g.read())
	for i := told; i < len(states); i++ {
		if states[i].equal(found) {
			g.model, g.rev = states[i], revs[i]
			return
		}
	}
	step.Failf("killed after %d growths, and the file is none of their states", told)
}

func (g *grown) read() (image, error) {
	db, err := bolt.Open(g.file, 0o600, &bolt.Options{Timeout: time.Second, ReadOnly: true})
	if err != nil {
		return nil, err
	}
	defer db.Close()
	found := image{}
	return found, db.View(func(tx *bolt.Tx) error {
		return tx.ForEach(func(name []byte, b *bolt.Bucket) error {
			rows := map[string]string{}
			found[string(name)] = rows
			return b.ForEach(func(k, v []byte) error { rows[string(k)] = string(v); return nil })
		})
	})
}

// bbolt checks and reads the file, changes it so many times as etcd would, and checks it again.
func (g *grown) bbolt(opts *bolt.Options, changes int) {
	db := step.Get(bolt.Open(g.file, 0o600, opts))
	defer db.Close()
	step.Mustf(harness.CheckBolt(db), "the grown file")
	for ; changes > 0; changes-- {
		g.changes++
		step.Must(db.Update(g.change))
		step.Mustf(harness.CheckBolt(db), "after a change by bbolt")
	}
	step.Must(db.Close())
	if !g.model.equal(step.Get(g.read())) {
		step.Failf("the rows are not those that were written")
	}
}

// change compacts some revisions, appends others and writes small rows.
func (g *grown) change(tx *bolt.Tx) error {
	for _, name := range append([]string{"key"}, etcdBuckets[g.r.Intn(len(etcdBuckets))]) {
		b, err := tx.CreateBucketIfNotExists([]byte(name))
		if err != nil {
			return err
		}
		if g.model[name] == nil {
			g.model[name] = map[string]string{}
		}
		b.FillPercent = 0.9
		rows := g.model[name]
		keys := make([]string, 0, len(rows))
		for k := range rows {
			keys = append(keys, k)
		}
		sort.Strings(keys)
		upto := 0
		if len(keys) > 0 && g.r.Intn(2) == 0 {
			upto = g.r.Intn(len(keys))
		}
		for _, k := range keys[:upto] {
			if g.r.Intn(3) > 0 {
				delete(rows, k)
				if err := b.Delete([]byte(k)); err != nil {
					return err
				}
			}
		}
		for n := g.r.Intn(40); n > 0; n-- {
			k, v := []byte(fmt.Sprintf("row/%06d", g.r.Intn(1000))), g.value()
			if name == "key" {
				k = g.revision()
			}
			rows[string(k)] = string(v)
			if err := b.Put(k, v); err != nil {
				return err
			}
		}
	}
	return nil
}
