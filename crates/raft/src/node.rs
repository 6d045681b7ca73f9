//! A member's Raft node: it batches proposals and reads, and keeps to the member's lifecycle.
//!
//! Like the raft crate's `RawNode`, it takes requests, messages and ticks as values, and
//! [`RaftNode::ready`] returns what to do. RaftActor runs it, in the server and in the simulation.

mod apply_backlog;
mod batching;
mod changes;
mod forwarded;
#[cfg(feature = "testing")]
mod in_flight;
mod log_loss;
mod role;
mod stalls;

use crate::driver::{Driver, NodeStatus};
use crate::effect::{CommittedBatch, RaftEffect, StoreWork};
use crate::log::LogReader;
use crate::reads::Reads;
use crate::ready::ReadyOutput;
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
use rusd_pb::raftpb::{Entry, EntryType, Message, MessageType};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

#[cfg(feature = "testing")]
pub use in_flight::InFlightLimits;
pub use log_loss::Acknowledged;

/// An idle member persists its newest commit index within this time.
const COMMIT_WRITE_DELAY: Duration = Duration::from_millis(100);

/// etcd's default for `--election-timeout`.
const ELECTION_TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);

/// One entry to propose.
pub struct Proposal<W> {
    /// The request ID in `data`, by which the store finds the waiter.
    pub id: u64,
    pub data: Bytes,
    pub waiter: Option<W>,
}

/// Tells whether a waiter's call was cancelled or has timed out.
pub struct Cancellation<W, R> {
    pub proposer: fn(&W) -> bool,
    pub reader: fn(&R) -> bool,
}

/// See the module. `W` waits for a proposal's result, and `R` for a read index.
pub struct RaftNode<A: LogReader, W, R> {
    pub driver: Driver<A>,
    is_cancelled: Cancellation<W, R>,
    /// As of the last [`RaftEffect::PublishStatus`].
    status: NodeStatus,
    proposals: VecDeque<Proposal<W>>,
    /// The limit on queued proposals, and that on waiting readers.
    requests_max: usize,
    batching: ProposalBatching,
    changes: Changes<W>,
    forwarded: Forwarded,
    /// The waiters of proposed entries, which go to the store with the next committed batch.
    proposed_waiters: Vec<(u64, W)>,
    reads: Reads<R>,
    /// Index of the newest snapshot that came from a leader.
    installed_index: u64,
    /// Messages that still need a snapshot from the store.
    snapshot_messages: Vec<Message>,
    snapshot_transfers: Sending,
    last_write: Instant,
    election_timeout: Duration,
    /// As last set from outside. [`RaftNode::role`] adds what the node itself knows.
    pub(crate) lifecycle: Lifecycle,
    departure: Departure,
    /// Leadership transfers that were begun because this member cannot lead.
    transfers: usize,
    /// Since when another voter has been ahead of this member's disk, without a break.
    lagging_since: Option<Instant>,
    is_stalled: bool,
    log_loss: Option<LogLoss>,
    backlog: ApplyBacklog,
}

