//! `rusd salvage`: writes a valid snapshot of what is intact in a damaged database, and names what
//! is lost.
//!
//! The snapshot has the newest revision of each key and no history, which would have gaps. A key
//! whose newest revision is damaged is left out, rather than given an older value.

use crate::display::printable;
use crate::history::Terminal;
use crate::pflag::Stop;
use argh::FromArgs;
use bytes::Bytes;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::ids::Revision;
use rusd_history::snapshot_file::SnapshotFile;
use rusd_mvcc::backend::Bucket;
use rusd_mvcc::{FINISHED_COMPACTION, Row, SCHEDULED_COMPACTION, unverified};
use rusd_mvcc::{is_deletion, main_revision, revision_key};
use rusd_obs::progress::Bar;
use rusd_storage::salvage::{self, Damage, Finding, SalvageError, Step};
use rusd_storage::wal::{self, Wal};
use rustix::fs::{FlockOperation, flock};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

/// Exit code if no snapshot was written.
pub(crate) const FAILED: i32 = 2;

/// Write a valid snapshot of what is intact in a damaged database, and list what is lost.
#[derive(Debug, FromArgs)]
#[argh(
    help_triggers("-h", "--help", "help"),
    note = "Exit codes: 0 no current key is lost, 1 the snapshot lacks something, 2 no snapshot"
)]
pub struct SalvageOptions {
    /// the WAL directory, if it is not member/wal in the data directory
    #[argh(option)]
    wal_dir: Option<PathBuf>,
    /// a stopped member's data directory, or a database or snapshot file
    #[argh(positional)]
    source: PathBuf,
    /// the snapshot file to create
    #[argh(positional)]
    output: PathBuf,
}

/// Parses the arguments after `salvage`.
pub(crate) fn parse(words: &[String]) -> Result<SalvageOptions, Stop> {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    SalvageOptions::from_args(&["rusd salvage"], &words).map_err(|exit| match exit.status {
        Ok(()) => Stop::Help(exit.output),
        Err(()) => Stop::Refused(format!("Error: {}See rusd salvage --help\n", exit.output)),
    })
}

/// Runs the command and returns its exit code.
pub fn run(options: &SalvageOptions) -> i32 {
    let terminal = &mut Terminal(Bar::new(SystemClock.now()));
    let (lines, code) = match salvage(options, terminal) {
        Ok(report) => (report.lines.join("\n"), i32::from(report.has_loss)),
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "Error: {error}");
            return FAILED;
        }
    };
    // Who does not read on has the exit code.
    let _ = writeln!(terminal, "{lines}");
    code
}

#[derive(Default)]
struct Report {
    lines: Vec<String>,
    has_loss: bool,
}

impl Report {
    fn loss(&mut self, line: String) {
        self.has_loss = true;
        self.lines.push(line);
    }

    fn add_damage(&mut self, damage: &Damage) {
        for finding in &damage.findings {
            match finding {
                Finding::Corrected { page } => {
                    self.lines.push(format!("corrected  one bit of page {page}"));
                }
                // Only those that are a key's newest count.
                Finding::UnverifiedRevision { .. } => {}
                Finding::UnverifiedRow { bucket, key } => self.loss(format!(
                    "doubtful   row {} of bucket {bucket} is kept, and may be wrong",
                    printable(key)
                )),
                Finding::Lost { bucket: "key", revisions: (from, to), reason } => {
                    let to = to.map_or("the newest".to_owned(), |to| to.to_string());
                    self.loss(format!(
                        "lost       revisions between {} and {to} ({reason}). Keys that they \
                         changed may be missing, have an older value, or exist again",
                        from.unwrap_or(1)
                    ));
                }
                Finding::Lost { bucket, reason, .. } => {
                    self.loss(format!("lost       rows of bucket {bucket} ({reason})"));
                }
            }
        }
        if damage.count > damage.findings.len() {
            self.loss(format!("and {} more findings", damage.count - damage.findings.len()));
        }
    }
}

/// What the first pass finds.
#[derive(Default)]
struct Survey {
    /// For each key that exists, the row of its newest revision and whether that is damaged.
    newest: BTreeMap<Vec<u8>, (Vec<u8>, bool)>,
    revision: i64,
    meta: BTreeMap<Bytes, Bytes>,
}

impl Survey {
    fn add(&mut self, bucket: Bucket, key: &Bytes, value: &Bytes) -> Result<(), SalvageError> {
        if bucket == Bucket::Meta {
            self.meta.insert(key.clone(), value.clone());
        } else if bucket == Bucket::Key {
            let row = Row::parse(value).map_err(|error| SalvageError::Unrepairable(error.0))?;
            self.revision = main_revision(key);
            match is_deletion(key) {
                true => self.newest.remove(row.key),
                false => {
                    self.newest.insert(row.key.into(), (key.to_vec(), unverified::is_marked(value)))
                }
            };
        }
        Ok(())
    }

