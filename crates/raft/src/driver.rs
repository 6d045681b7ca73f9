//! The raft crate's `RawNode` with etcd's settings, and the corrections that mixed clusters need.
//! `ready.rs` takes its output.

use crate::hung_write::HungWrite;
use crate::log::{Log, LogReader, LogStart};
use crate::persist::PendingWrites;
use crate::probes::Probes;
use crate::validate::{self, Refused};
use bytes::Bytes;
use prost::Message as _;
use raft::{
    Config, GetEntriesContext, ProgressState, RawNode, ReadOnlyOption, SnapshotStatus, StateRole,
};
use rusd_base::error::Error;
use rusd_base::ids::MemberId;
use rusd_base::limits;
use rusd_pb::raftpb::{
    ConfChange, ConfChangeV2, ConfState, Entry, EntryType, HardState, Message, MessageType,
};

/// Ticks from when a leader is known to have exited, or to be removed, to the first campaign: by
/// then the others know it, too.
const FIRST_CAMPAIGN_TICKS: usize = 2;
/// Ticks between the campaigns of the voters after that.
const CAMPAIGN_STEP_TICKS: usize = 2;
/// Election timeouts within which a leader without a quorum steps down.
const CHECK_QUORUM_TIMEOUTS: usize = 2;
/// The context of a vote request whose candidate lets leases outlast an early election. etcd sends
/// none but for a leadership transfer, and ignores this one.
const EARLY_VOTE_CONTEXT: &[u8] = b"CampaignEarly";

/// etcd's settings that a flag or the cluster's size decides.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub member: MemberId,
    /// Ticks without a leader before an election (etcd: election timeout / heartbeat interval).
    pub election_ticks: usize,
    pub pre_vote: bool,
    /// Everything up to here was applied before raft starts.
    pub applied: u64,
}

/// A member's role in Raft, its leader and its commit index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeStatus {
    pub term: u64,
    /// 0 when there is none.
    pub leader: MemberId,
    pub is_leader: bool,
    pub is_learner: bool,
    /// It is the only voter and there is no learner: nobody else leads, commits or applies.
    pub is_alone: bool,
    pub committed: u64,
}

/// Whether this asks for a vote or a pre-vote, and has no context.
fn is_plain_vote_request(message: &Message) -> bool {
    use MessageType::{MsgRequestPreVote, MsgRequestVote};
    matches!(message.get_msg_type(), MsgRequestPreVote | MsgRequestVote)
        && message.context.is_empty()
}

/// The proposal was not taken: there is no leader, or it is being transferred.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dropped;

pub struct Driver<A: LogReader> {
    pub(super) raw: RawNode<Log<A>>,
    member: MemberId,
    pub(super) pending: PendingWrites,
    /// The newest hard state that was handed to the disk.
    pub(super) written_state: HardState,
    acks_commits: bool,
    /// See `follower_reads.rs`.
    pub(super) has_follower_reads: bool,
    /// What [`Driver::campaign_early`] has cut off the election timeout, and has not passed yet.
    early_ticks: usize,
    /// Ticks for which a voter that was removed may still believe that it leads.
    removed_voter_ticks: usize,
    pub(super) hung_write: HungWrite,
    /// Counts the read indexes that peers have asked this member for as the leader.
    peer_reads: u64,
    probes: Probes,
    /// The commit index in the newest append. Raft's own stops at the last entry received.
    leader_commit: u64,
}

impl<A: LogReader> Driver<A> {
    /// Starts from a recovered log.
    pub fn new(
        settings: Settings,
        start: LogStart,
        reader: A,
        logger: &slog::Logger,
    ) -> Result<Driver<A>, raft::Error> {
        let config = Config {
            id: settings.member.0,
            election_tick: settings.election_ticks,
            heartbeat_tick: 1,
            applied: settings.applied,
            max_size_per_msg: limits::RAFT_MESSAGE_BYTES_MAX,
            max_inflight_msgs: limits::RAFT_INFLIGHT_MAX,
            check_quorum: true,
            pre_vote: settings.pre_vote,
            read_only_option: ReadOnlyOption::Safe,
            max_committed_size_per_ready: limits::RAFT_MESSAGE_BYTES_MAX,
            ..Config::default()
        };
        let written_state = start.hard_state;
        let mut log = Log::new(reader, start);
        log.set_applied(settings.applied);
        let raw = RawNode::new(&config, log, logger)?;
        Ok(Driver {
            raw,
            member: settings.member,
            pending: PendingWrites { durable_term: written_state.term, ..PendingWrites::default() },
            written_state,
            acks_commits: false,
            has_follower_reads: true,
            early_ticks: 0,
            removed_voter_ticks: 0,
            hung_write: HungWrite::default(),
            peer_reads: 0,
            probes: Probes::default(),
            leader_commit: 0,
        })
    }

