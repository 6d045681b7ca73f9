//! Makes a sound database of a damaged one, without the help of another member.
//!
//! A page with one flipped bit is corrected. In a page with wider damage that can still be parsed,
//! the keys and revisions are taken as they are read, and no value is trusted. A page that cannot
//! be parsed hides which keys it changed, so only an operator can decide to go on without it.

use super::snap::{Received, SnapError};
use bytes::Bytes;
use rusd_bbolt::{self as bbolt, Db, Item, Plan, Salvaged, WriteError, Writer};
use rusd_mvcc::backend::Bucket;
use rusd_mvcc::{BUCKETS, Row, main_revision, parse_revision_key, unverified};
use std::fs::File;
use std::io::Write;
use std::path::Path;

/// Bytes of the new file that are written at a time.
const CHUNK_BYTES: usize = 1024 * 1024;
/// Findings that are kept. Further ones are only counted.
const FINDINGS_MAX: usize = 10_000;

/// Why no sound database was made.
#[derive(Debug, thiserror::Error)]
pub enum SalvageError {
    #[error(transparent)]
    File(#[from] bbolt::Error),
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error(transparent)]
    Output(#[from] SnapError),
    /// The damage is beyond what was allowed.
    #[error("{0}")]
    Unrepairable(String),
}

/// One piece of damage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    Corrected {
        page: u64,
    },
    /// A revision whose value may be wrong.
    UnverifiedRevision {
        key: Bytes,
        revision: i64,
    },
    /// A row outside bucket `key`, such as a user or a lease, that may be wrong.
    UnverifiedRow {
        bucket: &'static str,
        key: Bytes,
    },
    /// Rows may be missing. In bucket `key` they have revisions within these bounds.
    Lost {
        bucket: &'static str,
        revisions: (Option<i64>, Option<i64>),
        reason: String,
    },
}

/// The damage in a file.
#[derive(Clone, Debug, Default)]
pub struct Damage {
    /// The first [`FINDINGS_MAX`].
    pub findings: Vec<Finding>,
    /// How many there are.
    pub count: usize,
    has_unverified_revisions: bool,
    /// Why the rest is not all that the file had.
    beyond_repair: Option<String>,
}

impl Damage {
    fn note(&mut self, finding: Finding) {
        let beyond_repair = match &finding {
            Finding::Corrected { .. } => None,
            Finding::UnverifiedRevision { .. } => {
                self.has_unverified_revisions = true;
                None
            }
            Finding::UnverifiedRow { bucket, .. } => Some(format!("bucket {bucket} is damaged")),
            Finding::Lost { reason, .. } => Some(reason.clone()),
        };
        self.beyond_repair = self.beyond_repair.take().or(beyond_repair);
        self.count += 1;
        if self.findings.len() < FINDINGS_MAX {
            self.findings.push(finding);
        }
    }

    fn lost(&mut self, bucket: &'static str, bounds: [Option<Bytes>; 2], reason: String) {
        let [from, to] = bounds.map(|key| key.filter(|_| bucket == "key"));
        let revisions = (from.map(|key| main_revision(&key)), to.map(|key| main_revision(&key)));
        self.note(Finding::Lost { bucket, revisions, reason });
    }
}

/// What [`read`] shows its visitor.
pub enum Step<'a> {
    /// The rows of this bucket follow.
    Bucket(&'static str),
    /// A row, and its key. Revisions that may be wrong are marked (`mvcc::unverified`).
    Row(Bucket, &'a Bytes, &'a Bytes),
}

