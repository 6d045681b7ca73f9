package filedamage

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io/fs"
	"math/rand"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sort"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "damage",
	Help:     "stop, damage the files, restart: repaired, refused with a reason, or rebuilt - never served short",
	Programs: []harness.Program{harness.Server},
	Run:      run,
}

// history is what a damaged server must still serve: all of it.
type history struct {
	want map[string]harness.Ack
	rev  int64
	hash uint32
}

func run(f *harness.Flags) {
	store := f.String("store", "fjall", "directory below member/ that holds the rebuildable store")
	cases := f.Cases()
	puts := f.Int("puts", 3000, "acknowledged writes before the damage")
	perFile := f.Int("flips", 3, "places flipped in each file of the store")
	seed := f.Int64("seed", 1, "of places and bytes")
	ready := f.Duration("ready", 30*time.Second, "longest time to readiness")
	extra := f.String("flags", "", "further flags of the server, by space (small store buffers make more files)")
	random := f.Int("random", 0, "so many random damages to every kind of file, instead of the cases")
	f.Parse()
	if *random > 0 {
		randomDamage(f.Rusd, *random, *seed, *ready, strings.Fields(*extra))
		return
	}
	ns := harness.Cluster(harness.Opts{Bins: []string{f.Rusd}, Extra: append([]string{"--log-level", "warn"}, strings.Fields(*extra)...)})
	n := ns[0]
	defer harness.StopAll(ns)
	step.Must(harness.StartAll(ns, *ready))
	r := rand.New(rand.NewSource(*seed))
	h := makeHistory(n, *puts, r)
	time.Sleep(500 * time.Millisecond) // the store commits behind the log
	n.Kill()
	good := n.Dir + ".good"
	copyDir(n.Dir, good)
	wals, err := filepath.Glob(filepath.Join(good, "member", "wal", "*.wal"))
	if err != nil || len(wals) == 0 {
		step.Failf("no WAL segment in %s/member/wal", good)
	}
	sort.Strings(wals)
	last := filepath.Base(wals[len(wals)-1])
	records, tail := scanWAL(wals[len(wals)-1])
	fmt.Printf("%d keys up to revision %d, WAL segment %s with %d records ending at %d\n", len(h.want), h.rev, last, len(records), tail)

	wal := func(dir string) string { return filepath.Join(dir, "member", "wal", last) }
	damaged := func(name string, damage func(dir string), then func()) {
		cases.Run(name, func() {
			anew(n, good, damage)
			defer n.End()
			then()
		})
	}
	// It must serve everything, or end and name this segment and an offset.
	served := func(name string, damage func(dir string)) {
		damaged(name, damage, func() {
			step.Must(n.Serve(*ready))
			h.served(n, *ready)
		})
	}
	fatal := func(name string, damage func(dir string)) { damaged(name, damage, func() { refused(n, last, *ready) }) }
	// 1. A tail of something that was never acknowledged is cut off.
	// The frame of a record in the middle, as a crash leaves it: its beginning only.
	model := records[len(records)/2]
	frame := make([]byte, model.n+8)
	segment := step.Get(os.Open(wals[len(wals)-1]))
	defer segment.Close()
	step.Get(segment.ReadAt(frame, model.off))
	half := frame[8 : len(frame)/2]
	partial := frame[:len(frame)/2]
	cut := func(path string, size int64) { step.Must(os.Truncate(path, size)) }
	served("none (the control)", func(string) {})
	served("WAL tail: a record announced, half written, then the end of the file", func(d string) {
		cut(wal(d), tail)
		writeAt(wal(d), partial, tail)
	})
	served("WAL tail: a torn record with a sector of zeros", func(d string) {
		// The first bytes of a record that reaches over a sector boundary; the
		// rest of it never reached the disk.
		n := sectorBytes - tail%sectorBytes
		if n < 8 || n >= int64(len(frame)) {
			n = 8
		}
		writeAt(wal(d), frame[:n], tail)
	})
	served("WAL tail: half a length", func(d string) {
		cut(wal(d), tail)
		writeAt(wal(d), []byte{7, 0, 0}, tail)
	})
	served("WAL tail: the preallocated zeros cut away", func(d string) { cut(wal(d), tail) })
	served("WAL: a half-made next segment (.tmp)", func(d string) {
		step.Must(os.WriteFile(filepath.Join(d, "member", "wal", "1.tmp"), half, 0o600))
	})
	// 2. A flipped byte with good records behind it is fatal.
	for i, part := range []float64{0.2, 0.5, 0.8} {
		rec := records[int(float64(len(records))*part)]
		fatal(fmt.Sprintf("WAL middle %d: a byte flipped in the record at %d", i+1, rec.off), func(d string) { flip(wal(d), rec.off+8+rec.n/2) })
	}
	rec := records[len(records)/3]
	fatal(fmt.Sprintf("WAL middle: the length at %d flipped", rec.off), func(d string) { flip(wal(d), rec.off) })
	later := records[len(records)/3:]
	zero := func(dir string, r record) { writeAt(wal(dir), make([]byte, 8+r.n), r.off) }
	inside := later[slices.IndexFunc(later, func(r record) bool { return !r.reachesSectorEnd() })]
	fatal(fmt.Sprintf("WAL middle: the record at %d zeroed", inside.off), func(d string) { zero(d, inside) })
	// A torn write also leaves zeros up to the end of a sector. Only the sync watermark tells the two apart, and a copied
	// one is ignored, so the member runs on the copy first.
	across := later[slices.IndexFunc(later, record.reachesSectorEnd)]
	fatal(fmt.Sprintf("WAL middle: the record at %d zeroed, to the end of its sector", across.off), func(d string) {
		step.Must(n.Serve(*ready))
		n.Kill()
		zero(d, across)
	})
	// 3. Any damage to the store is noticed, and it is rebuilt from the log.
	sdir := filepath.Join("member", *store)
	var files []string
	filepath.WalkDir(filepath.Join(good, sdir), func(p string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			rel, _ := filepath.Rel(good, p)
			files = append(files, rel)
		}
		return nil
	})
	if len(files) == 0 {
		fmt.Printf("no files in %s: its cases are left out\n", sdir)
	} else {
		gone := func(d string) { step.Must(os.RemoveAll(filepath.Join(d, sdir))) }
		served("store: directory deleted", gone)
		served("store: directory emptied", func(d string) {
			gone(d)
			step.Must(os.Mkdir(filepath.Join(d, sdir), 0o700))
		})
		served("store: a file where the directory was", func(d string) {
			gone(d)
			step.Must(os.WriteFile(filepath.Join(d, sdir), half, 0o600))
		})
		served("store: every file cut to half", func(d string) {
			for _, f := range files {
				cut(filepath.Join(d, f), step.Get(os.Stat(filepath.Join(d, f))).Size()/2)
			}
		})
	}
	for _, f := range files {
		size := step.Get(os.Stat(filepath.Join(good, f))).Size()
		name, _ := filepath.Rel(sdir, f)
		served("store: "+name+" deleted", func(d string) { step.Must(os.Remove(filepath.Join(d, f))) })
		if size == 0 {
			continue
		}
		for _, to := range []int64{0, size / 2, size - 1} {
			served(fmt.Sprintf("store: %s cut from %d to %d", name, size, to), func(d string) { cut(filepath.Join(d, f), to) })
		}
		used := dataEnd(filepath.Join(good, f))
		for i := 0; i < *perFile; i++ {
			off := r.Int63n(max(used, 1))
			served(fmt.Sprintf("store: %s flipped at %d of %d", name, off, used), func(d string) { flip(filepath.Join(d, f), off) })
		}
		if used > 8192 {
			hole := used / 2 &^ 4095
			served(fmt.Sprintf("store: %s with 4 KiB of zeros at %d", name, hole), func(d string) { writeAt(filepath.Join(d, f), make([]byte, 4096), hole) })
		}
	}
	cases.Run("disk: full, WAL and store", func() { fullDisk(f.Rusd, false, false, *ready) })
	cases.Run("disk: full, with few writes", func() { fullDiskWithFewWrites(f.Rusd, *ready) })
	cases.Run("disk: full, by others", func() { fullDisk(f.Rusd, false, true, *ready) })
	cases.Run("disk: full, the store's only", func() { fullDisk(f.Rusd, true, false, *ready) })
	cases.End()
}

