//! The messages in a history's files. `codec` turns them into bytes.
//!
//! Fields may be added. Whatever an older reader must not ignore needs a new format.

use bytes::Bytes;
use prost::Message;
use std::collections::BTreeMap;

/// A block is closed when its rows weigh this much. A segment ends with a whole revision.
pub const BLOCK_BYTES: usize = 4 << 20;
/// The bucket of etcd's file that has the keys.
pub const KEY_BUCKET: &[u8] = b"key";
/// The revision of a store that nothing was ever written to.
pub const FIRST_REVISION: i64 = 1;
/// Revisions by whose hashes a cluster is recognised after a reconnection.
pub const HASHES_MAX: usize = 64;
/// Steps that one [`Position`] lists. The segment before the oldest of them lists earlier ones.
pub const CLOCK_STEPS_MAX: usize = 16;
/// The smallest change of the wall clock that counts as a step. Times stand still for less.
pub const CLOCK_STEP_MS_MIN: i64 = 1000;

/// What is known of a row without reading it. Outside the bucket of keys there is only `key`.
#[derive(Clone, PartialEq, Message)]
pub struct Change {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(int64, tag = "2")]
    pub revision: i64,
    /// Its place within the revision, from 0.
    #[prost(int64, tag = "3")]
    pub sub: i64,
    #[prost(bool, tag = "4")]
    pub is_deletion: bool,
    #[prost(int64, tag = "5")]
    pub lease: i64,
    /// When the recorder received it, since the Unix epoch; 0 in a snapshot.
    #[prost(int64, tag = "6")]
    pub time_ms: i64,
    /// The recorder was away or behind: it may have happened long before `time_ms`.
    #[prost(bool, tag = "7")]
    pub is_late: bool,
}

/// The state of a run after one of its segments: all that a recorder needs to resume. Except for
/// `hashes`, it stays readable in an encrypted history.
#[derive(Clone, PartialEq, Message)]
pub struct Position {
    /// The segment's number, from 0.
    #[prost(uint64, tag = "1")]
    pub segment: u64,
    /// From 1.
    #[prost(uint64, tag = "2")]
    pub branch: u64,
    #[prost(fixed64, tag = "3")]
    pub cluster_id: u64,
    /// Why the run began, for people.
    #[prost(string, tag = "4")]
    pub cause: String,
    /// The newest revision so far.
    #[prost(int64, tag = "5")]
    pub revision: i64,
    /// Since the last clock step no change has a later time, and up to the next none an earlier.
    #[prost(int64, tag = "6")]
    pub time_ms: i64,
    /// Hashes of the rows of the newest revisions; the last is that of `revision`. An encrypted
    /// history omits them, because they would confirm a guessed value.
    #[prost(fixed32, repeated, tag = "7")]
    pub hashes: Vec<u32>,
    /// The cluster's Raft index was at least so far above its revision. A revision takes an entry
    /// of the log, so only a restore makes this less.
    #[prost(sint64, tag = "8")]
    pub index_lead: i64,
    /// What all rows so far weigh.
    #[prost(uint64, tag = "9")]
    pub weight_bytes: u64,
    /// `None` from older recorders, and from etcd 3.4, which has no AuthStatus.
    #[prost(message, optional, tag = "10")]
    pub auth: Option<AuthCheck>,
    /// How long recorders have worked on this history, by their monotonic clocks. It omits their
    /// downtime, so it never runs fast. 0 from older recorders.
    #[prost(int64, tag = "11")]
    pub elapsed_ms: i64,
    /// A random number of the recorder that wrote the segment; 0 from older ones.
    #[prost(fixed64, tag = "12")]
    pub recorder_id: u64,
    /// The run's newest [`CLOCK_STEPS_MAX`] steps, oldest first.
    #[prost(message, repeated, tag = "13")]
    pub clock_steps: Vec<ClockStep>,
    /// The changes up to this segment may not tell all, so a snapshot is due that begins after it.
    #[prost(uint64, tag = "14")]
    pub snapshot_due_after: u64,
    /// The length of `hashes`, also where they are omitted; 0 from older recorders.
    #[prost(uint32, tag = "15")]
    pub hash_count: u32,
}

