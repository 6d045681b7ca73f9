// Package kubernetes runs the API server of Kubernetes on rusd.
package kubernetes

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "kubernetes",
	Help:     "the API server of Kubernetes writes, lists and watches while its etcd is killed, and outlives runaway clients; it is built once, which takes long",
	Programs: []harness.Program{harness.Rusd, harness.Etcdutl},
	Run:      run,
}

// A release of Kubernetes, and the version of etcd that kubeadm installs with it.
type release struct {
	version, etcd string
	// streams: it reads lists by RangeStream.
	streams bool
}

var releases = []release{
	{"1.35.12", "3.6", false},
	{"1.37.3", "3.7", true},
}

const (
	// readyLimit is generous: a new API server first writes some hundred objects of its own.
	readyLimit = 2 * time.Minute
	writers    = 4
)

func run(f *harness.Flags) {
	seconds := f.Int("seconds", 30, "how long the writers write")
	kills := f.Int("kills", 3, "how often etcd is killed meanwhile")
	real := f.Bool("real", false, "on a real etcd, to judge the judge")
	undo := f.Bool("undo", false, "instead, have a deleted namespace back by rusd history; builds kube-controller-manager too")
	cases := f.Cases()
	f.Parse()
	bin := filepath.Dir(step.Get(os.Executable()))
	for _, r := range releases {
		cases.Run(fmt.Sprintf("Kubernetes %s on etcd %s", r.version, r.etcd), func() {
			server := f.Rusd
			if *real {
				server = harness.BuildEtcd(bin, r.etcd)
			}
			etcd := harness.Cluster(harness.Opts{Bins: []string{server}})[0]
			etcd.Env = []string{"RUSD_ETCD_VERSION=" + r.etcd}
			defer harness.Discard([]*harness.Node{etcd})
			step.Must(etcd.Serve(readyLimit))
			api := newAPIServer(build(bin, "kube-apiserver", r.version), etcd)
			defer api.Kill()
			api.serve(readyLimit)
			if *undo {
				undoAndRestore(f, api, etcd, build(bin, "kube-controller-manager", r.version))
				return
			}
			drill(api, etcd, time.Duration(*seconds)*time.Second, *kills)
			if streamed := api.etcdRequests("listStream"); r.streams != (streamed > 0) {
				step.Failf("%d lists were read by RangeStream", streamed)
			}
		})
	}
	if !*undo && !*real {
		runRunaways(cases, bin, f.Rusd)
	}
	cases.End()
}

// drill has writers and a watcher at work while etcd is killed, then has a new API server read everything.
func drill(api *apiServer, etcd *harness.Node, span time.Duration, kills int) {
	d := harness.StartDrill(nil, 0, 0, 0)
	defer d.Halt()
	w := watch(api, d)
	all := make([]*writer, writers)
	for i := range all {
		all[i] = newWriter(i, api, d)
		d.Go(all[i].work)
	}
	pause := span / time.Duration(kills+1)
	for range kills {
		time.Sleep(pause)
		etcd.Kill()
		step.Must(etcd.Serve(readyLimit))
	}
	time.Sleep(pause)
	d.Halt()
	acknowledged := 0
	for _, one := range all {
		acknowledged += len(one.acknowledged)
		step.Must(w.sees(one.acknowledged))
	}
	w.end()
	leases := step.Get(harness.Ask[*pb.LeaseLeasesResponse](etcd, &pb.LeaseLeasesRequest{}))
	if acknowledged == 0 || len(leases.Leases) == 0 {
		step.Failf("%d writes and %d leases: nothing was judged", acknowledged, len(leases.Leases))
	}
	etcd.Kill()
	api.Kill()
	step.Must(etcd.Serve(readyLimit))
	api.serve(readyLimit)
	lists := 0
	for _, one := range all {
		one.settleAll()
		step.Must(one.list())
		lists += one.lists
	}
	if wrong := d.Violated(); len(wrong) > 0 {
		step.Failf("%d violations, the first: %s", len(wrong), wrong[0])
	}
	fmt.Printf("     %d writes acknowledged, %d lists compared, %d watches, %d leases, %d kills\n",
		acknowledged, lists, w.opened, len(leases.Leases), kills+1)
}

// configMaps are the objects that are written: the value of n counts the writes of each.
const configMaps = "/api/v1/namespaces/default/configmaps"

type configMap struct {
	APIVersion string            `json:"apiVersion"`
	Kind       string            `json:"kind"`
	Metadata   metadata          `json:"metadata"`
	Data       map[string]string `json:"data,omitempty"`
}

type metadata struct {
	Name            string `json:"name,omitempty"`
	ResourceVersion string `json:"resourceVersion,omitempty"`
	Continue        string `json:"continue,omitempty"`
}

// n is how often the object had been written.
func (c configMap) n() (n int) {
	fmt.Sscan(c.Data["n"], &n)
	return n
}

// A change is one write of an object, as its event shows it.
type change struct {
	name    string
	n       int
	deleted bool
}

func (c change) String() string {
	if c.deleted {
		return fmt.Sprintf("the end of %s after write %d", c.name, c.n)
	}
	return fmt.Sprintf("write %d of %s", c.n, c.name)
}
