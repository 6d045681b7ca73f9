//! Writes the files of a member that founds a cluster alone, with an empty store or from a
//! snapshot. The WAL appears last and at once, so after a crash the directory is whole or empty.

use crate::check::{self, Finding, Report, Verdict};
use crate::files::unless_missing;
use crate::import::{self, CONSISTENT_INDEX, TERM};
use crate::recovery::execute::Result;
use crate::snap::{self, Received, Snap};
use crate::wal::{Metadata, Wal};
use bytes::Bytes;
use rusd_base::ids::MemberId;
use rusd_bbolt::{Db, Direction, Item, Plan, Writer};
use rusd_cluster::identity;
use rusd_cluster::members::{Member, add_change};
use rusd_cluster::state::Cluster;
use rusd_mvcc::BUCKETS;
use rusd_mvcc::backend::Bucket;
use rusd_pb::raftpb::{Entry, HardState};
use rusd_raft::bootstrap::bootstrap;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

/// The directory within the WAL's in which its first segment is written.
const STAGING: &str = "founding.tmp";
/// Index and term of the entry that adds the founder.
const FIRST: u64 = 1;
/// Bytes of a restored database that are written at a time.
const CHUNK_BYTES: usize = 1 << 20;

/// The beginning of a new cluster.
pub struct Founding<'a> {
    pub founder: &'a Member,
    /// A file from `etcdctl snapshot save`.
    pub snapshot: Option<&'a Path>,
    /// Encoded requests that are committed before the member first runs.
    pub requests: Vec<Bytes>,
}

impl Founding<'_> {
    /// Writes the files, durably. `wal_dir` must have no WAL.
    pub fn write(self, snap_dir: &Path, wal_dir: &Path) -> Result<Metadata> {
        assert!(!Wal::exists(wal_dir), "a cluster is founded only in an empty directory");
        let restored = self.snapshot.map(|file| restore(file, self.founder, snap_dir));
        let restored = restored.transpose()?;
        let node_id = self.founder.id;
        let cluster_id = identity::cluster_id(&[MemberId(node_id)]).0;
        let (metadata, staging) = (Metadata { node_id, cluster_id }, wal_dir.join(STAGING));
        unless_missing(fs::remove_dir_all(&staging))?;
        let mut wal = Wal::create(&staging, metadata)?;
        let (hard_state, entries) = bootstrap(std::slice::from_ref(self.founder));
        wal.save(Some(&hard_state), &entries, true)?;
        if let Some(Snap { index, term, conf_state, .. }) = restored {
            wal.save_snapshot(index, term, &conf_state)?;
        }
        // In a later term, because a snapshot of the first is taken for a restore.
        let term = FIRST + 1;
        for (data, index) in self.requests.into_iter().zip(FIRST + 1..) {
            let entry = Entry { term, index, data, ..Entry::default() };
            wal.save(Some(&HardState { term, vote: 0, commit: index }), &[entry], true)?;
        }
        wal.move_new(wal_dir)?;
        fs::remove_dir_all(&staging)?;
        Ok(metadata)
    }
}

/// Keeps the last problem that a check has found.
struct LastProblem(String);

impl Report for LastProblem {
    fn finding(&mut self, finding: Finding) {
        if finding.verdict != Verdict::Sound {
            self.0 = finding.text;
        }
    }

    fn progress(&mut self, _: &str, _: u64, _: u64) {}
}

/// Does what `etcdutl snapshot restore` does (v3.5.17 `snapshot/v3_snapshot.go`), except that the
/// database is named like one from a leader. It then counts only once the WAL records it.
fn restore(path: &Path, founder: &Member, snap_dir: &Path) -> Result<Snap> {
    let mut problem = LastProblem(String::new());
    if check::check_snapshot(path, &mut problem)? != Verdict::Sound {
        Err(format!("{}: {}", path.display(), problem.0))?;
    }
    let file = File::open(path)?;
    let (plan, _) = copy(&file, founder, Writer::planning(), |_| Ok(()))?;
    let mut output = Received::begin(snap_dir, FIRST)?.expecting(plan.file_bytes())?;
    let (written, rest) = copy(&file, founder, Writer::new(plan.meta_pages(1)), |pages| {
        if pages.len() >= CHUNK_BYTES {
            output.write(&std::mem::take(pages))?;
        }
        Ok(())
    })?;
    if written != plan {
        Err(format!("{} has changed while it was read", path.display()))?;
    }
    output.write(&rest)?;
    output.finish()?;

    let mut cluster = Cluster::default();
    cluster.change(&add_change(founder))?;
    let (conf_state, tree) = (cluster.members().conf_state(), cluster.tree().image().json().into());
    let snapshot = Snap { index: FIRST, term: FIRST, conf_state, tree };
    snap::save(snap_dir, &snapshot)?;
    Ok(snapshot)
}

/// Copies a database with the new cluster's member and log position. `drain` follows each row.
fn copy<W: Write>(
    file: &File,
    founder: &Member,
    mut writer: Writer<W>,
    mut drain: impl FnMut(&mut W) -> Result<()>,
) -> Result<(Plan, W)> {
    let db = Db::open(file)?;
    for (name, kind) in BUCKETS {
        writer.bucket(name.as_bytes())?;
        match (kind, db.bucket(name.as_bytes())?) {
            (Bucket::Members, _) => {
                let key = MemberId(founder.id).to_string();
                writer.row(key.as_bytes(), &serde_json::to_vec(founder)?)?;
            }
            (Bucket::Meta, _) => {
                let mut rows = BTreeMap::from_iter(import::rows(file, name.as_bytes())?);
                let first = Bytes::copy_from_slice(&FIRST.to_be_bytes());
                rows.extend([CONSISTENT_INDEX, TERM].map(|key| (key.into(), first.clone())));
                rows.iter().try_for_each(|(key, value)| writer.row(key, value))?;
            }
            (Bucket::MembersRemoved, _) | (_, None) => {}
            (_, Some(bucket)) => {
                for item in db.walk(&bucket, Direction::Forward) {
                    let Item::Row(key, value) = item? else {
                        return Err(format!("bucket {name} holds a bucket").into());
                    };
                    writer.row(&key, &value)?;
                    drain(writer.out())?;
                }
            }
        }
    }
    Ok(writer.finish()?)
}
