//! What RaftActor does with each message, and with the effects that [`RaftNode`] returns.
//!
//! It needs no runtime, and reaches the disk and the network only through [`RaftPorts`]. An error
//! is the disk's or the log's, and the member must exit.

use super::handle::{QUIET_TICKS_MAX, RaftHandle};
use super::messages::{RaftRequest, ToRaft, Waiter, WalSynced};
use super::queue::RequestReceiver;
use crate::actors::lease_keeper::LeaseHandle;
use crate::actors::node_state::{PublishedRaft, Publisher};
use crate::actors::store::StoreHandle;
use rusd_base::error::Error;
use rusd_base::{failpoint, release};
use rusd_cluster::members::{Member, PeerChange};
use rusd_obs::log::known;
use rusd_obs::metrics::metrics;
use rusd_pb::raftpb::{ConfState, Entry};
use rusd_raft::driver::{Driver, Standing};
use rusd_raft::log::Archive;
use rusd_raft::node::{Acknowledged, Deed as Effect, Gone, Outside, Proposal, RaftNode};
use rusd_state::replica::AppliedChange;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// How often waiters whose callers have gone are dropped while nothing commits.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// A leader's heartbeat is late after this many ticks (etcd v3.5.17 `etcdserver/raft.go`).
const HEARTBEAT_LATE_TICKS: u32 = 2;
/// A flush includes a tick that is due within this time, which saves a wake-up.
const TICK_EARLY_MAX: Duration = Duration::from_millis(1);
/// Batches that one flush takes from the queue. Later requests send the next flush.
const BATCHES_PER_FLUSH_MAX: u32 = 16;

type ReadWaiter = oneshot::Sender<Result<u64, Error>>;

/// Raft's node as RaftActor runs it, on the log `L`.
pub type Raft<L> = RaftNode<L, Waiter, ReadWaiter>;

/// The WAL and the transport. [`Outside`] has what a Ready needs of them.
pub trait RaftPorts<L: Archive>: Outside {
    /// Called before each flush. With `is_allowed`, saves may block the caller for a short time.
    fn allow_inline_saves(&mut self, is_allowed: bool);
    /// Whether the WAL can take a peer's entries.
    fn has_space_for(&self, entries: &[Entry]) -> bool;
    /// Delivers `event` once everything that was saved before is durable.
    fn after_sync(&mut self, event: WalSynced);
    /// Persists, or clears, the proof that the log has lost an acknowledged entry.
    fn save_lost_entry(&mut self, entry: Option<Acknowledged>);
    /// Records the member's own snapshot in the WAL, and then delivers [`WalSynced::Snapshot`].
    fn record_snapshot(&mut self, index: u64, term: u64, conf_state: ConfState);
    /// Releases the entries that are no longer needed.
    fn compact_log(&mut self, raft: &mut Raft<L>, cause: LogCompaction);
    fn change_peer(&mut self, change: PeerChange);
    fn replace_peers(&mut self, members: Vec<Member>);
}

/// Why the log may be compacted.
#[derive(Clone, Copy, Debug)]
pub enum LogCompaction {
    /// The WAL has a snapshot at this index, the member's own or the leader's.
    Snapshot(u64),
    /// The member's own snapshot at this index releases nothing.
    Skipped(u64),
    /// Time has passed, or space is low.
    Periodic,
}

/// The queue that RaftActor reads, and what it writes to.
pub struct RaftLinks {
    pub requests: RequestReceiver,
    pub own: RaftHandle,
    pub state: Publisher<PublishedRaft>,
    pub store: StoreHandle,
    pub leases: LeaseHandle,
}

/// RaftActor's state.
pub struct RaftState<L: Archive> {
    pub raft: Raft<L>,
    links: RaftLinks,
    /// What [`RaftPorts::save_lost_entry`] was given last.
    saved_loss: Option<Acknowledged>,
    last_tick: Instant,
    last_sweep: Instant,
}

impl<L: Archive> RaftState<L> {
    /// Takes over a recovered driver, and the proof of a lost entry if the disk has one.
    pub fn new(driver: Driver<L>, lost: Option<Acknowledged>, links: RaftLinks) -> RaftState<L> {
        let now = links.own.clock().now();
        let gone = Gone { proposer: Waiter::is_closed, reader: ReadWaiter::is_closed };
        let election_timeout = links.own.timing().election_timeout;
        let mut raft = RaftNode::new(driver, gone, now).with_election_timeout(election_timeout);
        if let Some(entry) = lost {
            tracing::warn!(
                "acknowledged-index" = entry.index,
                "the Raft log has lost entries: not voting until a leader has sent them again"
            );
            raft.resume_lost_entry(entry);
            links.state.report_log_health(raft.log_health());
        }
        RaftState { raft, links, saved_loss: lost, last_tick: now, last_sweep: now }
    }

