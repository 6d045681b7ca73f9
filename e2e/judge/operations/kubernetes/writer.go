package kubernetes

import (
	"fmt"
	"math/rand"
	"slices"
	"strings"
	"time"

	"rusd/e2e/harness"
)

const (
	objects = 100
	// valueBytes is the most that an object has, so that all fill more than one answer of etcd.
	valueBytes = 16 << 10
	// pageObjects is the limit of lists that come in pages.
	pageObjects = 37
)

// A writer writes its own objects one after the other, so it knows what each must be.
type writer struct {
	api          *apiServer
	drill        *harness.Drill
	random       *rand.Rand
	objects      []object
	acknowledged []change
	lists        int
}

type object struct {
	name string
	// written counts the writes that were tried. now is the one that the object is at, 0: there is none.
	written, now int
	version      string
	// maybe are the writes without an answer: each may have been made, or still be.
	maybe []int
}

func newWriter(id int, api *apiServer, d *harness.Drill) *writer {
	w := &writer{api: api, drill: d, random: rand.New(rand.NewSource(int64(id)))}
	for i := range objects {
		w.objects = append(w.objects, object{name: fmt.Sprintf("w%d-%d", id, i)})
	}
	return w
}

func (w *writer) work() {
	for i := 0; !w.drill.Stopped(); i++ {
		w.write(&w.objects[w.random.Intn(objects)])
		if i%20 == 0 {
			w.event(i)
			if err := w.list(); err != nil {
				w.drill.Violate("%v", err)
			}
		}
	}
}

// write makes, changes or deletes an object.
func (w *writer) write(o *object) {
	o.written++
	to, was := o.written, o.now
	body := configMap{"v1", "ConfigMap", metadata{Name: o.name, ResourceVersion: o.version},
		map[string]string{"n": fmt.Sprint(to), "text": strings.Repeat("x", w.random.Intn(valueBytes))}}
	var answer configMap
	var err error
	switch {
	case was == 0:
		body.Metadata.ResourceVersion = ""
		err = w.api.ask("POST", configMaps, body, &answer)
	case w.random.Intn(5) == 0:
		to = 0
		err = w.api.ask("DELETE", configMaps+"/"+o.name, map[string]any{"apiVersion": "v1", "kind": "DeleteOptions",
			"preconditions": metadata{ResourceVersion: o.version}}, nil)
	default:
		err = w.api.ask("PUT", configMaps+"/"+o.name, body, &answer)
	}
	if err != nil {
		o.maybe = append(o.maybe, to)
		w.settle(o)
		return
	}
	// Whatever is still on its way needs the version before, and comes too late.
	o.now, o.version, o.maybe = to, answer.Metadata.ResourceVersion, nil
	if to == 0 {
		w.acknowledged = append(w.acknowledged, change{o.name, was, true})
	} else {
		w.acknowledged = append(w.acknowledged, change{o.name, to, false})
	}
}

// settle finds out what an object is at after a write without an answer, when the API server answers again.
func (w *writer) settle(o *object) {
	var found configMap
	for end := time.Now().Add(readyLimit); ; time.Sleep(100 * time.Millisecond) {
		found = configMap{}
		err := w.api.ask("GET", configMaps+"/"+o.name, nil, &found)
		if err == nil || is(err, 404) {
			break
		}
		if time.Now().After(end) {
			w.drill.Violate("no answer about %s for %v: %v", o.name, readyLimit, err)
			return
		}
	}
	if n := found.n(); n != o.now && !slices.Contains(o.maybe, n) {
		w.drill.Violate("%s is at write %d, not at %d or one of %v, which had no answer", o.name, n, o.now, o.maybe)
	}
	// What it was at may come no more, but another without an answer still may.
	o.now, o.version = found.n(), found.Metadata.ResourceVersion
}

func (w *writer) settleAll() {
	for i := range w.objects {
		if len(w.objects[i].maybe) > 0 {
			w.settle(&w.objects[i])
			w.objects[i].maybe = nil
		}
	}
}

// list reads all objects, whole or in pages, and wants the writer's own to be as it has left them.
func (w *writer) list() error {
	found := map[string]int{}
	query := "?"
	if w.random.Intn(2) == 0 {
		query = fmt.Sprintf("?limit=%d", pageObjects)
	}
	for page := query; page != ""; {
		var answer struct {
			Metadata metadata
			Items    []configMap
		}
		if err := w.api.ask("GET", configMaps+page, nil, &answer); err != nil {
			return nil // Without an answer there is nothing to compare.
		}
		for _, item := range answer.Items {
			found[item.Metadata.Name] = item.n()
		}
		page = ""
		if answer.Metadata.Continue != "" {
			page = query + "&continue=" + answer.Metadata.Continue
		}
	}
	w.lists++
	for _, o := range w.objects {
		if n := found[o.name]; n != o.now && !slices.Contains(o.maybe, n) {
			return fmt.Errorf("a list%s has %s at write %d, not at %d", query, o.name, n, o.now)
		}
	}
	return nil
}

// event writes one of Kubernetes' events, which the API server hangs on a lease.
func (w *writer) event(i int) {
	name := fmt.Sprintf("%s.%d", w.objects[0].name, i)
	w.api.ask("POST", "/api/v1/namespaces/default/events", map[string]any{"apiVersion": "v1", "kind": "Event",
		"metadata": metadata{Name: name}, "involvedObject": map[string]string{"namespace": "default"}}, nil)
}
