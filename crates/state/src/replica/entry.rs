//! Decodes and applies one committed entry, during recovery and afterwards.

use crate::apply::{self, Applied, Effect, Machine, Payload, Reply, payload};
use rusd_base::error::Result;
use rusd_cluster::members::{PeerChange, Rejected, Subject, subject};
use rusd_cluster::state::Cluster;
use rusd_cluster::v2::Time;
use rusd_cluster::version;
use rusd_mvcc::backend::{BackendError, Op};
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::raftpb::{ConfState, Entry};
use rusd_raft::driver::Change;

/// Why an entry or a snapshot cannot be applied. The member must exit.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    #[error("entry {0}: {1}")]
    BadEntry(u64, prost::DecodeError),
    #[error("entry {0}: {1}")]
    Corruption(u64, BackendError),
    /// Of a copy that is catching up.
    #[error("{0}")]
    CorruptCopy(BackendError),
    #[error("the snapshot at index {0}: {1}")]
    BadSnapshot(u64, String),
}

/// Everything that entries change. Each part has its own position: at a start `cluster` is at the
/// newest snapshot, and `machine` at what the engine has.
#[derive(Debug)]
pub struct ReplicatedState {
    /// The store: keys, leases, users and alarms.
    pub machine: Machine,
    /// Members and the v2 tree.
    pub cluster: Cluster,
}

/// A decoded entry.
#[derive(Clone)]
pub enum EntryContent {
    /// The empty entry with which a leader begins its term.
    Nothing,
    V2(Box<rpc::Request>),
    V3(Box<rpc::InternalRaftRequest>),
    Change(Box<Changed>),
}

/// A membership change and its outcome.
#[derive(Clone)]
pub struct Changed {
    /// For Raft to apply. A rejected one changes nothing.
    pub change: Change,
    pub outcome: std::result::Result<PeerChange, Rejected>,
    /// What raft must have after it.
    pub conf_state: ConfState,
}

impl Changed {
    /// Whether a member with another `--max-learners` might decide this change differently.
    pub fn depends_on_max_learners(&self) -> bool {
        match &self.outcome {
            Ok(PeerChange::Add(member)) => member.is_learner && self.conf_state.learners.len() > 1,
            outcome => *outcome == Err(Rejected::TooManyLearners),
        }
    }
}

/// An entry's request and its outcome.
#[derive(Clone)]
pub struct AppliedEntry {
    /// The request ID; 0 for none.
    pub id: u64,
    pub content: EntryContent,
    pub result: Result<Reply>,
    /// What the store has changed. The replica gathers these for the whole batch.
    pub effects: Vec<Effect>,
    pub members_changed: bool,
    /// The cluster has an older version from now on.
    pub version_fell: bool,
}

impl ReplicatedState {
    /// Applies an entry to each part that lacks it. A lost store skips it, while the members and
    /// the v2 tree go on. `now` is the time of day, from which the TTL of a v2 node counts.
    pub fn apply_entry(
        &mut self,
        entry: &Entry,
        now: Time,
    ) -> std::result::Result<AppliedEntry, ApplyError> {
        let (index, term) = (entry.index, entry.term);
        let (mut result, mut effects) = (Ok(Reply::Empty), Vec::new());
        let mut version_fell = false;
        let (id, members_changed, content) = if let Some(change) = Change::of(entry) {
            let (id, changed);
            (id, changed, result) = self.change(index, change);
            (id, changed.outcome.is_ok(), EntryContent::Change(Box::new(changed)))
        } else {
            match payload(entry).map_err(|error| ApplyError::BadEntry(index, error))? {
                Payload::Empty => (0, false, EntryContent::Nothing),
                Payload::V2(request) => {
                    if let Subject::Version(version) = subject(&request) {
                        version_fell = version::falls(self.cluster.members().version(), version);
                    }
                    // What the tree refuses is refused by all members.
                    let (members_changed, response) = self.cluster.apply_v2(&request, now);
                    if response != Ok(None) {
                        result = Ok(Reply::Tree(Box::new(response)));
                    }
                    (request.id, members_changed, EntryContent::V2(request))
                }
                Payload::V3(request) => {
                    if let Some(set) = &request.cluster_version_set {
                        version_fell = version::falls(self.cluster.members().version(), &set.ver);
                    }
                    let members_changed = self.cluster.apply_v3(&request);
                    if !is_attributes(&request) {
                        Applied { result, effects } = self.machine.apply(index, term, &request);
                    }
                    let id = request.header.as_ref().map_or(request.id, |header| header.id);
                    (id, members_changed, EntryContent::V3(request))
                }
            }
        };
        if !matches!(&content, EntryContent::V3(request) if !is_attributes(request)) {
            self.machine.record(index, term, self.rows_of_members(&content));
        }
        Ok(AppliedEntry { id, content, result, effects, members_changed, version_fell })
    }

    fn change(&mut self, index: u64, change: Change) -> (u64, Changed, Result<Reply>) {
        let is_replay = index <= self.machine.position().0;
        let record = is_replay.then(|| self.machine.membership_record()).flatten();
        let (id, outcome) = match (&change, record) {
            (Change::V1(change), Some(record)) => (change.id, self.cluster.replay(change, &record)),
            (Change::V1(change), None) => {
                let learners_max = self.machine.learners_max();
                (change.id, self.cluster.change_within(change, learners_max))
            }
            // No member proposes one.
            (Change::V2(_), _) => (0, Ok(PeerChange::None)),
        };
        let members = self.cluster.members();
        let conf_state = members.conf_state();
        let (change, result) = match &outcome {
            Ok(_) => (change, Ok(Reply::Members(members.to_wire()))),
            Err(rejected) => (Change::rejected(), Err(rejected.error())),
        };
        (id, Changed { change, outcome, conf_state }, result)
    }

    /// The rows that the newest entry has left in the engine on behalf of membership.
    pub fn rows_of_members(&self, content: &EntryContent) -> Vec<Op> {
        let members = self.cluster.members();
        match content {
            EntryContent::Nothing => Vec::new(),
            EntryContent::V2(request) => apply::v2_rows(request, members),
            EntryContent::V3(request) => match &request.cluster_member_attr_set {
                Some(set) => apply::attribute_rows(set, members),
                None => apply::v3_rows(request),
            },
            EntryContent::Change(changed) => apply::conf_change_rows(&changed.outcome, members),
        }
    }
}

/// Whether it publishes a member's name and client URLs, which the store does not apply.
pub(super) fn is_attributes(request: &rpc::InternalRaftRequest) -> bool {
    request.cluster_member_attr_set.is_some()
}

/// Waits until the outcomes of the applied membership changes are on disk. A restart takes them
/// from there, whatever its flags are.
pub(super) fn persist_membership(machine: &mut Machine) {
    if let Err(error) = machine.persist() {
        tracing::warn!(%error, "the outcome of a membership change is not on disk yet");
    }
}
