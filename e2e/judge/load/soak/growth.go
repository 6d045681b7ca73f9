package soak

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"math/rand"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

const (
	// The database file's size follows the puts between two compactions, so the rate must not vary with the disk's
	// speed. This many writers hold the default rate while a put takes less than 21 ms.
	growthWriters = 64
	// defaultValueBytes gives six rows a page throughout a run. With 512 bytes a page holds seven until the varints of
	// revision and version get longer, after 2.5 million revisions. The file then grows once, by a sixth.
	defaultValueBytes = 520
	// What the last third of a run's settled part may differ from the first, as a part of the median.
	growthDriftMax = 0.10
)

// growthLoad is what Kubernetes does to a store: the same keys are written over and over, and what is old is
// compacted away.
type growthLoad struct {
	keys, value, perSecond, members int
	// Revisions that a compaction leaves, and how often there is one; 0: the member's own, every five minutes.
	retention    int
	compactEvery time.Duration
}

// footprint is what a cluster takes of its machine.
type footprint struct {
	at                               time.Duration
	puts, failed                     int64
	dir, engine, database, log, told int64
	rss                              int64
	files, segments                  int
	written                          float64
}

// growing is one cluster under the load.
type growing struct {
	who string
	// All members, those that are looked at, and those that writers ask.
	nodes, looked, writtenTo []*harness.Node
	load                     growthLoad
	puts, failed             atomic.Int64
	seen                     []footprint
	began                    float64
}

func newGrowing(server string, nodes []*harness.Node, load growthLoad) *growing {
	g := &growing{who: filepath.Base(server), nodes: nodes, looked: nodes, writtenTo: nodes, load: load}
	for _, n := range nodes {
		g.began += n.Written()
	}
	return g
}

// diskBytes is what the file takes of the disk, which for a file with holes is not its length.
func diskBytes(entry fs.DirEntry) int64 {
	info, err := entry.Info()
	if err != nil {
		return 0
	}
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		return stat.Blocks * 512
	}
	return info.Size()
}

func (g *growing) look(at time.Duration) footprint {
	f := footprint{at: at, puts: g.puts.Load(), failed: g.failed.Load()}
	for _, n := range g.looked {
		f.rss += n.RSS()
		open, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", n.Pid()))
		f.files += len(open)
		f.written += n.Written()
		ctx, c := harness.Ctx(harness.OpTimeout)
		if status, err := n.Maint().Status(ctx, &pb.StatusRequest{}); err == nil {
			f.told += status.DbSize
		}
		c()
		filepath.WalkDir(n.Dir, func(path string, entry fs.DirEntry, err error) error {
			if err != nil || entry.IsDir() {
				return nil // removed meanwhile
			}
			bytes := diskBytes(entry)
			f.dir += bytes
			switch rest := strings.TrimPrefix(path, filepath.Join(n.Dir, "member")+"/"); {
			case strings.HasPrefix(rest, "wal/"):
				f.log += bytes
				if strings.HasSuffix(rest, ".wal") {
					f.segments++
				}
			case strings.HasPrefix(rest, "snap/db"):
				f.database += bytes
			case !strings.HasPrefix(rest, "snap/"):
				f.engine += bytes
			}
			return nil
		})
	}
	g.seen = append(g.seen, f)
	return f
}

func (g *growing) row(f footprint) string {
	mb := func(bytes int64) float64 { return float64(bytes) / 1e6 }
	return fmt.Sprintf("| %s | %s | %.0f | %.0f | %.0f | %.0f (%d) | %.0f | %.0f | %d | %.2f | %d |", f.at.Round(time.Second), g.who,
		mb(f.dir), mb(f.engine), mb(f.database), mb(f.log), f.segments, mb(f.told), mb(f.rss), f.files,
		(f.written-g.began)/1000/float64(max(f.puts, 1)), f.puts)
}

const growthHead = `| after | server | directory, MB | engine | snap/db | log (files) | told size | memory | open files | kB written per put | puts |
|---|---|---|---|---|---|---|---|---|---|---|`

func (g *growing) write(stop <-chan struct{}, wg *sync.WaitGroup) {
	interval := time.Second * growthWriters / time.Duration(g.load.perSecond)
	for w := 0; w < growthWriters; w++ {
		wg.Add(1)
		go func() {
			defer wg.Done()
			r := rand.New(rand.NewSource(int64(w)))
			node := g.writtenTo[w%len(g.writtenTo)]
			value := make([]byte, g.load.value)
			// A writer that was held up catches up, so that all servers get as many puts.
			for next := time.Now(); ; next = next.Add(interval) {
				select {
				case <-stop:
					return
				case <-time.After(time.Until(next)):
				}
				r.Read(value)
				key := fmt.Sprintf("/registry/pods/%06d", r.Intn(g.load.keys))
				ctx, c := harness.Ctx(harness.OpTimeout)
				if _, err := node.KV().Put(ctx, &pb.PutRequest{Key: []byte(key), Value: value}); err == nil {
					g.puts.Add(1)
				} else if g.failed.Add(1) < 5 {
					fmt.Printf("%s: %v\n", g.who, err)
				}
				c()
			}
		}()
	}
	if g.load.compactEvery == 0 {
		return
	}
	wg.Add(1)
	go func() {
		defer wg.Done()
		tick := time.NewTicker(g.load.compactEvery)
		defer tick.Stop()
		for {
			select {
			case <-stop:
				return
			case <-tick.C:
			}
			rev, err := g.nodes[0].Revision()
			if err != nil || rev <= int64(g.load.retention) {
				continue
			}
			ctx, c := harness.Ctx(time.Minute)
			g.nodes[0].KV().Compact(ctx, &pb.CompactionRequest{Revision: rev - int64(g.load.retention)})
			c()
		}
	}()
}

