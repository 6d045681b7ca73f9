//! Users, roles and whether authentication is on. Only snapshots have them, so the recorder takes
//! one when they change, and `save` picks the snapshot whose users belong to a revision.

use crate::archive::{Archive, Table};
use crate::format::{AuthState, Manifest};
use crate::restore_point::RestorePoint;
use crate::{Error, Result, if_intact};
use bytes::Bytes;
use prost::Message as _;
use rusd_pb::authpb::User;
use std::collections::BTreeMap;

const USERS_BUCKET: &[u8] = b"authUsers";
const BUCKETS: [&[u8]; 3] = [AuthState::BUCKET, USERS_BUCKET, b"authRoles"];
/// The user and role without which authentication cannot be on.
const ROOT: &str = "root";

/// The users and roles for a saved file.
pub struct SavedAuth<'a> {
    /// The snapshot that they are from.
    pub snapshot: &'a Manifest,
    /// By the name of their bucket.
    pub tables: BTreeMap<&'static [u8], Table>,
    pub warning: Option<&'static str>,
}

impl<'a> SavedAuth<'a> {
    /// Reads them from the right snapshot, or from an older one if that is damaged.
    pub fn read(archive: &Archive, point: &RestorePoint<'a>) -> Result<SavedAuth<'a>> {
        let (best, wanted) = choose(archive, point)?;
        let mut older = point.run.snapshots.iter().rev().skip_while(|it| it.id != best.id).skip(1);
        let mut snapshot = best;
        let mut tables: BTreeMap<_, _> = loop {
            let read = |bucket| Ok((bucket, archive.table(point.run.id, snapshot, bucket)?));
            match BUCKETS.into_iter().map(read).collect() {
                Err(damage @ Error::Damaged { .. }) => snapshot = older.next().ok_or(damage)?,
                tables => break tables?,
            }
        };
        let own = AuthState::of_rows(&tables[AuthState::BUCKET]);
        let mut warning = None;
        if wanted.is_none_or(|wanted| wanted.is_newer_than(own)) {
            warning = Some(
                "users or roles changed after the last snapshot: the file lacks those changes",
            );
        }
        if wanted.is_some_and(|wanted| wanted.is_enabled) && !own.is_enabled {
            if has_root(&tables[USERS_BUCKET]) {
                let rows = tables.entry(AuthState::BUCKET).or_default();
                rows.insert(AuthState::ENABLED_KEY.into(), Bytes::from_static(&[1]));
            } else {
                warning = Some(
                    "authentication was enabled after the last snapshot, which has no root user: \
                     the restored cluster has authentication OFF",
                );
            }
        }
        Ok(SavedAuth { snapshot, tables, warning })
    }
}

/// The snapshot with the users of a point, and the state that the point should have, if known.
///
/// A revision that may have been written after a change gets the snapshot after that change, unless
/// that would turn authentication off.
fn choose<'a>(
    archive: &Archive,
    point: &RestorePoint<'a>,
) -> Result<(&'a Manifest, Option<AuthState>)> {
    let (run, snapshot) = (point.run, point.snapshot);
    let state = |snapshot: &Manifest| if_intact(archive.auth_state(run.id, snapshot));
    let own = state(snapshot)?;
    let next = run.snapshots.iter().skip_while(|other| other.id != snapshot.id).nth(1);
    let Some(check) = next.map_or(run.end.auth, |next| next.after.auth) else {
        return Ok((snapshot, own));
    };
    // The end of the history is after the change, even if no key was written since.
    let is_end = next.is_none() && point.revision == run.newest();
    if point.revision <= check.unchanged_until && !is_end {
        return Ok((snapshot, own.or(Some(check.state))));
    }
    let Some(next) = next else {
        let newer = own.filter(|own| !check.state.is_newer_than(*own));
        return Ok((snapshot, newer.or(Some(check.state))));
    };
    let later = state(next)?.unwrap_or(check.state);
    let is_wanted = own.is_none_or(|own| later != own && (later.is_enabled || !own.is_enabled));
    Ok(if is_wanted { (next, Some(later)) } else { (snapshot, own) })
}

fn has_root(users: &Table) -> bool {
    let root = users.get(ROOT.as_bytes()).and_then(|row| User::decode(&row[..]).ok());
    root.is_some_and(|root| root.roles.iter().any(|role| role == ROOT))
}
