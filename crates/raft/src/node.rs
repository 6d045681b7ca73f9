//! What a member decides around raft's turns: which proposals it takes and when they go, who waits
//! for a read index, when to let another lead, what the store is told. Requests come in as values,
//! [`Deed`]s go out; the disk and the way to peers are an [`Outside`]. RaftActor drives it, and the
//! simulation.

mod apply_backlog;
mod batching;
mod changes;
mod forwarded;
mod log_loss;
mod role;
mod stalls;

use crate::driver::{Driver, Standing};
use crate::leader_only::LeaderOnly;
use crate::log::Archive;
use crate::reads::Reads;
use crate::ready::World;
use crate::snapshot_transfers::Sending;
use crate::validate::Refused;
use apply_backlog::ApplyBacklog;
use batching::ProposalBatching;
use bytes::Bytes;
use changes::Changes;
use forwarded::Forwarded;
use log_loss::LogLoss;
use role::Departure;
use rusd_base::ids::MemberId;
use rusd_base::limits;
use rusd_cluster::lifecycle::Lifecycle;
use rusd_pb::raftpb::{Entry, EntryType, HardState, Message, MessageType, Snapshot};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

pub use log_loss::Acknowledged;

/// An idle member writes its newest commit index down within this time.
const COMMIT_WRITE_DELAY: Duration = Duration::from_millis(100);

/// etcd's default for `--election-timeout`.
const ELECTION_TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);

/// What raft's work is done to, and what the node asks of it.
pub trait Outside: World {
    /// Since when the disk has been at work; `None` if it has nothing to do.
    fn busy_since(&mut self) -> Option<Instant>;

    /// A number that nobody has drawn before.
    fn draw(&mut self) -> u64;
}

/// Committed entries in the order of the log, and who waits for them or for later ones.
pub struct Apply<W> {
    pub waiters: Vec<(u64, W)>,
    pub entries: Vec<Entry>,
    /// Of this member when raft handed them over.
    pub standing: Standing,
}

/// What the store is told, in the order of the log.
pub enum StoreWork<W> {
    Apply(Apply<W>),
    /// A leader's snapshot is written down, and its database is in its file: it takes the place of
    /// all that was applied. Entries that follow it come after this.
    Install(Snapshot),
    /// A member is to have a snapshot, in this message.
    Send(Box<Message>),
}

/// One entry to propose; who waits for its outcome is answered by the store.
pub struct Proposal<W> {
    pub id: u64,
    pub data: Bytes,
    /// `None` if nobody waits.
    pub waiter: Option<W>,
}

/// What there is to do, in this order.
pub enum Deed<W, R> {
    /// The member has another [`RaftNode::standing`]; this is the one before.
    Stands(Standing),
    Tell(StoreWork<W>),
    /// Everything that was committed when they asked lies at or below this index.
    ReadAt(u64, Vec<R>),
    /// The leader they waited for has gone.
    LeaderChanged(Vec<R>),
    /// What they proposed was not taken.
    Dropped(Vec<W>),
}

/// Tells of a caller whether it has cancelled its call or run out of time.
pub struct Gone<W, R> {
    pub proposer: fn(&W) -> bool,
    pub reader: fn(&R) -> bool,
}

/// See the module. `W` waits for entries, `R` for read indexes.
pub struct RaftNode<A: Archive, W, R> {
    /// Raft, for what it is only told or asked.
    pub driver: Driver<A>,
    gone: Gone<W, R>,
    standing: Standing,
    proposals: VecDeque<Proposal<W>>,
    batching: ProposalBatching,
    changes: Changes<W>,
    forwarded: Forwarded,
    /// Who waits for entries that are proposed and not yet handed to the store.
    registered: Vec<(u64, W)>,
    reads: Reads<R>,
    leader_only: LeaderOnly,
    /// Index of the newest snapshot that came from a leader.
    installed: u64,
    /// Messages that are to leave with a snapshot.
    wanted: Vec<Message>,
    sending: Sending,
    last_write: Instant,
    /// In which term, and when, this member last gave up leading because of its disk.
    handed_over: Option<(u64, Instant)>,
    election_timeout: Duration,
    /// As last set from outside. [`RaftNode::role`] adds what the node itself knows.
    lifecycle: Lifecycle,
    departure: Departure,
    /// Leadership transfers that were begun because the role forbids leading.
    transfers: usize,
    /// Since when the others have been ahead of this member's disk, without a break.
    outrun_since: Option<Instant>,
    is_stalled: bool,
    log_loss: Option<LogLoss>,
    backlog: ApplyBacklog,
}