// course is what a size did in a part of the run: its median, by how much a single look leaves it at most, and by
// how much the mean of the last third is above that of the first (or below, when others took the machine). Only the
// last tells growth: the log is cut by whole files, and tables gather until the database file has their rows.
func course(seen []footprint, size func(footprint) int64) (middle int64, swing, drift float64) {
	var all []int64
	for _, f := range seen {
		all = append(all, size(f))
	}
	middle = harness.Median(all)
	of := func(by float64) float64 { return by / float64(max(middle, 1)) }
	for _, s := range all {
		swing = max(swing, math.Abs(of(float64(s-middle))))
	}
	third := (len(all) + 2) / 3
	return middle, swing, of(mean(all[len(all)-third:]) - mean(all[:third]))
}

func mean(all []int64) float64 {
	var sum float64
	for _, s := range all {
		sum += float64(s)
	}
	return sum / float64(max(len(all), 1))
}

// watchGrowth has writers write to the clusters side by side, and prints what these take.
func watchGrowth(clusters []*growing, span, every time.Duration) {
	stop := make(chan struct{})
	var wg sync.WaitGroup
	fmt.Println(growthHead)
	for _, g := range clusters {
		g.write(stop, &wg)
	}
	for began := time.Now(); time.Since(began) < span; {
		time.Sleep(every - time.Since(began)%every)
		for _, g := range clusters {
			fmt.Println(g.row(g.look(time.Since(began))))
		}
	}
	close(stop)
	wg.Wait()
}

// soakGrowth writes to one cluster of each server at a time, side by side, and prints what they take. From
// `settled` on nothing may grow, and the first server's directory may not be larger than the second's.
func soakGrowth(servers []string, load growthLoad, span, settled, every time.Duration) {
	var clusters []*growing
	for _, server := range servers {
		flags := []string{"--log-level", "error"}
		if load.compactEvery == 0 {
			flags = append(flags, "--auto-compaction-mode=revision", fmt.Sprintf("--auto-compaction-retention=%d", load.retention))
		}
		nodes := harness.Started(harness.Opts{Bins: harness.Copies(load.members, server), Extra: flags})
		clusters = append(clusters, newGrowing(server, nodes, load))
	}
	watchGrowth(clusters, span, every)
	var errs []error
	var largest []int64
	for _, g := range clusters {
		most, err := g.verdict(settled)
		largest = append(largest, most)
		if g == clusters[0] {
			errs = append(errs, err) // the other is only there to be compared with
		}
	}
	if len(largest) > 1 && largest[0] > largest[1] {
		errs = append(errs, fmt.Errorf("the directory takes up to %d MB, the other's %d MB", largest[0]/1_000_000, largest[1]/1_000_000))
	}
	step.Must(errors.Join(errs...))
}

// verdict is an error if something still grew after `settled`; also the most that the directory took since.
func (g *growing) verdict(settled time.Duration) (int64, error) {
	var late []footprint
	var most int64
	for _, f := range g.seen {
		if f.at >= settled {
			late = append(late, f)
			most = max(most, f.dir)
		}
	}
	if len(late) == 0 {
		return 0, errors.New("the run ended before it had settled")
	}
	var errs []error
	for _, part := range []struct {
		name string
		size func(footprint) int64
	}{
		{"directory", func(f footprint) int64 { return f.dir }},
		{"memory", func(f footprint) int64 { return f.rss }},
		{"open files", func(f footprint) int64 { return int64(f.files) }},
	} {
		middle, swing, drift := course(late, part.size)
		fmt.Printf("%s: %s %d after %v; looks up to %.0f %% from it, the last third %+.0f %% from the first\n",
			g.who, part.name, middle, settled, swing*100, drift*100)
		if drift > growthDriftMax {
			errs = append(errs, fmt.Errorf("%s: %s grows by %.0f %%", g.who, part.name, drift*100))
		}
	}
	if failed := g.failed.Load(); failed > 0 {
		errs = append(errs, fmt.Errorf("%s: %d puts failed", g.who, failed))
	}
	for _, n := range g.nodes {
		// Nothing but errors is logged.
		if log, err := os.ReadFile(n.Log); err != nil || len(log) > 0 {
			line, _, _ := strings.Cut(string(log), "\n")
			errs = append(errs, fmt.Errorf("%s: its log has %d bytes, and begins: %s (%v)", n.Name, len(log), line, err))
		}
	}
	return most, errors.Join(errs...)
}
