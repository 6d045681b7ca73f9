package filedamage

import (
	"fmt"
	"io/fs"
	"math/rand"
	"os"
	"path/filepath"
	"regexp"
	"sort"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// patient is a stopped member's directory, whole, with what it must serve, and the same directory as it
// was some time before.
type patient struct {
	name        string
	good, older string
	h           *history
	files       []string // relative, sorted
}

// randomDamage damages a directory in one random way at a time. Each time the server must serve exactly
// what was acknowledged, or end by itself with a message that names a file and says what is wrong.
func randomDamage(bin string, count int, seed int64, ready time.Duration, extra []string) {
	var patients []patient
	for i, clean := range []bool{false, true, false} {
		p := makePatient(bin, seed+int64(i), clean, i == 2, extra)
		fmt.Printf("%s: %d keys up to revision %d, %d files\n", p.name, len(p.h.want), p.h.rev, len(p.files))
		patients = append(patients, p)
	}
	const workers = 3
	var mu sync.Mutex
	var wg sync.WaitGroup
	next, failed, served, refusals := 0, 0, 0, map[string]int{}
	began := time.Now()
	for w := 0; w < workers; w++ {
		ns := harness.Cluster(harness.Opts{Bins: []string{bin}, Extra: append([]string{"--log-level", "warn"}, extra...)})
		n := ns[0]
		defer harness.StopAll(ns)
		wg.Add(1)
		go func() {
			defer wg.Done()
			for {
				mu.Lock()
				i := next
				next++
				mu.Unlock()
				if i >= count {
					return
				}
				r := rand.New(rand.NewSource(seed*1_000_003 + int64(i)))
				// The large one is slow to copy.
				p := patients[r.Intn(2)]
				if r.Intn(8) == 0 {
					p = patients[2]
				}
				what, reason, err := p.treat(n, r, ready)
				mu.Lock()
				switch {
				case err != nil:
					failed++
					fmt.Printf("FAIL case %d, %s: %s: %s\n", i, p.name, what, strings.ReplaceAll(fmt.Sprintf("%.1500s", err), "\n", "\n     "))
				case reason == "":
					served++
				default:
					refusals[reason]++
				}
				if n := served + failed + total(refusals); n%100 == 0 {
					fmt.Printf("%d of %d damages: %d served in full, %d refused with file and reason, %d failed (%v)\n",
						n, count, served, total(refusals), failed, time.Since(began).Round(time.Second))
				}
				mu.Unlock()
			}
		}()
	}
	wg.Wait()
	fmt.Printf("damage: seed %d, %d random damages: %d served in full, %d refused with file and reason, %d failed\n",
		seed, count, served, total(refusals), failed)
	var kinds []string
	for reason := range refusals {
		kinds = append(kinds, reason)
	}
	sort.Slice(kinds, func(i, j int) bool { return refusals[kinds[i]] > refusals[kinds[j]] })
	for _, k := range kinds[:min(len(kinds), 12)] {
		fmt.Printf("  %4d %s\n", refusals[k], k)
	}
	if failed > 0 {
		step.Failf("%d of %d damages", failed, count)
	}
}

func total(m map[string]int) (n int) {
	for _, c := range m {
		n += c
	}
	return n
}

// makePatient makes a directory with snapshots, a checkpoint and, if large, released segments of the log.
func makePatient(bin string, seed int64, clean, large bool, extra []string) (p patient) {
	flags := []string{"--snapshot-count", "400", "--experimental-snapshot-catchup-entries", "10", "--max-snapshots", "3", "--log-level", "warn"}
	if large {
		flags = append(flags, "--max-wals", "2")
	}
	ns := harness.Cluster(harness.Opts{Bins: []string{bin}, Extra: append(flags, extra...)})
	n := ns[0]
	defer harness.StopAll(ns)
	step.Must(harness.StartAll(ns, 30*time.Second))
	r := rand.New(rand.NewSource(seed))
	half := makeHistory(n, 700, r)
	p = patient{name: "killed", good: n.Dir + ".good", older: n.Dir + ".older"}
	time.Sleep(700 * time.Millisecond)
	n.Kill()
	copyDir(n.Dir, p.older)
	step.Must(n.Serve(30 * time.Second))
	if large {
		p.name = "large"
		n.Fill(150)
		// So that the store is small again, and with it what has to be copied.
		rev := step.Get(n.Revision())
		ctx, c := harness.Ctx(30 * time.Second)
		defer c()
		step.Get(n.KV().DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("fill/"), RangeEnd: []byte("fill0")}))
		step.Get(n.KV().Compact(ctx, &pb.CompactionRequest{Revision: rev + 1, Physical: true}))
		n.WaitReleased()
		half.rev = rev + 1
	}
	p.h = moreHistory(n, half, 500, r)
	time.Sleep(700 * time.Millisecond)
	if clean {
		p.name = "stopped"
		n.Term()
	} else {
		n.Kill()
	}
	step.Must(os.Rename(n.Dir, p.good))
	step.Must(filepath.WalkDir(filepath.Join(p.good, "member"), func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() && !strings.HasSuffix(path, "rusd.lock") {
			rel, _ := filepath.Rel(p.good, path)
			p.files = append(p.files, rel)
		}
		return err
	}))
	sort.Strings(p.files)
	return p
}

