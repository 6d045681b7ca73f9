//! Who changes a key had the permission to write it when the change was applied, and who is told of
//! one had that to read it. Users and roles are kept here a second time, in the simplest way.

use super::Check;
use rusd_pb::authpb::Permission;
use rusd_pb::authpb::permission::Type;
use rusd_pb::etcdserverpb as rpc;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Default)]
struct Rules {
    enabled: bool,
    /// Roles by user.
    users: BTreeMap<String, BTreeSet<String>>,
    roles: BTreeMap<String, Vec<Permission>>,
}

impl Rules {
    fn permit(&self, user: &str, kind: Type, key: &[u8]) -> bool {
        let Some(roles) = self.users.get(user) else { return !self.enabled };
        let held = roles.iter().filter_map(|role| self.roles.get(role)).flatten();
        let covers = |held: &Permission| {
            let end = &held.range_end[..];
            let inside = match end {
                b"" => key == &held.key[..],
                b"\0" => key >= &held.key[..],
                _ => key >= &held.key[..] && key < end,
            };
            inside && [kind as i32, Type::Readwrite as i32].contains(&held.perm_type)
        };
        !self.enabled || roles.contains(rusd_state::auth::ROOT) || held.into_iter().any(covers)
    }

    /// An entry that was applied without an error.
    fn follow(&mut self, request: &rpc::InternalRaftRequest) {
        self.enabled |= request.auth_enable.is_some();
        self.enabled &= request.auth_disable.is_none();
        if let Some(r) = &request.auth_user_add {
            self.users.insert(r.name.clone(), BTreeSet::new());
        } else if let Some(r) = &request.auth_user_delete {
            self.users.remove(&r.name);
        } else if let Some(r) = &request.auth_user_grant_role {
            self.users.get_mut(&r.user).expect("granted").insert(r.role.clone());
        } else if let Some(r) = &request.auth_user_revoke_role {
            self.users.get_mut(&r.name).expect("revoked").remove(&r.role);
        } else if let Some(r) = &request.auth_role_add {
            self.roles.insert(r.name.clone(), Vec::new());
        } else if let Some(r) = &request.auth_role_delete {
            self.roles.remove(&r.role);
            for roles in self.users.values_mut() {
                roles.remove(&r.role);
            }
        } else if let Some(r) = &request.auth_role_grant_permission {
            let given = r.perm.clone().expect("granted");
            let held = self.roles.get_mut(&r.name).expect("granted");
            held.retain(|held| held.key != given.key);
            held.push(given);
        } else if let Some(r) = &request.auth_role_revoke_permission {
            self.roles.get_mut(&r.role).expect("revoked").retain(|held| held.key != r.key);
        }
    }
}

#[derive(Default)]
pub struct Permissions {
    /// As they are from an index on.
    rules: BTreeMap<u64, Rules>,
    /// Changes and reads by users while authentication was on, and requests that were refused.
    checked: usize,
    refused: usize,
}

impl Permissions {
    fn at(&self, index: u64) -> Option<&Rules> {
        self.rules.range(..=index).next_back().map(|(_, rules)| rules)
    }

    /// The first time that an entry is applied: what it asked for, whether it was done, and the
    /// keys that it changed.
    pub fn applied<'a>(
        &mut self,
        index: u64,
        request: &rpc::InternalRaftRequest,
        done: bool,
        mut changed: impl Iterator<Item = &'a [u8]>,
    ) -> Check {
        let rules = self.at(index).cloned().unwrap_or_default();
        if rules.enabled {
            let user = request.header.as_ref().map_or("", |header| &header.username);
            if let Some(key) = changed.find(|key| !rules.permit(user, Type::Write, key)) {
                let key = String::from_utf8_lossy(key);
                return Err(format!("permission: {user:?} changes {key} at {index}"));
            }
            self.checked += usize::from(done);
            self.refused += usize::from(!done);
        }
        if done && is_auth(request) {
            let mut rules = rules;
            rules.follow(request);
            self.rules.insert(index, rules);
        }
        Ok(())
    }

    /// A member that has applied everything up to an index tells a user about a key.
    pub fn told(&mut self, index: u64, user: &str, key: &str) -> Check {
        let Some(rules) = self.at(index) else { return Ok(()) };
        if !rules.permit(user, Type::Read, key.as_bytes()) {
            return Err(format!("permission: {user:?} is told of {key} at {index}"));
        }
        self.checked += usize::from(rules.enabled);
        Ok(())
    }

    /// What was done while authentication was on, and what was refused.
    pub fn count(&self) -> (usize, usize) {
        (self.checked, self.refused)
    }
}

fn is_auth(r: &rpc::InternalRaftRequest) -> bool {
    r.auth_enable.is_some()
        || r.auth_disable.is_some()
        || r.auth_user_add.is_some()
        || r.auth_user_delete.is_some()
        || r.auth_user_grant_role.is_some()
        || r.auth_user_revoke_role.is_some()
        || r.auth_role_add.is_some()
        || r.auth_role_delete.is_some()
        || r.auth_role_grant_permission.is_some()
        || r.auth_role_revoke_permission.is_some()
}
