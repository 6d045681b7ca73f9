package randomops

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
	"rusd/e2e/workload"
)

// An isolated server listens on these Unix sockets in its working directory. etcd requires the form host:port.
const (
	isolatedClientSocket = "client:0"
	isolatedPeerSocket   = "peer:0"
)

// checkStartsWhereEtcdDoes starts rusd on dir, which holds a copy of a member's directory with the writes up to mark, and
// reports whether it served them. If it did not, etcd gets the same files, and the check fails if etcd does.
func (c *cluster) checkStartsWhereEtcdDoes(index int, dir string, mark workload.Mark) (served bool) {
	untouched := c.scratchPath("untouched")
	copyTree(dir, untouched)
	rusdErr := c.serveIsolated(index, rusd, dir, mark)
	if rusdErr == nil {
		c.counts.CopiesServed++
		return true
	}
	forEtcd := c.scratchPath("for-etcd")
	copyTree(untouched, forEtcd)
	if etcdErr := c.serveIsolated(index, etcd, forEtcd, mark); etcdErr != nil {
		fmt.Printf("neither server can use the copy.\nrusd: %v\netcd: %v\n", rusdErr, etcdErr)
		c.counts.CopiesUnusable++
		return false
	}
	copyTree(untouched, filepath.Join(c.dir, "copy.data"))
	fail(checkStart, "etcd serves all writes from a copy of %s, but rusd %v", memberName(index), rusdErr)
	return false
}

// serveIsolated starts a server on dir and verifies its keys. A member of a larger cluster has no quorum in isolation. It
// is first started as it is, and then with --force-new-cluster to read its keys.
func (c *cluster) serveIsolated(index int, server, dir string, mark workload.Mark) error {
	verify := func(node *harness.Node) error {
		var response *pb.RangeResponse
		err := c.pollIsolated(node, func() (err error) {
			response, err = call[*pb.RangeResponse](node, workload.ReadRequest())
			return err
		})
		if err != nil {
			return err
		}
		if err := c.history.Verify(response.Kvs, mark); err != nil {
			return fmt.Errorf("serves wrong data: %w", err)
		}
		return nil
	}
	// A member that was not healthy may still believe in an older, larger membership.
	if c.model.count(isMember) == 1 && c.model.allHealthy() {
		return c.runIsolated(index, server, dir, verify)
	}
	if err := c.runIsolated(index, server, dir, c.awaitIsolatedPeerPort); err != nil {
		return err
	}
	return c.runIsolated(index, server, dir, verify, "--force-new-cluster")
}

// runIsolated runs a server in an empty network namespace, where it cannot reach the cluster, until use returns.
func (c *cluster) runIsolated(index int, server, dir string, use func(*harness.Node) error, extraFlags ...string) error {
	// Not below the run's directory, whose path may be too long for a socket address.
	socketDir := step.Get(os.MkdirTemp("", "sockets-"))
	defer os.RemoveAll(socketDir)
	binary, args := c.command(index, server)
	args = append(args, "--data-dir="+dir, "--listen-client-urls=unix://"+isolatedClientSocket, "--listen-peer-urls=unix://"+isolatedPeerSocket)
	node := &harness.Node{
		Name: "the copy", Bin: "unshare", Args: append(append([]string{"--net", binary}, args...), extraFlags...), Cwd: socketDir,
		Addr: "unix://" + filepath.Join(socketDir, isolatedClientSocket), Log: filepath.Join(c.dir, "copy-"+server+".log"),
	}
	step.Must(node.Start())
	defer node.End()
	return use(node)
}

func (c *cluster) awaitIsolatedPeerPort(node *harness.Node) error {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", filepath.Join(node.Cwd, isolatedPeerSocket))
	}
	client := &http.Client{Timeout: requestTimeout, Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	return c.pollIsolated(node, func() error {
		_, err := peerMembers(client, "http://localhost")
		return err
	})
}

// pollIsolated waits until a request succeeds or the server exits.
func (c *cluster) pollIsolated(node *harness.Node, request func() error) error {
	err := harness.Poll(c.patience, func() error {
		if !node.Alive() {
			return nil
		}
		return request()
	})
	if !node.Alive() {
		return errors.New("exits; its log ends:\n" + node.LogTail(logTailLines))
	} else if err != nil {
		return fmt.Errorf("does not serve after %v: %w", c.patience, err)
	}
	return nil
}
