package jsongateway

import (
	"bytes"
	_ "embed"
	"encoding/base64"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/websocket"

	"rusd/e2e/harness"
)

var Command = harness.Command{
	Name:     "gateway",
	Help:     "a table of HTTP requests to the JSON gateways of two servers; statuses, headers and bodies compared",
	Programs: []harness.Program{harness.Rusd, harness.Etcd},
	Run:      run,
}

//go:embed requests.txt
var plainTable string

//go:embed certificates.txt
var certificateTable string

// answerLimit is how long an answer may take. One that has not ended then is shown as open.
const answerLimit = 3 * time.Second

// side is a server and what it has said that later requests need.
type side struct {
	node *harness.Node
	vars map[string]string
}

// variables are found in answers; what differs between servers is shown by its name.
var variables = []struct {
	name    string
	found   *regexp.Regexp
	differs bool
}{
	{"$TOKEN", regexp.MustCompile(`"token":"([^"]+)"`), true},
	{"$MEMBER", regexp.MustCompile(`"member":\{"ID":"(\d+)"`), true},
	{"$KEY", regexp.MustCompile(`\},"key":"([^"]+)"\}$|"leader":\{"name":"[^"]*","key":"([^"]+)"`), false},
	{"$REV", regexp.MustCompile(`"rev":"(\d+)"`), false},
}

var (
	repeated = regexp.MustCompile(`@(\d+)`)
	escaped  = regexp.MustCompile(`\\x[0-9a-f]{2}`)
	// ownValues are values that say something of the machine, not of the request.
	ownValues = regexp.MustCompile(`"(dbSize|dbSizeInUse|raftIndex|raftAppliedIndex|remaining_bytes|blob)":"[^"]*"`)
	// fileHash is of the files, which differ, where no revision was asked for.
	fileHash = regexp.MustCompile(`"hash":\d+\}`)
)

func (s *side) fill(text string) string {
	for name, value := range s.vars {
		text = strings.ReplaceAll(text, name, value)
	}
	return text
}

// talk sends each text of a WebSocket's client as a message, and gives the messages that come back.
func (s *side) talk(r harness.WebRequest) (string, error) {
	config, err := websocket.NewConfig("ws://"+s.node.Addr+r.Path, "http://localhost")
	if err != nil {
		return "", err
	}
	for _, h := range r.Headers {
		name, value, _ := strings.Cut(s.fill(h), ": ")
		if name == "Sec-WebSocket-Protocol" {
			config.Protocol = strings.Split(value, ", ")
		}
		config.Header.Add(name, value)
	}
	conn, err := s.node.Connect(r.Client, answerLimit)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(answerLimit))
	socket, err := websocket.NewClient(config, conn)
	if err != nil {
		return "", err
	}
	for _, text := range strings.Split(s.fill(r.Body), "||") {
		if err := websocket.Message.Send(socket, text); err != nil {
			return "", err
		}
	}
	var all strings.Builder
	for n := 0; n < r.Lines; n++ {
		var text string
		if err := websocket.Message.Receive(socket, &text); err != nil {
			fmt.Fprintf(&all, "(no more messages)")
			break
		}
		all.WriteString(text + "\n")
	}
	return all.String(), nil
}

// ask sends a request as it is written, and gives the answer in a form that can be compared.
func (s *side) ask(r harness.WebRequest) (string, error) {
	if r.Method == "WEBSOCKET" {
		return s.talk(r)
	}
	body := repeated.ReplaceAllStringFunc(s.fill(r.Body), func(n string) string {
		count, _ := strconv.Atoi(n[1:])
		return base64.StdEncoding.EncodeToString(bytes.Repeat([]byte("x"), count))
	})
	r.Body = escaped.ReplaceAllStringFunc(body, func(b string) string {
		n, _ := strconv.ParseUint(b[2:], 16, 8)
		return string([]byte{byte(n)})
	})
	headers := make([]string, len(r.Headers))
	for i, h := range r.Headers {
		headers[i] = s.fill(h)
	}
	r.Headers = headers
	answer, conn, err := s.node.Send(r, answerLimit)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	text, end := harness.ReadBody(answer.Body, r.Lines)
	for _, v := range variables {
		if m := v.found.FindStringSubmatch(strings.TrimSpace(text)); m != nil {
			s.vars[v.name] = m[1]
			if m[1] == "" {
				s.vars[v.name] = m[2]
			}
		}
		if v.differs && s.vars[v.name] != "" {
			text = strings.ReplaceAll(text, s.vars[v.name], v.name)
		}
	}
	text = ownValues.ReplaceAllString(text, `"$1":…`)
	if strings.HasSuffix(r.Path, "/hash") {
		text = fileHash.ReplaceAllString(text, `"hash":…}`)
	}
	return fmt.Sprintf("%s\n%s%s%s", answer.Status, harness.HeaderText(answer.Header, s.skipped), text, end), nil
}

// skipped are headers that say nothing of the answer: behind TLS etcd has another of Go's gRPC servers, which is all
// that these tell.
func (s *side) skipped(name string) bool {
	return s.node.TLS != nil && strings.HasPrefix(name, "Grpc-Metadata-")
}

func run(f *harness.Flags) {
	tables := []harness.WebTable{{Name: "plain", Text: plainTable}, {Name: "certificates", Text: certificateTable, TLS: "self"}}
	f.CompareTables(tables, nil, func(n *harness.Node) func(harness.WebRequest) (string, error) {
		return (&side{node: n, vars: map[string]string{}}).ask
	}).End()
}
