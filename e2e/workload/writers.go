package workload

import (
	"context"
	"encoding/hex"
	"math/rand"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/e2e/harness"
)

const (
	// requestTimeout is the longest that a writer waits for one response.
	requestTimeout = 2 * time.Second
	// errorPause keeps a writer from spinning while a member is down.
	errorPause = 10 * time.Millisecond
	// deletePercent of the writes are deletes.
	deletePercent = 15
)

// Config describes a set of writers.
type Config struct {
	Writers       int
	MeanPause     time.Duration // of one writer between two writes
	MaxValueBytes int
	Seed          int64
	// Targets returns the members to choose from for the next write.
	Targets func() []*harness.Node
}

// Start starts writers that record their acknowledged writes in h. The returned function cancels the requests in flight
// and waits for the writers to exit; it may be called more than once.
func (h *History) Start(config Config) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var writers sync.WaitGroup
	seeds := rand.New(rand.NewSource(config.Seed))
	for range config.Writers {
		random := rand.New(rand.NewSource(seeds.Int63()))
		writers.Add(1)
		go func() {
			defer writers.Done()
			h.runWriter(ctx, config, random)
		}()
	}
	return func() {
		cancel()
		writers.Wait()
	}
}

func (h *History) runWriter(ctx context.Context, config Config, random *rand.Rand) {
	for ctx.Err() == nil {
		pause := time.Duration(random.Int63n(int64(2*config.MeanPause) + 1))
		targets := config.Targets()
		if len(targets) == 0 || h.write(ctx, targets[random.Intn(len(targets))], config.MaxValueBytes, random) != nil {
			pause += errorPause
		}
		select {
		case <-ctx.Done():
		case <-time.After(pause):
		}
	}
}

// write sends one put or delete.
func (h *History) write(ctx context.Context, member *harness.Node, maxValueBytes int, random *rand.Rand) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if random.Intn(100) < deletePercent {
		if key, ok := h.beginDelete(random); ok {
			_, err := member.KV().DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte(key)})
			if err == nil {
				h.deleteAcknowledged(key)
			}
			return err
		}
	}
	value := make([]byte, 1+random.Intn(maxValueBytes/2))
	random.Read(value)
	return h.Put(ctx, member, hex.EncodeToString(value))
}

// Put writes value to a new key through member, and records the write if it is acknowledged.
func (h *History) Put(ctx context.Context, member *harness.Node, value string) error {
	key := h.newKey()
	response, err := member.KV().Put(ctx, &pb.PutRequest{Key: []byte(key), Value: []byte(value)})
	if err == nil {
		h.putAcknowledged(key, value, response.Header.Revision)
	}
	return err
}
