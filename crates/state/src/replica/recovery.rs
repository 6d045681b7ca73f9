//! Recovery: from what lies on the disk to what consensus and the replica begin with. A start
//! drives it, and the simulation.
//!
//! There are two positions, and must stay two. Members and v2 tree are in no engine: they begin at
//! the snapshot file and take part in every committed entry behind it. The store takes those that
//! its engine lacks ([`ReplicatedState::apply_entry`]).

use super::entry::{AppliedEntry, ApplyError, EntryContent, ReplicatedState};
use bytes::Bytes;
use rusd_cluster::v2::Time;
use rusd_mvcc::backend::{BackendError, Bucket};
use rusd_pb::raftpb::{Entry, HardState};
use rusd_raft::log::{LogStart, LogSummary};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// Why a member cannot be recovered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Gap {
    #[error("the log begins at index {log}, and the newest readable snapshot is at {snapshot}")]
    BeforeLog { log: u64, snapshot: u64 },
    #[error(
        "the log ends at index {log}, but its commit index is {commit} and the database is at \
         {reached}: the log was cut or damaged"
    )]
    BehindLog { log: u64, commit: u64, reached: u64 },
}

pub struct Recovery {
    log: LogSummary,
    /// Index and term of the snapshot file; zeros without one.
    snapshot: (u64, u64),
    /// Everything up to here counts, whatever the log says.
    commit: u64,
    /// Members and tree have everything up to here.
    fed: u64,
    /// Index of the newest entry fed that was of the v2 store; 0: none.
    newest_v2: u64,
    /// Index of the newest change fed that depends on `--max-learners`; 0: none.
    newest_limited_change: u64,
    /// Index of the newest entry fed that lowered the cluster version; 0: none.
    version_fell_at: u64,
    /// Whether a membership change was fed that the store had not applied before.
    has_new_change: bool,
    /// Rows that membership has left, by their newest state.
    rows: BTreeMap<(Bucket, Bytes), Option<Bytes>>,
}

impl Recovery {
    /// From a log, and index and term of the snapshot that members and tree are of (zeros without
    /// one).
    pub fn new(log: LogSummary, snapshot: (u64, u64)) -> Result<Recovery, Gap> {
        if snapshot.0 + 1 < log.first_index {
            return Err(Gap::BeforeLog { log: log.first_index, snapshot: snapshot.0 });
        }
        let (commit, fed) = (log.hard_state.commit, snapshot.0);
        Ok(Recovery {
            log,
            snapshot,
            commit,
            fed,
            newest_v2: 0,
            newest_limited_change: 0,
            version_fell_at: 0,
            has_new_change: false,
            rows: BTreeMap::new(),
        })
    }

    /// The engine or the database has the entry at `reached`: it was committed.
    pub fn reach(&mut self, reached: u64) -> Result<(), Gap> {
        let (log, commit) = (self.log.last_index, self.commit);
        if commit.max(reached) > log {
            return Err(Gap::BehindLog { log, commit, reached });
        }
        self.commit = commit.max(reached);
        Ok(())
    }

    /// The hard state as it counts. Where it says more than the log does, the log is to be told.
    pub fn hard_state(&self) -> HardState {
        HardState { commit: self.commit, ..self.log.hard_state }
    }

    /// Index of the newest entry of the v2 store behind the snapshot; 0: none.
    pub fn newest_v2(&self) -> u64 {
        self.newest_v2
    }

    /// Index of the newest membership change after the snapshot that depends on `--max-learners`;
    /// 0: none.
    pub fn newest_limited_change(&self) -> u64 {
        self.newest_limited_change
    }

    /// Index of the newest entry after the snapshot that lowered the cluster version; 0: none. An
    /// etcd of the lower version can only start from a snapshot that covers it.
    pub fn version_fell_at(&self) -> u64 {
        self.version_fell_at
    }

    /// The term of an entry of the log, or else that of the snapshot.
    pub fn term_at(&self, index: u64) -> u64 {
        self.log.term(index).unwrap_or(self.snapshot.1)
    }

    pub fn log(&self) -> &LogSummary {
        &self.log
    }

    /// The entries to feed next, one after another.
    pub fn ahead(&self) -> RangeInclusive<u64> {
        self.fed + 1..=self.commit
    }

    /// Applies an entry; `now` is the time of day. An error ends the start.
    pub fn replay(
        &mut self,
        state: &mut ReplicatedState,
        entry: &Entry,
        now: Time,
    ) -> Result<AppliedEntry, ApplyError> {
        let is_new = entry.index > state.machine.position().0;
        let applied = state.apply_entry(entry, now)?;
        if let Some(error) = state.machine.damage() {
            return Err(ApplyError::Corruption(entry.index, error.clone()));
        }
        self.has_new_change |= is_new && matches!(applied.content, EntryContent::Change(_));
        match &applied.content {
            EntryContent::V2(_) => self.newest_v2 = entry.index,
            EntryContent::Change(changed) if changed.depends_on_max_learners() => {
                self.newest_limited_change = entry.index;
            }
            _ => {}
        }
        if applied.version_fell {
            self.version_fell_at = entry.index;
        }
        let left = state.rows_of_members(&applied.content);
        self.rows.extend(left.into_iter().map(|(bucket, key, value)| ((bucket, key), value)));
        self.fed = entry.index;
        Ok(applied)
    }