/// Keeps back the messages that are to leave with a snapshot.
struct Sorted<'a, O> {
    outside: &'a mut O,
    wanted: &'a mut Vec<Message>,
    wrote: bool,
}

impl<O: World> World for Sorted<'_, O> {
    fn send(&mut self, mut messages: Vec<Message>) {
        let wants = |message: &mut Message| message.get_msg_type() == MessageType::MsgSnapshot;
        self.wanted.extend(messages.extract_if(.., wants));
        if !messages.is_empty() {
            self.outside.send(messages);
        }
    }

    fn save_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), String> {
        self.outside.save_snapshot(snapshot)
    }

    fn save(
        &mut self,
        number: u64,
        hard_state: Option<&HardState>,
        entries: &[Entry],
    ) -> Result<bool, String> {
        self.wrote = true;
        self.outside.save(number, hard_state, entries)
    }

    fn sync(&mut self) -> Result<(), String> {
        self.outside.sync()
    }
}

impl<A: Archive, W, R> RaftNode<A, W, R> {
    /// Takes a recovered driver over.
    pub fn new(driver: Driver<A>, gone: Gone<W, R>, now: Instant) -> RaftNode<A, W, R> {
        RaftNode {
            driver,
            gone,
            standing: Standing::default(),
            proposals: VecDeque::new(),
            batching: ProposalBatching::default(),
            changes: Changes::default(),
            forwarded: Forwarded::default(),
            registered: Vec::new(),
            reads: Reads::default(),
            leader_only: LeaderOnly::default(),
            installed: 0,
            wanted: Vec::new(),
            sending: Sending::default(),
            last_write: now,
            handed_over: None,
            election_timeout: ELECTION_TIMEOUT_DEFAULT,
            lifecycle: Lifecycle::default(),
            departure: Departure::None,
            transfers: 0,
            outrun_since: None,
            is_stalled: false,
            log_loss: None,
            backlog: ApplyBacklog::new(apply_backlog::BACKLOG_BYTES_MAX),
        }
    }

    /// Sets the election timeout, from which follows how long a write to the WAL may take.
    #[must_use]
    pub fn with_election_timeout(mut self, election_timeout: Duration) -> Self {
        self.election_timeout = election_timeout;
        self
    }

    /// Where the member stands, as the newest [`Deed::Stands`] has said.
    pub fn standing(&self) -> Standing {
        self.standing
    }

    /// The only voter need not wait for its election timeout.
    pub fn begin(&mut self) {
        if self.driver.is_single_voter() && self.votes() {
            let _ = self.driver.campaign();
        }
    }

    /// Takes an entry to propose. It comes back if too many wait already, or if the store is too
    /// far behind, which has applied everything up to `applied`.
    pub fn propose(&mut self, proposal: Proposal<W>, applied: u64) -> Result<(), Proposal<W>> {
        // Entries that wait for a slow disk are no backlog of the store.
        if self.standing.committed.min(self.driver.persisted_index())
            > applied + limits::APPLY_GAP_MAX
            || self.proposals.len() >= limits::PROPOSALS_PENDING_MAX
        {
            return Err(proposal);
        }
        self.proposals.push_back(proposal);
        Ok(())
    }

    /// Somebody wants a read index. Comes back if too many wait already.
    pub fn read_index(&mut self, reader: R) -> Result<(), R> {
        if self.reads.waiting() >= limits::PROPOSALS_PENDING_MAX {
            return Err(reader);
        }
        self.reads.push(reader);
        Ok(())
    }

    /// Takes what may be proposed only while this member leads in `term`; it is dropped otherwise.
    pub fn propose_as_leader(&mut self, term: u64, payloads: Vec<Bytes>) {
        self.leader_only.push(term, payloads);
    }

