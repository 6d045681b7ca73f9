// Package http1 sends HTTP/1 as programs in C, Lua, PHP and shell write it to two servers, and compares their
// answers byte for byte.
package http1

import (
	"errors"
	"fmt"
	"io"
	"math/rand"
	"os"
	"strings"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "http1",
	Help:     "odd but honest HTTP/1 from a seed to two servers; the answers compared byte for byte",
	Programs: []harness.Program{harness.Rusd, harness.Etcd},
	Run:      run,
}

const (
	// answerLimit is how long a server may be silent before what it has said counts as all.
	answerLimit = 3 * time.Second
	// shownMax is how many differences are printed.
	shownMax = 20
)

func run(f *harness.Flags) {
	each := f.Seeds(1)
	count := f.Int("connections", 1000, "connections for each seed, with up to three requests each")
	secure := f.Bool("tls", false, "behind TLS, where etcd has no other server before Go's")
	f.Parse()
	opts := harness.Opts{Extra: []string{"--enable-v2"}}
	if *secure {
		opts.TLS = "self"
	}
	pair := harness.Pair(f, opts)
	defer harness.Discard(pair[:])
	asked, differ := 0, 0
	each(func(seed int64) string {
		random := rand.New(rand.NewSource(seed))
		for n := 0; n < *count; n++ {
			c := connect(random, *secure)
			asked += len(c.methods)
			var answers [2]string
			for i, node := range pair {
				raw, err := c.talk(node)
				answers[i] = compared(raw, c.methods) + end(err)
			}
			if answers[0] == answers[1] {
				continue
			}
			if differ++; differ <= shownMax {
				fmt.Printf("seed %d, connection %d: %s\n--etcd--\n%.1500s\n--rusd--\n%.1500s\n\n", seed, n, c, answers[0], answers[1])
			}
		}
		return fmt.Sprintf("%d connections", *count)
	})
	if differ > 0 {
		step.Failf("%d connections of those with %d requests were answered otherwise", differ, asked)
	}
	fmt.Printf("%d requests were answered alike\n", asked)
}

// end says how a connection ended.
func end(err error) string {
	switch {
	case err == nil:
		return "(closed)"
	case errors.Is(err, os.ErrDeadlineExceeded):
		return "(open)"
	}
	// A reset is an end, too: whether one comes is a matter of time.
	return "(closed)"
}

// talk sends all that the client has to say, and reads until the server closes the connection or is silent.
func (c *connection) talk(to *harness.Node) (string, error) {
	name := "judge"
	conn, err := to.Connect(&name, answerLimit)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(answerLimit))
	go func() {
		for _, piece := range c.pieces {
			if _, err := conn.Write(piece); err != nil {
				return
			}
			if len(c.pieces) > 1 {
				time.Sleep(time.Millisecond)
			}
		}
		if c.closes {
			conn.(interface{ CloseWrite() error }).CloseWrite()
		}
	}()
	var all strings.Builder
	_, err = io.Copy(&all, conn)
	return all.String(), err
}
