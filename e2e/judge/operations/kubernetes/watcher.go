package kubernetes

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// eventLimit is how long an event of an acknowledged write may take.
const eventLimit = 20 * time.Second

// A watcher follows all objects, through as many watches as it takes.
type watcher struct {
	api    *apiServer
	drill  *harness.Drill
	cancel context.CancelFunc
	done   chan struct{}
	opened int

	mu   sync.Mutex
	seen map[change]bool
	last map[string]int
}

// watch begins before anything is written.
func watch(api *apiServer, d *harness.Drill) *watcher {
	ctx, cancel := context.WithCancel(context.Background())
	w := &watcher{api: api, drill: d, cancel: cancel, done: make(chan struct{}), seen: map[change]bool{}, last: map[string]int{}}
	var list struct{ Metadata metadata }
	step.Must(api.ask("GET", configMaps, nil, &list))
	go func() {
		defer close(w.done)
		for from := list.Metadata.ResourceVersion; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
			from = w.follow(ctx, from)
		}
	}()
	return w
}

// follow takes events after a version until the watch ends, and gives the version of the last.
func (w *watcher) follow(ctx context.Context, from string) string {
	response, err := w.api.open(ctx, "GET", configMaps+"?watch=1&allowWatchBookmarks=true&resourceVersion="+from, nil)
	if is(err, 410) {
		w.drill.Violate("a watch from version %s cannot go on: %v", from, err)
	}
	if err != nil {
		return from
	}
	defer response.Body.Close()
	w.opened++
	for events := json.NewDecoder(response.Body); ; {
		var event struct {
			Type   string
			Object configMap
		}
		if err := events.Decode(&event); err != nil {
			return from
		}
		if event.Type == "ERROR" {
			w.drill.Violate("the watch from %s ended with an error", from)
			return from
		}
		from = event.Object.Metadata.ResourceVersion
		if event.Type != "BOOKMARK" {
			w.take(change{event.Object.Metadata.Name, event.Object.n(), event.Type == "DELETED"})
		}
	}
}

func (w *watcher) take(c change) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if last := w.last[c.name]; c.n < last || c.n == last && !c.deleted {
		w.drill.Violate("an event of %v after one of write %d", c, last)
	}
	w.last[c.name] = c.n
	w.seen[c] = true
}

// sees waits for the events of these changes.
func (w *watcher) sees(all []change) error {
	return harness.Eventually(eventLimit, func() error {
		w.mu.Lock()
		defer w.mu.Unlock()
		for _, c := range all {
			if !w.seen[c] {
				return fmt.Errorf("no event of %v within %v", c, eventLimit)
			}
		}
		return nil
	})
}

func (w *watcher) end() {
	w.cancel()
	<-w.done
}