    /// Takes a peer's message. It may be dropped, as the network may drop it.
    pub fn step(&mut self, message: Message) -> Result<(), Refused> {
        if self.departure == Departure::Complete {
            // Its database must not stay on the full disk.
            let is_snapshot = message.get_msg_type() == MessageType::MsgSnapshot;
            return if is_snapshot { Err(Refused::SnapshotInStandby) } else { Ok(()) };
        }
        if self.backlog.drops(&message) {
            return Ok(());
        }
        match self.keep_forwarded(message) {
            Some(message) => self.step_checking_log(message),
            None => Ok(()),
        }
    }

    /// Advances raft's timers by so many ticks, unless this member must not campaign.
    pub fn advance(&mut self, ticks: usize) {
        if self.votes() {
            (0..ticks).for_each(|_| self.driver.tick());
        }
    }

    /// One heartbeat interval has passed. Whether read indexes have to be asked for again. After an
    /// error the member must stop.
    pub fn tick(&mut self, now: Instant, outside: &mut impl Outside) -> Result<bool, String> {
        self.tick_log_loss()?;
        self.advance(1);
        self.forwarded.tick(self.driver.election_ticks());
        let asks_again = self.reads.retry(now);
        let stall = outside.busy_since().map(|since| now.saturating_duration_since(since));
        self.check_stall(now, stall.unwrap_or_default());
        if now.saturating_duration_since(self.last_write) >= COMMIT_WRITE_DELAY
            && self.driver.save_commit(outside)?
        {
            self.last_write = now;
        }
        Ok(asks_again)
    }

    /// Forgets who waits in vain while nothing commits.
    pub fn sweep(&mut self) {
        self.registered.retain(|(_, waiter)| !(self.gone.proposer)(waiter));
        self.forget_abandoned_changes();
    }

    /// What raft's turns up to this number had to save is on disk; there may be another turn now.
    pub fn saved(&mut self, number: u64, outside: &mut impl Outside) {
        let mut sorted = Sorted { outside, wanted: &mut self.wanted, wrote: false };
        self.driver.saved(number, &mut sorted);
        self.batching.record_write_end();
    }

    /// Hands what has gathered to raft and does its next turn. What comes of it is to be done
    /// before the next call; `None` if there is nothing left to do until something comes in. The
    /// store has applied everything up to `applied`. The error is the disk's; the member must stop.
    pub fn turn(
        &mut self,
        now: Instant,
        applied: u64,
        outside: &mut impl Outside,
    ) -> Result<Option<Vec<Deed<W, R>>>, String> {
        let mut deeds = Vec::new();
        self.applied(applied);
        self.track_lag(now);
        // IMPORTANT: a new commit index or role is published before any message tells a peer of it.
        // Otherwise a follower could answer a client, whose next call finds the leader unaware.
        self.follow_standing(&mut deeds);
        if !deeds.is_empty() {
            return Ok(Some(deeds));
        }
        self.hand_on_forwarded();
        // What a stalled follower held back would take effect long after its caller has moved on.
        let must_forward = self.is_stalled && !self.standing.is_leader;
        if self.batching.may_propose(now, outside.busy_since(), self.standing.is_alone)
            || must_forward
        {
            self.hand_on_change(&mut deeds);
            self.hand_on_proposals(&mut deeds);
        }
        self.ask_for_index(now, outside);
        let mut sorted = Sorted { outside, wanted: &mut self.wanted, wrote: false };
        let turn = self.driver.turn(&mut sorted)?;
        if sorted.wrote {
            self.last_write = now;
        }
        for message in std::mem::take(&mut self.wanted) {
            if self.sending.begin() {
                deeds.push(Deed::Tell(StoreWork::Send(Box::new(message))));
            } else {
                self.driver.report_snapshot(MemberId(message.to), false);
            }
        }
        // IMPORTANT: before entries of its term, so that whoever applies the empty entry of our
        // term is told that we lead.
        self.follow_standing(&mut deeds);
        let Some(turn) = turn else { return Ok((!deeds.is_empty()).then_some(deeds)) };
        if let Some(snapshot) = turn.snapshot {
            // What was on its way to raft from the store is in it.
            self.installed = snapshot.get_metadata().index;
            self.changes.untaken.clear();
            deeds.push(Deed::Tell(StoreWork::Install(snapshot)));
        }
        let entries = turn.committed;
        if !entries.is_empty() {
            let is_change = |e: &&Entry| e.entry_type != EntryType::EntryNormal as i32;
            self.changes.untaken.extend(entries.iter().filter(is_change).map(|e| e.index));
            self.backlog.push(&entries);
            let waiters = std::mem::take(&mut self.registered);
            let apply = Apply { waiters, entries, standing: self.standing };
            deeds.push(Deed::Tell(StoreWork::Apply(apply)));
        }
        for (context, index) in turn.read_states {
            let readers = self.reads.answered(context);
            if !readers.is_empty() {
                deeds.push(Deed::ReadAt(index, readers));
            }
            let payloads = self.leader_only.confirmed(context, self.driver.standing());
            if !payloads.is_empty() {
                // A refusal is as good as a lost proposal: whoever asked asks again.
                let _ = self.driver.propose(payloads);
            }
        }
        Ok(Some(deeds))
    }