    pub fn start(&mut self, ports: &mut impl RaftPorts<L>) -> Result<(), String> {
        self.raft.begin();
        self.flush(ports)
    }

    /// Handles a message. Returns whether the caller must queue a [`ToRaft::Flush`]: behind the
    /// messages that wait, so that they all share it.
    pub fn handle(
        &mut self,
        message: ToRaft,
        ports: &mut impl RaftPorts<L>,
    ) -> Result<bool, String> {
        match message {
            ToRaft::Flush => {
                self.links.requests.disarm();
                self.tick_if_due(ports)?;
                return self.flush(ports).map(|()| false);
            }
            ToRaft::Step { message, done } => {
                // The sender repeats what is dropped, while a write that fails ends the process.
                let has_space = ports.has_space_for(&message.entries);
                let stepped = if has_space { self.raft.step(message) } else { Ok(()) };
                if stepped.is_err() {
                    self.report_log_health(ports);
                }
                let _ = done.send(stepped.map_err(|refused| refused.to_string()));
            }
            ToRaft::Unreachable(id) => self.raft.driver.report_unreachable(id),
            ToRaft::Refused(id) => {
                // It takes effect with the next ticks.
                self.raft.driver.report_refusal(id);
                return Ok(false);
            }
            ToRaft::Changed(changes) => {
                // Raft may act on a change only when no crash can make the member forget it.
                self.raft.secure_changes(ports)?;
                ports.after_sync(WalSynced::Changes(changes));
                return Ok(false);
            }
            ToRaft::Installed { index, members } => {
                ports.replace_peers(members);
                ports.compact_log(&mut self.raft, LogCompaction::Snapshot(index));
            }
            ToRaft::SnapSaved { index, term, conf_state } => {
                failpoint::hit(failpoint::SNAP_RECORD);
                match self.raft.is_overtaken(index) {
                    true => ports.compact_log(&mut self.raft, LogCompaction::Skipped(index)),
                    false => ports.record_snapshot(index, term, conf_state),
                }
                return Ok(false);
            }
            ToRaft::SnapStatus { to, delivered } => {
                let keeps_log = delivered && failpoint::io(failpoint::LOG_KEPT).is_ok();
                self.raft.snapshot_sent(to, delivered, keeps_log, self.now());
            }
            ToRaft::Stop(done) => {
                self.stop(ports)?;
                let _ = done.send(());
                return Ok(false);
            }
        }
        Ok(self.links.requests.arm())
    }

    /// Handles a report of the WAL's writer. Returns the same as [`RaftState::handle`].
    pub fn synced(
        &mut self,
        event: WalSynced,
        ports: &mut impl RaftPorts<L>,
    ) -> Result<bool, String> {
        match event {
            WalSynced::Ready(number) => {
                self.raft.saved(number, ports);
                self.flush(ports)?;
            }
            WalSynced::Changes(changes) => {
                self.apply_changes(changes, ports)?;
                return Ok(self.links.requests.arm());
            }
            WalSynced::Snapshot(index) => self.snapshot_recorded(index, ports),
        }
        Ok(false)
    }

    /// Ticks if that is due, and flushes all requests, even if they are no full batch.
    pub fn on_timer(&mut self, ports: &mut impl RaftPorts<L>) -> Result<(), String> {
        self.tick_if_due(ports)?;
        self.take_requests();
        self.flush(ports)
    }

    /// The time until [`RaftState::on_timer`] is due for a tick.
    pub fn until_tick(&self) -> Duration {
        let due = self.last_tick + self.links.own.timing().tick_interval;
        due.saturating_duration_since(self.now())
    }

    fn now(&self) -> Instant {
        self.links.own.clock().now()
    }

