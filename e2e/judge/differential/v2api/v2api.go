// Package v2api sends one list of requests for the v2 API to an etcd and to the server under judgement.
package v2api

import (
	_ "embed"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"time"

	"rusd/e2e/harness"
)

var Command = harness.Command{
	Name:     "v2",
	Help:     "tables of HTTP requests to the v2 APIs of two servers; statuses, headers and bodies compared",
	Programs: []harness.Program{harness.Rusd, harness.Etcd},
	Run:      run,
}

//go:embed keys.txt
var keysTable string

//go:embed users.txt
var usersTable string

//go:embed certificates.txt
var certificatesTable string

// answerLimit is how long an answer may take. One that has not ended then is shown as open.
const answerLimit = 3 * time.Second

// watchBegin is how long a watch has to reach the server before the next request.
const watchBegin = 150 * time.Millisecond

// own are the parts of answers that say something of the machine or the moment.
var own = []struct {
	found *regexp.Regexp
	shown string
}{
	{regexp.MustCompile(`"(expiration|startTime|uptime)":"[^"]*"`), `"$1":…`},
	{regexp.MustCompile(`,"(recv|send)(Pkg|Bandwidth)Rate":[^,}]*`), ``},
	{regexp.MustCompile(`"id":"[0-9a-f]+","name":""`), `"id":…,"name":""`},
	// etcd looks for members and version in the tree when it starts.
	{regexp.MustCompile(`"getsFail":\d+`), `"getsFail":…`},
}

// ttl is how long a node has left, which time may have made a second less.
var ttl = regexp.MustCompile(`"ttl":\d\d+`)

func rounded(text string) string {
	var n int
	fmt.Sscanf(text, `"ttl":%d`, &n)
	return fmt.Sprintf(`"ttl":%d`, (n+5)/10*10)
}

// side is a server and the watches that wait for it.
type side struct {
	node    *harness.Node
	watches map[string]chan string
}

// ask sends a request and shows its answer. GET&NAME leaves a watch waiting, and JOIN /NAME shows what came of it;
// SLEEP /700ms waits.
func (s *side) ask(r harness.WebRequest) (string, error) {
	method, name, waits := strings.Cut(r.Method, "&")
	switch {
	case waits:
		answer := make(chan string, 1)
		s.watches[name] = answer
		r.Method = method
		go func() {
			text, err := s.answer(r)
			if err != nil {
				text = "no answer: " + err.Error()
			}
			answer <- text
		}()
		time.Sleep(watchBegin)
		return "", nil
	case method == "JOIN":
		return <-s.watches[r.Path[1:]], nil
	case method == "SLEEP":
		d, err := time.ParseDuration(r.Path[1:])
		time.Sleep(d)
		return "", err
	}
	return s.answer(r)
}

func (s *side) answer(r harness.WebRequest) (string, error) {
	if r.Body != "" && !strings.Contains(strings.Join(r.Headers, "\n"), "Content-Type") {
		kind := "application/x-www-form-urlencoded"
		if r.Body[0] == '{' {
			kind = "application/json"
		}
		r.Headers = append(r.Headers, "Content-Type: "+kind)
	}
	answer, conn, err := s.node.Send(r, answerLimit)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	text, end := harness.ReadBody(answer.Body, r.Lines)
	for _, o := range own {
		text = o.found.ReplaceAllString(text, o.shown)
	}
	text = ttl.ReplaceAllStringFunc(text, rounded)
	return fmt.Sprintf("%s\n%s%s%s", answer.Status, harness.HeaderText(answer.Header, skipped), text, end), nil
}

// skipped are headers that differ with every entry that a member makes for itself.
func skipped(name string) bool { return name == http.CanonicalHeaderKey("X-Raft-Index") }

func run(f *harness.Flags) {
	seed := f.Int64("seed", time.Now().UnixNano(), "of the case together")
	tables := []harness.WebTable{{Name: "keys", Text: keysTable}, {Name: "users", Text: usersTable}, {Name: "certificates", Text: certificatesTable, TLS: "self"}}
	cases := f.CompareTables(tables, []string{"--enable-v2"}, func(n *harness.Node) func(harness.WebRequest) (string, error) {
		return (&side{node: n, watches: map[string]chan string{}}).ask
	})
	cases.Run("together", func() { together(f, *seed) })
	cases.End()
}