    /// Tells raft what the store has applied, up to the first change of members that it has not
    /// taken.
    pub fn applied(&mut self, applied: u64) {
        self.backlog.applied(applied);
        let first = self.changes.untaken.front();
        self.driver.applied(first.map_or(applied, |first| applied.min(first - 1)));
    }

    fn hand_on_proposals(&mut self, deeds: &mut Vec<Deed<W, R>>) {
        // They wait for an election, and for the end of a hand-over: raft would drop them. Its own
        // word counts: the standing is that of the last turn.
        if self.proposals.is_empty() || !self.driver.takes_proposals() {
            return;
        }
        let mut bytes = 0;
        let fit = self.proposals.iter().take_while(|next| {
            let is_first = bytes == 0;
            bytes += next.data.len();
            is_first || bytes <= limits::PROPOSE_BATCH_BYTES_MAX
        });
        let fit = fit.count();
        let (mut payloads, mut waiters) = (Vec::with_capacity(fit), Vec::with_capacity(fit));
        for proposal in self.proposals.drain(..fit) {
            if proposal.waiter.as_ref().is_some_and(self.gone.proposer) {
                continue;
            }
            payloads.push(proposal.data);
            waiters.extend(proposal.waiter.map(|waiter| (proposal.id, waiter)));
        }
        if payloads.is_empty() {
            return;
        }
        self.batching.record_batch(payloads.iter().map(Bytes::len).sum());
        match self.driver.propose(payloads) {
            Ok(()) => self.registered.extend(waiters),
            Err(_) => deeds.push(Deed::Dropped(waiters.into_iter().map(|(_, w)| w).collect())),
        }
    }

    fn ask_for_index(&mut self, now: Instant, outside: &mut impl Outside) {
        if !self.driver.can_read_index() {
            return;
        }
        if let Some(context) = self.reads.begin(now, self.gone.reader, || outside.draw()) {
            self.driver.read_index(context);
        }
        if !self.leader_only.is_idle() {
            let context = outside.draw();
            if self.leader_only.ask(self.driver.standing(), now, context) {
                self.driver.read_index(context);
            }
        }
    }

    fn follow_standing(&mut self, deeds: &mut Vec<Deed<W, R>>) {
        let standing = self.driver.standing();
        if standing == self.standing {
            return;
        }
        let before = std::mem::replace(&mut self.standing, standing);
        deeds.push(Deed::Stands(before));
        // A round in flight may be answered by acknowledgements of an older leadership.
        if standing.leader != before.leader
            && before.leader.0 != 0
            && let Some(readers) = self.reads.fail()
        {
            deeds.push(Deed::LeaderChanged(readers));
        }
    }

    /// Whether a snapshot of this member at `index` is older than one that a leader has sent.
    pub fn is_overtaken(&self, index: u64) -> bool {
        index <= self.installed
    }

    /// Whether the log is to keep what it has, since a member gets a snapshot and needs what comes
    /// behind it.
    pub fn keeps_log(&self, now: Instant) -> bool {
        self.sending.keeps_log(now)
    }

    /// A snapshot has reached its member, or not, and the log is to be kept for a while, or not.
    pub fn snapshot_sent(&mut self, to: MemberId, delivered: bool, kept: bool, now: Instant) {
        self.sending.end(kept, now);
        self.driver.report_snapshot(to, delivered);
    }
}

#[cfg(test)]
mod tests;
