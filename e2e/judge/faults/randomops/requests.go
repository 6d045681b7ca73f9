package randomops

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/gogo/protobuf/proto"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"rusd/e2e/harness"
)

// requestTimeout bounds one attempt. A request that was forwarded to a dead leader is never answered, so a short
// timeout with retries gets further than a long one.
const requestTimeout = 3 * time.Second

type message = proto.Message

// call sends one request to a member.
func call[Response message](node *harness.Node, request message) (response Response, err error) {
	ctx, cancel := harness.Ctx(requestTimeout)
	defer cancel()
	received, err := harness.Call(ctx, node.Conn(), request)
	if err != nil {
		return response, fmt.Errorf("%T to %s: %w", request, node.Name, err)
	}
	return received.(Response), nil
}

// hasCause reports whether a request failed with the given error of package rpctypes.
func hasCause(err, cause error) bool {
	return err != nil && strings.HasSuffix(err.Error(), cause.Error())
}

// isTransient reports whether a request failed only because the cluster was slow or had no leader.
func isTransient(err error) bool {
	code := status.Code(err)
	return code == codes.Unavailable || code == codes.DeadlineExceeded
}

// put writes a key outside the workload, with retries, and returns its revision.
func (c *cluster) put(node *harness.Node, key string, value []byte) (revision int64) {
	c.await(checkAvailability, func() error {
		response, err := call[*pb.PutResponse](node, &pb.PutRequest{Key: []byte(key), Value: value})
		revision = response.GetHeader().GetRevision()
		return err
	})
	return revision
}

// read sends a range request, with retries.
func (c *cluster) read(node *harness.Node, request *pb.RangeRequest) (response *pb.RangeResponse) {
	c.await(checkAvailability, func() (err error) {
		response, err = call[*pb.RangeResponse](node, request)
		return err
	})
	return response
}

var peerClient = &http.Client{Timeout: requestTimeout, Transport: &http.Transport{DisableKeepAlives: true}}

// peerMembers returns the member list from a peer port. Unlike MemberList, that works on learners and without a quorum.
func peerMembers(client *http.Client, peerURL string) (members []*pb.Member, err error) {
	response, err := client.Get(peerURL + "/members")
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s/members: %s", peerURL, response.Status)
	}
	err = json.NewDecoder(response.Body).Decode(&members)
	return members, err
}
