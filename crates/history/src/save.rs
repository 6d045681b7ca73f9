//! `rusd history save`: a moment as a snapshot file.

mod auth;

use super::archive::{Archive, Stretch};
use super::format::KEY_BUCKET;
use super::keys::Keys;
use super::read_ahead::Reading;
use super::restore_point::{Moment, Timeline};
use super::snapshot_file::SnapshotFile;
use super::state::{Rows, State};
use super::time_spec::{View, When};
use super::{Console, Error, Result};
use auth::{AuthSource, Table, table};
use bytes::Bytes;
use prost::Message as _;
use rusd_base::ids::Revision;
use rusd_mvcc::{FINISHED_COMPACTION, SCHEDULED_COMPACTION, revision_key, tombstone_key};
use rusd_pb::leasepb::Lease;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// How far above the newest recorded revision a restored cluster goes on: more than it can have
/// made while the recorder was away.
const REVISION_LEAP: i64 = 1_000_000_000;
/// Seconds for a lease that ended before the recorder could ask for its own.
const UNKNOWN_LEASE_SECONDS: i64 = 60;
/// Pieces behind a moment that are looked into for leases that the recorder was told of late.
const LEASE_PIECES_MAX: usize = 16;

#[derive(Clone, Debug)]
pub struct Options {
    pub when: When,
    pub view: View,
    /// With the revisions before, as far as the snapshot before the moment has them.
    pub with_history: bool,
    /// Replaced if it is there, but only by a whole snapshot.
    pub file: PathBuf,
    pub is_json: bool,
}

/// Writes the file, and prints how to restore it.
pub fn run(archive: &Archive, options: &Options, console: &mut dyn Console) -> Result<()> {
    let reading = &mut Reading { archive, console };
    let timeline = Timeline::read(reading, &options.view)?;
    let moment = timeline.find(reading, &options.when)?;
    let auth = AuthSource::find(archive, &moment)?;
    auth.warning.into_iter().for_each(|warning| reading.console.note(warning));
    let rows = if options.with_history { Rows::History } else { Rows::Compacted };
    let mut file = SnapshotFile::create(&options.file)?;
    let state = State::find(reading, &moment, &Keys::all(), rows)?;
    // etcdutl counts from the last row, which an old etcd's compaction may have left further back.
    let mut last_row = 0;
    for bucket in &moment.base.buckets {
        file.bucket(&bucket.name)?;
        if bucket.name == KEY_BUCKET {
            state.rows(reading, |change, row| {
                last_row = change.revision;
                let revision = Revision { main: change.revision, sub: change.sub };
                match change.is_deletion {
                    true => file.row(&tombstone_key(revision), row),
                    false => file.row(&revision_key(revision), row),
                }
            })?;
            continue;
        }
        let mut table = match auth.table(archive, moment.stretch.id, &bucket.name)? {
            Some(table) => table,
            None => table(archive, moment.stretch.id, moment.base, &bucket.name)?,
        };
        match &bucket.name[..] {
            // They were about the members' files at the time of the base.
            b"alarm" => table.clear(),
            b"lease" => table = leases(reading, &moment, &state, &table)?,
            b"meta" if rows == Rows::Compacted => mark_compacted(&mut table, moment.revision),
            _ => {}
        }
        table.iter().try_for_each(|(key, value)| file.row(key, value))?;
    }
    file.finish(console)?;

    let newest = timeline.all.iter().map(Stretch::newest).fold(moment.revision, i64::max);
    let bump = (newest - last_row).saturating_add(REVISION_LEAP);
    let name = options.file.to_string_lossy();
    let word = shell_word(&name);
    let restore =
        format!("etcdutl snapshot restore {word} --bump-revision {bump} --mark-compacted");
    if options.is_json {
        let answer = json!({
            "file": name, "branch": moment.stretch.end.branch, "revision": moment.revision,
            "time": options.view.time(moment.time_ms), "keys": state.keys,
            "bump_revision": bump, "restore": restore,
        });
        return Ok(writeln!(console, "{answer}")?);
    }
    writeln!(console, "Saved {word}: {}, keys: {}.", timeline.tell(&moment), state.keys)?;
    writeln!(console, "Users and roles are those of {}.", options.view.time(auth.base.time_ms))?;
    Ok(writeln!(console, "Restore it on each member, with that member's own flags:\n{restore}")?)
}

fn mark_compacted(meta: &mut Table, revision: i64) {
    let mark = Bytes::copy_from_slice(&revision_key(Revision { main: revision, sub: 0 }));
    meta.insert(SCHEDULED_COMPACTION.into(), mark.clone());
    meta.insert(FINISHED_COMPACTION.into(), mark);
}

/// The leases that keys hang on. Whether others were still there, no watch tells.
fn leases(reading: &mut Reading, moment: &Moment, state: &State, base: &Table) -> Result<Table> {
    let mut later = (moment.pieces.end..moment.stretch.pieces().end).take(LEASE_PIECES_MAX);
    let (mut table, mut told_later, mut unknown) = (Table::new(), BTreeMap::new(), 0);
    for (&id, told) in &state.leases {
        let key = Bytes::copy_from_slice(&id.to_be_bytes());
        let known = told.or_else(|| Some(Lease::decode(&base.get(&key)?[..]).ok()?.ttl));
        while known.is_none()
            && !told_later.contains_key(&id)
            && let Some(number) = later.next()
        {
            match reading.archive.index(&moment.stretch.id.piece(number)) {
                Err(Error::Damaged { .. }) => {}
                index => told_later.extend(index?.leases),
            }
        }
        let ttl = known.or(told_later.get(&id).copied()).filter(|seconds| *seconds > 0);
        unknown += usize::from(ttl.is_none());
        let lease = Lease { id, ttl: ttl.unwrap_or(UNKNOWN_LEASE_SECONDS), remaining_ttl: 0 };
        table.insert(key, lease.encode_to_vec().into());
    }
    if unknown > 0 {
        reading.console.note(&format!(
            "leases whose TTL the recorder did not learn get {UNKNOWN_LEASE_SECONDS} s: {unknown}"
        ));
    }
    Ok(table)
}

fn shell_word(text: &str) -> String {
    match text.chars().all(|c| c.is_alphanumeric() || "/._-+:".contains(c)) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}