// anew gives a stopped server a copy of a directory, damaged.
func anew(n *harness.Node, good string, damage func(dir string)) {
	step.Must(os.RemoveAll(n.Dir))
	copyDir(good, n.Dir)
	step.During("the damage", func() { damage(n.Dir) })
	os.Remove(n.Log)
}

// served wants a server to have all of it, and once more from what a repair left behind.
func (h *history) served(n *harness.Node, ready time.Duration) {
	h.check(n)
	step.Must(n.Healthy(3 * time.Second))
	n.Kill()
	step.During("second start", func() {
		step.Must(n.Serve(ready))
		h.check(n)
	})
}

// put writes a key, and notes it.
func (h *history) put(ctx context.Context, n *harness.Node, k, v string, lease int64) {
	p := step.Get(n.KV().Put(ctx, &pb.PutRequest{Key: []byte(k), Value: []byte(v), Lease: lease}))
	h.rev = p.Header.Revision
	h.want[k] = harness.Ack{Key: k, Val: v, Rev: h.rev}
}

// remove deletes a key, and notes it.
func (h *history) remove(ctx context.Context, n *harness.Node, k string) {
	d := step.Get(n.KV().DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte(k)}))
	delete(h.want, k)
	h.rev = d.Header.Revision
}

// makeHistory writes overwrites, deletes, leases and a compaction too, so that
// a rebuilt store has more to get right than a set of puts.
func makeHistory(n *harness.Node, puts int, r *rand.Rand) *history {
	h := &history{want: map[string]harness.Ack{}}
	ctx, c := harness.Ctx(5 * time.Minute)
	defer c()
	step.Get(pb.NewLeaseClient(n.Conn()).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: 7, TTL: 100_000}))
	for i := 0; i < puts; i++ {
		k := fmt.Sprintf("d/%05d", r.Intn(puts))
		if i%17 == 0 {
			h.remove(ctx, n, k)
			continue
		}
		v := fmt.Sprintf("%d-%s", i, strings.Repeat("y", r.Intn(300)))
		var lease int64
		if i%11 == 0 {
			lease = 7
		}
		h.put(ctx, n, k, v, lease)
		if i == puts/2 {
			step.Get(n.KV().Compact(ctx, &pb.CompactionRequest{Revision: h.rev - int64(puts/4), Physical: true}))
		}
	}
	h.hash = step.Get(n.HashAt(h.rev)).Hash
	return h
}