    /// Responds to every append, as etcd's followers do. For simulations of mixed clusters.
    pub fn ack_commits(&mut self) {
        self.acks_commits = true;
    }

    pub fn status(&self) -> NodeStatus {
        let raft = &self.raw.raft;
        NodeStatus {
            term: raft.term,
            leader: MemberId(raft.leader_id),
            is_leader: raft.state == StateRole::Leader,
            is_learner: raft.prs().conf().learners().contains(&self.member.0),
            is_alone: self.is_single_voter() && raft.prs().iter().count() == 1,
            committed: raft.raft_log.committed,
        }
    }

    /// This member's ID.
    pub fn member(&self) -> MemberId {
        self.member
    }

    /// Becomes a follower without a leader. Term and vote stay.
    pub(super) fn step_down(&mut self) {
        let term = self.raw.raft.term;
        self.raw.raft.become_follower(term, raft::INVALID_ID);
    }

    fn is_voter(&self) -> bool {
        self.raw.raft.prs().conf().voters().contains(self.member.0)
    }

    /// The only voter may campaign at once instead of waiting for its election timeout.
    pub fn is_single_voter(&self) -> bool {
        self.is_voter() && self.raw.raft.prs().is_singleton()
    }

    /// One heartbeat interval has passed. Whoever is the only voter does not campaign while its log
    /// is on its way to the disk: it would lead at once, and raft takes a leader's log to be there.
    pub fn tick(&mut self) {
        self.early_ticks = self.early_ticks.saturating_sub(1);
        self.removed_voter_ticks = self.removed_voter_ticks.saturating_sub(1);
        let raft = &self.raw.raft;
        let waits_for_disk = match raft.state {
            StateRole::Leader => false,
            // Its vote requests have not left. With a disk that is slower than the election
            // timeout, it would otherwise give up every election before it has begun.
            StateRole::Candidate if raft.term > self.pending.durable_term => true,
            _ => self.is_single_voter() && self.is_saving(),
        };
        if waits_for_disk {
            return;
        }
        let was_follower = raft.state == StateRole::Follower;
        self.raw.tick();
        let raft = &mut self.raw.raft;
        let campaigns = matches!(raft.state, StateRole::PreCandidate | StateRole::Candidate);
        if was_follower && campaigns && self.early_ticks > 0 {
            // etcd's voters ignore an early campaign. The next is timed from the leader's last
            // message, so that it comes no later than an etcd's first.
            raft.election_elapsed = raft.election_timeout() - self.early_ticks;
        }
    }

    /// Heartbeat intervals in an election timeout.
    pub fn election_ticks(&self) -> usize {
        self.raw.raft.election_timeout()
    }

    /// Starts an election.
    pub fn campaign(&mut self) -> Result<(), raft::Error> {
        self.raw.campaign()
    }

    /// Proposes all payloads as one message, so that one append carries them.
    pub fn propose(&mut self, payloads: Vec<Bytes>) -> Result<(), Dropped> {
        assert!(!payloads.is_empty());
        let entry = |data| Entry { data, ..Entry::default() };
        self.propose_entries(payloads.into_iter().map(entry).collect())
    }

    /// Proposes a conf change, in a message of its own.
    pub fn propose_change(&mut self, change: &ConfChange) -> Result<(), Dropped> {
        let (entry_type, data) = (EntryType::EntryConfChange as i32, change.encode_to_vec().into());
        self.propose_entries(vec![Entry { entry_type, data, ..Entry::default() }])
    }

