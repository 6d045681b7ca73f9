package faults

import (
	"os"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/robustness/cluster"
	"rusd/e2e/step"
)

func pause(f *injection) {
	f.target.Signal(syscall.SIGSTOP)
	f.wait()
	f.target.Signal(syscall.SIGCONT)
}

// absence crashes the member and keeps it down. If the others compact their logs meanwhile, it needs a snapshot.
func absence(f *injection) {
	f.target.Halt("kill")
	f.wait()
	f.target.Resume()
}

// killWhileStarting crashes the member, restarts it at once or within the fault's length, and may crash it again while
// it starts.
func killWhileStarting(f *injection) {
	const startTime = 300 * time.Millisecond
	if f.target.Halt("kill"); f.random.Intn(2) == 0 {
		f.wait()
	}
	if f.target.Resume(); f.random.Intn(2) == 0 {
		time.Sleep(between(f.random, startTime/30, startTime))
		f.target.Halt("kill")
		f.target.Resume()
	}
}

// transferLeadership moves the leadership to random members, up to four times in a row. A transfer may fail, as in etcd.
func transferLeadership(f *injection) {
	const longestPause = 500 * time.Millisecond
	for range 1 + f.random.Intn(4) {
		f.MoveLeader(pick(f.random, f.Started()...))
		f.sleep(between(f.random, longestPause/50, longestPause))
	}
}

// replaceCA gives every member a peer CA file that vouches for none of them, as if staged for a later restart.
func replaceCA(f *injection) {
	install := func(source string) {
		step.Must(os.WriteFile(f.Certs.CA+".new", step.Get(os.ReadFile(source)), 0o600))
		step.Must(os.Rename(f.Certs.CA+".new", f.Certs.CA))
	}
	starts := map[*cluster.Member]int{}
	for _, m := range f.Started() {
		starts[m] = m.Starts()
	}
	install(harness.MakeCerts(step.Get(os.MkdirTemp(f.Dir, "next-ca-"))).CA)
	f.wait()
	install(f.ClientCA())
	// etcd reads the file only when it starts, so a member that started meanwhile has to start again.
	for _, m := range f.Started() {
		if m.Starts() > starts[m] {
			m.Halt("term")
			m.Resume()
		}
	}
}

// enableAuth switches authentication on, as soon as other faults let it. The clients already have their passwords.
func enableAuth(f *injection) {
	enable := func() error {
		_, err := cluster.Call[*pb.AuthEnableResponse](pick(f.random, f.Started()...), &pb.AuthEnableRequest{})
		return err
	}
	for enable() != nil {
		if !f.sleep(time.Second) {
			f.attempt("enable authentication", enable)
			break
		}
	}
	f.wait()
}
