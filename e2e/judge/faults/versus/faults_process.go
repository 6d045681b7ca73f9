package versus

import (
	"os"
	"path/filepath"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

func pause(c *cluster, target *member) {
	target.Signal(syscall.SIGSTOP)
	c.awaitFaultsEnd()
	target.Signal(syscall.SIGCONT)
}

// absence crashes the member and keeps it down. The others compact their logs meanwhile, so it needs a snapshot.
func absence(c *cluster, target *member) {
	target.stop(syscall.SIGKILL)
	c.awaitFaultsEnd()
	target.resume()
}

// replaceCA gives every member a peer CA file that vouches for none of them, as if staged for a later restart.
func replaceCA(c *cluster, _ *member) {
	original := step.Get(os.ReadFile(c.certs.CA))
	install := func(content []byte) {
		step.Must(os.WriteFile(c.certs.CA+".new", content, 0o600))
		step.Must(os.Rename(c.certs.CA+".new", c.certs.CA))
	}
	unrelated := harness.MakeCerts(step.Get(os.MkdirTemp(c.dir, "next-ca-")))
	install(step.Get(os.ReadFile(unrelated.CA)))
	c.awaitFaultsEnd()
	install(original)
	// etcd reads the file only when it starts, so a member that started meanwhile has to start again.
	for _, m := range c.members {
		if m.startsAfter(c.faultsBegan) > 0 {
			m.stop(syscall.SIGTERM)
			m.resume()
		}
	}
}

// enableAuth switches authentication on. The users exist, and the clients have their passwords.
func enableAuth(c *cluster, _ *member) {
	c.attempt("enable authentication", c.faultDuration(), func() error {
		ctx, cancel := harness.Ctx(c.callTimeout())
		defer cancel()
		_, err := c.admin.AuthEnable(ctx)
		return err
	})
	c.awaitFaultsEnd()
}

// offlineDefrag starts etcdutl defrag on the directory of a running member, and leaves it waiting for the lock. The
// member then replaces its database file. At the end it is restarted, and the tool may run in between.
func offlineDefrag(c *cluster, target *member) {
	// toolStartTime is enough for the tool to open the file.
	const toolStartTime = 2 * time.Second
	tool := &harness.Node{Bin: c.etcdutl, Args: []string{"defrag", "--data-dir", target.Dir}, Log: filepath.Join(c.dir, "etcdutl.log")}
	step.Must(tool.Start())
	defer tool.Kill()
	c.sleep(toolStartTime)
	c.attempt("defragment the member", c.callTimeout(), func() error {
		ctx, cancel := harness.Ctx(c.callTimeout())
		defer cancel()
		_, err := target.maintenance().Defragment(ctx, &pb.DefragmentRequest{})
		return err
	})
	c.awaitFaultsEnd()
	target.stop(syscall.SIGTERM)
	tool.WaitExit(patience)
	target.resume()
}
