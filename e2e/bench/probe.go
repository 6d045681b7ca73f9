package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand"
	"os"
	"os/exec"
	"strconv"
	"sync"
	"time"

	"github.com/gogo/protobuf/proto"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

const (
	probeVerb = "probe"
	// A request is given up when etcd gives up a put. One that is refused counts as much.
	probePatience = 7 * time.Second
	pageKeys      = 500
	// The kind of probe that asks no server: what kernel and disk alone make of a put.
	bareSyncs = "syncs of a file"
)

// A probe is requests of a kind, so many a second, whose latency is a line of the table.
type probe struct {
	kind string
	pace int
}

var probeKinds = map[string]func() proto.Message{
	"puts": func() proto.Message {
		return &pb.PutRequest{Key: fmt.Appendf(nil, "w%08d", rand.Intn(100_000)), Value: make([]byte, 256)}
	},
	"reads": func() proto.Message { return &pb.RangeRequest{Key: []byte(keyName(7))} },
	"pages": func() proto.Message {
		return &pb.RangeRequest{Key: []byte(podsPrefix), RangeEnd: harness.PrefixEnd([]byte(podsPrefix)), Limit: pageKeys}
	},
}

func (c *cluster) puts(pace int, when string, meanwhile func()) sample {
	return c.probe(probe{"puts", pace}, when, meanwhile)
}

// probe sends one while something is done. The sender is this program once more; in this process the requests would
// wait until large answers are decoded.
func (c *cluster) probe(p probe, when string, meanwhile func()) (s sample) {
	c.forgetPeak()
	sender := exec.Command(step.Get(os.Executable()), probeVerb, c.nodes[0].Addr, p.kind, fmt.Sprint(p.pace))
	sender.Stderr = os.Stderr
	out := json.NewDecoder(step.Get(sender.StdoutPipe()))
	in := step.Get(sender.StdinPipe())
	step.Must(harness.StartOnAllCores(sender))
	var took []float64
	step.Mustf(out.Decode(&took), "the sender's start")
	failed := step.Try(meanwhile)
	in.Close()
	step.Must(errors.Join(failed, out.Decode(&took), sender.Wait()))
	return sample{Row: fmt.Sprintf("– %s at %d/s %s", p.kind, p.pace, when), P50: quantile(took, 0.5), P99: quantile(took, 0.99),
		Longest: quantile(took, 1), RSS: c.peak()}
}

// sendProbes goes on until the standard input ends, and prints the milliseconds of each request. Each is sent when its
// time has come, whatever the server still owes.
func sendProbes(addr, kind, pace string) {
	conn := harness.Dial(addr, nil)
	defer conn.Close()
	send := func() error {
		ctx, cancel := harness.Ctx(probePatience)
		defer cancel()
		_, err := harness.Call(ctx, conn, probeKinds[kind]())
		return err
	}
	if kind == bareSyncs {
		send = syncer()
	}
	ended := make(chan struct{})
	go func() {
		io.Copy(io.Discard, os.Stdin)
		close(ended)
	}()
	send() // for the connection
	took := []float64{}
	fmt.Println("[]") // it is ready
	failed, failure := 0, error(nil)
	var mutex sync.Mutex
	var wg sync.WaitGroup
	ticker := time.NewTicker(time.Second / time.Duration(step.Get(strconv.Atoi(pace))))
	defer ticker.Stop()
	for {
		select {
		case <-ended:
			wg.Wait()
			if failed > 0 {
				fmt.Fprintf(os.Stderr, "%d of %d %s were not done: %v\n", failed, len(took), kind, failure)
			}
			step.Must(json.NewEncoder(os.Stdout).Encode(took))
			return
		case <-ticker.C:
		}
		wg.Add(1)
		go func() {
			defer wg.Done()
			begin := time.Now()
			err := send()
			ms := milliseconds(begin)
			mutex.Lock()
			defer mutex.Unlock()
			if err != nil {
				failed, failure, ms = failed+1, err, float64(probePatience.Milliseconds())
			}
			took = append(took, ms)
		}()
	}
}