    /// Writes the rows of membership that the engine lacks, made by an etcd or an earlier version,
    /// say. How many. A store that is ahead of the entries fed keeps its rows.
    pub fn mend(&mut self, state: &mut ReplicatedState) -> Result<usize, BackendError> {
        if state.machine.position().0 > self.fed {
            return Ok(0);
        }
        let left = state.machine.restore_rows(std::mem::take(&mut self.rows))?;
        let mended = left + state.machine.write_member_rows(state.cluster.members())?;
        if std::mem::take(&mut self.has_new_change) {
            super::entry::persist_membership(&mut state.machine);
        }
        Ok(mended)
    }

    /// The log goes on in another way behind what was fed.
    pub fn rewritten(&mut self, log: LogSummary) {
        self.commit = log.hard_state.commit.max(self.fed);
        self.log = log;
    }

    /// What consensus begins with. A member that is behind by more than `catchup` entries gets a
    /// snapshot.
    pub fn finish(self, state: &ReplicatedState, catchup: u64) -> LogStart {
        let hard_state = self.hard_state();
        let Recovery { log, snapshot, .. } = self;
        // The state of a restored cluster is in no entry. No other snapshot is of term 1: the empty
        // entry of the first leader, of term 2, comes before anything else is written.
        let restored = log.snapshots.iter().filter(|(_, term)| *term <= 1).map(|(index, _)| *index);
        let floor = restored.max().unwrap_or(0).max(snapshot.0.saturating_sub(catchup));
        let mut term_runs = log.term_runs;
        let before = match log.first_index {
            0 | 1 => 0,
            // Of the entry before the first nothing is known but what the snapshot says.
            begins if snapshot.0 + 1 == begins => {
                term_runs.insert(0, snapshot);
                snapshot.0
            }
            begins => begins,
        };
        LogStart {
            hard_state,
            conf_state: state.cluster.members().conf_state(),
            floor: floor.max(before),
            last_index: log.last_index,
            term_runs,
            tail: log.tail,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::{Machine, Options};
    use rusd_cluster::state::Cluster;
    use rusd_mvcc::backend::MemBackend;
    use std::sync::Arc;

    /// A log with entries from `first` to `last` of term 3, committed up to `commit`.
    fn log(first_index: u64, last_index: u64, commit: u64) -> LogSummary {
        let hard_state = HardState { term: 3, vote: 1, commit };
        let term_runs = vec![(first_index, 3)];
        LogSummary { hard_state, first_index, last_index, term_runs, ..LogSummary::default() }
    }

    fn state() -> ReplicatedState {
        let machine = Machine::open(Arc::new(MemBackend::default()), Options::default()).unwrap();
        ReplicatedState { machine, cluster: Cluster::default() }
    }

    #[test]
    fn what_is_missing_between_snapshot_log_and_database_is_told() {
        let before = Recovery::new(log(12, 20, 15), (10, 2)).err();
        assert_eq!(before, Some(Gap::BeforeLog { log: 12, snapshot: 10 }));
        let mut recovery = Recovery::new(log(11, 20, 15), (10, 2)).unwrap();
        assert_eq!(recovery.ahead(), 11..=15);
        recovery.reach(18).unwrap();
        assert_eq!(recovery.ahead(), 11..=18, "the database has it: it was committed");
        let behind = Gap::BehindLog { log: 20, commit: 18, reached: 21 };
        assert_eq!(recovery.reach(21), Err(behind));
        assert_eq!(recovery.hard_state(), HardState { term: 3, vote: 1, commit: 18 });
    }

    #[test]
    fn others_get_from_the_log_what_it_has_and_a_snapshot_else() {
        let floor = |log, snapshot, catchup| {
            let start = Recovery::new(log, snapshot).unwrap().finish(&state(), catchup);
            (start.floor, start.term_runs[0])
        };
        assert_eq!(floor(log(1, 20, 15), (0, 0), 5), (0, (1, 3)));
        assert_eq!(floor(log(11, 20, 15), (10, 2), 5), (10, (10, 2)), "its term is known");
        assert_eq!(floor(log(8, 20, 15), (10, 2), 5), (8, (8, 3)));
        assert_eq!(floor(log(8, 30, 25), (20, 2), 5), (15, (8, 3)), "the log was to let go of it");
        let restored = LogSummary { snapshots: vec![(9, 1), (12, 2)], ..log(1, 20, 15) };
        assert_eq!(floor(restored, (12, 2), 50), (9, (1, 3)), "its state is in no entry");
    }
}