// moreHistory overwrites and deletes some keys of a history.
func moreHistory(n *harness.Node, h *history, puts int, r *rand.Rand) *history {
	ctx, c := harness.Ctx(time.Minute)
	defer c()
	for i := 0; i < puts; i++ {
		k := fmt.Sprintf("d/%05d", r.Intn(700))
		if i%9 == 0 {
			h.remove(ctx, n, k)
			continue
		}
		v := fmt.Sprintf("more %d %s", i, strings.Repeat("z", r.Intn(500)))
		h.put(ctx, n, k, v, 0)
	}
	h.hash = step.Get(n.HashAt(h.rev)).Hash
	return h
}

// pick chooses a kind of file first, so that many small ones do not hide the others.
func (p patient) pick(r *rand.Rand) string {
	kinds := []string{"member/wal/", "member/snap/", "member/snap/db", "member/fjall/"}
	for {
		kind := kinds[r.Intn(len(kinds))]
		var of []string
		for _, f := range p.files {
			if strings.HasPrefix(f, kind) {
				of = append(of, f)
			}
		}
		if len(of) > 0 {
			return of[r.Intn(len(of))]
		}
	}
}

// place is an offset within what a file holds, and that length.
func (p patient) place(r *rand.Rand, f string) (at, used int64) {
	used = max(dataEnd(filepath.Join(p.good, f)), 1)
	return r.Int63n(used), used
}

// damage changes the directory, and says what it did.
func (p patient) damage(dir string, r *rand.Rand) string {
	f := p.pick(r)
	for st, err := os.Stat(filepath.Join(p.good, f)); err == nil && st.Size() == 0; st, err = os.Stat(filepath.Join(p.good, f)) {
		f = p.pick(r) // nothing in it to be damaged
	}
	path := filepath.Join(dir, f)
	at, used := p.place(r, f)
	switch r.Intn(10) {
	case 0, 1:
		flip(path, at)
		return fmt.Sprintf("%s: a byte flipped at %d of %d", f, at, used)
	case 2:
		count := 2 + r.Intn(6)
		for i := 0; i < count; i++ {
			at, _ := p.place(r, f)
			flip(path, at)
		}
		return fmt.Sprintf("%s: %d bytes flipped", f, count)
	case 3:
		n := int64(512) << r.Intn(4)
		at &^= 511
		b := make([]byte, n)
		what := "zeroed"
		if r.Intn(2) == 0 {
			r.Read(b)
			what = "overwritten with noise"
		}
		writeAt(path, b, at)
		return fmt.Sprintf("%s: %d bytes %s at %d of %d", f, n, what, at, used)
	case 4, 5:
		step.Must(os.Truncate(path, at))
		return fmt.Sprintf("%s: cut at %d of %d", f, at, used)
	case 6:
	case 7:
		other := p.pick(r)
		for i := 0; i < 20 && other == f; i++ {
			other = p.pick(r)
		}
		if other != f {
			tmp, b := path+".swap", filepath.Join(dir, other)
			step.Must(os.Rename(path, tmp))
			step.Must(os.Rename(b, path))
			step.Must(os.Rename(tmp, b))
			return f + " and " + other + ": swapped"
		}
	case 8:
		// As a backup that was put back in part.
		if old, err := os.ReadFile(filepath.Join(p.older, f)); err == nil {
			step.Must(os.WriteFile(path, old, 0o600))
			return f + ": as it was before"
		}
	default:
		kind := filepath.Join("member", []string{"fjall", "snap", "wal"}[r.Intn(3)])
		step.Must(os.RemoveAll(filepath.Join(dir, kind)))
		if r.Intn(2) == 0 {
			return kind + ": deleted"
		}
		copyDir(filepath.Join(p.older, kind), filepath.Join(dir, kind))
		return kind + ": as it was before"
	}
	step.Must(os.Remove(path))
	return f + ": deleted"
}

// treat damages a copy of the directory and starts the server on it; the reason of a refusal.
func (p patient) treat(n *harness.Node, r *rand.Rand, ready time.Duration) (what, reason string, err error) {
	err = step.Try(func() {
		anew(n, p.good, func(dir string) { what = p.damage(dir, r) })
		defer n.End()
		if n.Serve(ready) != nil {
			reason = refusal(n)
			return
		}
		p.h.served(n, ready)
		notPanicked(n)
	})
	return what, reason, err
}

func notPanicked(n *harness.Node) {
	// The engine's library may panic on what it reads; that is caught and said.
	for _, line := range strings.Split(n.LogText(), "\n") {
		if strings.HasPrefix(line, "thread '") && strings.Contains(line, "panicked") && !strings.Contains(line, "lsm-tree") && !strings.Contains(line, "fjall") && strings.Contains(line, "src/") && !strings.Contains(line, ".cargo") {
			step.Failf("it panicked: %s", line)
		}
	}
}

// refusal wants the process to have ended by itself, and its last error to name a file.
func refusal(n *harness.Node) string {
	code, exited := n.WaitExit(10 * time.Second)
	if !exited || code <= 0 {
		step.Failf("it does not serve, and ended %v with %d (-1: a signal); its log ends:\n%s", exited, code, n.LogTail(8))
	}
	notPanicked(n)
	lines := strings.Split(strings.TrimSpace(n.LogText()), "\n")
	last := lines[len(lines)-1]
	_, reason, found := strings.Cut(last, `"error":"`)
	if !found || !strings.Contains(last, n.Dir) {
		step.Failf("it ended with %d, and its last line names no file:\n%s", code, n.LogTail(4))
	}
	// Its kind, without names and numbers.
	return fmt.Sprintf("%.130s", numbers.ReplaceAllString(strings.ReplaceAll(reason, n.Dir, ""), "#"))
}

var numbers = regexp.MustCompile(`\d+`)