    fn propose_entries(&mut self, entries: Vec<Entry>) -> Result<(), Dropped> {
        let (msg_type, from) = (MessageType::MsgPropose as i32, self.member.0);
        self.raw.step(Message { msg_type, from, entries, ..Message::default() }).or(Err(Dropped))
    }

    /// Whether this member leads, and every other voter has responded in its term, so that none of
    /// them still believes that it leads. A heartbeat response counts, which needs no disk, but
    /// only until the next check of the quorum. A voter that was just removed never responds.
    pub fn is_known_as_leader(&self) -> bool {
        let peers = self.raw.raft.prs();
        // Raft resets both in each term.
        let has_responded = |id| peers.get(id).is_some_and(|it| it.recent_active || it.matched > 0);
        self.raw.raft.state == StateRole::Leader
            && self.removed_voter_ticks == 0
            && peers.conf().voters().ids().iter().all(|id| id == self.member.0 || has_responded(id))
    }

    /// Whether a conf change would not be dropped: as [`Driver::takes_proposals`], and a leader has
    /// applied all earlier ones. With one still under way the crate makes an empty entry of it.
    pub fn takes_changes(&self) -> bool {
        let leads = self.raw.raft.state == StateRole::Leader;
        self.takes_proposals() && !(leads && self.raw.raft.has_pending_conf())
    }

    /// Whether a message proposes a conf change that a leader would make an empty entry of, because
    /// it has not taken an earlier one yet: whoever asked would wait in vain.
    pub fn holds_back(&self, message: &Message) -> bool {
        let changes = |entry: &Entry| entry.get_entry_type() != EntryType::EntryNormal;
        message.get_msg_type() == MessageType::MsgPropose
            && message.entries.iter().any(changes)
            && self.raw.raft.state == StateRole::Leader
            && self.raw.raft.has_pending_conf()
    }

    /// How far the log of `member` is known to be as this one's, and this one's own length on disk,
    /// both as indexes. `NotLeader` from who cannot know, `MemberNotFound` if raft has no such
    /// member.
    pub fn progress(&self, member: MemberId) -> Result<(u64, u64), Error> {
        if !self.status().is_leader {
            return Err(Error::NotLeader);
        }
        let matched = |id: MemberId| self.raw.raft.prs().get(id.0).map(|progress| progress.matched);
        let theirs = matched(member).ok_or(Error::MemberNotFound)?;
        Ok((theirs, matched(self.member).unwrap_or_default()))
    }

    pub fn step(&mut self, mut message: Message) -> Result<(), Refused> {
        let status = self.status();
        let log = &self.raw.raft.raft_log;
        let position = validate::Position {
            member: self.member,
            term: status.term,
            last_index: log.last_index(),
            committed: status.committed,
            leader: status.leader,
            is_leader: status.is_leader,
        };
        if validate::has_missed_leader(&message, position) {
            return Ok(());
        }
        validate::admit(&message, position, |index| log.term(index).ok())?;
        let asks = [MessageType::MsgAppendResponse, MessageType::MsgReadIndex];
        if self.is_removed_leader() && asks.contains(&message.get_msg_type()) {
            return Ok(());
        }
        // An etcd that wins counts on the voters having waited, when it extends the leases.
        if self.early_ticks > 0 && is_plain_vote_request(&message) {
            return Ok(());
        }
        if status.is_leader && message.get_msg_type() == MessageType::MsgReadIndex {
            self.number_read(&mut message);
            if self.confirms_itself(&message) {
                self.respond_to_read(message);
                return Ok(());
            }
        }
        self.fit_window(message.from);
        if message.get_msg_type() == MessageType::MsgAppend && message.term >= status.term {
            self.leader_commit = message.commit;
        }
        let is_empty_append = message.get_msg_type() == MessageType::MsgAppend
            && message.entries.is_empty()
            && (message.term, message.from) == (status.term, status.leader.0);
        let probed = self.probes.take_response(&message) && !message.reject;
        let probed = probed.then_some(message.from);
        self.step_minding_hung_writes(message);
        let has_committed = self.raw.raft.raft_log.committed > status.committed;
        if is_empty_append && has_committed && !self.acks_commits {
            self.drop_commit_ack();
        }
        if let Some(peer) = probed.filter(|&peer| self.is_probing(peer)) {
            // It has accepted an empty repeat, which tells the crate nothing new: the entries were
            // lost, and need not wait for the next heartbeat.
            self.raw.raft.mut_prs().get_mut(peer).into_iter().for_each(|it| it.resume());
            self.raw.raft.send_append(peer);
        }
        Ok(())
    }