func (h *history) check(n *harness.Node) {
	r := step.Get(harness.Ask[*pb.RangeResponse](n, &pb.RangeRequest{Key: []byte("d/"), RangeEnd: []byte("d0")}))
	if r.Header.Revision < h.rev {
		step.Failf("revision went back from %d to %d", h.rev, r.Header.Revision)
	}
	if len(r.Kvs) != len(h.want) {
		step.Failf("%d keys, %d acknowledged", len(r.Kvs), len(h.want))
	}
	leased := 0
	for _, kv := range r.Kvs {
		a, ok := h.want[string(kv.Key)]
		if !ok || a.Val != string(kv.Value) || a.Rev != kv.ModRevision {
			step.Failf("%s: acknowledged %.40q at %d, found %.40q at %d", kv.Key, a.Val, a.Rev, kv.Value, kv.ModRevision)
		}
		if kv.Lease == 7 {
			leased++
		}
	}
	t := step.Get(harness.Ask[*pb.LeaseTimeToLiveResponse](n, &pb.LeaseTimeToLiveRequest{ID: 7, Keys: true}))
	if t.GrantedTTL != 100_000 || len(t.Keys) != leased {
		step.Failf("the lease: TTL %d granted, %d keys, %d of the keys carry it", t.GrantedTTL, len(t.Keys), leased)
	}
	if hash := step.Get(n.HashAt(h.rev)).Hash; hash != h.hash {
		step.Failf("HashKV(%d) was %08x and is %08x", h.rev, h.hash, hash)
	}
}

var offsetWord = regexp.MustCompile(`(?i)offset\D{0,12}\d+`)

