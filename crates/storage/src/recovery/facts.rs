//! Reads a data directory into [`Facts`].

use crate::datadir::LOCK_FILE;
use crate::engine::{Engine, LastLevel};
use crate::file_identity::{FileTimes, Fingerprint, is_same_file};
use crate::initial_state::Beginning;
use crate::markers::Outvoted;
use crate::salvage::{Fidelity, Repair};
use crate::wal::sync_watermark::Broken;
use crate::wal::{self, Inspected, Metadata, Wal};
use crate::{import, ownership, snap};
use rusd_bbolt::{Db, Pins};
use rusd_cluster::members::Members;
use rusd_cluster::version::{CLUSTER_VERSION, Version};
use rusd_mvcc::backend::Backend as _;
use rusd_raft::log::LogSummary;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The term of the snapshot that `etcdutl snapshot restore` makes. No other snapshot has it.
pub(super) const RESTORED_TERM: u64 = 1;
/// The first cluster version whose members keep the database's row `term` up to date.
const FIRST_WITH_TERM: Version = Version { major: 3, minor: 5 };
/// Bytes of two WAL segments that are compared at a time.
const COMPARED_BYTES: usize = 1 << 20;

/// Everything that the plan depends on.
#[derive(Default)]
pub struct Facts {
    pub wal_dir: PathBuf,
    pub snap_dir: PathBuf,
    pub engine_dir: PathBuf,
    pub identity: Metadata,
    pub log: LogSummary,
    /// The last segment, and the offset after its last record.
    pub log_end: (PathBuf, u64),
    /// The WAL ends before the position that its sync note records.
    pub truncated: Option<Broken>,
    /// The same, but the note is a copy, which may be newer than the segments.
    pub copied_note: Option<Broken>,
    /// A WAL in the data directory, while `--wal-dir` names another.
    pub unused_wal: Option<UnusedWal>,
    /// The newest snapshot that the WAL records and that can be read.
    pub snapshot: Beginning,
    /// `member/snap/db`, unless it is missing or blank.
    pub database: Option<DatabaseFacts>,
    /// The database that a leader sent with that snapshot, if it has not been renamed yet.
    pub received: Option<DatabaseFacts>,
    /// The marker of a store that the other members have outvoted, and its text.
    pub outvoted: Option<(PathBuf, String)>,

    // The rest comes from flags, or is expensive. Callers add it when they need it.
    pub force_new_cluster: bool,
    /// See [`find_damage`].
    pub damage: Option<String>,
    /// The last entry that the engine has without any help from the database file.
    pub engine_index: u64,
    /// As of the commit index, no other member votes.
    pub is_only_voter: bool,
    /// Nor is there a learner.
    pub is_alone: bool,
    /// The damage can be repaired without a peer.
    pub is_repairable: bool,
}

pub struct UnusedWal {
    pub dir: PathBuf,
    /// Its commit index, if it has records that the WAL in use lacks.
    pub diverging_commit: Option<u64>,
}

#[derive(Default)]
pub struct DatabaseFacts {
    /// Why its position cannot be read. It is zero then.
    pub error: Option<String>,
    /// Index and term of the last entry that it has applied.
    pub index: u64,
    pub term: u64,
    /// The term is up to date: etcd 3.4 leaves that row as it finds it.
    pub has_term: bool,
    pub lists_this_member: bool,
    pub lists_other_voter: bool,
    /// See [`Fingerprint::is_known_to`].
    pub is_known: bool,
    /// No member has run on it since `etcdutl snapshot restore`.
    pub is_just_restored: bool,
    /// It was copied over, as was the truncated WAL, after the sync note was written.
    pub is_overwritten: bool,
}

