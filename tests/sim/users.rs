//! Users, roles and their permissions, in the seeds that have them: root sets them up, turns
//! authentication on, and changes them from then on while the others work.

use rusd_pb::authpb::permission::Type;
use rusd_pb::authpb::{Permission, UserAddOptions};
use rusd_pb::etcdserverpb as rpc;
use rusd_state::auth::ROOT;
use rusd_testkit::TestRng;

/// Users besides root.
const USERS: u64 = 3;
const ROLES: u64 = 3;
/// What roles may permit: keys and range ends. No two begin with the same key.
const RANGES: [(&str, &str); 5] =
    [("k0", "k4"), ("k1", "k9"), ("k2", "k6"), ("k4", ""), ("k5", "\0")];
const KINDS: [Type; 3] = [Type::Read, Type::Write, Type::Readwrite];

/// The request that has this one field.
macro_rules! request {
    ($field:ident: $value:expr) => {
        rpc::InternalRaftRequest { $field: Some($value), ..Default::default() }
    };
}

/// Whose name a client gives. The first one is root.
pub fn name(client: u64) -> String {
    if client == 0 { ROOT.to_owned() } else { user(client % USERS) }
}

fn user(number: u64) -> String {
    format!("u{number}")
}

fn role(number: u64) -> String {
    format!("r{number}")
}

/// What root does.
#[derive(Default)]
pub struct Admin {
    /// Requests of the beginning that were answered.
    done: usize,
}

impl Admin {
    /// Whether authentication was turned on for the first time.
    pub fn is_set_up(&self) -> bool {
        self.done >= beginning().len()
    }

    /// The last request was answered, whatever was said.
    pub fn answered(&mut self) {
        self.done += 1;
    }

    /// The next request: of the beginning in its order, or anything.
    pub fn next(&self, chance: &mut TestRng) -> rpc::InternalRaftRequest {
        beginning().into_iter().nth(self.done).unwrap_or_else(|| change(chance))
    }
}

fn beginning() -> Vec<rpc::InternalRaftRequest> {
    let mut all = vec![add_user(ROOT.to_owned()), grant_role(ROOT.to_owned(), ROOT.to_owned())];
    for number in 0..ROLES {
        let (key, range_end) = RANGES[number as usize];
        all.push(request!(auth_role_add: rpc::AuthRoleAddRequest { name: role(number) }));
        all.push(grant(role(number), Type::Readwrite, key, range_end));
    }
    for number in 0..USERS {
        all.push(add_user(user(number)));
        all.push(grant_role(user(number), role(number % ROLES)));
    }
    all.push(request!(auth_enable: rpc::AuthEnableRequest {}));
    all
}

fn change(chance: &mut TestRng) -> rpc::InternalRaftRequest {
    let (user, role) = (user(chance.below(USERS)), role(chance.below(ROLES)));
    let (key, range_end) = RANGES[chance.below(RANGES.len() as u64) as usize];
    let kind = KINDS[chance.below(KINDS.len() as u64) as usize];
    match chance.below(20) {
        0..=5 => grant(role, kind, key, range_end),
        6..=9 => {
            let (key, range_end) = (key.into(), range_end.into());
            let revoke = rpc::AuthRoleRevokePermissionRequest { role, key, range_end };
            request!(auth_role_revoke_permission: revoke)
        }
        10..=12 => grant_role(user, role),
        13 | 14 => {
            request!(auth_user_revoke_role: rpc::AuthUserRevokeRoleRequest { name: user, role })
        }
        15 => request!(auth_role_delete: rpc::AuthRoleDeleteRequest { role }),
        16 => request!(auth_role_add: rpc::AuthRoleAddRequest { name: role }),
        17 => request!(auth_user_delete: rpc::AuthUserDeleteRequest { name: user }),
        18 => add_user(user),
        _ if chance.one_in(4) => request!(auth_disable: rpc::AuthDisableRequest {}),
        _ => request!(auth_enable: rpc::AuthEnableRequest {}),
    }
}

fn add_user(name: String) -> rpc::InternalRaftRequest {
    let options = Some(UserAddOptions { no_password: true });
    request!(auth_user_add: rpc::AuthUserAddRequest { name, options, ..Default::default() })
}

fn grant_role(user: String, role: String) -> rpc::InternalRaftRequest {
    request!(auth_user_grant_role: rpc::AuthUserGrantRoleRequest { user, role })
}

fn grant(name: String, kind: Type, key: &str, range_end: &str) -> rpc::InternalRaftRequest {
    let (key, range_end) = (key.to_owned().into(), range_end.to_owned().into());
    let perm = Some(Permission { perm_type: kind as i32, key, range_end });
    request!(auth_role_grant_permission: rpc::AuthRoleGrantPermissionRequest { name, perm })
}