    fn flush(&mut self, ports: &mut impl RaftPorts<L>) -> Result<(), String> {
        failpoint::hit(failpoint::RAFT_FLUSH);
        // A single member with few callers has nothing else to do while it writes.
        let is_inline = self.raft.standing().is_alone && !self.links.own.is_busy();
        ports.allow_inline_saves(is_inline);
        let mut batches = 0;
        loop {
            if (is_inline || batches < BATCHES_PER_FLUSH_MAX) && self.links.own.queue.has_batch() {
                batches += 1;
                self.take_requests();
            }
            let (now, applied) = (self.now(), self.links.state.store.applied_index());
            let Some(effects) = self.raft.turn(now, applied, ports)? else { return Ok(()) };
            effects.into_iter().for_each(|effect| self.run_effect(effect));
        }
    }

    fn take_requests(&mut self) {
        let applied = self.links.state.store.applied_index();
        while let Some(request) = self.links.requests.take() {
            match request {
                RaftRequest::Propose(proposal) => {
                    if let Err(Proposal { waiter, .. }) = self.raft.propose(proposal, applied) {
                        fail(waiter, Error::TooManyRequests);
                    }
                }
                RaftRequest::ReadIndex(waiter) => {
                    fail(self.raft.read_index(waiter).err(), Error::TooManyRequests);
                }
                RaftRequest::ProposeAsLeader { term, payloads } => {
                    self.raft.propose_as_leader(term, payloads);
                }
                RaftRequest::TransferTo(member) => self.raft.driver.transfer_leader(member),
                RaftRequest::Change { change, reply } => {
                    fail(self.raft.change(change, reply).err(), Error::TooManyRequests);
                }
                RaftRequest::Progress { member, reply } => {
                    let _ = reply.send(self.raft.driver.progress(member));
                }
                RaftRequest::Advance(ticks) => self.raft.advance(ticks),
            }
        }
    }

    fn run_effect(&mut self, effect: Effect<Waiter, ReadWaiter>) {
        match effect {
            Effect::Tell(work) => self.links.store.apply(work),
            Effect::ReadAt(index, waiters) => {
                for waiter in waiters {
                    let _ = waiter.send(Ok(index));
                }
            }
            Effect::Stands(before) => self.publish_standing(before),
            Effect::LeaderChanged(waiters) => {
                metrics().read_indexes_failed.inc();
                fail(waiters, Error::LeaderChanged);
            }
            Effect::Dropped(waiters) => fail(waiters, Error::Timeout),
        }
    }

    fn publish_standing(&mut self, before: Standing) {
        let (standing, state) = (self.raft.standing(), &self.links.state);
        if standing.is_leader && !standing.is_alone {
            let is_tracking = before.is_leader && !before.is_alone;
            let known = if is_tracking { before.committed } else { state.store.applied_index() };
            state.publish_committed(&self.raft.driver.committed_after(known));
        }
        state.publish_standing(standing);
        if standing.is_leader && !before.is_leader {
            let (member, term) = (state.member_id, standing.term);
            tracing::info!(term, "{member} {} {term}", known::LEADS);
        }
        if before.is_leader && !standing.is_leader {
            self.links.leases.demoted(before.term);
        }
        if standing.leader != before.leader {
            state.publish_leader_change(self.now());
        }
    }

    fn tick_if_due(&mut self, ports: &mut impl RaftPorts<L>) -> Result<(), String> {
        let (now, interval) = (self.now(), self.links.own.timing().tick_interval);
        let Some(due) = tick_due(self.last_tick, interval, now) else { return Ok(()) };
        let passed = now.saturating_duration_since(std::mem::replace(&mut self.last_tick, due));
        if self.raft.standing().is_leader && passed > HEARTBEAT_LATE_TICKS * interval {
            self.warn_of_late_heartbeat(passed);
        }
        let state = &self.links.state;
        if passed > QUIET_TICKS_MAX * interval {
            state.publish_resumption(now);
        }
        state.publish_tick(now);
        self.raft.follow_lifecycle(state.lifecycle.get(), &state.disk.status().successors);
        if self.raft.tick(now, ports)? {
            metrics().slow_read_indexes.inc();
        }
        self.report_log_health(ports);
        let is_sweep_due = now.duration_since(self.last_sweep) >= SWEEP_INTERVAL;
        if is_sweep_due {
            self.last_sweep = now;
            self.raft.sweep();
        }
        if is_sweep_due || self.links.state.disk.is_space_low() {
            ports.compact_log(&mut self.raft, LogCompaction::Periodic);
        }
        Ok(())
    }

