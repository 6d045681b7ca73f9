package kubernetes

import (
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// This file checks --prefix-quota-auto, with etcd as the control.

const (
	runawayQuota = 64 << 20
	// smallObjectsQuota is filled by about 20,000 small objects.
	smallObjectsQuota = runawayQuota / 2
	// smallNameBytes is the length of their names. Their tombstones then take a third of what they do.
	smallNameBytes = 240
	// bystanderPause is the time between two rounds of the other writes, with runawayQuota.
	bystanderPause  = 500 * time.Millisecond
	runawayInterval = time.Minute
	// reliefLimit is how long a refusal may last after its cause is gone. Each compaction is of the revision at the one before.
	reliefLimit    = 2*runawayInterval + 20*time.Second
	runawayWriters = 4
	// finalizedObjects is how many of a culprit's objects have a finalizer. Together they fit into the reserve for updates.
	finalizedObjects = 10
	defaultNamespace = "/namespaces/default"
)

// A culprit writes objects of one kind without end.
type culprit struct {
	name, path string
	// root is the API server's --etcd-prefix, and resource the directory of the objects below it.
	root, resource string
	// fields are those of an object besides its metadata.
	fields string
	// bytes is the size of each object's annotation. With 0 the objects are small, and are deleted all at once.
	bytes int
	// rewrites is set if it updates finalizedObjects objects, instead of creating more.
	rewrites bool
}

const (
	reportPath   = "/apis/runaway.example/v1" + defaultNamespace + "/reports"
	reportFields = `"apiVersion": "runaway.example/v1", "kind": "Report"`
	secretPath   = "/api/v1" + defaultNamespace + "/secrets"
	secretFields = `"type": "Opaque"`
)

var culprits = []culprit{
	{"creates custom resources", reportPath, "/registry", "runaway.example/reports", reportFields, 60_000, false},
	{"rewrites custom resources", reportPath, "/registry", "runaway.example/reports", reportFields, 200_000, true},
	{"floods events", "/api/v1" + defaultNamespace + "/events", "/registry", "events", `"involvedObject": {"namespace": "default"}`, 20_000, false},
	{"creates secrets", secretPath, "/registry", "secrets", secretFields, 60_000, false},
}

// unusualCulprits run only on rusd, since etcd treats them as it does the others.
var unusualCulprits = []culprit{
	{"rewrites custom resources below /clusters/prod", reportPath, "/clusters/prod", "runaway.example/reports", reportFields, 200_000, true},
	{"creates secrets below /clusters/prod", secretPath, "/clusters/prod", "secrets", secretFields, 60_000, false},
	{"creates small secrets", secretPath, "/registry", "secrets", secretFields, 0, false},
}

func (c culprit) prefix() string { return c.root + "/" + c.resource + "/" }

func (c culprit) isSmall() bool { return c.bytes == 0 }

func (c culprit) quota() int {
	if c.isSmall() {
		return smallObjectsQuota
	}
	return runawayQuota
}

func (c culprit) objectName(number int64) string {
	if c.isSmall() {
		return fmt.Sprintf("%0*d", smallNameBytes, number)
	}
	return fmt.Sprint("runaway-", number)
}

func runRunaways(cases *harness.Cases, bin, rusd string) {
	newest := releases[len(releases)-1]
	// Each culprit has its own cluster. They mostly wait for compactions, so they run at the same time.
	onEach := func(culprits []culprit, store string, flags []string, check func(*runaway)) {
		var all []*runaway
		for _, c := range culprits {
			r := startRunaway(c, build(bin, "kube-apiserver", newest.version), store, newest.etcd, flags)
			defer r.stop()
			all = append(all, r)
		}
		harness.Parallel(len(all), len(all), func(i int) { step.During("a client that "+all[i].name, func() { check(all[i]) }) })
	}
	cases.Run("a runaway client stops all writes on etcd", func() { onEach(culprits, harness.BuildEtcd(bin, newest.etcd), nil, (*runaway).stopsEtcd) })
	automatic := []string{"--prefix-quota-auto"}
	cases.Run("a runaway client stops only its own on rusd", func() { onEach(culprits, rusd, automatic, (*runaway).isContained) })
	cases.Run("a runaway client with a longer --etcd-prefix or small objects stops only its own on rusd", func() {
		onEach(unusualCulprits, rusd, automatic, (*runaway).isContained)
	})
}

// runaway is a control plane with a culprit.
type runaway struct {
	culprit
	members []*harness.Node
	api     *apiServer
	written atomic.Int64
}

func startRunaway(c culprit, server, store, version string, flags []string) *runaway {
	flags = append([]string{fmt.Sprint("--quota-backend-bytes=", c.quota())}, flags...)
	r := &runaway{culprit: c, members: harness.Cluster(harness.Opts{Bins: harness.Copies(3, store), Extra: flags})}
	for _, member := range r.members {
		member.Env = []string{"RUSD_ETCD_VERSION=" + version}
	}
	step.Must(harness.StartAll(r.members, readyLimit))
	r.api = newAPIServer(server, r.members[0])
	// --etcd-servers adds up, and of other flags the last counts.
	r.api.Args = append(r.api.Args, "--etcd-servers=http://"+r.members[1].Addr, "--etcd-servers=http://"+r.members[2].Addr,
		"--etcd-compaction-interval="+runawayInterval.String(), "--etcd-prefix="+c.root)
	// As client-go's. Four floods at once saturate a small machine.
	r.api.timeout = 32 * time.Second
	r.api.serve(readyLimit)
	step.Must(r.api.ask("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", json.RawMessage(`{
		"metadata": {"name": "reports.runaway.example"},
		"spec": {"group": "runaway.example", "scope": "Namespaced", "names": {"plural": "reports", "kind": "Report"},
		"versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}}]}}`), nil))
	await("the custom resource", func() bool { return r.api.ask("GET", c.path, nil, nil) == nil })
	return r
}

func (r *runaway) stop() {
	r.api.Kill()
	harness.Discard(r.members)
}

// object returns one whose annotation has so many bytes, and differs from any before.
func (r *runaway) object(name, finalizers, fields string, bytes int) json.RawMessage {
	text := fmt.Sprint(r.written.Add(1), strings.Repeat("x", bytes))
	return fmt.Appendf(nil, `{"metadata": {"name": %q, "finalizers": [%s], "annotations": {"text": %q}}, %s}`, name, finalizers, text, fields)
}

// write makes the culprit's write with this number.
func (r *runaway) write(number int64) error {
	name := r.objectName(number)
	switch {
	case number < finalizedObjects:
		return r.api.ask("POST", r.path, r.object(name, `"runaway.example/cleanup"`, r.fields, r.bytes), nil)
	case r.rewrites:
		name = r.objectName(number % finalizedObjects)
		return r.api.ask("PATCH", r.path+"/"+name, r.object(name, `"runaway.example/cleanup"`, r.fields, r.bytes), nil)
	}
	return r.api.ask("POST", r.path, r.object(name, "", r.fields, r.bytes), nil)
}

// flood runs the culprit until its first error, and for some time more. It returns its errors.
func (r *runaway) flood(more time.Duration) (errs []error) {
	var mu sync.Mutex
	var next atomic.Int64
	for ; next.Load() < finalizedObjects; next.Add(1) {
		step.Must(r.write(next.Load()))
	}
	end := time.Now().Add(5 * time.Minute)
	harness.Parallel(runawayWriters, runawayWriters, func(int) {
		for isOver := false; !isOver; {
			err := r.write(next.Add(1))
			mu.Lock()
			if err != nil {
				if errs = append(errs, err); len(errs) == 1 {
					end = time.Now().Add(more)
				}
			}
			isOver = time.Now().After(end)
			mu.Unlock()
			if err != nil {
				time.Sleep(time.Second)
			}
		}
	})
	if len(errs) == 0 {
		step.Failf("%d writes, and no error", next.Load())
	}
	return errs
}

// bystanders are the writes that a cluster lives on.
var bystanders = []struct{ path, fields string }{
	{"/api/v1" + defaultNamespace + "/pods", `"spec": {"containers": [{"name": "web", "image": "web"}]}`},
	{"/api/v1" + defaultNamespace + "/configmaps", `"data": {}`},
	{"/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases", `"spec": {"holderIdentity": "node"}`},
	{"/apis/coordination.k8s.io/v1/namespaces/kube-system/leases", `"spec": {"holderIdentity": "scheduler"}`},
}

// live creates, updates and deletes one object of each bystander, and returns the errors.
func (r *runaway) live() (errs []error) {
	for _, b := range bystanders {
		name := fmt.Sprint("bystander-", r.written.Add(1))
		err := r.api.ask("POST", b.path, r.object(name, "", b.fields, 500), nil)
		if err == nil {
			err = r.api.ask("PATCH", b.path+"/"+name, r.object(name, "", `"status": null`, 500), nil)
		}
		if err == nil {
			err = r.api.ask("DELETE", b.path+"/"+name, nil, nil)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", b.path, err))
		}
	}
	return errs
}

func (r *runaway) alarms() []*pb.AlarmMember {
	return step.Get(harness.Ask[*pb.AlarmResponse](r.members[0], &pb.AlarmRequest{})).Alarms
}

func (r *runaway) stopsEtcd() {
	if errs := r.live(); len(errs) > 0 {
		step.Failf("before the flood: %v", errs)
	}
	first := r.flood(2 * time.Second)[0]
	if errs := r.live(); len(errs) != len(bystanders) || len(r.alarms()) == 0 {
		step.Failf("after %v, the alarms are %v, and only these writes fail: %v", first, r.alarms(), errs)
	}
	fmt.Printf("     etcd, a client that %s: NOSPACE, and all other writes fail\n", r.name)
}

func (r *runaway) isContained() {
	var isOver atomic.Bool
	var refusals []error
	rounds, pause := 0, bystanderPause*time.Duration(runawayQuota/r.quota())
	harness.Parallel(2, 2, func(i int) {
		defer isOver.Store(true)
		for ; i == 0 && !isOver.Load(); time.Sleep(pause) {
			if errs := r.live(); len(errs) > 0 {
				step.Failf("other writes fail: %v", errs)
			}
			rounds++
		}
		if i == 1 {
			// Until a compaction has freed what the flood began with.
			refusals = r.flood(reliefLimit)
			r.cleanUp()
		}
	})
	for _, err := range refusals {
		if !strings.Contains(err.Error(), `prefix quota exceeded: \"`+r.prefix()) {
			step.Failf("the culprit's error does not name %s: %v", r.prefix(), err)
		}
	}
	if alarms := r.alarms(); len(alarms) > 0 {
		step.Failf("alarms: %v", alarms)
	}
	fmt.Printf("     rusd, a client that %s: %d refusals, and none in %d other writes\n       %v\n", r.name, len(refusals), rounds*3*len(bystanders), refusals[0])
}

// cleanUp deletes the culprit's objects, and waits until it can write again.
func (r *runaway) cleanUp() {
	// A rewriter has used up the reserve for updates, which marking an object for deletion needs.
	patience := time.Duration(0)
	if r.rewrites {
		patience = reliefLimit
	}
	for number := range int64(finalizedObjects) {
		path := r.path + "/" + r.objectName(number)
		step.Mustf(harness.Eventually(patience, func() error { return r.api.ask("DELETE", path, nil, nil) }), "deleting %s", path)
		step.Mustf(r.api.ask("PATCH", path, json.RawMessage(`{"metadata": {"finalizers": null}}`), nil), "removing the finalizer of %s", path)
	}
	if r.isSmall() {
		r.deleteAtOnce()
	} else {
		for _, object := range r.api.objects(r.path) {
			name := strings.Fields(strings.Trim(object, "{}"))[0]
			step.Mustf(r.api.ask("DELETE", r.path+"/"+name, nil, nil), "deleting %s", name)
		}
	}
	await("the end of all objects", func() bool { return len(r.api.objects(r.path)) == 0 })
	step.Mustf(harness.Eventually(reliefLimit, func() error { return r.write(0) }), "writing again")
}

// deleteAtOnce deletes the culprit's keys as etcdctl del --prefix does, so that no compaction comes between their tombstones.
func (r *runaway) deleteAtOnce() {
	percentFull := func() int64 {
		return step.Get(harness.Ask[*pb.StatusResponse](r.members[0], &pb.StatusRequest{})).DbSizeInUse * 100 / int64(r.quota())
	}
	before, end := percentFull(), strings.TrimSuffix(r.prefix(), "/")+"0"
	deleted := step.Get(harness.Ask[*pb.DeleteRangeResponse](r.members[0], &pb.DeleteRangeRequest{Key: []byte(r.prefix()), RangeEnd: []byte(end)})).Deleted
	fmt.Printf("     rusd, a client that %s: refused at %d%% of the quota, %d deleted at once\n", r.name, before, deleted)
}