// refused wants the process to end by itself, not by a signal, with a message
// that names the file and an offset.
func refused(n *harness.Node, file string, d time.Duration) {
	step.Must(n.Start())
	code, exited := 0, false
	for end := time.Now().Add(d); !exited && time.Now().Before(end); {
		if code, exited = n.WaitExit(200 * time.Millisecond); exited {
			break
		}
		ctx, c := harness.Ctx(200 * time.Millisecond)
		_, err := n.KV().Range(ctx, &pb.RangeRequest{Key: []byte("d/")})
		c()
		if err == nil {
			break
		}
	}
	if !exited {
		step.Failf("it runs although a record in the middle of the WAL is damaged")
	}
	if code <= 0 {
		step.Failf("it ended with %d (-1: a signal); its log ends:\n%s", code, n.LogTail(8))
	}
	for _, l := range strings.Split(n.LogText(), "\n") {
		if strings.Contains(l, file) && offsetWord.MatchString(l) {
			return
		}
	}
	step.Failf("it ended with %d, but no line of its log names %s and an offset; the log ends:\n%s", code, file, n.LogTail(8))
}

type record struct{ off, n int64 }

const sectorBytes = 512

// reachesSectorEnd reports whether no other record follows in the sector in which this one begins.
func (r record) reachesSectorEnd() bool { return r.off%sectorBytes+8+r.n >= sectorBytes }

// scanWAL finds the records of a segment: each is a little-endian length (its
// low 56 bits; the top byte, when its high bit is set, counts the padding) and
// that many bytes. A length of zero ends it.
func scanWAL(path string) (recs []record, end int64) {
	f := step.Get(os.Open(path))
	defer f.Close()
	st := step.Get(f.Stat())
	var b [8]byte
	for end+8 <= st.Size() {
		step.Get(f.ReadAt(b[:], end))
		v := binary.LittleEndian.Uint64(b[:])
		if v == 0 {
			break
		}
		n := int64(v & (1<<56 - 1))
		if v>>63 != 0 {
			n += int64(v >> 56 & 7)
		}
		if end+8+n > st.Size() {
			break // torn by the kill
		}
		recs = append(recs, record{end, n})
		end += 8 + n
	}
	if len(recs) < 20 {
		step.Failf("%s: only %d records found", path, len(recs))
	}
	return recs, end
}

// dataEnd is the offset behind the last byte that is not zero.
func dataEnd(path string) int64 {
	b, err := os.ReadFile(path)
	if err != nil {
		return 0
	}
	for len(b) > 0 && b[len(b)-1] == 0 {
		b = b[:len(b)-1]
	}
	return int64(len(b))
}

func writeAt(path string, b []byte, off int64) {
	f := step.Get(os.OpenFile(path, os.O_RDWR, 0))
	defer f.Close()
	step.Get(f.WriteAt(b, off))
}

func flip(path string, off int64) {
	f := step.Get(os.OpenFile(path, os.O_RDWR, 0))
	defer f.Close()
	var b [1]byte
	step.Get(f.ReadAt(b[:], off))
	b[0] ^= 0x41
	step.Get(f.WriteAt(b[:], off))
}

// copyDir copies files sparsely, so that preallocated segments stay cheap.
func copyDir(from, to string) {
	step.Must(filepath.WalkDir(from, func(p string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(from, p)
		if err != nil {
			return err
		}
		dst := filepath.Join(to, rel)
		if e.IsDir() {
			return os.MkdirAll(dst, 0o700)
		}
		if !e.Type().IsRegular() {
			return nil
		}
		out, err := os.OpenFile(dst, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
		if err != nil {
			return err
		}
		defer out.Close()
		data, err := os.ReadFile(p)
		if err != nil {
			return err
		}
		zero := make([]byte, 1<<16)
		for at := 0; at < len(data); at += len(zero) {
			part := data[at:min(at+len(zero), len(data))]
			if bytes.Equal(part, zero[:len(part)]) {
				continue
			}
			if _, err := out.WriteAt(part, int64(at)); err != nil {
				return err
			}
		}
		return out.Truncate(int64(len(data)))
	}))
}