/// Inspects the files beside a WAL that has been read. `needs_snap_file` is for a member that
/// serves the v2 API, as 3.5 does, whose keys only a `.snap` file has.
pub fn inspect(
    wal: &Inspected,
    (snap_dir, engine_dir): (&Path, &Path),
    database: Option<&File>,
    needs_snap_file: bool,
) -> Result<Facts, String> {
    let log = wal.summary().map_err(|error| error.to_string())?;
    let member = engine_dir.parent().unwrap_or(engine_dir);
    let marker = Outvoted::of(member.to_owned());
    let mut facts = Facts {
        wal_dir: wal.dir.clone(),
        snap_dir: snap_dir.to_owned(),
        engine_dir: engine_dir.to_owned(),
        identity: wal.metadata,
        snapshot: Beginning::find(snap_dir, database.filter(|_| !needs_snap_file), &log)?,
        log,
        log_end: wal.end.clone(),
        truncated: wal.broken.clone(),
        copied_note: wal.ignored_note.clone(),
        unused_wal: UnusedWal::find(&member.join("wal"), &wal.dir),
        outvoted: marker.read().map(|reason| (marker.path(), reason)),
        ..Facts::default()
    };
    facts.database = database.map(|file| facts.read_database(file));
    facts.received = facts.open_received().ok().map(|file| facts.read_database(&file));
    Ok(facts)
}

impl Facts {
    pub fn database_path(&self) -> PathBuf {
        self.snap_dir.join("db")
    }

    pub fn open_received(&self) -> io::Result<File> {
        File::open(self.snap_dir.join(format!("{:016x}.snap.db", self.snapshot.index)))
    }

    /// Adds the members as of the commit index, which only a replay of the WAL tells.
    pub fn add_members(&mut self, members: &Members, database: Option<&File>) {
        let own = self.identity.node_id;
        self.is_only_voter = members.conf_state().voters == [own];
        self.is_alone = members.iter().all(|member| member.id == own);
        let database = database.filter(|_| self.is_alone && self.damage.is_some());
        self.is_repairable = database.is_some_and(|db| Repair::plan(db, Fidelity::Keys).is_ok());
    }

    pub(super) fn inspect_engine(&mut self) {
        if self.database.as_ref().is_none_or(|database| database.is_known)
            && ownership::is_accessible(&self.engine_dir)
            && let Ok(Ok(engine)) = Engine::inspect(&self.engine_dir, self.identity)
            && !engine.lacks(None)
        {
            self.engine_index = engine.position().0;
        }
    }

    pub(crate) fn read_database(&self, file: &File) -> DatabaseFacts {
        let position = import::position(file);
        let error = position.as_ref().err().map(ToString::to_string);
        let (index, term) = position.unwrap_or_default();
        let (own, members) = (self.identity.node_id, import::members(file).unwrap_or_default());
        let rows = import::rows(file, b"cluster").unwrap_or_default();
        let version = rows.iter().find(|(key, _)| key == CLUSTER_VERSION);
        let version = version.and_then(|(_, text)| Version::parse(str::from_utf8(text).ok()?));
        let is_known = Fingerprint::of(file).is_ok_and(|it| it.is_known_to(&self.engine_dir));
        // A restore makes one entry per member, and then a snapshot (etcdutl v3.5.17
        // `snapshot/v3_snapshot.go` saveWALAndSnap).
        let restored = snap::read(&self.snap_dir, (index, RESTORED_TERM));
        DatabaseFacts {
            index,
            term,
            has_term: term > 0 && version.is_none_or(|version| version >= FIRST_WITH_TERM),
            lists_this_member: members.contains_key(&own),
            lists_other_voter: members.values().any(|other| other.id != own && !other.is_learner),
            is_known,
            is_just_restored: restored.is_some_and(|it| it.conf_state.voters.len() as u64 == index),
            is_overwritten: error.is_none() && self.is_overwritten(file, is_known) == Some(true),
            error,
        }
    }

    /// Damage to the WAL alone must not look like a copy, although the member's last checkpoint is
    /// later than the sync note, too.
    fn is_overwritten(&self, database: &File, is_known: bool) -> Option<bool> {
        let noted_at = self.truncated.as_ref()?.overwritten_after?;
        let database = FileTimes::of(&database.metadata().ok()?);
        // As `cp -a`, `rsync -a` and `tar` leave a file. No write can.
        let is_set_back = |file: FileTimes| file.changed > noted_at && file.modified <= noted_at;
        let segment = FileTimes::at(&self.log_end.0);
        let keeps_times = is_set_back(database) && segment.is_some_and(is_set_back);
        // A member never writes to its lock file, but a copy without times does.
        let lock_file = FileTimes::at(&self.engine_dir.with_file_name(LOCK_FILE));
        let is_copied = keeps_times || lock_file.is_some_and(|file| file.modified > noted_at);
        Some(database.changed > noted_at && (is_copied || !is_known))
    }
}