impl<A: LogReader, W, R> RaftNode<A, W, R> {
    /// Takes over a recovered driver.
    pub fn new(driver: Driver<A>, is_cancelled: Cancellation<W, R>, now: Instant) -> Self {
        RaftNode {
            driver,
            is_cancelled,
            status: NodeStatus::default(),
            proposals: VecDeque::new(),
            requests_max: limits::PROPOSALS_PENDING_MAX,
            batching: ProposalBatching::default(),
            changes: Changes::default(),
            forwarded: Forwarded::default(),
            proposed_waiters: Vec::new(),
            reads: Reads::default(),
            installed_index: 0,
            snapshot_messages: Vec::new(),
            snapshot_transfers: Sending::default(),
            last_write: now,
            election_timeout: ELECTION_TIMEOUT_DEFAULT,
            lifecycle: Lifecycle::default(),
            departure: Departure::None,
            transfers: 0,
            lagging_since: None,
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

    /// The status as of the last [`RaftEffect::PublishStatus`].
    pub fn status(&self) -> NodeStatus {
        self.status
    }

    /// The only voter need not wait for its election timeout.
    pub fn begin(&mut self) {
        if self.driver.is_single_voter() && self.votes() {
            let _ = self.driver.campaign();
        }
    }

    /// Queues a proposal. Returns it if the queue is full, or if the store, which is at index
    /// `applied`, is too far behind.
    pub fn propose(&mut self, proposal: Proposal<W>, applied: u64) -> Result<(), Proposal<W>> {
        // Entries that wait for a slow disk are no backlog of the store.
        if self.status.committed.min(self.driver.persisted_index())
            > applied + limits::APPLY_GAP_MAX
            || self.proposals.len() >= self.requests_max
        {
            return Err(proposal);
        }
        self.proposals.push_back(proposal);
        Ok(())
    }

    /// Queues a request for a read index. Returns it if the queue is full.
    pub fn read_index(&mut self, reader: R) -> Result<(), R> {
        if self.reads.waiting() >= self.requests_max {
            return Err(reader);
        }
        self.reads.push(reader);
        Ok(())
    }

    /// Appends entries to this member's log if it leads in `term`, and otherwise drops them. Their
    /// proposer repeats what is dropped.
    ///
    /// They are never forwarded (etcd#15247), so they commit before the first entry of any later
    /// leader, or not at all. A leader renews leases only after that entry. So one that was deposed
    /// without knowing cannot revoke a lease that its successor has renewed.
    pub fn propose_as_leader(&mut self, term: u64, payloads: Vec<Bytes>) {
        let status = self.driver.status();
        if !status.is_leader || status.term != term {
            let count = payloads.len();
            tracing::warn!(count, term, "dropped proposals that only the leader may make");
        } else if !payloads.is_empty() && self.driver.takes_proposals() {
            let _ = self.driver.propose(payloads);
        }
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

    /// Counts one heartbeat interval. `busy_since` is when the WAL's current write began. After an
    /// error the member must exit.
    pub fn on_tick(
        &mut self,
        now: Instant,
        busy_since: Option<Instant>,
    ) -> Result<Vec<RaftEffect<W, R>>, String> {
        self.tick_log_loss()?;
        // Before Raft gives up a transfer, so that waiting proposals get in before the next one.
        self.check_stall(now, now.saturating_duration_since(busy_since.unwrap_or(now)));
        self.advance(1);
        self.forwarded.tick(self.driver.election_ticks());
        let mut effects =
            Vec::from_iter(self.reads.retry(now).then_some(RaftEffect::CountSlowRead));
        if now.saturating_duration_since(self.last_write) >= COMMIT_WRITE_DELAY
            && let Some(append) = self.driver.persist_new_commit()
        {
            effects.push(append);
            self.last_write = now;
        }
        Ok(effects)
    }

    /// Drops cancelled calls, which would pile up while nothing commits, and fill the queues.
    pub fn sweep(&mut self) {
        let Cancellation { proposer: is_cancelled, reader } = self.is_cancelled;
        self.proposals.retain(|proposal| !proposal.waiter.as_ref().is_some_and(is_cancelled));
        self.proposed_waiters.retain(|(_, waiter)| !is_cancelled(waiter));
        self.reads.forget(reader);
        self.forget_abandoned_changes();
    }

    /// Records that the Readys up to `number` are durable. [`RaftNode::ready`] may now have more.
    pub fn on_persisted(&mut self, number: u64) -> Vec<RaftEffect<W, R>> {
        let mut effects = Vec::from_iter(self.driver.on_persisted(number));
        self.hold_snapshot_messages(&mut effects);
        self.batching.record_write_end();
        self.end_stall();
        effects
    }

    /// Passes the queued requests to Raft, and returns the next effects, in the order that
    /// `ready.rs` explains. `None` if there is nothing to do until the next input.
    ///
    /// The store is at index `applied`, and the WAL's current write began at `busy_since`.
    /// `unique_id` must never repeat a number, also after a restart.
    pub fn ready(
        &mut self,
        now: Instant,
        applied: u64,
        busy_since: Option<Instant>,
        unique_id: impl FnMut() -> u64,
    ) -> Option<Vec<RaftEffect<W, R>>> {
        let mut effects = Vec::new();
        self.applied(applied);
        self.track_lag(now);
        // IMPORTANT: before any message can tell a peer of a new commit index or role.
        self.update_status(&mut effects);
        if !effects.is_empty() {
            return Some(effects);
        }
        self.propose_forwarded();
        // What a stalled follower held back would take effect long after its caller has moved on.
        let must_forward = self.is_stalled && !self.status.is_leader;
        if self.batching.may_propose(now, busy_since, self.status.is_alone) || must_forward {
            self.propose_change(&mut effects);
            self.propose_batch(&mut effects);
        }
        self.request_read_index(now, unique_id);
        let output = self.driver.process_ready(&mut effects);
        if effects.iter().any(|effect| matches!(effect, RaftEffect::Append(_))) {
            self.last_write = now;
        }
        self.hold_snapshot_messages(&mut effects);
        for message in std::mem::take(&mut self.snapshot_messages) {
            match self.snapshot_transfers.begin() {
                true => effects.push(RaftEffect::ToStore(StoreWork::Send(Box::new(message)))),
                false => self.driver.report_snapshot(MemberId(message.to), false),
            }
        }
        // IMPORTANT: before the entries, so that the store knows that this member leads when it
        // applies the first entry of its term.
        self.update_status(&mut effects);
        let Some(output) = output else { return (!effects.is_empty()).then_some(effects) };
        self.release(output, &mut effects);
        Some(effects)
    }

    /// Passes what is committed to the store, and confirmed read indexes to their readers.
    fn release(&mut self, output: ReadyOutput, effects: &mut Vec<RaftEffect<W, R>>) {
        let ReadyOutput { snapshot, committed: entries, read_states } = output;
        if let Some(snapshot) = snapshot {
            // It includes the membership changes that the store has yet to report.
            self.installed_index = snapshot.get_metadata().index;
            self.changes.unapplied.clear();
            effects.push(RaftEffect::ToStore(StoreWork::Install(snapshot)));
        }
        if !entries.is_empty() {
            let is_change = |e: &&Entry| e.entry_type != EntryType::EntryNormal as i32;
            self.changes.unapplied.extend(entries.iter().filter(is_change).map(|e| e.index));
            self.backlog.push(&entries);
            let waiters = std::mem::take(&mut self.proposed_waiters);
            let batch = CommittedBatch { waiters, entries, standing: self.status };
            effects.push(RaftEffect::ToStore(StoreWork::Apply(batch)));
        }
        for (context, index) in read_states {
            let readers = self.reads.answered(context);
            effects.extend((!readers.is_empty()).then_some(RaftEffect::ReadIndex(index, readers)));
        }
    }

    /// Takes the messages that need a snapshot out of `effects`: the store sends those.
    fn hold_snapshot_messages(&mut self, effects: &mut Vec<RaftEffect<W, R>>) {
        effects.retain_mut(|effect| {
            let RaftEffect::Send(messages) = effect else { return true };
            let is_snapshot = |it: &mut Message| it.get_msg_type() == MessageType::MsgSnapshot;
            self.snapshot_messages.extend(messages.extract_if(.., is_snapshot));
            !messages.is_empty()
        });
    }

    /// Tells Raft what the store has applied, up to the first membership change that Raft has not.
    pub fn applied(&mut self, applied: u64) {
        self.backlog.applied(applied);
        let first = self.changes.unapplied.front();
        self.driver.applied(first.map_or(applied, |first| applied.min(first - 1)));
    }

    fn propose_batch(&mut self, effects: &mut Vec<RaftEffect<W, R>>) {
        // Without a leader, or during a leadership transfer, Raft would drop them.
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
            if !proposal.waiter.as_ref().is_some_and(self.is_cancelled.proposer) {
                payloads.push(proposal.data);
                waiters.extend(proposal.waiter.map(|waiter| (proposal.id, waiter)));
            }
        }
        if payloads.is_empty() {
            return;
        }
        self.batching.record_batch(payloads.iter().map(Bytes::len).sum());
        if self.driver.propose(payloads).is_ok() {
            return self.proposed_waiters.extend(waiters);
        }
        effects.push(RaftEffect::FailProposals(waiters.into_iter().map(|(_, w)| w).collect()));
    }

    fn request_read_index(&mut self, now: Instant, mut unique_id: impl FnMut() -> u64) {
        if !self.driver.can_read_index() {
            return;
        }
        match self.reads.begin(now, self.is_cancelled.reader, &mut unique_id) {
            // A log that has lost entries may have lost terms too.
            Some(context) if self.log_loss.is_some() => self.driver.read_index(context),
            Some(context) => self.driver.read_index_in_term(context),
            None => {}
        }
    }

    fn update_status(&mut self, effects: &mut Vec<RaftEffect<W, R>>) {
        let before = std::mem::replace(&mut self.status, self.driver.status());
        effects.extend((self.status != before).then_some(RaftEffect::PublishStatus(before)));
        // Acknowledgements of the former leadership could confirm a read index in flight.
        if self.status.leader != before.leader && before.leader.0 != 0 {
            effects.extend(self.reads.fail().map(RaftEffect::FailReads));
        }
    }

    /// Whether a snapshot of this member at `index` is older than one that a leader has sent.
    pub fn is_overtaken(&self, index: u64) -> bool {
        index <= self.installed_index
    }

    /// Whether the log must stay, because a peer gets a snapshot and needs the entries after it.
    pub fn keeps_log(&self, now: Instant) -> bool {
        self.snapshot_transfers.keeps_log(now)
    }

    /// Records the end of a snapshot's transfer. With `kept`, the log stays for a while longer.
    pub fn snapshot_sent(&mut self, to: MemberId, delivered: bool, kept: bool, now: Instant) {
        self.snapshot_transfers.end(kept, now);
        self.driver.report_snapshot(to, delivered);
    }
}

#[cfg(test)]
mod hung_write_tests;
#[cfg(test)]
pub(crate) mod tests;
