//! Users and roles of the v2 API, as JSON has them in the tree and on the wire, and what they allow
//! (etcd v3.5.17 `v2auth/auth.go`). A list that is not there differs from an empty one.

use crate::v2http::answer::Failure;
use axum::http::StatusCode;
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeSet;

/// The role that may do everything, and the user who always has it.
pub(super) const ROOT: &str = "root";
/// The role of those who do not say who they are.
pub(super) const GUEST: &str = "guest";

type List = Option<Vec<String>>;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct User {
    #[serde(deserialize_with = "or_default")]
    pub user: String,
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_default")]
    pub password: String,
    pub roles: List,
    #[serde(skip_serializing_if = "is_nothing")]
    pub grant: List,
    #[serde(skip_serializing_if = "is_nothing")]
    pub revoke: List,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Role {
    #[serde(deserialize_with = "or_default")]
    pub role: String,
    #[serde(deserialize_with = "or_default")]
    pub permissions: Permissions,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grant: Option<Permissions>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revoke: Option<Permissions>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Permissions {
    #[serde(deserialize_with = "or_default")]
    pub kv: Patterns,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Patterns {
    pub read: List,
    pub write: List,
}

fn or_default<'de, D, T>(from: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Option::deserialize(from).map(Option::unwrap_or_default)
}

pub(super) fn is_nothing(list: &List) -> bool {
    list.as_ref().is_none_or(Vec::is_empty)
}

fn set(list: &List) -> BTreeSet<String> {
    list.iter().flatten().cloned().collect()
}

fn conflict(text: String) -> Failure {
    Failure::said(StatusCode::CONFLICT, format!("auth: {text}"))
}

impl User {
    /// The user root has its role whatever the tree says.
    pub(super) fn with_root(mut self) -> User {
        let roles = self.roles.get_or_insert_default();
        if !roles.iter().any(|role| role == ROOT) {
            roles.push(ROOT.to_owned());
        }
        self
    }

    /// With the roles that `change` gives and takes; the password is the caller's to see to.
    pub(super) fn changed(&self, change: &User) -> Result<User, Failure> {
        let mut roles = set(&self.roles);
        for role in change.grant.iter().flatten() {
            if !roles.insert(role.clone()) {
                let user = &change.user;
                return Err(conflict(format!("Granting duplicate role {role} for user {user}")));
            }
        }
        for role in change.revoke.iter().flatten() {
            if !roles.remove(role) {
                let user = &change.user;
                return Err(conflict(format!("Revoking ungranted role {role} for user {user}")));
            }
        }
        let (user, password) = (self.user.clone(), self.password.clone());
        let roles = Some(roles.into_iter().collect());
        Ok(User { user, password, roles, ..User::default() })
    }
}

impl Permissions {
    pub(super) fn is_empty(&self) -> bool {
        is_nothing(&self.kv.read) && is_nothing(&self.kv.write)
    }
}

impl Role {
    /// A role that may do everything.
    pub(super) fn of_all(name: &str) -> Role {
        let all = || Some(vec!["/*".to_owned()]);
        let permissions = Permissions { kv: Patterns { read: all(), write: all() } };
        Role { role: name.to_owned(), permissions, ..Role::default() }
    }

    /// With the permissions that `change` gives and takes.
    pub(super) fn changed(&self, change: &Role) -> Result<Role, Failure> {
        let mut kv = self.permissions.kv.clone();
        if let Some(grant) = &change.grant {
            let read = granted(&kv.read, &grant.kv.read, "read")?;
            kv = Patterns { read, write: granted(&kv.write, &grant.kv.write, "write")? };
        }
        if let Some(revoke) = &change.revoke {
            let read = revoked(&kv.read, &revoke.kv.read);
            kv = Patterns { read, write: revoked(&kv.write, &revoke.kv.write) };
        }
        Ok(Role { role: self.role.clone(), permissions: Permissions { kv }, ..Role::default() })
    }

    /// Whether a key may be used, with `recursive` also what is below it.
    pub(super) fn allows(&self, key: &[u8], writes: bool, recursive: bool) -> bool {
        let kv = &self.permissions.kv;
        let patterns = if writes { &kv.write } else { &kv.read };
        let fits = |pattern: &String| match pattern.strip_suffix('*') {
            Some(begin) => key.starts_with(begin.as_bytes()),
            None => !recursive && key == pattern.as_bytes(),
        };
        self.role == ROOT || patterns.iter().flatten().any(fits)
    }
}

fn granted(before: &List, more: &List, kind: &str) -> Result<List, Failure> {
    let mut patterns = set(before);
    for pattern in more.iter().flatten() {
        if !patterns.insert(pattern.clone()) {
            return Err(conflict(format!("Granting duplicate {kind} permission {pattern}")));
        }
    }
    Ok(Some(patterns.into_iter().collect()))
}

fn revoked(before: &List, less: &List) -> List {
    let mut patterns = set(before);
    less.iter().flatten().for_each(|pattern| {
        patterns.remove(pattern);
    });
    Some(patterns.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_base::gojson;

    fn role(json: &str) -> Role {
        serde_json::from_str(json).unwrap()
    }

    #[test]
    fn roles_allow_keys_and_prefixes() {
        let some = role(r#"{"role":"r","permissions":{"kv":{"read":["/a/*","/b"],"write":null}}}"#);
        for (key, alone, below) in [
            ("/a/", true, true),
            ("/a/x", true, true),
            ("/a", false, false),
            ("/b", true, false),
            ("/b/x", false, false),
        ] {
            assert_eq!(some.allows(key.as_bytes(), false, false), alone, "{key}");
            assert_eq!(some.allows(key.as_bytes(), false, true), below, "{key}");
            assert!(!some.allows(key.as_bytes(), true, false), "{key}");
        }
        assert!(role(r#"{"role":"root"}"#).allows(b"/b", true, true));
        assert!(!role(r#"{"permissions":{"kv":{"read":[""]}}}"#).allows(b"/b", false, false));
    }

    #[test]
    fn changes_give_and_take_and_leave_lists() {
        let before = role(r#"{"role":"r","permissions":{"kv":{"read":["/b"],"write":null}}}"#);
        let grant = role(r#"{"role":"r","grant":{"kv":{"read":["/a"]}}}"#);
        let after = before.changed(&grant).unwrap();
        let json = r#"{"role":"r","permissions":{"kv":{"read":["/a","/b"],"write":[]}}}"#;
        assert_eq!(gojson::text(&after), json);
        assert!(after.changed(&grant).is_err());
        let revoke = role(r#"{"role":"r","revoke":{"kv":{"read":["/a","/none"]}}}"#);
        assert_eq!(after.changed(&revoke).unwrap().permissions.kv.read, Some(vec!["/b".into()]));
        let user: User = serde_json::from_str(r#"{"user":"u","grant":["r"]}"#).unwrap();
        let plain: User = serde_json::from_str(r#"{"user":"u","roles":null}"#).unwrap();
        assert_eq!(gojson::text(&plain), r#"{"user":"u","roles":null}"#);
        let granted = plain.changed(&user).unwrap();
        assert_eq!(gojson::text(&granted), r#"{"user":"u","roles":["r"]}"#);
        assert!(granted.changed(&user).is_err());
        let revoke: User = serde_json::from_str(r#"{"user":"u","revoke":["r"]}"#).unwrap();
        assert_eq!(granted.changed(&revoke).unwrap().roles, Some(vec![]));
        assert!(plain.changed(&revoke).is_err());
    }
}
