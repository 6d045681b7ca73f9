package objects

import (
	"fmt"

	"github.com/gogo/protobuf/proto"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// Outcomes of auth requests, named by the text of etcd's errors. The order in which a request looks for them is that of
// etcd v3.5.17 `server/auth/store.go`.
var (
	userNotFound         = rpctypes.ErrUserNotFound.Error()
	userExists           = rpctypes.ErrUserAlreadyExist.Error()
	roleNotFound         = rpctypes.ErrRoleNotFound.Error()
	roleExists           = rpctypes.ErrRoleAlreadyExist.Error()
	roleNotGranted       = rpctypes.ErrRoleNotGranted.Error()
	permissionNotGranted = rpctypes.ErrPermissionNotGranted.Error()
)

// These requests act on one user and one role, both named after the object. They are drawn with equal probability, so
// those that build state are listed twice.
var (
	authChanges = []*request{
		roleAdd, roleAdd, roleDelete, grantRead, grantWrite, revokePermission, userAdd, userAdd, userDelete, grantRole, grantRole, revokeRole,
	}
	authReads = []*request{userGet, roleGet}
)

var userAdd = &request{
	name: "UserAdd",
	build: func(id objectID) proto.Message {
		return &pb.AuthUserAddRequest{Name: id.name(), Options: &authpb.UserAddOptions{NoPassword: true}}
	},
	apply: func(s *objectState) string {
		if s.userExists {
			return userExists
		}
		s.userExists = true
		return succeeded
	},
}

var userDelete = &request{
	name:  "UserDelete",
	build: func(id objectID) proto.Message { return &pb.AuthUserDeleteRequest{Name: id.name()} },
	apply: func(s *objectState) string {
		if !s.userExists {
			return userNotFound
		}
		s.userExists, s.userHasRole = false, false
		return succeeded
	},
}

var userGet = &request{
	name: "UserGet", readOnly: true,
	build: func(id objectID) proto.Message { return &pb.AuthUserGetRequest{Name: id.name()} },
	describe: func(response proto.Message) string {
		return describeRoles(len(response.(*pb.AuthUserGetResponse).Roles))
	},
	apply: func(s *objectState) string {
		switch {
		case !s.userExists:
			return userNotFound
		case s.userHasRole:
			return describeRoles(1)
		}
		return describeRoles(0)
	},
}

func describeRoles(count int) string { return fmt.Sprintf("%d roles", count) }

var grantRole = &request{
	name:  "UserGrantRole",
	build: func(id objectID) proto.Message { return &pb.AuthUserGrantRoleRequest{User: id.name(), Role: id.name()} },
	apply: func(s *objectState) string {
		switch {
		case !s.userExists:
			return userNotFound
		case !s.roleExists:
			return roleNotFound
		}
		s.userHasRole = true
		return succeeded
	},
}

var revokeRole = &request{
	name: "UserRevokeRole",
	build: func(id objectID) proto.Message {
		return &pb.AuthUserRevokeRoleRequest{Name: id.name(), Role: id.name()}
	},
	apply: func(s *objectState) string {
		switch {
		case !s.userExists:
			return userNotFound
		case !s.userHasRole:
			return roleNotGranted
		}
		s.userHasRole = false
		return succeeded
	},
}

var roleAdd = &request{
	name:  "RoleAdd",
	build: func(id objectID) proto.Message { return &pb.AuthRoleAddRequest{Name: id.name()} },
	apply: func(s *objectState) string {
		if s.roleExists {
			return roleExists
		}
		s.roleExists = true
		return succeeded
	},
}

// roleDelete also takes the role from the user.
var roleDelete = &request{
	name:  "RoleDelete",
	build: func(id objectID) proto.Message { return &pb.AuthRoleDeleteRequest{Role: id.name()} },
	apply: func(s *objectState) string {
		if !s.roleExists {
			return roleNotFound
		}
		s.roleExists, s.userHasRole, s.permission = false, false, ""
		return succeeded
	},
}

var roleGet = &request{
	name: "RoleGet", readOnly: true,
	build: func(id objectID) proto.Message { return &pb.AuthRoleGetRequest{Role: id.name()} },
	describe: func(response proto.Message) string {
		var types string
		for _, permission := range response.(*pb.AuthRoleGetResponse).Perm {
			types += permission.PermType.String()
		}
		return describePermission(types)
	},
	apply: func(s *objectState) string {
		if !s.roleExists {
			return roleNotFound
		}
		return describePermission(s.permission)
	},
}

func describePermission(permission string) string { return "permission [" + permission + "]" }

var (
	grantRead  = grantPermission(authpb.READ)
	grantWrite = grantPermission(authpb.WRITE)
)

// grantPermission replaces the role's permission for the object's key.
func grantPermission(permission authpb.Permission_Type) *request {
	return &request{
		name: "RoleGrantPermission " + permission.String(),
		build: func(id objectID) proto.Message {
			return &pb.AuthRoleGrantPermissionRequest{Name: id.name(), Perm: &authpb.Permission{PermType: permission, Key: id.key()}}
		},
		apply: func(s *objectState) string {
			if !s.roleExists {
				return roleNotFound
			}
			s.permission = permission.String()
			return succeeded
		},
	}
}

var revokePermission = &request{
	name: "RoleRevokePermission",
	build: func(id objectID) proto.Message {
		return &pb.AuthRoleRevokePermissionRequest{Role: id.name(), Key: id.key()}
	},
	apply: func(s *objectState) string {
		switch {
		case !s.roleExists:
			return roleNotFound
		case s.permission == "":
			return permissionNotGranted
		}
		s.permission = ""
		return succeeded
	},
}
