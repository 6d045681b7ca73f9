package kubernetes

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

const (
	// callsPerSecond is the rate of each kind of call in MeasureLatencies.
	callsPerSecond = 50
	// callers bounds the calls of one kind in flight. The wait for a caller counts as latency.
	callers = 64
	// updatedLeases is larger than callers, so that two updates of one lease hardly ever overlap.
	updatedLeases = 100
)

// Latencies are those of calls to an API server, in milliseconds.
type Latencies struct {
	// List and Get are consistent reads of a resource that nobody writes.
	List, Get []float64
	// Update is the renewal of a lease object.
	Update []float64
}

// MeasureLatencies starts the newest kube-apiserver on one member, as kubeadm does, and calls it for a duration, at
// random moments. The program is built into the directory bin, unless it is there. Any error ends the step.
func MeasureLatencies(bin string, member *harness.Node, duration time.Duration) (l Latencies) {
	api := newAPIServer(build(bin, "kube-apiserver", releases[len(releases)-1].version), member)
	api.Args = append(api.Args, "--etcd-compaction-interval", "5m")
	defer api.Kill()
	api.serve(readyLimit)

	const configMaps = "/api/v1" + defaultNamespace + "/configmaps"
	// The namespace appears shortly after the server is ready.
	step.Must(harness.Eventually(readyLimit, func() error {
		return api.ask("POST", configMaps, json.RawMessage(`{"metadata": {"name": "quiet"}}`), nil)
	}))
	update := api.leaseUpdater()
	kinds := []func(){
		func() { l.List = timeCalls(duration, func(int) error { return api.ask("GET", configMaps, nil, nil) }) },
		func() {
			l.Get = timeCalls(duration, func(int) error { return api.ask("GET", configMaps+"/quiet", nil, nil) })
		},
		func() { l.Update = timeCalls(duration, update) },
	}
	harness.Parallel(len(kinds), len(kinds), func(i int) { kinds[i]() })
	return l
}

// leaseUpdater creates lease objects, and returns a call that updates them in turn, from their last known version.
func (s *apiServer) leaseUpdater() func(number int) error {
	const path = "/apis/coordination.k8s.io/v1" + defaultNamespace + "/leases"
	var leases [updatedLeases]struct {
		sync.Mutex
		object map[string]any
	}
	harness.Parallel(callers, len(leases), func(i int) {
		step.Must(s.ask("POST", path, json.RawMessage(fmt.Sprintf(`{"metadata": {"name": "node-%d"}}`, i)), &leases[i].object))
	})
	return func(number int) error {
		i := number % len(leases)
		leases[i].Lock()
		defer leases[i].Unlock()
		leases[i].object["spec"] = map[string]string{"holderIdentity": fmt.Sprint(number)}
		return s.ask("PUT", fmt.Sprintf("%s/node-%d", path, i), leases[i].object, &leases[i].object)
	}
}

// timeCalls returns the milliseconds from when each call was due until it returned. The moments are random, because
// even ones would fall in step with the API server's progress requests.
func timeCalls(duration time.Duration, call func(number int) error) []float64 {
	offsets := make([]time.Duration, int(duration.Seconds()*callsPerSecond))
	for i := range offsets {
		offsets[i] = rand.N(duration)
	}
	slices.Sort(offsets)
	took, begin := make([]float64, len(offsets)), time.Now()
	harness.Parallel(callers, len(offsets), func(i int) {
		due := begin.Add(offsets[i])
		time.Sleep(time.Until(due))
		step.Must(call(i))
		took[i] = time.Since(due).Seconds() * 1000
	})
	return took
}