    /// Whether this member leads, and sends `peer` one append at a time.
    fn is_probing(&self, peer: u64) -> bool {
        let raft = &self.raw.raft;
        raft.state == StateRole::Leader
            && raft.prs().get(peer).is_some_and(|progress| progress.state == ProgressState::Probe)
    }

    /// Makes the context of a peer's read index unique, by a number that is taken off the response.
    /// The crate tells heartbeats apart by that context, and etcd 3.5.17 repeats it when it
    /// retries: a late response to the first heartbeat would confirm every read in between
    /// (etcd#20418).
    fn number_read(&mut self, request: &mut Message) {
        self.peer_reads += 1;
        for entry in &mut request.entries {
            entry.data = [&entry.data[..], &self.peer_reads.to_be_bytes()].concat().into();
        }
    }

    /// The index of a committed entry for which an append names another one. Raft rules that out,
    /// so the two logs are of different histories. The crate would skip the entry unseen.
    pub(super) fn contradicted_index(&self, message: &Message) -> Option<u64> {
        if message.get_msg_type() != MessageType::MsgAppend {
            return None;
        }
        let log = &self.raw.raft.raft_log;
        // A deposed leader may have other entries, but has not committed them.
        let is_current = message.term >= self.raw.raft.term;
        let bound = if is_current { log.committed } else { log.committed.min(message.commit) };
        let has_other_term = |index, term| {
            index <= bound && term > 0 && log.term(index).is_ok_and(|own| own > 0 && own != term)
        };
        if has_other_term(message.index, message.log_term) {
            return Some(message.index);
        }
        let mut committed = message.entries.iter().filter(|entry| entry.index <= bound);
        if let Some(other) = committed.clone().find(|e| has_other_term(e.index, e.term)) {
            return Some(other.index);
        }
        // Two histories may have the same terms. One payload is enough, and may cost a read of the
        // WAL. Those of term 1 are written by each member itself.
        let last = committed.rfind(|entry| entry.term > 1 && entry.index >= log.first_index())?;
        let own = log.slice(last.index, last.index + 1, None, GetEntriesContext::empty(false));
        own.ok()?.first().is_some_and(|own| own.data != last.data).then_some(last.index)
    }

    /// Index and term of the newest entry that is both committed and on this member's disk.
    pub(super) fn durable_commit(&self) -> (u64, u64) {
        let log = &self.raw.raft.raft_log;
        let index = log.committed.min(log.persisted);
        (index, log.term(index).unwrap_or_default())
    }

    /// Whether the log is as `etcdutl snapshot restore` writes it: a snapshot, and no entry of a
    /// leader.
    pub(super) fn is_freshly_restored(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        log.first_index() > 1 && log.last_term() <= 1
    }

    /// Drops the response to an append that only advanced the commit index: a quarter of all
    /// messages at a moderate load. It repeats the response to the entries, and neither etcd's
    /// leader nor the crate's waits for it. If the first one was lost, the leader's next heartbeat
    /// leads to an append that advances nothing, and that is answered.
    fn drop_commit_ack(&mut self) {
        self.raw.raft.msgs.pop_if(|response| {
            response.get_msg_type() == MessageType::MsgAppendResponse && !response.reject
        });
    }

    /// Sets how many appends may be on their way to a peer, before its answer lets more go.
    fn fit_window(&mut self, peer: u64) {
        let Some(progress) = self.raw.raft.prs().get(peer) else { return };
        let window = match self.raw.store().is_archived(progress.next_idx) {
            true => limits::RAFT_INFLIGHT_FROM_DISK_MAX,
            false => limits::RAFT_INFLIGHT_MAX,
        };
        self.raw.raft.adjust_max_inflight_msgs(peer, window);
    }

    /// Asks for a read index under a context that was never used before.
    pub fn read_index(&mut self, context: u64) {
        self.raw.read_index(context.to_be_bytes().to_vec());
    }

