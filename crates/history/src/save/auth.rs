//! Users, roles and whether authentication is on. Only snapshots have them, so the recorder takes
//! one when they change, and `save` picks the snapshot whose users belong to a revision.

use crate::Result;
use crate::archive::{Archive, StretchId};
use crate::format::{AuthState, Base};
use crate::restore_point::Moment;
use bytes::Bytes;
use prost::Message as _;
use rusd_pb::authpb::User;
use std::collections::BTreeMap;

/// The buckets of etcd's file, and the rows of the first.
const AUTH_BUCKET: &[u8] = b"auth";
const USERS_BUCKET: &[u8] = b"authUsers";
const ROLES_BUCKET: &[u8] = b"authRoles";
const ENABLED_KEY: &[u8] = b"authEnabled";
const REVISION_KEY: &[u8] = b"authRevision";
/// The user and role without which authentication cannot be on.
const ROOT: &str = "root";

/// The rows of a small bucket.
pub type Table = BTreeMap<Bytes, Bytes>;

impl AuthState {
    /// For a recorder that authentication has locked out.
    pub const LOCKED_OUT: AuthState = AuthState { is_enabled: true, revision: u64::MAX };

    pub(crate) fn of_base(archive: &Archive, stretch: StretchId, base: &Base) -> Result<AuthState> {
        let rows = table(archive, stretch, base, AUTH_BUCKET)?;
        let revision = rows.get(REVISION_KEY).and_then(|row| row.first_chunk().copied());
        Ok(AuthState {
            is_enabled: rows.get(ENABLED_KEY).is_some_and(|row| row[..] == [1]),
            // A store begins at 1.
            revision: revision.map_or(1, u64::from_be_bytes),
        })
    }

    /// Enabling is the only change that leaves the revision as it is.
    pub fn is_newer_than(self, other: AuthState) -> bool {
        (self.revision, self.is_enabled) > (other.revision, other.is_enabled)
    }
}

/// Where a saved file gets its users and roles.
pub struct AuthSource<'a> {
    pub base: &'a Base,
    /// Authentication was enabled after `base`, and no later snapshot has that.
    must_enable: bool,
    pub warning: Option<&'static str>,
}

impl<'a> AuthSource<'a> {
    /// A revision that may have been written after a change gets the snapshot after that change,
    /// unless that would turn authentication off.
    pub fn find(archive: &Archive, moment: &Moment<'a>) -> Result<AuthSource<'a>> {
        let (stretch, base) = (moment.stretch, moment.base);
        let mut source = AuthSource { base, must_enable: false, warning: None };
        let next = stretch.bases.iter().skip_while(|other| other.id != base.id).nth(1);
        let Some(check) = next.map_or(stretch.end.auth, |next| next.after.auth) else {
            return Ok(source);
        };
        // The end of the history is after the change, even if no key was written since.
        let is_end = next.is_none() && moment.revision == stretch.newest();
        if moment.revision <= check.unchanged_until && !is_end {
            return Ok(source);
        }
        let own = AuthState::of_base(archive, stretch.id, base)?;
        if let Some(next) = next {
            let later = AuthState::of_base(archive, stretch.id, next)?;
            if later != own && (later.is_enabled || !own.is_enabled) {
                source.base = next;
            }
        } else if check.state.is_newer_than(own) {
            let is_now_enabled = check.state.is_enabled && !own.is_enabled;
            source.must_enable = is_now_enabled && has_root(archive, stretch.id, base)?;
            source.warning = Some(if is_now_enabled && !source.must_enable {
                "authentication was enabled after the last snapshot, which has no root user: the \
                 restored cluster has authentication OFF"
            } else {
                "users or roles changed after the last snapshot: the file lacks those changes"
            });
        }
        Ok(source)
    }

    /// The rows of `bucket`, if it is one of authentication.
    pub fn table(&self, archive: &Archive, id: StretchId, bucket: &[u8]) -> Result<Option<Table>> {
        if ![AUTH_BUCKET, USERS_BUCKET, ROLES_BUCKET].contains(&bucket) {
            return Ok(None);
        }
        let mut rows = table(archive, id, self.base, bucket)?;
        if self.must_enable && bucket == AUTH_BUCKET {
            rows.insert(ENABLED_KEY.into(), Bytes::from_static(&[1]));
        }
        Ok(Some(rows))
    }
}

fn has_root(archive: &Archive, stretch: StretchId, base: &Base) -> Result<bool> {
    let users = table(archive, stretch, base, USERS_BUCKET)?;
    let root = users.get(ROOT.as_bytes()).and_then(|row| User::decode(&row[..]).ok());
    Ok(root.is_some_and(|root| root.roles.iter().any(|role| role == ROOT)))
}

/// Reads a small bucket of a base.
pub fn table(archive: &Archive, stretch: StretchId, base: &Base, bucket: &[u8]) -> Result<Table> {
    let mut table = Table::new();
    let found = base.buckets.iter().filter(|found| found.name == bucket);
    for number in found.flat_map(|bucket| bucket.start..bucket.end) {
        let part = archive.block(&stretch.part(base, number))?;
        table.extend(part.iter().map(|(change, row)| (change.key.clone(), row.clone())));
    }
    Ok(table)
}