    /// Marks everything up to the newest revision as compacted.
    fn compact(&mut self, damage: &Damage) {
        let marks = [FINISHED_COMPACTION, SCHEDULED_COMPACTION];
        let compacted = marks.iter().filter_map(|name| self.meta.get(*name));
        let lost = damage.findings.iter().filter_map(|finding| match finding {
            Finding::Lost { revisions: (from, _), .. } => *from,
            _ => None,
        });
        self.revision =
            compacted.map(|mark| main_revision(mark)).chain(lost).fold(self.revision, i64::max);
        let mark = Bytes::copy_from_slice(&revision_key(Revision { main: self.revision, sub: 0 }));
        self.meta.extend(marks.map(|name| (Bytes::from_static(name), mark.clone())));
    }

    fn keeps(&self, key: &Bytes, value: &Bytes) -> bool {
        let newest = Row::parse(value).ok().and_then(|row| self.newest.get(row.key));
        newest.is_some_and(|(row_key, is_damaged)| row_key == key && !is_damaged)
    }
}

fn salvage(options: &SalvageOptions, terminal: &mut Terminal) -> Result<Report, String> {
    let SalvageOptions { wal_dir, source, output } = options;
    let path = if source.is_dir() { source.join("member/snap/db") } else { source.clone() };
    let named = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
    let file = File::open(&path).map_err(|error| named(&error))?;
    flock(&file, FlockOperation::NonBlockingLockShared)
        .map_err(|_| named(&"it is in use. Stop the member first"))?;
    if output.symlink_metadata().is_ok() {
        return Err(format!("{} already exists", output.display()));
    }

    let mut survey = Survey::default();
    let damage = salvage::read(&file, &mut |step| match step {
        Step::Bucket(_) => Ok(()),
        Step::Row(bucket, key, value) => survey.add(bucket, key, value),
    });
    let damage = damage.map_err(|error| named(&error))?;
    let index = survey.meta.get(&b"consistent_index"[..]).and_then(|row| row[..].try_into().ok());
    let index = index.map(u64::from_be_bytes).ok_or_else(|| named(&"it is no database of etcd"))?;
    survey.compact(&damage);
    write(&file, &survey, output, terminal)?;

    let mut report = Report::default();
    report.add_damage(&damage);
    let mut keys = 0;
    for (key, (row_key, is_damaged)) in &survey.newest {
        keys += usize::from(!is_damaged);
        if *is_damaged {
            let (key, revision) = (printable(key), main_revision(row_key));
            report.loss(format!("lost       key {key} (revision {revision})"));
        }
    }
    let wal_dir = wal_dir.clone().unwrap_or_else(|| source.join("member/wal"));
    if Wal::exists(&wal_dir) {
        match wal::read(&wal_dir, &mut |_, _| {}) {
            Ok(log) if log.bounds.1 <= index => {}
            Ok(log) => report.loss(format!(
                "lost       Raft entries {} to {}, which only the WAL has",
                index + 1,
                log.bounds.1
            )),
            Err(error) => report.loss(format!("lost       what only the WAL has ({error})")),
        }
    }
    let (output, revision) = (output.display(), survey.revision);
    report.lines.push(format!("Saved {keys} keys at revision {revision} in {output}"));
    Ok(report)
}

fn write(
    file: &File,
    survey: &Survey,
    output: &Path,
    terminal: &mut Terminal,
) -> Result<(), String> {
    let mut snapshot = SnapshotFile::create(output).map_err(|error| error.to_string())?;
    let copied = salvage::read(file, &mut |step| {
        let written = match step {
            Step::Bucket(name @ "meta") => snapshot.bucket(name.as_bytes()).and_then(|()| {
                survey.meta.iter().try_for_each(|(key, value)| snapshot.row(key, value))
            }),
            Step::Bucket(name) => snapshot.bucket(name.as_bytes()),
            Step::Row(Bucket::Meta, ..) => Ok(()),
            Step::Row(Bucket::Key, key, value) if !survey.keeps(key, value) => Ok(()),
            Step::Row(_, key, value) => snapshot.row(key, value),
        };
        written.map_err(|error| SalvageError::Unrepairable(error.to_string()))
    });
    copied.map_err(|error| error.to_string())?;
    snapshot.finish(terminal).map_err(|error| error.to_string())
}
