package powercut

import (
	"context"
	"math/rand"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

const (
	// ballastBytes is the size of the values that fill WAL segments, so that cuts also hit their rotation and removal.
	ballastBytes = 1 << 20
	ballastKey   = "ballast"
	// maintenancePause is the time between two ballast writes, compactions or defragmentations.
	maintenancePause = 30 * time.Millisecond
	// Of the requests, compactPercent are compactions and defragmentPercent are defragmentations.
	compactPercent    = 15
	defragmentPercent = 5
)

// runMaintenance overwrites a large value, compacts and defragments until ctx is cancelled, so that cuts hit a server
// that is creating, renaming and removing files. Errors are expected, since the power can go at any time.
func runMaintenance(ctx context.Context, conn *grpc.ClientConn, random *rand.Rand) {
	kv, ballast := pb.NewKVClient(conn), make([]byte, ballastBytes)
	random.Read(ballast)
	var revision int64
	for ; ctx.Err() == nil; time.Sleep(maintenancePause) {
		switch draw := random.Intn(100); {
		case draw < defragmentPercent:
			pb.NewMaintenanceClient(conn).Defragment(ctx, &pb.DefragmentRequest{})
		case draw < defragmentPercent+compactPercent && revision > 0:
			kv.Compact(ctx, &pb.CompactionRequest{Revision: revision})
		default:
			if response, err := kv.Put(ctx, &pb.PutRequest{Key: []byte(ballastKey), Value: ballast}); err == nil {
				revision = response.Header.Revision
			}
		}
	}
}
