//! Who changes a key had the permission to write it when the change was applied, and who is told of
//! one had that to read it. Users and roles are kept here a second time, in the simplest way.

use super::Check;
use rusd_pb::authpb::Permission;
use rusd_pb::authpb::permission::Type;
use rusd_pb::etcdserverpb as rpc;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Default, PartialEq)]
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
            self.users.values_mut().for_each(|roles| _ = roles.remove(&r.role));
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
    pub checked: usize,
    pub refused: usize,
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
        let mut rules = self.at(index).cloned().unwrap_or_default();
        if rules.enabled {
            let user = request.header.as_ref().map_or("", |header| &header.username);
            let denied = changed.find(|key| !rules.permit(user, Type::Write, key));
            ensure!(denied.is_none(), "permission: {user:?} changes {denied:?} at {index}");
            self.checked += usize::from(done);
            self.refused += usize::from(!done);
        }
        if done {
            rules.follow(request);
        }
        if self.at(index) != Some(&rules) {
            self.rules.insert(index, rules);
        }
        Ok(())
    }

    /// A member that has applied everything up to an index tells a user about a key.
    pub fn told(&mut self, index: u64, user: &str, key: &str) -> Check {
        let Some(rules) = self.at(index) else { return Ok(()) };
        let is_permitted = rules.permit(user, Type::Read, key.as_bytes());
        ensure!(is_permitted, "permission: {user:?} is told of {key} at {index}");
        self.checked += usize::from(rules.enabled);
        Ok(())
    }
}