/// A jump of the times in a run: the recorder's clock was set, or another recorder's differs.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ClockStep {
    /// The first segment after the step.
    #[prost(uint64, tag = "1")]
    pub segment: u64,
    /// The last revision before it.
    #[prost(int64, tag = "2")]
    pub revision: i64,
    #[prost(int64, tag = "3")]
    pub from_ms: i64,
    #[prost(int64, tag = "4")]
    pub to_ms: i64,
}

/// The recent past of a cluster, as one connection to it has reported it. Readers compare those of
/// consecutive files, because a recorder cannot read what is encrypted.
#[derive(Clone, PartialEq, Message)]
pub struct Lineage {
    /// A random number of the connection.
    #[prost(fixed64, tag = "1")]
    pub connection_id: u64,
    #[prost(int64, tag = "2")]
    pub revision: i64,
    /// Hashes of the rows of consecutive revisions; the last is that of `revision`.
    #[prost(fixed32, repeated, tag = "3")]
    pub hashes: Vec<u32>,
}

/// What AuthStatus reports. Every change of users, roles or authentication changes it.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AuthState {
    #[prost(bool, tag = "1")]
    pub is_enabled: bool,
    #[prost(uint64, tag = "2")]
    pub revision: u64,
}

/// The recorder's newest check of users and roles, which no watch reports.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AuthCheck {
    #[prost(message, required, tag = "1")]
    pub state: AuthState,
    /// The store's revisions up to this one were written with the users and roles of the newest
    /// snapshot at that time.
    #[prost(int64, tag = "2")]
    pub unchanged_until: i64,
}

/// The keys of a block, which are stored before its rows.
#[derive(Clone, PartialEq, Message)]
pub struct Index {
    /// In the order of their revisions.
    #[prost(message, repeated, tag = "1")]
    pub changes: Vec<Change>,
    /// Empty in a snapshot.
    #[prost(message, required, tag = "2")]
    pub position: Position,
    /// The seconds that leases were granted for, by ID; 0 for one that had expired when queried.
    #[prost(btree_map = "int64, int64", tag = "3")]
    pub leases: BTreeMap<i64, i64>,
    /// Covers the segment's revisions and up to [`HASHES_MAX`] before them. `None` without changes,
    /// and from older recorders.
    #[prost(message, optional, tag = "4")]
    pub lineage: Option<Lineage>,
    /// This is only the readable front of an encrypted file, which has nothing but the position.
    #[prost(bool, tag = "5")]
    pub is_encrypted: bool,
}

/// A segment, or a part of a snapshot.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Block {
    pub index: Index,
    /// One for each change, as etcd's file has it.
    pub rows: Vec<Bytes>,
}

/// The description of a snapshot. It stays readable in an encrypted history.
#[derive(Clone, PartialEq, Message)]
pub struct Manifest {
    /// Names its folder: when it was begun, in nanoseconds since the Unix epoch, or more if that is
    /// needed to exceed all earlier IDs.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(int64, tag = "2")]
    pub revision: i64,
    /// When the store was so, by the clock of `after`.
    #[prost(int64, tag = "3")]
    pub time_ms: i64,
    /// When it was complete, by the recorder's clock as it stood.
    #[prost(int64, tag = "4")]
    pub completed_ms: i64,
    /// Of a segment that ends at or before `revision`: no earlier one is needed with this snapshot.
    #[prost(message, required, tag = "5")]
    pub after: Position,
    /// In the order of their names.
    #[prost(message, repeated, tag = "6")]
    pub buckets: Vec<Bucket>,
    #[prost(uint64, tag = "7")]
    pub weight_bytes: u64,
    /// [`Position::elapsed_ms`] when it was complete.
    #[prost(int64, tag = "8")]
    pub elapsed_ms: i64,
    /// As its bucket `auth` has it; `None` from older recorders.
    #[prost(message, optional, tag = "9")]
    pub auth: Option<AuthState>,
}

/// A bucket of etcd's file, whose rows are in the parts `start..end`.
#[derive(Clone, PartialEq, Message)]
pub struct Bucket {
    #[prost(bytes = "bytes", tag = "1")]
    pub name: Bytes,
    #[prost(uint64, tag = "2")]
    pub start: u64,
    #[prost(uint64, tag = "3")]
    pub end: u64,
}