    /// Hands leadership to another voter once its log is as long as this member's; given up after
    /// an election timeout. Nothing if this member does not lead or `to` is no voter.
    pub fn transfer_leader(&mut self, to: MemberId) {
        if self.status().is_leader {
            self.raw.transfer_leader(to.0);
        }
    }

    /// Whether a majority of others have entries on their disks that this member's lacks. They are
    /// quicker, and can elect one of them without its vote.
    pub(super) fn is_outrun(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        log.committed.max(self.leader_commit) > log.persisted
    }

    /// The index of the last entry that is on this member's disk.
    pub(super) fn persisted_index(&self) -> u64 {
        self.raw.raft.raft_log.persisted
    }

    /// The committed entries after `index` that the log still has. Those that the store has not
    /// applied are in memory, so an `index` at or above the applied one costs no I/O.
    pub fn committed_after(&self, index: u64) -> Vec<Entry> {
        let log = &self.raw.raft.raft_log;
        let (low, high) = ((index + 1).max(log.first_index()), log.committed + 1);
        if low >= high {
            return Vec::new();
        }
        log.slice(low, high, None, GetEntriesContext::empty(false)).unwrap_or_default()
    }

    /// Whether this member leads, and `peer` has responded since the last check of the quorum.
    pub(super) fn is_active(&self, peer: MemberId) -> bool {
        self.raw.raft.prs().get(peer.0).is_some_and(|progress| progress.recent_active)
    }

    /// Whether a proposal would not be dropped: there is a leader, and it is not handing over.
    pub fn takes_proposals(&self) -> bool {
        let raft = &self.raw.raft;
        raft.leader_id != raft::INVALID_ID
            && raft.lead_transferee.is_none()
            && !self.is_removed_leader()
    }

    /// Whether a leader may answer read indexes: it has committed in its own term, and is a member.
    pub fn can_read_index(&self) -> bool {
        if self.is_removed_leader() {
            return false;
        }
        let status = self.status();
        if !status.is_leader {
            return status.leader.0 != 0;
        }
        self.raw.raft.raft_log.term(status.committed).is_ok_and(|term| term == status.term)
    }

