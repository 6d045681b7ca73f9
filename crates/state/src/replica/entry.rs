//! One committed entry: the one place that applies entries, at a start and later.

use crate::apply::{self, Applied, Effect, Machine, Payload, Reply, payload};
use rusd_base::error::Result;
use rusd_cluster::members::{PeerChange, Rejected, Subject, subject};
use rusd_cluster::state::Cluster;
use rusd_cluster::v2::Time;
use rusd_cluster::version;
use rusd_mvcc::backend::Op;
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::raftpb::{ConfState, Entry};
use rusd_raft::driver::Change;

/// What the cluster has agreed on. The two have positions of their own: at a start the table of
/// members and the v2 tree begin at the newest snapshot, the machine with what its engine has.
#[derive(Debug)]
pub struct Agreed {
    /// Keys, leases, users, alarms.
    pub machine: Machine,
    /// Members and the v2 tree.
    pub cluster: Cluster,
}

#[derive(Clone)]
pub enum EntryContent {
    /// Nothing: with this entry a leader begins its term.
    Nothing,
    V2(Box<rpc::Request>),
    V3(Box<rpc::InternalRaftRequest>),
    Change(Box<Changed>),
}

/// A change of members, and what became of it.
#[derive(Clone)]
pub struct Changed {
    /// As raft has to take it: a rejected one as a change of nothing.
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

/// What an applied entry gave.
#[derive(Clone)]
pub struct Done {
    /// By which its proposer knows it; 0 for none.
    pub id: u64,
    pub asked: EntryContent,
    pub result: Result<Reply>,
    pub effects: Vec<Effect>,
    /// The table of members is another one.
    pub members_changed: bool,
    /// The cluster has an older version from now on.
    pub version_fell: bool,
}

impl Agreed {
    /// Applies an entry; `now` is the time of day, which v2 nodes with a time to live begin at.
    /// What the machine has already it does not take again. An error is an entry that cannot be
    /// read, or damage below the store: nothing can be applied from then on.
    pub fn apply(&mut self, entry: &Entry, now: Time) -> std::result::Result<Done, String> {
        let done = self.apply_despite_damage(entry, now)?;
        self.machine.damage().map_or(Ok(done), |damage| Err(damage.to_string()))
    }

    /// The same, but members and tree go on without a damaged machine.
    pub(super) fn apply_despite_damage(
        &mut self,
        entry: &Entry,
        now: Time,
    ) -> std::result::Result<Done, String> {
        let (index, term) = (entry.index, entry.term);
        let (mut result, mut effects) = (Ok(Reply::Empty), Vec::new());
        let mut version_fell = false;
        let (id, members_changed, asked) = if let Some(change) = Change::of(entry) {
            let (id, changed);
            (id, changed, result) = self.change(index, change);
            (id, changed.outcome.is_ok(), EntryContent::Change(Box::new(changed)))
        } else {
            match payload(entry).map_err(|error| error.to_string())? {
                Payload::Empty => (0, false, EntryContent::Nothing),
                Payload::V2(request) => {
                    if let Subject::Version(version) = subject(&request) {
                        version_fell = version::falls(self.cluster.members().version(), version);
                    }
                    // What the tree refuses is refused by all members.
                    let (members_changed, told) = self.cluster.apply_v2(&request, now);
                    if told != Ok(None) {
                        result = Ok(Reply::Tree(Box::new(told)));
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
        if !matches!(&asked, EntryContent::V3(request) if !is_attributes(request)) {
            self.machine.record(index, term, self.rows_of_members(&asked));
        }
        Ok(Done { id, asked, result, effects, members_changed, version_fell })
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
    pub fn rows_of_members(&self, asked: &EntryContent) -> Vec<Op> {
        let members = self.cluster.members();
        match asked {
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

/// Whether it is what a member says about itself, in which the machine has no part.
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
