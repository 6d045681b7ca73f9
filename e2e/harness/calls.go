package harness

import (
	"context"
	"fmt"
	"reflect"

	"github.com/gogo/protobuf/proto"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// ConnCall makes a call through a connection.
type ConnCall = func(ctx context.Context, c *grpc.ClientConn) (proto.Message, error)

// methods are the calls; its request tells each from the others.
var methods = []struct {
	name            string
	request, answer proto.Message
}{
	{"/etcdserverpb.Watch/Watch", &pb.WatchRequest{}, &pb.WatchResponse{}},
	{"/etcdserverpb.Lease/LeaseKeepAlive", &pb.LeaseKeepAliveRequest{}, &pb.LeaseKeepAliveResponse{}},
	{"/etcdserverpb.Maintenance/Snapshot", &pb.SnapshotRequest{}, &pb.SnapshotResponse{}},
	{"/etcdserverpb.KV/Range", &pb.RangeRequest{}, &pb.RangeResponse{}},
	{"/etcdserverpb.KV/Put", &pb.PutRequest{}, &pb.PutResponse{}},
	{"/etcdserverpb.KV/DeleteRange", &pb.DeleteRangeRequest{}, &pb.DeleteRangeResponse{}},
	{"/etcdserverpb.KV/Txn", &pb.TxnRequest{}, &pb.TxnResponse{}},
	{"/etcdserverpb.KV/Compact", &pb.CompactionRequest{}, &pb.CompactionResponse{}},
	{"/etcdserverpb.Lease/LeaseGrant", &pb.LeaseGrantRequest{}, &pb.LeaseGrantResponse{}},
	{"/etcdserverpb.Lease/LeaseRevoke", &pb.LeaseRevokeRequest{}, &pb.LeaseRevokeResponse{}},
	{"/etcdserverpb.Lease/LeaseTimeToLive", &pb.LeaseTimeToLiveRequest{}, &pb.LeaseTimeToLiveResponse{}},
	{"/etcdserverpb.Lease/LeaseLeases", &pb.LeaseLeasesRequest{}, &pb.LeaseLeasesResponse{}},
	{"/etcdserverpb.Cluster/MemberAdd", &pb.MemberAddRequest{}, &pb.MemberAddResponse{}},
	{"/etcdserverpb.Cluster/MemberRemove", &pb.MemberRemoveRequest{}, &pb.MemberRemoveResponse{}},
	{"/etcdserverpb.Cluster/MemberUpdate", &pb.MemberUpdateRequest{}, &pb.MemberUpdateResponse{}},
	{"/etcdserverpb.Cluster/MemberList", &pb.MemberListRequest{}, &pb.MemberListResponse{}},
	{"/etcdserverpb.Cluster/MemberPromote", &pb.MemberPromoteRequest{}, &pb.MemberPromoteResponse{}},
	{"/etcdserverpb.Maintenance/Alarm", &pb.AlarmRequest{}, &pb.AlarmResponse{}},
	{"/etcdserverpb.Maintenance/Status", &pb.StatusRequest{}, &pb.StatusResponse{}},
	{"/etcdserverpb.Maintenance/Defragment", &pb.DefragmentRequest{}, &pb.DefragmentResponse{}},
	{"/etcdserverpb.Maintenance/Hash", &pb.HashRequest{}, &pb.HashResponse{}},
	{"/etcdserverpb.Maintenance/HashKV", &pb.HashKVRequest{}, &pb.HashKVResponse{}},
	{"/etcdserverpb.Maintenance/MoveLeader", &pb.MoveLeaderRequest{}, &pb.MoveLeaderResponse{}},
	{"/etcdserverpb.Maintenance/Downgrade", &pb.DowngradeRequest{}, &pb.DowngradeResponse{}},
	{"/etcdserverpb.Auth/AuthEnable", &pb.AuthEnableRequest{}, &pb.AuthEnableResponse{}},
	{"/etcdserverpb.Auth/AuthDisable", &pb.AuthDisableRequest{}, &pb.AuthDisableResponse{}},
	{"/etcdserverpb.Auth/AuthStatus", &pb.AuthStatusRequest{}, &pb.AuthStatusResponse{}},
	{"/etcdserverpb.Auth/Authenticate", &pb.AuthenticateRequest{}, &pb.AuthenticateResponse{}},
	{"/etcdserverpb.Auth/UserAdd", &pb.AuthUserAddRequest{}, &pb.AuthUserAddResponse{}},
	{"/etcdserverpb.Auth/UserGet", &pb.AuthUserGetRequest{}, &pb.AuthUserGetResponse{}},
	{"/etcdserverpb.Auth/UserList", &pb.AuthUserListRequest{}, &pb.AuthUserListResponse{}},
	{"/etcdserverpb.Auth/UserDelete", &pb.AuthUserDeleteRequest{}, &pb.AuthUserDeleteResponse{}},
	{"/etcdserverpb.Auth/UserChangePassword", &pb.AuthUserChangePasswordRequest{}, &pb.AuthUserChangePasswordResponse{}},
	{"/etcdserverpb.Auth/UserGrantRole", &pb.AuthUserGrantRoleRequest{}, &pb.AuthUserGrantRoleResponse{}},
	{"/etcdserverpb.Auth/UserRevokeRole", &pb.AuthUserRevokeRoleRequest{}, &pb.AuthUserRevokeRoleResponse{}},
	{"/etcdserverpb.Auth/RoleAdd", &pb.AuthRoleAddRequest{}, &pb.AuthRoleAddResponse{}},
	{"/etcdserverpb.Auth/RoleGet", &pb.AuthRoleGetRequest{}, &pb.AuthRoleGetResponse{}},
	{"/etcdserverpb.Auth/RoleList", &pb.AuthRoleListRequest{}, &pb.AuthRoleListResponse{}},
	{"/etcdserverpb.Auth/RoleDelete", &pb.AuthRoleDeleteRequest{}, &pb.AuthRoleDeleteResponse{}},
	{"/etcdserverpb.Auth/RoleGrantPermission", &pb.AuthRoleGrantPermissionRequest{}, &pb.AuthRoleGrantPermissionResponse{}},
	{"/etcdserverpb.Auth/RoleRevokePermission", &pb.AuthRoleRevokePermissionRequest{}, &pb.AuthRoleRevokePermissionResponse{}},
	{"/v3lockpb.Lock/Lock", &LockRequest{}, &LockResponse{}},
	{"/v3lockpb.Lock/Unlock", &UnlockRequest{}, &headerResponse{}},
	{"/v3electionpb.Election/Campaign", &CampaignRequest{}, &CampaignResponse{}},
	{"/v3electionpb.Election/Proclaim", &ProclaimRequest{}, &headerResponse{}},
	{"/v3electionpb.Election/Leader", &LeaderRequest{}, &LeaderResponse{}},
	{"/v3electionpb.Election/Resign", &ResignRequest{}, &headerResponse{}},
}

// streams are the methods that go on after their first answer; ClientStreams: after their first request too.
var streams = map[string]*grpc.StreamDesc{
	"/etcdserverpb.Watch/Watch":          {ServerStreams: true, ClientStreams: true},
	"/etcdserverpb.Lease/LeaseKeepAlive": {ServerStreams: true, ClientStreams: true},
	"/etcdserverpb.Maintenance/Snapshot": {ServerStreams: true},
}

// Method returns the name of the gRPC method that takes a request, an empty response, and whether the method streams.
func Method(q proto.Message) (name string, response proto.Message, streaming bool) {
	for _, m := range methods {
		if reflect.TypeOf(m.request) == reflect.TypeOf(q) {
			return m.name, reflect.New(reflect.TypeOf(m.answer).Elem()).Interface().(proto.Message), streams[m.name] != nil
		}
	}
	panic(fmt.Sprintf("no method takes a %T", q))
}

// Call sends a request to the method that takes it; of a stream it gives the first answer.
func Call(ctx context.Context, c *grpc.ClientConn, q proto.Message) (proto.Message, error) {
	name, answer, streaming := Method(q)
	if streaming {
		return first(ctx, c, streams[name], name, q, answer)
	}
	if err := c.Invoke(ctx, name, q, answer); err != nil {
		return nil, err
	}
	return answer, nil
}

// first gives the first answer of a stream and ends it.
func first(ctx context.Context, c *grpc.ClientConn, desc *grpc.StreamDesc, method string, q, answer proto.Message) (proto.Message, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := c.NewStream(ctx, desc, method)
	if err != nil {
		return nil, err
	}
	if err := s.SendMsg(q); err != nil {
		return nil, err
	}
	if !desc.ClientStreams {
		if err := s.CloseSend(); err != nil {
			return nil, err
		}
	}
	if err := s.RecvMsg(answer); err != nil {
		return nil, err
	}
	return answer, nil
}

// Send is a call with this request.
func Send(q proto.Message) ConnCall {
	return func(ctx context.Context, c *grpc.ClientConn) (proto.Message, error) { return Call(ctx, c, q) }
}
