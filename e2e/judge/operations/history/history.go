// Package history judges `rusd history`: what it gives back is what the cluster had.
package history

import (
	"math/rand"
	"os"
	"path/filepath"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "history",
	Help:     "moments that `rusd history` saves have the cluster's own hash, through kills, compactions and a bad bucket",
	Programs: []harness.Program{harness.Rusd, harness.Etcd, harness.Etcdutl},
	Run:      run,
}

// patience is how long anything may take to come about, on a busy machine.
const patience = 3 * time.Minute

type judge struct {
	*harness.Flags
	bin     string // where programs are built
	random  *rand.Rand
	faults  int
	moments int
	turns   int
}

func run(f *harness.Flags) {
	j := &judge{Flags: f, bin: filepath.Dir(step.Get(os.Executable()))}
	f.IntVar(&j.faults, "faults", 20, "kills, pauses and compactions in each case")
	f.IntVar(&j.moments, "moments", 200, "revisions that are saved and restored in each case")
	seed := f.Int64("seed", 1, "of the faults and the revisions")
	costs := f.Bool("costs", false, "measure instead, on an idle machine with 20 GB of free disk")
	f.IntVar(&j.turns, "turns", 60, "with and without a recorder, for the cost in latency")
	other := f.String("other", "", "a further etcd to record, such as a 3.4")
	beside := f.String("beside", "", "an older rusd whose `save` is measured too, with --costs")
	cases := f.Cases()
	f.Parse()
	j.random = rand.New(rand.NewSource(*seed))
	etcd := func(minor string) string { return harness.BuildEtcd(j.bin, minor) }
	if *costs {
		cases.Run("latency of etcd on cores of its own", func() { j.apart(etcd("3.7")) })
		cases.Run("latency of etcd on shared cores", func() { j.sharing(etcd("3.7")) })
		cases.Run("latency of rusd on shared cores", func() { j.sharing(f.Rusd) })
		cases.Run("age", func() { j.age(etcd("3.7")) })
		cases.Run("memory", j.memory)
		cases.Run("save", j.saveTime)
		cases.Run("a day in a bucket", func() { j.dayInBucket(*beside) })
		cases.End()
		return
	}
	for _, minor := range []string{"3.5", "3.6", "3.7"} {
		cases.Run("etcd "+minor, func() { j.drill(InFolder(f.Rusd), etcd(minor), etcd(minor)) })
	}
	if *other != "" {
		cases.Run("other", func() { j.drill(InFolder(f.Rusd), *other, *other) })
	}
	cases.Run("rusd", func() { j.drill(InFolder(f.Rusd), f.Rusd, etcd("3.5"), f.Rusd) })
	cases.Run("deletion of a million keys on etcd", func() { j.largeDeletion(etcd("3.7"), 1_000_000, 32) })
	cases.Run("deletion of a million keys on rusd", func() { j.largeDeletion(f.Rusd, 1_000_000, 32) })
	cases.Run("deletion that needs fragments", func() { j.largeDeletion(f.Rusd, 1200, 256<<10) })
	cases.Run("bucket", func() { j.bucket(etcd("3.7")) })
	cases.Run("encrypted in MinIO", func() { j.encrypted(etcd("3.7")) })
	cases.Run("secrecy", j.secrecy)
	cases.Run("loss of a site", func() { j.siteLoss(j.Etcd, etcd("3.6"), etcd("3.7"), j.Rusd) })
	cases.Run("TLS, users and an old etcd", j.guarded)
	cases.End()
}
