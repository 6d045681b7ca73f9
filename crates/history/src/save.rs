//! `rusd history save`: writes a restore point as a snapshot file.

pub(crate) mod auth;
mod spool;

use crate::archive::{Archive, Table};
use crate::format::{Block, KEY_BUCKET};
use crate::keys::Keys;
use crate::reading::Reading;
use crate::rebuild::{RowSelection, Scan};
use crate::restore_point::RestorePoint;
use crate::run::Run;
use crate::snapshot_file::SnapshotFile;
use crate::target::parent;
use crate::time_spec::{View, When};
use crate::timeline::Timeline;
use crate::{Console, Error, Result, if_intact};
use auth::SavedAuth;
use bytes::Bytes;
use prost::Message as _;
use rusd_base::ids::Revision;
use rusd_mvcc::{FINISHED_COMPACTION, SCHEDULED_COMPACTION, revision_key, tombstone_key};
use rusd_pb::leasepb::Lease;
use serde_json::json;
use spool::{RowPosition, Spool};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// How far above the newest recorded revision a restored cluster continues: more than it can have
/// made while the recorder was away.
const REVISION_LEAP: i64 = 1_000_000_000;
/// Seconds for a lease that expired before the recorder could query its own.
const UNKNOWN_LEASE_SECONDS: i64 = 60;
/// Segments after a restore point that are searched for leases which the recorder learned of late.
const LEASE_SEGMENTS_MAX: usize = 16;

#[derive(Clone, Debug)]
pub struct Options {
    pub when: When,
    pub view: View,
    /// With the revisions before, as far as the snapshot before the restore point has them.
    pub with_history: bool,
    /// Replaced if it is there, but only by a whole snapshot.
    pub file: PathBuf,
    pub is_json: bool,
}

/// The bucket `key` while it is written.
struct KeyWriter<'a> {
    file: &'a mut SnapshotFile,
    last_revision: i64,
}

/// Writes the file, and prints how to restore it.
pub fn run(archive: &Archive, options: &Options, console: &mut dyn Console) -> Result<()> {
    save(archive, options, false, console)
}

/// As [`run`]. With `bump` the file has a raised revision, at which it is compacted.
pub(crate) fn save(
    archive: &Archive,
    options: &Options,
    bump: bool,
    console: &mut dyn Console,
) -> Result<()> {
    let reading = &mut Reading { archive, console };
    let timeline = Timeline::read(reading, &options.view)?;
    let point = timeline.find(reading, &options.when)?;
    let auth = SavedAuth::read(archive, &point)?;
    auth.warning.into_iter().for_each(|warning| reading.console.note(warning));
    let newest = timeline.all.iter().map(Run::newest).fold(point.revision, i64::max);
    let raised = newest.saturating_add(REVISION_LEAP);
    let (keys, last_row) = point.with_fallback(reading, |reading, point| {
        write_file(reading, point, options, &auth, bump.then_some(raised))
    })?;

    let name = options.file.to_string_lossy();
    let word = shell_word(&name);
    // etcdutl 3.5 fails without `--data-dir`.
    let mut restore = format!("etcdutl snapshot restore {word} --data-dir restored.etcd");
    // It counts from the last row, which an old etcd's compaction may have left further back.
    let bump_revision = raised - last_row;
    if !bump {
        restore += &format!(" --bump-revision {bump_revision} --mark-compacted");
    }
    if options.is_json {
        let report = json!({
            "file": name, "branch": point.run.end.branch, "revision": point.revision,
            "time": options.view.time(point.time_ms), "keys": keys,
            "bump_revision": bump_revision, "restored_revision": raised, "restore": restore,
        });
        return Ok(writeln!(console, "{report}")?);
    }
    writeln!(console, "Saved {word}: {}, keys: {keys}.", timeline.describe(&point))?;
    writeln!(
        console,
        "Users and roles are those of {}.",
        options.view.time(auth.snapshot.time_ms)
    )?;
    if bump {
        writeln!(console, "Its revision is raised to {raised} and marked compacted.")?;
    }
    Ok(writeln!(console, "Restore it on each member, with that member's own flags:\n{restore}")?)
}

