package soak

import (
	"context"
	"fmt"
	"math/rand"
	"sync"
	"time"

	"rusd/e2e/step"
)

// tasks are done again and again until the end, and counted.
type tasks struct {
	until  context.Context
	end    context.CancelFunc
	wg     sync.WaitGroup
	mu     sync.Mutex
	began  int64
	counts map[string]int
	errors int
}

func newTasks() *tasks {
	t := &tasks{counts: map[string]int{}}
	t.until, t.end = context.WithCancel(context.Background())
	return t
}

// every takes the steps at most so often.
func (t *tasks) every(d time.Duration, steps func(r *rand.Rand)) {
	t.began++
	r := rand.New(rand.NewSource(t.began))
	t.wg.Add(1)
	go func() {
		defer t.wg.Done()
		tick := time.NewTicker(d)
		defer tick.Stop()
		for {
			select {
			case <-t.until.Done():
				return
			case <-tick.C:
			}
			// What the end cuts short is no error.
			if err := step.Try(func() { steps(r) }); err != nil && t.until.Err() == nil {
				t.mu.Lock()
				if t.errors++; t.errors < 10 {
					fmt.Println("error:", err)
				}
				t.mu.Unlock()
			}
		}
	}()
}

func (t *tasks) count(what string, more int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts[what] += more
}

func (t *tasks) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return fmt.Sprintf("%v, %d errors", t.counts, t.errors)
}

// stop ends all, and fails if there were errors.
func (t *tasks) stop() {
	t.end()
	t.wg.Wait()
	fmt.Println(t)
	if t.errors > 0 {
		step.Failf("%d errors", t.errors)
	}
}