    fn warn_of_late_heartbeat(&self, passed: Duration) {
        let others = self.links.state.store.members().iter().count().saturating_sub(1);
        if others > 0 {
            metrics().heartbeat_send_failures.inc_by(others as u64);
            tracing::warn!(
                "heartbeat-interval" = ?self.links.own.timing().tick_interval,
                ?passed,
                "leader failed to send out heartbeat on time; took too long, leader is overloaded"
            );
        }
    }

    fn report_log_health(&mut self, ports: &mut impl RaftPorts<L>) {
        self.links.state.report_log_health(self.raft.log_health());
        let entry = self.raft.lost_entry();
        if std::mem::replace(&mut self.saved_loss, entry) != entry {
            ports.save_lost_entry(entry);
        }
    }

    /// Applies membership changes to Raft and the transport, and responds to their proposers.
    fn apply_changes(
        &mut self,
        changes: Vec<AppliedChange<Waiter>>,
        ports: &mut impl RaftPorts<L>,
    ) -> Result<(), String> {
        let applied = self.links.state.store.applied_index();
        if changes.iter().any(|it| matches!(it.changed.outcome, Ok(PeerChange::Add(_)))) {
            // First, because the change makes Raft send to the new member.
            self.raft.applied(applied);
            self.raft.driver.compact(self.links.state.store.outdated_index());
        }
        let for_raft = changes.iter().map(|c| (c.index, &c.changed.change, &c.changed.conf_state));
        let effects = self.raft.take_changes(for_raft, applied)?;
        let mut responses = Vec::new();
        for AppliedChange { index, changed, answer } in changes {
            if !self.raft.is_overtaken(index) {
                ports.change_peer(changed.outcome.unwrap_or(PeerChange::None));
            }
            responses.extend(answer);
        }
        effects.into_iter().for_each(|effect| self.run_effect(effect));
        for (waiter, result) in responses {
            let _ = waiter.send(result);
        }
        Ok(())
    }

    fn snapshot_recorded(&mut self, index: u64, ports: &mut impl RaftPorts<L>) {
        let state = &self.links.state;
        if let (true, Some(target)) = (state.publish_snapshot(index), &*state.store.downgrade()) {
            tracing::info!(
                "target-version" = target,
                "server-version" = release::name(),
                "{}",
                known::READY_TO_DOWNGRADE
            );
        }
        self.raft.applied(state.store.applied_index());
        let cause = if self.raft.is_overtaken(index) {
            LogCompaction::Skipped(index)
        } else if self.raft.keeps_log(self.now()) {
            tracing::info!("skip compaction since there is an inflight snapshot");
            LogCompaction::Skipped(index)
        } else {
            LogCompaction::Snapshot(index)
        };
        ports.compact_log(&mut self.raft, cause);
    }

    /// Persists the last proposals, and then the commit index that they have reached.
    fn stop(&mut self, ports: &mut impl RaftPorts<L>) -> Result<(), String> {
        self.take_requests();
        self.flush(ports)?;
        ports.sync()?;
        self.synced(WalSynced::Ready(u64::MAX), ports)?;
        self.raft.driver.save_commit(ports)?;
        ports.sync()
    }
}

fn fail<T>(waiters: impl IntoIterator<Item = oneshot::Sender<Result<T, Error>>>, error: Error) {
    for waiter in waiters {
        let _ = waiter.send(Err(error));
    }
}

/// The time that counts as that of a tick, if one is due: its scheduled time, so that delays do not
/// add up, or `now` if several were missed, so that they do not fire in a burst.
fn tick_due(last: Instant, interval: Duration, now: Instant) -> Option<Instant> {
    let due = last + interval;
    if now + TICK_EARLY_MAX < due {
        return None;
    }
    Some(if now < due + interval { due } else { now })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_ticks_do_not_make_the_next_ones_late_and_missed_ones_are_not_made_up_for() {
        let (start, ms) = (Instant::now(), Duration::from_millis);
        let due = |last: u64, now: u64| {
            tick_due(start + ms(last), ms(100), start + ms(now)).map(|due| due - start)
        };
        assert_eq!(due(0, 98), None);
        assert_eq!(due(0, 99), Some(ms(100)));
        assert_eq!(due(0, 107), Some(ms(100)));
        assert_eq!(due(100, 201), Some(ms(200)));
        assert_eq!(due(0, 199), Some(ms(100)));
        assert_eq!(due(0, 950), Some(ms(950)));
    }
}
