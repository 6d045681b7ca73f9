package delay

import (
	"bytes"
	"fmt"
	"io"
	"math/rand"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

const (
	testDelay = 300 * time.Millisecond
	childEnv  = "DELAY_TEST_CHILD"
)

// TestMain doubles as the process whose syncs are delayed.
func TestMain(m *testing.M) {
	if os.Getenv(childEnv) == "" {
		os.Exit(m.Run())
	}
	fmt.Println(int64(timeSyncs(1, unix.Fsync)), int64(timeSyncs(1, unix.Fdatasync)), int64(timeSyncs(8, unix.Fsync)))
}

// timeSyncs times concurrent syncs of a file in memory, so that no disk adds to them.
func timeSyncs(count int, syncFile func(int) error) time.Duration {
	fd := step.Get(unix.MemfdCreate("test", 0))
	defer unix.Close(fd)
	var wg sync.WaitGroup
	begin := time.Now()
	for range count {
		wg.Add(1)
		go func() { defer wg.Done(); step.Must(syncFile(fd)) }()
	}
	wg.Wait()
	return time.Since(begin)
}

func TestSlowDiskDelaysOnlyItsChildrenAndOverlapsTheirSyncs(t *testing.T) {
	disk := step.Get(newSlowDisk(testDelay))
	defer disk.close()
	var out bytes.Buffer
	child := exec.Command(os.Args[0])
	child.Env, child.Stdout, child.Stderr = append(os.Environ(), childEnv+"=1"), &out, os.Stderr
	step.Must(disk.start(child))
	step.Must(child.Wait())
	var fsync, fdatasync, concurrent time.Duration
	step.Get(fmt.Fscan(&out, &fsync, &fdatasync, &concurrent))
	if min(fsync, fdatasync, concurrent) < testDelay || concurrent >= 4*testDelay {
		t.Errorf("with a delay of %v: fsync %v, fdatasync %v, eight at once %v", testDelay, fsync, fdatasync, concurrent)
	}
	if own := timeSyncs(8, unix.Fsync); own >= testDelay {
		t.Errorf("this process's syncs took %v", own)
	}
}

func TestProxyDelaysBothDirectionsAndDeliversAllBeforeClosing(t *testing.T) {
	sent := make([]byte, 32*chunkBytes)
	rand.New(rand.NewSource(1)).Read(sent)
	echo := step.Get(net.Listen("tcp", "127.0.0.1:0"))
	defer echo.Close()
	go func() {
		conn := step.Get(echo.Accept())
		defer conn.Close()
		io.CopyN(conn, conn, int64(len(sent)))
	}()
	p := step.Get(newProxy("127.0.0.1:0", echo.Addr().String(), testDelay))
	defer p.close()
	conn := step.Get(net.Dial("tcp", p.listener.Addr().String()))
	defer conn.Close()

	begin := time.Now()
	go conn.Write(sent)
	received := step.Get(io.ReadAll(conn))
	if elapsed := time.Since(begin); elapsed < 2*testDelay || elapsed >= 16*testDelay {
		t.Errorf("the round trip took %v with %v each way", elapsed, testDelay)
	}
	if !bytes.Equal(received, sent) {
		t.Errorf("the %d received bytes are not the %d that were sent", len(received), len(sent))
	}
}

func TestApplyPutsAProxyOnTheAdvertisedPeerURL(t *testing.T) {
	defer harness.Cleanup()
	members := harness.Cluster(harness.Opts{Bins: []string{"server"}})
	m, advertised := members[0], members[0].Peer
	defer Config{Peer: time.Millisecond}.Apply(members)()

	flag := func(name string) string { return m.Args[slices.Index(m.Args, name)+1] }
	if flag("--initial-advertise-peer-urls") != advertised || flag("--listen-peer-urls") == advertised {
		t.Fatalf("wrong arguments: %q", m.Args)
	}
	listener := step.Get(net.Listen("tcp", strings.TrimPrefix(flag("--listen-peer-urls"), "http://")))
	defer listener.Close()
	step.Must(listener.(*net.TCPListener).SetDeadline(time.Now().Add(10 * time.Second)))
	defer step.Get(net.Dial("tcp", strings.TrimPrefix(advertised, "http://"))).Close()
	if _, err := listener.Accept(); err != nil {
		t.Errorf("the connection did not reach the member: %v", err)
	}
}

func TestApplyRejectsNegativeDelays(t *testing.T) {
	for _, c := range []Config{{Fsync: -1}, {Peer: -1}} {
		if step.Try(func() { c.Apply(nil) }) == nil {
			t.Errorf("%+v was accepted", c)
		}
	}
}
