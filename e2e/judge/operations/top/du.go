package top

import (
	"io"
	"net"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// slowLinkBytes is what the slow link passes to a client every 10 ms.
const slowLinkBytes = 16 << 10

// duProgress is here for the terminal: `rusd du` must show a bar while it downloads.
func duProgress(rusd string) {
	n := harness.Single(harness.Opts{Bins: []string{rusd}})
	defer n.End()
	n.Fill(5)
	link := step.Get(net.Listen("tcp", "127.0.0.1:0"))
	defer link.Close()
	go relaySlowly(link, n.Addr)
	t := openTerminal(rusd, "du", "--depth=0", "--endpoints", link.Addr().String())
	defer t.close()
	t.shows(`^downloading \[#+ +\] +\d+ %`)
	t.isRestored(0)
}

// relaySlowly serves one connection.
func relaySlowly(link net.Listener, target string) {
	client, err := link.Accept()
	if err != nil {
		return
	}
	defer client.Close()
	member, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	defer member.Close()
	go io.Copy(member, client)
	for err == nil {
		_, err = io.CopyN(client, member, slowLinkBytes)
		time.Sleep(10 * time.Millisecond)
	}
}