impl Change {
    /// About the bytes of memory that it takes with its row, and more than it takes in a file.
    pub fn weight(&self, row: &[u8]) -> usize {
        size_of::<(Change, Bytes)>() + self.key.len() + row.len()
    }
}

impl Block {
    pub fn push(&mut self, change: Change, row: Bytes) {
        self.index.changes.push(change);
        self.rows.push(row);
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Change, &Bytes)> {
        self.index.changes.iter().zip(&self.rows)
    }
}

impl Position {
    /// Whether this very segment makes a snapshot due.
    pub fn calls_for_snapshot(&self) -> bool {
        self.snapshot_due_after == self.segment
    }
}

impl Manifest {
    pub fn part_count(&self) -> u64 {
        self.buckets.last().map_or(0, |bucket| bucket.end)
    }

    /// The numbers of the parts that hold one bucket.
    pub fn parts_of(&self, bucket: &[u8]) -> std::ops::Range<u64> {
        let found = self.buckets.iter().find(|found| found.name == bucket);
        found.map_or(0..0, |bucket| bucket.start..bucket.end)
    }
}

impl Lineage {
    pub fn hash_of(&self, revision: i64) -> Option<u32> {
        let back = usize::try_from(self.revision - revision).ok()?;
        self.hashes.iter().nth_back(back).copied()
    }

    /// The last [`HASHES_MAX`] revisions up to this one, as far as they are known.
    pub fn up_to(&self, revision: i64) -> Lineage {
        let known = (0..HASHES_MAX as i64).map_while(|back| self.hash_of(revision - back));
        let mut hashes: Vec<u32> = known.collect();
        hashes.reverse();
        Lineage { connection_id: self.connection_id, revision, hashes }
    }

    /// Adds the next revision, and forgets all but the last `kept` once there are twice as many.
    pub fn push(&mut self, hash: u32, kept: usize) {
        self.revision += 1;
        self.hashes.push(hash);
        if self.hashes.len() / 2 >= kept {
            self.hashes.drain(..self.hashes.len() - kept);
        }
    }

    /// Whether `next` has this past. `None` if they have nothing to compare.
    pub fn is_continued_by(&self, next: &Lineage) -> Option<bool> {
        if self.connection_id == next.connection_id || self.revision == FIRST_REVISION {
            return Some(true);
        }
        let pair =
            |back| self.hash_of(self.revision - back).zip(next.hash_of(self.revision - back));
        (0..).map_while(pair).map(|(own, other)| own == other).reduce(|all, one| all && one)
    }
}

impl AuthState {
    /// The bucket of etcd's file that has this state, and its rows.
    pub const BUCKET: &[u8] = b"auth";
    pub const ENABLED_KEY: &[u8] = b"authEnabled";
    const REVISION_KEY: &[u8] = b"authRevision";
    /// Of a store whose bucket is empty.
    pub const INITIAL: AuthState = AuthState { is_enabled: false, revision: 1 };
    /// For a recorder that authentication has locked out.
    pub const LOCKED_OUT: AuthState = AuthState { is_enabled: true, revision: u64::MAX };

    pub fn of_rows(rows: &BTreeMap<Bytes, Bytes>) -> AuthState {
        rows.iter().fold(AuthState::INITIAL, |state, (key, row)| state.with_row(key, row))
    }

    /// Applies a row of [`AuthState::BUCKET`].
    pub fn with_row(self, key: &[u8], row: &[u8]) -> AuthState {
        match (key, row.first_chunk()) {
            (AuthState::ENABLED_KEY, _) => AuthState { is_enabled: row == [1], ..self },
            (AuthState::REVISION_KEY, Some(bytes)) => {
                AuthState { revision: u64::from_be_bytes(*bytes), ..self }
            }
            _ => self,
        }
    }

    /// Enabling is the only change that leaves the revision as it is.
    pub fn is_newer_than(self, other: AuthState) -> bool {
        (self.revision, self.is_enabled) > (other.revision, other.is_enabled)
    }
}