/// Shows `visit` all of etcd's buckets with the rows that can be read of them, in order.
pub fn read(
    file: &File,
    visit: &mut dyn FnMut(Step<'_>) -> Result<(), SalvageError>,
) -> Result<Damage, SalvageError> {
    let (db, mut damage) = (Db::open(file)?, Damage::default());
    let mut buckets = Vec::new();
    db.salvage(&db.root(), &mut |found| {
        match found {
            Salvaged::Item { item: Item::Bucket(name, bucket), is_verified } => {
                buckets.push((name, bucket, is_verified));
            }
            Salvaged::Item { .. } => {}
            Salvaged::Corrected { page } => damage.note(Finding::Corrected { page }),
            // Without it nobody knows which buckets there were.
            Salvaged::Lost { error, .. } => return Err(error),
        }
        Ok(())
    })?;
    for (name, kind) in BUCKETS {
        visit(Step::Bucket(name))?;
        let found = buckets.iter().find(|(found, ..)| found == name.as_bytes());
        let Some((_, bucket, is_bucket_verified)) = found else { continue };
        db.salvage(bucket, &mut |found| match found {
            Salvaged::Item { item: Item::Row(key, value), is_verified } => {
                if is_verified && (*is_bucket_verified || kind == Bucket::Key) {
                    return visit(Step::Row(kind, &key, &value));
                }
                let Some(value) = doubt(name, &key, value, &mut damage) else { return Ok(()) };
                visit(Step::Row(kind, &key, &value))
            }
            Salvaged::Item { item: Item::Bucket(key, _), .. } => {
                let bounds = [Some(key.clone()), Some(key)];
                damage.lost(name, bounds, format!("bucket {name} holds a bucket"));
                Ok(())
            }
            Salvaged::Corrected { page } => {
                damage.note(Finding::Corrected { page });
                Ok(())
            }
            Salvaged::Lost { error, from, to } => {
                damage.lost(name, [from, to], error.to_string());
                Ok(())
            }
        })?;
    }
    Ok(damage)
}

/// Notes a row of a damaged page, and returns what is to be kept of it.
fn doubt(bucket: &'static str, key: &Bytes, value: Bytes, damage: &mut Damage) -> Option<Bytes> {
    if bucket != "key" {
        damage.note(Finding::UnverifiedRow { bucket, key: key.clone() });
        return Some(value);
    }
    let parsed = parse_revision_key(key).ok().zip(Row::parse(&value).ok());
    let is_plausible =
        |((revision, is_deletion), row): &((rusd_base::ids::Revision, bool), Row)| {
            let is_put = row.mod_revision == revision.main
                && (1..=revision.main).contains(&row.create_revision)
                && row.version > 0;
            !row.key.is_empty() && (is_put || *is_deletion)
        };
    let Some(((revision, _), row)) = parsed.filter(is_plausible) else {
        let reason = format!("revision {} cannot be parsed", main_revision(key));
        damage.lost(bucket, [Some(key.clone()), Some(key.clone())], reason);
        return None;
    };
    let key = Bytes::copy_from_slice(row.key);
    damage.note(Finding::UnverifiedRevision { key, revision: revision.main });
    Some(unverified::mark(&value))
}

fn copy<W: Write>(
    file: &File,
    mut writer: Writer<W>,
    mut drain: impl FnMut(&mut W) -> Result<(), SalvageError>,
) -> Result<(Damage, Plan, W), SalvageError> {
    let damage = read(file, &mut |step| {
        match step {
            Step::Bucket(name) => writer.bucket(name.as_bytes())?,
            Step::Row(_, key, value) => writer.row(key, value)?,
        }
        drain(writer.out())
    })?;
    let (plan, out) = writer.finish()?;
    Ok((damage, plan, out))
}

/// How much of a damaged file a repair must bring back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fidelity {
    /// Every byte, as for a member whose store is compared with others.
    Exact,
    /// Every key and revision. Values that may be wrong are marked, and never served.
    Keys,
}

/// A damaged database file that can be repaired.
#[derive(Debug)]
pub struct Repair {
    pub damage: Damage,
    plan: Plan,
}

impl Repair {
    /// Reads the whole file. Fails if it has no damage, or more than `fidelity` allows.
    pub fn plan(file: &File, fidelity: Fidelity) -> Result<Repair, SalvageError> {
        let (damage, plan, _) = copy(file, Writer::planning(), |_| Ok(()))?;
        let obstacle = match &damage.beyond_repair {
            Some(reason) => reason.as_str(),
            None if damage.has_unverified_revisions && fidelity == Fidelity::Exact => {
                "a page has more than one flipped bit"
            }
            // The free list is not copied, and may be all that is damaged.
            None if damage.count == 0 && Db::open(file)?.check().is_ok() => "no page is damaged",
            None => return Ok(Repair { damage, plan }),
        };
        Err(SalvageError::Unrepairable(obstacle.to_owned()))
    }

    /// Reserves a temporary file for the repaired database in `dir`, if that has space for it.
    pub fn output(&self, dir: &Path) -> Result<Received, SalvageError> {
        Ok(Received::begin(dir, 0)?.expecting(self.plan.file_bytes())?)
    }

    /// Writes the repaired database, checks and syncs it, and returns the Raft index that it has
    /// reached. Fails if `file` has changed since the plan.
    pub fn write(&self, file: &File, output: &mut Received) -> Result<u64, SalvageError> {
        let metas = self.plan.meta_pages(Db::open(file)?.meta().txid + 1);
        let (_, plan, rest) = copy(file, Writer::new(metas), |pages| {
            if pages.len() >= CHUNK_BYTES {
                output.write(&std::mem::take(pages))?;
            }
            Ok(())
        })?;
        if plan != self.plan {
            return Err(SalvageError::Unrepairable("the file has changed meanwhile".to_owned()));
        }
        output.write(&rest)?;
        Ok(output.check()?)
    }
}