/// Returns the number of keys, and the revision of the last row.
fn write_file(
    reading: &mut Reading,
    point: &RestorePoint,
    options: &Options,
    auth: &SavedAuth,
    raised: Option<i64>,
) -> Result<(usize, i64)> {
    let selection = match (raised, options.with_history) {
        (Some(_), _) => RowSelection::Live,
        (None, false) => RowSelection::Compacted,
        (None, true) => RowSelection::History,
    };
    let mut file = SnapshotFile::create(&options.file)?;
    let failed = Error::at(options.file.display());
    let mut spool = Spool::new(parent(&options.file)).map_err(&failed)?;
    let keep = |block: Block| spool.push(&block).map_err(&failed);
    let scan = Scan::new(reading, point, (&Keys::all(), selection), keep)?;
    let mut last_row = 0;
    for bucket in &point.snapshot.buckets {
        file.bucket(&bucket.name)?;
        if bucket.name == KEY_BUCKET {
            let mut writer = KeyWriter { file: &mut file, last_revision: 0 };
            let mut unspool = |writer: &mut KeyWriter, limit| -> Result<()> {
                while let Some(mut rows) = spool.pop_before(limit).map_err(&failed)? {
                    rows.try_for_each(|(at, is_deletion, row)| writer.row(at, is_deletion, row))?;
                }
                Ok(())
            };
            scan.read_rest(reading, point, |block| {
                block.iter().try_for_each(|(change, row)| {
                    unspool(&mut writer, (change.revision, change.sub))?;
                    writer.row((change.revision, change.sub), change.is_deletion, row)
                })
            })?;
            unspool(&mut writer, (i64::MAX, 0))?;
            // As `etcdutl snapshot restore --bump-revision` does: tools take the revision from the
            // last row.
            raised.map_or(Ok(()), |raised| writer.row((raised, 0), false, b""))?;
            last_row = writer.last_revision;
            continue;
        }
        let mut table = match auth.tables.get(&bucket.name[..]) {
            Some(table) => table.clone(),
            None => reading.archive.table(point.run.id, point.snapshot, &bucket.name)?,
        };
        match &bucket.name[..] {
            // They were about the members' files at the time of the snapshot.
            b"alarm" => table.clear(),
            b"lease" => table = leases(reading, point, &scan, &table)?,
            b"meta" if selection != RowSelection::History => {
                mark_compacted(&mut table, raised.unwrap_or(point.revision));
            }
            _ => {}
        }
        table.iter().try_for_each(|(key, value)| file.row(key, value))?;
    }
    file.finish(reading.console)?;
    Ok((scan.key_count, last_row))
}

impl KeyWriter<'_> {
    fn row(&mut self, (main, sub): RowPosition, is_deletion: bool, row: &[u8]) -> Result<()> {
        self.last_revision = main;
        match is_deletion {
            true => self.file.row(&tombstone_key(Revision { main, sub }), row),
            false => self.file.row(&revision_key(Revision { main, sub }), row),
        }
    }
}

fn mark_compacted(meta: &mut Table, revision: i64) {
    let mark = Bytes::copy_from_slice(&revision_key(Revision { main: revision, sub: 0 }));
    meta.insert(SCHEDULED_COMPACTION.into(), mark.clone());
    meta.insert(FINISHED_COMPACTION.into(), mark);
}

/// The leases that have keys. Whether others still existed, no watch tells.
fn leases(
    reading: &mut Reading,
    point: &RestorePoint,
    scan: &Scan,
    in_snapshot: &Table,
) -> Result<Table> {
    let mut later = (point.segments.end..point.run.segments().end).take(LEASE_SEGMENTS_MAX);
    let (mut table, mut learned_later, mut unknown) = (Table::new(), BTreeMap::new(), 0);
    for (&id, recorded) in &scan.leases {
        let key = Bytes::copy_from_slice(&id.to_be_bytes());
        let known = recorded.or_else(|| Some(Lease::decode(&in_snapshot.get(&key)?[..]).ok()?.ttl));
        while known.is_none()
            && !learned_later.contains_key(&id)
            && let Some(number) = later.next()
        {
            match if_intact(reading.archive.index(&point.run.id.segment(number))) {
                // It is encrypted to later recipients.
                Err(Error::Refused(_)) => {}
                index => learned_later.extend(index?.unwrap_or_default().leases),
            }
        }
        let ttl = known.or(learned_later.get(&id).copied()).filter(|seconds| *seconds > 0);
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

/// A file's name as one word of a shell command that is not taken for a flag.
fn shell_word(name: &str) -> String {
    let text = if name.starts_with('-') { &format!("./{name}") } else { name };
    match text.chars().all(|c| c.is_alphanumeric() || "/._-+:".contains(c)) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}
