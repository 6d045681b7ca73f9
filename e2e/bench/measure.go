package main

import (
	"fmt"
	"math/rand"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// A sample is what one run of one row gave.
type sample struct {
	Row      string  `json:"row"`
	Of       string  `json:"of,omitempty"` // the row that a further line belongs to
	Server   string  `json:"server"`
	Round    int     `json:"round"`
	Rate     float64 `json:"requests_per_second,omitempty"`
	P50      float64 `json:"p50_ms,omitempty"`
	P99      float64 `json:"p99_ms,omitempty"`
	CPU      float64 `json:"cpu_seconds_per_1000,omitempty"`
	RSS      float64 `json:"peak_rss_mib,omitempty"`
	Written  float64 `json:"mib_written_per_1000,omitempty"`
	Log      float64 `json:"of_it_log,omitempty"`
	Database float64 `json:"of_it_database_file,omitempty"`
	Disk     float64 `json:"mib_on_disk,omitempty"`
	Switches float64 `json:"context_switches_per_request,omitempty"`
	// Anonymous is the memory that the kernel cannot reclaim, and Group that of control groups, with the page cache.
	Anonymous float64 `json:"last_anonymous_mib,omitempty"`
	Group     float64 `json:"control_group_mib,omitempty"`
	Longest   float64 `json:"longest_ms,omitempty"`
	// Device is from the block device's counter, and Written from /proc/PID/io.
	Device float64 `json:"mib_written_to_device_per_1000,omitempty"`
	// Objects is the size of a store that depends on the machine.
	Objects int `json:"objects,omitempty"`
	// Took are milliseconds, where a run has too few of them for a quantile: those of all rounds go together.
	Took []float64 `json:"took_ms,omitempty"`

	requests int      // that CPU and writes are spread over
	more     []sample // further lines of the table
	wrong    string   // what rusd must not do
}

// limit notes what is more than so many times as much as something else.
func (s *sample) limit(what string, ratio, most float64) {
	if ratio > most {
		s.wrong = fmt.Sprintf(what, ratio)
	}
}

func milliseconds(since time.Time) float64 { return time.Since(since).Seconds() * 1000 }

// timed is the sample of requests of so many milliseconds each.
func timed(took []float64, elapsed time.Duration) sample {
	return sample{Rate: float64(len(took)) / elapsed.Seconds(), P50: quantile(took, 0.5), P99: quantile(took, 0.99), requests: len(took)}
}

// String has what was measured.
func (s sample) String() string {
	var all []string
	for _, of := range []struct {
		format string
		value  float64
	}{
		{"%.0f/s", s.Rate}, {"p50 %.2f ms", s.P50}, {"p99 %.2f ms", s.P99}, {"%.0f MiB", s.RSS}, {"%.3g CPU s/1000", s.CPU},
		{"%.3g MiB written/1000", s.Written}, {"%.3g MiB to the device/1000", s.Device}, {"%.3g switches each", s.Switches},
		{"%.0f MiB anonymous", s.Anonymous}, {"%.0f MiB in the group", s.Group}, {"longest %.0f ms", s.Longest},
		{"%.0f MiB on disk", s.Disk}, {"%.0f", float64(s.Objects)}, {"median %.0f ms", quantile(s.Took, 0.5)},
	} {
		if of.value > 0 {
			all = append(all, fmt.Sprintf(of.format, of.value))
		}
	}
	return strings.Join(all, "  ")
}

// measure has a new cluster for the row.
func measure(r row, s server, tools string) (got sample, err error) {
	var c *cluster
	err = step.Try(func() {
		if r.serverless != nil {
			got = r.serverless(r)
			return
		}
		s.env = slices.Concat(s.env, r.env)
		if r.as != "" {
			s.env = append(slices.Clone(s.env), "RUSD_ETCD_VERSION="+r.as)
		}
		c = start(s, tools, r)
		defer c.releaseDelays()
		defer func() { harness.Discard(c.nodes) }()
		c.parts = r.asked
		if r.preload > 0 {
			if r.key == nil {
				r.key = keyName
			}
			if r.size == 0 {
				r.size = 1024
			}
			key := r.key
			if r.shuffled {
				order := rand.Perm(r.preload)
				key = func(i int) string { return r.key(order[i]) }
			}
			c.load(r.preload, key, r.size)
			harness.WaitForIdleDisk(c.nodes)
		}
		if r.own != nil {
			got = r.own(c, r)
		} else {
			got = c.tool(r)
		}
	})
	return got, c.explained(err)
}

// explained adds to an error how the members ended, and what they printed.
func (c *cluster) explained(err error) error {
	if err != nil && c != nil {
		for _, n := range c.nodes {
			err = fmt.Errorf("%w\n%s: %s", err, n.Name, n.LogTail(12))
		}
	}
	return err
}

// tool measures with etcd's.
func (c *cluster) tool(r row) sample {
	total := "--total"
	if r.args[0] == "watch" {
		total = "--put-total"
	}
	args := append(slices.Clone(r.args), fmt.Sprintf("%s=%d", total, r.total), fmt.Sprintf("--clients=%d", r.clients),
		fmt.Sprintf("--conns=%d", min(r.clients, 100)), "--precise")
	if r.beside != nil {
		other := c.benchmark(r.beside)
		step.Must(other.Start())
		defer func() {
			other.Process.Kill()
			other.Wait()
		}()
		time.Sleep(time.Second) // its first requests
	}
	return c.measured(func() sample {
		var before int64
		if r.beside != nil {
			before = c.revision()
		}
		out, err := c.benchmark(args).CombinedOutput()
		s, ok := parseTool(string(out))
		if err != nil || !ok {
			step.Failf("benchmark: %v: %s", err, out[max(len(out)-2000, 0):])
		}
		s.requests = r.total * max(r.events, 1)
		if r.beside != nil {
			// A server that is slower also does less of what goes on meanwhile, whatever rate is asked for.
			s.requests += int(c.revision() - before)
		}
		if r.rate {
			s.P50, s.P99 = 0, 0
		}
		return s
	})
}

func (c *cluster) benchmark(args []string) *exec.Cmd {
	return exec.Command(filepath.Join(c.tools, "benchmark"), append(slices.Clone(args), "--endpoints="+c.endpoints())...)
}

var (
	rateLine = regexp.MustCompile(`Requests/sec:\s+([0-9.e+-]+)`)
	pctLine  = regexp.MustCompile(`(?m)^\s*(50|99)% in ([0-9.e+-]+) secs`)
)

// parseTool reads what the tool says; false: not as expected, or some requests failed.
func parseTool(out string) (s sample, ok bool) {
	rates := rateLine.FindAllStringSubmatch(out, -1)
	pcts := pctLine.FindAllStringSubmatch(out, -1)
	if strings.Contains(out, "Error distribution") || len(rates) == 0 || len(pcts) != 2*len(rates) {
		return s, false
	}
	// Where there are several summaries, the last one is of what is measured.
	number := func(text string) float64 { n, _ := strconv.ParseFloat(text, 64); return n }
	pcts = pcts[len(pcts)-2:]
	return sample{Rate: number(rates[len(rates)-1][1]), P50: number(pcts[0][2]) * 1000, P99: number(pcts[1][2]) * 1000}, true
}
