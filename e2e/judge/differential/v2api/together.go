package v2api

import (
	"fmt"
	"io"
	"math/rand"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// togetherOps are requests with and without each leader: in all fewer than the events that members keep.
const togetherOps = 150

// index is where an event stands.
var index = regexp.MustCompile(`"node":\{[^{}]*"modifiedIndex":(\d+)`)

// local is what of an event depends on when a member applied it.
var local = regexp.MustCompile(`,"ttl":-?\d+`)

// together has members of both kinds in one cluster, writes by all of them, lets keys run out under each leader, and
// compares the trees and the histories that they end with.
func together(f *harness.Flags, seed int64) {
	nodes := harness.Started(harness.Opts{Bins: []string{f.Rusd, f.Etcd, f.Rusd}, Extra: []string{"--enable-v2",
		"--snapshot-count", "100", "--experimental-snapshot-catchup-entries", "20"}})
	defer harness.Discard(nodes)
	r := rand.New(rand.NewSource(seed))
	for leader := range nodes {
		for i := 0; i < togetherOps; i++ {
			operate(r, nodes[r.Intn(len(nodes))])
		}
		// Those with a time to live end now, by the leader's clock.
		time.Sleep(2500 * time.Millisecond)
		step.During(fmt.Sprintf("seed %d, after %d leaders", seed, leader+1), func() { same(nodes) })
		handOver(r, nodes)
	}
	step.During(fmt.Sprintf("seed %d, at the end", seed), func() { same(nodes) })
	fmt.Printf("three members, %d requests under each leader: trees and histories are the same\n", togetherOps)
}

// operate sends a random request; what it is answered does not matter here.
func operate(r *rand.Rand, n *harness.Node) {
	form := url.Values{"value": {fmt.Sprint(r.Intn(3))}}
	path := strings.Repeat(fmt.Sprintf("/%d", r.Intn(3)), 1+r.Intn(2))
	method := []string{"PUT", "PUT", "PUT", "POST", "DELETE"}[r.Intn(5)]
	for _, option := range []string{"ttl=1", "ttl=2", "ttl=1000", "dir=true", "prevExist=true", "prevExist=false", "prevValue=1", "recursive=true"} {
		if r.Intn(8) == 0 {
			name, value, _ := strings.Cut(option, "=")
			form.Set(name, value)
		}
	}
	if form.Get("dir") == "true" {
		form.Del("value")
	}
	request, _ := http.NewRequest(method, "http://"+n.Addr+"/v2/keys"+path, strings.NewReader(form.Encode()))
	if method == "DELETE" {
		request, _ = http.NewRequest(method, "http://"+n.Addr+"/v2/keys"+path+"?"+form.Encode(), nil)
	}
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if answer, err := (&http.Client{Timeout: 10 * time.Second}).Do(request); err == nil {
		io.Copy(io.Discard, answer.Body)
		answer.Body.Close()
	}
}

// same waits until all members have the same tree and the same history, or says what differs.
func same(nodes []*harness.Node) {
	step.Must(harness.Eventually(5*time.Second, func() error {
		for _, what := range []func(*harness.Node) string{tree, history} {
			first := what(nodes[0])
			for _, n := range nodes[1:] {
				if other := what(n); other != first || len(other) < 100 {
					return fmt.Errorf("%s has\n%s\nand %s has\n%s", nodes[0].Name, first, n.Name, other)
				}
			}
		}
		return nil
	}))
}

func tree(n *harness.Node) string {
	return local.ReplaceAllString(n.Page("/v2/keys/?recursive=true&sorted=true"), "")
}

// history is every event of a member that is not hidden, found as a client that was away finds them.
func history(n *harness.Node) string {
	var all strings.Builder
	for next, last := 5, lastIndex(n); next <= last; {
		event := n.Page(fmt.Sprintf("/v2/keys/?wait=true&recursive=true&waitIndex=%d", next))
		at := index.FindStringSubmatch(event)
		if at == nil {
			break
		}
		all.WriteString(local.ReplaceAllString(event, ""))
		fmt.Sscan(at[1], &next)
		next++
	}
	return all.String()
}

// lastIndex is that of the newest key, beyond which a client would wait.
func lastIndex(n *harness.Node) (last int) {
	for _, at := range regexp.MustCompile(`"modifiedIndex":(\d+)`).FindAllStringSubmatch(tree(n), -1) {
		var i int
		fmt.Sscan(at[1], &i)
		last = max(last, i)
	}
	return last
}

// handOver makes another member the leader, and brings back the one before when it needs a snapshot.
func handOver(r *rand.Rand, nodes []*harness.Node) {
	leader := step.Get(harness.FindLeader(nodes))
	leader.Kill()
	var rest []*harness.Node
	for _, n := range nodes {
		if n != leader {
			rest = append(rest, n)
		}
	}
	step.Get(harness.FindLeader(rest))
	for i := 0; i < togetherOps; i++ {
		operate(r, rest[r.Intn(len(rest))])
	}
	step.Must(harness.StartAll([]*harness.Node{leader}, answerLimit*10))
}