    /// A snapshot has reached the peer, or not.
    pub fn report_snapshot(&mut self, id: MemberId, delivered: bool) {
        let status = if delivered { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.raw.report_snapshot(id.0, status);
    }

    /// A message to the peer was lost.
    pub fn report_unreachable(&mut self, id: MemberId) {
        self.raw.report_unreachable(id.0);
    }

    /// The port of a peer refuses connections: its process has ended. If that led, and is silent,
    /// this member no longer waits out an election timeout for it, nor refuses other rusd members
    /// its pre-vote for its sake. The voters then campaign one after another, so that votes are not
    /// split. That a leader is thought gone which is not costs an election at most.
    pub fn report_refusal(&mut self, id: MemberId) {
        let raft = &self.raw.raft;
        let follows = raft.state == StateRole::Follower && raft.leader_id == id.0;
        if follows && raft.pre_vote && (1..raft.election_timeout()).contains(&raft.election_elapsed)
        {
            self.campaign_early();
        }
    }

    /// Shortens this follower's wait for its leader, to a few ticks that differ for each voter.
    fn campaign_early(&mut self) {
        let (member, raft) = (self.member, &mut self.raw.raft);
        let (voters, timeout) = (raft.prs().conf().voters().ids(), raft.election_timeout());
        let before = voters.iter().filter(|&voter| voter < member.0 && voter != raft.leader_id);
        let pause = FIRST_CAMPAIGN_TICKS + CAMPAIGN_STEP_TICKS * before.count();
        self.early_ticks = timeout.saturating_sub(raft.election_elapsed);
        raft.election_elapsed = timeout;
        raft.set_randomized_election_timeout((timeout + pause).min(2 * timeout - 1));
    }

    /// Applies a committed conf change; node 0 for one that membership rejected. Must precede
    /// [`Driver::applied`] of its index.
    pub fn apply_conf_change(&mut self, change: &Change) -> Result<ConfState, raft::Error> {
        let voters_before = Vec::from_iter(self.raw.raft.prs().conf().voters().ids().iter());
        let state = match change {
            Change::V1(change) => self.raw.apply_conf_change(change)?,
            Change::V2(change) => self.raw.apply_conf_change(change)?,
        };
        self.raw.mut_store().set_conf_state(state.clone());
        for removed in voters_before.into_iter().filter(|id| !state.voters.contains(id)) {
            self.removed_voter_ticks = CHECK_QUORUM_TIMEOUTS * self.election_ticks();
            if removed == self.raw.raft.leader_id && removed != self.member.0 {
                // DEVIATION: etcd waits for its election timeout, and forwards to nobody meanwhile.
                self.campaign_early();
                self.raw.raft.leader_id = raft::INVALID_ID;
            }
        }
        if self.is_removed_leader() && self.is_saving() {
            // Once they are saved the crate would look for this member's own progress.
            self.step_down();
        }
        Ok(state)
    }

    /// Whether this member leads and was removed. Until it ends it says so to the others with each
    /// heartbeat, as in etcd, but it commits nothing: the crate would look for its own progress and
    /// panic. Nor does it answer reads, since the crate asks nobody where one voter is left,
    /// whoever that is.
    fn is_removed_leader(&self) -> bool {
        let raft = &self.raw.raft;
        raft.state == StateRole::Leader && raft.prs().get(self.member.0).is_none()
    }

    /// The machine has applied everything up to `index`, which may be said more than once.
    pub fn applied(&mut self, index: u64) {
        if index > self.raw.raft.raft_log.applied {
            self.raw.advance_apply_to(index);
        }
        let raft = &self.raw.raft;
        let known = raft.prs().iter().filter(|_| raft.state == StateRole::Leader);
        let replicated = known.map(|(_, progress)| progress.matched).min();
        let log = self.raw.mut_store();
        log.replicated = replicated.unwrap_or(u64::MAX);
        log.set_applied(index);
    }

    /// The log on disk begins behind this index from now on. A member that needs entries up to it
    /// needs a snapshot. False if it began there already.
    pub fn compact(&mut self, floor: u64) -> bool {
        self.raw.mut_store().set_floor(floor)
    }

    /// Adapts a message of the raft crate before it is sent.
    pub(super) fn prepare_message(&mut self, message: &mut Message) {
        self.mark_hung_write(message);
        if is_plain_vote_request(message) {
            message.context = Bytes::from_static(EARLY_VOTE_CONTEXT);
        } else if message.get_msg_type() == MessageType::MsgReadIndexResp {
            for entry in &mut message.entries {
                entry.data.truncate(entry.data.len().saturating_sub(size_of::<u64>()));
            }
        } else if message.get_msg_type() == MessageType::MsgAppend && self.is_probing(message.to) {
            self.probes.send(message);
        }
    }

    /// Whether entries are on their way to the disk.
    pub(super) fn is_saving(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        log.persisted < log.last_index()
    }

    /// Sets the ticks without a leader after which this member campaigns; raft draws them itself,
    /// by chance, each time its role or term changes. For a simulation, where chance comes from a
    /// seed: to be called after every step and tick.
    pub fn set_election_timeout(&mut self, ticks: usize) {
        self.raw.raft.set_randomized_election_timeout(ticks);
    }

    /// Index and term of the newest entry, on disk or not.
    pub fn last_entry(&self) -> (u64, u64) {
        let log = &self.raw.raft.raft_log;
        (log.last_index(), log.last_term())
    }
}

/// A conf change in either form.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    V1(ConfChange),
    V2(ConfChangeV2),
}

impl Change {
    /// Reads the change of a committed entry; `None` for a normal one. Entries were checked when
    /// they arrived, so an unreadable one counts as a change of nothing.
    pub fn of(entry: &Entry) -> Option<Change> {
        match entry.get_entry_type() {
            EntryType::EntryNormal => None,
            EntryType::EntryConfChange => {
                Some(Change::V1(ConfChange::decode(entry.data.clone()).unwrap_or_default()))
            }
            EntryType::EntryConfChangeV2 => {
                Some(Change::V2(ConfChangeV2::decode(entry.data.clone()).unwrap_or_default()))
            }
        }
    }

    /// The same change as raft sees it when membership has rejected it.
    pub fn rejected() -> Change {
        Change::V1(ConfChange::default())
    }
}

#[cfg(test)]
pub(super) mod tests;