impl UnusedWal {
    pub(crate) fn find(dir: &Path, in_use: &Path) -> Option<UnusedWal> {
        let found = fs::metadata(dir).ok().filter(|_| Wal::exists(dir))?;
        if fs::metadata(in_use).is_ok_and(|in_use| is_same_file(&found, &in_use)) {
            return None;
        }
        let unused = wal::read(dir, &mut |_, _| {}).inspect_err(|error| {
            tracing::warn!(path = %dir.display(), %error, "passed over a log that is not in use");
        });
        // A WAL that was moved to another disk may have left a copy.
        let diverging = unused.ok().filter(|wal| !is_prefix(&wal.end, in_use).unwrap_or(false));
        let diverging_commit = diverging.map(|wal| wal.hard_state.commit);
        Some(UnusedWal { dir: dir.to_owned(), diverging_commit })
    }
}

/// Whether the segment of the same name in `dir` starts with the first `end` bytes of this one.
fn is_prefix((segment, end): &(PathBuf, u64), dir: &Path) -> io::Result<bool> {
    let other = File::open(dir.join(segment.file_name().unwrap_or_default()))?;
    let segment = File::open(segment)?;
    for offset in (0..*end).step_by(COMPARED_BYTES) {
        let read = |file: &File| {
            let mut bytes = vec![0; (end - offset).min(COMPARED_BYTES as u64) as usize];
            file.read_exact_at(&mut bytes, offset).map(|()| bytes)
        };
        if read(&segment)? != read(&other)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Reads the whole database file for damage, which is worth the time only after a start has failed.
/// An intact file that does not fit the WAL is an operator's mistake, and so is an empty directory.
pub fn find_damage(snap_dir: &Path) -> Option<String> {
    let path = snap_dir.join("db");
    let damage = match File::open(&path) {
        Ok(file) => match Db::open(&file).and_then(|db| db.has_both_metas()) {
            Ok(false) => "one of its meta pages is damaged".to_owned(),
            Ok(true) | Err(_) => import::check(&file).err()?.to_string(),
        },
        Err(error) if error.kind() == ErrorKind::NotFound => {
            snap::paths(snap_dir).ok()?.first().map(|_| "it is gone".to_owned())?
        }
        Err(_) => return None,
    };
    Some(format!("{}: {damage}", path.display()))
}

/// The facts about an open engine.
#[derive(Default)]
pub struct EngineFacts {
    /// Index and term of the last entry that it has applied.
    pub index: u64,
    pub term: u64,
    /// It was missing or damaged, and has just been created.
    pub is_new: bool,
    /// Its own tables have all revisions.
    pub is_self_contained: bool,
    /// The last entry that the database file has applied; `None` without a file.
    pub database_index: Option<u64>,
    pub knows_database: bool,
    /// Some revisions are neither in its tables nor in the file, or it is of format 1.
    pub misfits_database: bool,
}

impl EngineFacts {
    pub fn read(engine: &Engine, database: Option<&File>) -> Result<Self, import::ImportError> {
        let ((index, term), is_self_contained) = (engine.position(), !engine.lacks(None));
        let mut facts = EngineFacts { index, term, is_self_contained, ..EngineFacts::default() };
        if let Some(file) = database {
            facts.database_index = Some(import::consistent_index(file)?);
            facts.knows_database = engine.read_origin().matches(&Fingerprint::of(file)?);
            // An unreadable file is no reason to discard the engine; the start fails on it later.
            let rows = LastLevel::of(Path::new(""), Arc::new(file.try_clone()?), &Pins::default());
            facts.misfits_database =
                engine.has_all_revisions() || rows.is_ok_and(|rows| engine.lacks(Some(&rows)));
        }
        Ok(facts)
    }
}
