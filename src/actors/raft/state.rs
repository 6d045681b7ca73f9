//! What RaftActor does with each message, and with the effects that [`RaftNode`] returns.
//!
//! It needs no runtime, and reaches the disk and the network only through [`RaftIo`]. An error
//! is the disk's or the log's, and the member must exit.

use super::handle::{QUIET_TICKS_MAX, RaftHandle};
use super::io::{LogCompaction, Raft, RaftIo};
use super::leader_log;
use super::messages::{RaftRequest, ReadWaiter, ToRaft, Waiter, WalSynced};
use super::queue::RequestReceiver;
use crate::actors::lease_keeper::handle::LeaseHandle;
use crate::actors::node_state::{PublishedRaft, Publisher};
use crate::actors::store::handle::StoreHandle;
use rusd_base::error::Error;
use rusd_base::{failpoint, release};
use rusd_cluster::members::PeerChange;
use rusd_obs::log::known;
use rusd_obs::metrics::metrics;
use rusd_raft::driver::{Driver, NodeStatus};
use rusd_raft::effect::{RaftEffect, WalWrite};
use rusd_raft::log::LogReader;
use rusd_raft::node::{Acknowledged, Cancellation, RaftNode};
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

/// The queue that RaftActor reads, and what it writes to.
pub struct RaftLinks {
    pub requests: RequestReceiver,
    pub handle: RaftHandle,
    pub state: Publisher<PublishedRaft>,
    pub store: StoreHandle,
    pub leases: LeaseHandle,
}

/// RaftActor's state.
pub struct RaftState<L: LogReader> {
    pub raft: Raft<L>,
    links: RaftLinks,
    /// What [`RaftIo::save_lost_entry`] was given last.
    saved_loss: Option<Acknowledged>,
    last_tick: Instant,
    last_sweep: Instant,
}

impl<L: LogReader> RaftState<L> {
    /// Takes over a recovered driver, and the proof of a lost entry if the disk has one.
    pub fn new(driver: Driver<L>, lost: Option<Acknowledged>, links: RaftLinks) -> RaftState<L> {
        let now = links.handle.clock().now();
        let is_cancelled =
            Cancellation { proposer: Waiter::is_closed, reader: ReadWaiter::is_closed };
        let election_timeout = links.handle.timing().election_timeout;
        let mut raft =
            RaftNode::new(driver, is_cancelled, now).with_election_timeout(election_timeout);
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

    pub fn start(&mut self, io: &mut impl RaftIo<L>) -> Result<(), String> {
        self.raft.begin();
        self.flush(io)
    }

    /// Handles a message. Returns whether the caller must queue a [`ToRaft::Flush`]: behind the
    /// messages that wait, so that they all share it.
    pub fn handle(&mut self, message: ToRaft, io: &mut impl RaftIo<L>) -> Result<bool, String> {
        match message {
            ToRaft::Flush => {
                self.links.requests.disarm();
                self.tick_if_due(io)?;
                return self.flush(io).map(|()| false);
            }
            ToRaft::Step { message, done } => {
                // The sender repeats what is dropped, while a write that fails ends the process.
                let has_space = io.has_space_for(&message.entries);
                let stepped = if has_space { self.raft.step(message) } else { Ok(()) };
                if stepped.is_err() {
                    self.report_log_health(io);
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
                let append = self.raft.driver.persist_commit();
                self.run_effects([append], io)?;
                io.after_sync(WalSynced::Changes(changes));
                return Ok(false);
            }
            ToRaft::Installed { index, members } => {
                io.replace_peers(members);
                io.compact_log(&mut self.raft, LogCompaction::Snapshot(index));
            }
            ToRaft::SnapSaved { index, term, conf_state } => {
                failpoint::hit(failpoint::SNAP_RECORD);
                match self.raft.is_overtaken(index) {
                    true => io.compact_log(&mut self.raft, LogCompaction::Skipped(index)),
                    false => io.record_snapshot(index, term, conf_state),
                }
                return Ok(false);
            }
            ToRaft::SnapStatus { to, delivered } => {
                let keeps_log = delivered && failpoint::io(failpoint::LOG_KEPT).is_ok();
                self.raft.snapshot_sent(to, delivered, keeps_log, self.now());
            }
            ToRaft::Stop(done) => {
                self.stop(io)?;
                let _ = done.send(());
                return Ok(false);
            }
        }
        Ok(self.links.requests.arm())
    }

    /// Handles a report of the WAL's writer. Returns the same as [`RaftState::handle`].
    pub fn synced(&mut self, event: WalSynced, io: &mut impl RaftIo<L>) -> Result<bool, String> {
        match event {
            WalSynced::Ready(number) => {
                self.on_persisted(number, io)?;
                self.flush(io)?;
            }
            WalSynced::Changes(changes) => {
                self.apply_changes(changes, io)?;
                return Ok(self.links.requests.arm());
            }
            WalSynced::Snapshot(index) => self.snapshot_recorded(index, io),
        }
        Ok(false)
    }

    /// Ticks if that is due, and flushes all requests, even if they are no full batch.
    pub fn on_timer(&mut self, io: &mut impl RaftIo<L>) -> Result<(), String> {
        self.tick_if_due(io)?;
        self.take_requests();
        self.flush(io)
    }

    /// The time until [`RaftState::on_timer`] is due for a tick.
    pub fn until_tick(&self) -> Duration {
        let due = self.last_tick + self.links.handle.timing().tick_interval;
        due.saturating_duration_since(self.now())
    }

    fn now(&self) -> Instant {
        self.links.handle.clock().now()
    }

    fn flush(&mut self, io: &mut impl RaftIo<L>) -> Result<(), String> {
        failpoint::hit(failpoint::RAFT_FLUSH);
        // A single member with few callers has nothing else to do while it writes.
        let is_inline = self.raft.status().is_alone && !self.links.handle.is_busy();
        io.allow_inline_writes(is_inline);
        let mut batches = 0;
        loop {
            if (is_inline || batches < BATCHES_PER_FLUSH_MAX) && self.links.handle.queue.has_batch()
            {
                batches += 1;
                self.take_requests();
            }
            let (now, applied) = (self.now(), self.links.state.store.applied_index());
            let ready = self.raft.ready(now, applied, io.busy_since(), || io.unique_id());
            let Some(effects) = ready else { return Ok(()) };
            self.run_effects(effects, io)?;
        }
    }

    fn take_requests(&mut self) {
        let applied = self.links.state.store.applied_index();
        while let Some(request) = self.links.requests.take() {
            match request {
                RaftRequest::Propose(proposal) => {
                    let rejected = self.raft.propose(proposal, applied).err();
                    fail(rejected.and_then(|it| it.waiter), Error::TooManyRequests);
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

    fn on_persisted(&mut self, ready: u64, io: &mut impl RaftIo<L>) -> Result<(), String> {
        let effects = self.raft.on_persisted(ready);
        self.run_effects(effects, io)
    }

    fn run_effects(
        &mut self,
        effects: impl IntoIterator<Item = RaftEffect<Waiter, ReadWaiter>>,
        io: &mut impl RaftIo<L>,
    ) -> Result<(), String> {
        for effect in effects {
            match effect {
                RaftEffect::PublishStatus(before) => self.publish_status(before),
                RaftEffect::Send(messages) => io.send(messages),
                RaftEffect::Append(write @ WalWrite { ready, .. }) => {
                    if io.append(write)? {
                        self.on_persisted(ready, io)?;
                    }
                }
                RaftEffect::PersistSnapshot(snapshot) => io.persist_snapshot(&snapshot)?,
                RaftEffect::Sync => io.sync(),
                RaftEffect::ToStore(work) => self.links.store.apply(work),
                RaftEffect::ReadIndex(index, waiters) => {
                    waiters.into_iter().for_each(|waiter| _ = waiter.send(Ok(index)));
                }
                RaftEffect::CountSlowRead => metrics().slow_read_indexes.inc(),
                RaftEffect::FailReads(waiters) => {
                    metrics().read_indexes_failed.inc();
                    fail(waiters, Error::LeaderChanged);
                }
                RaftEffect::FailProposals(waiters) => fail(waiters, Error::Timeout),
            }
        }
        Ok(())
    }

    fn publish_status(&mut self, before: NodeStatus) {
        let (status, state) = (self.raft.status(), &self.links.state);
        if status.is_leader && !status.is_alone {
            let is_tracking = before.is_leader && !before.is_alone;
            let known = if is_tracking { before.committed } else { state.store.applied_index() };
            state.publish_committed(&self.raft.driver.committed_after(known));
        }
        state.publish_status(status);
        leader_log::log_change(state.member_id, before, status);
        if before.is_leader && !status.is_leader {
            self.links.leases.demoted(before.term);
        }
        if status.leader != before.leader {
            state.publish_leader_change(self.now());
        }
        self.publish_undisputed_term();
    }

    fn publish_undisputed_term(&self) {
        let (term, state) = (self.raft.driver.status().term, &self.links.state);
        if state.raft.undisputed_term() < term && self.raft.driver.is_known_as_leader() {
            state.publish_undisputed_term(term);
        }
    }

    fn tick_if_due(&mut self, io: &mut impl RaftIo<L>) -> Result<(), String> {
        let (now, interval) = (self.now(), self.links.handle.timing().tick_interval);
        let Some(due) = tick_due(self.last_tick, interval, now) else { return Ok(()) };
        let passed = now.saturating_duration_since(std::mem::replace(&mut self.last_tick, due));
        if self.raft.status().is_leader && passed > HEARTBEAT_LATE_TICKS * interval {
            self.warn_of_late_heartbeat(passed);
        }
        let (state, suspended) = (&self.links.state, self.links.handle.clock().suspended());
        let slept = suspended.saturating_sub(state.raft.suspended_at_tick());
        if passed + slept > QUIET_TICKS_MAX * interval {
            state.publish_resumption(now);
        }
        state.publish_suspended(suspended);
        state.publish_tick(now);
        self.publish_undisputed_term();
        self.raft.follow_lifecycle(state.lifecycle.get(), &state.disk.status().successors);
        let effects = self.raft.on_tick(now, io.busy_since())?;
        self.run_effects(effects, io)?;
        self.report_log_health(io);
        let is_sweep_due = now.duration_since(self.last_sweep) >= SWEEP_INTERVAL;
        if is_sweep_due {
            self.last_sweep = now;
            self.raft.sweep();
        }
        if is_sweep_due || self.links.state.disk.is_space_low() {
            io.compact_log(&mut self.raft, LogCompaction::Periodic);
        }
        Ok(())
    }

    fn warn_of_late_heartbeat(&self, passed: Duration) {
        let others = self.links.state.store.members().iter().count().saturating_sub(1);
        if others > 0 {
            metrics().heartbeat_send_failures.inc_by(others as u64);
            tracing::warn!(
                "heartbeat-interval" = ?self.links.handle.timing().tick_interval,
                ?passed,
                "leader failed to send out heartbeat on time; took too long, leader is overloaded"
            );
        }
    }

    fn report_log_health(&mut self, io: &mut impl RaftIo<L>) {
        self.links.state.report_log_health(self.raft.log_health());
        let entry = self.raft.lost_entry();
        if std::mem::replace(&mut self.saved_loss, entry) != entry {
            io.save_lost_entry(entry);
        }
    }

    /// Applies membership changes to Raft and the transport, and responds to their proposers.
    fn apply_changes(
        &mut self,
        changes: Vec<AppliedChange<Waiter>>,
        io: &mut impl RaftIo<L>,
    ) -> Result<(), String> {
        let applied = self.links.state.store.applied_index();
        if changes.iter().any(|it| matches!(it.changed.outcome, Ok(PeerChange::Add(_)))) {
            // First, because the change makes Raft send to the new member.
            self.raft.applied(applied);
            self.raft.driver.compact(self.links.state.store.outdated_index());
        }
        let for_raft = changes.iter().map(|c| (c.index, &c.changed.change, &c.changed.conf_state));
        let effects = self.raft.apply_changes(for_raft, applied)?;
        let mut responses = Vec::new();
        for AppliedChange { index, changed, answer } in changes {
            if !self.raft.is_overtaken(index) {
                io.change_peer(changed.outcome.unwrap_or(PeerChange::None));
            }
            responses.extend(answer);
        }
        self.run_effects(effects, io)?;
        responses.into_iter().for_each(|(waiter, result)| _ = waiter.send(result));
        Ok(())
    }

    fn snapshot_recorded(&mut self, index: u64, io: &mut impl RaftIo<L>) {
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
        io.compact_log(&mut self.raft, cause);
    }

    /// Persists the last proposals, and then the commit index that they have reached.
    fn stop(&mut self, io: &mut impl RaftIo<L>) -> Result<(), String> {
        self.take_requests();
        self.flush(io)?;
        io.sync();
        self.synced(WalSynced::Ready(u64::MAX), io)?;
        let append = self.raft.driver.persist_new_commit();
        self.run_effects(append.into_iter().chain([RaftEffect::Sync]), io)
    }
}

fn fail<T>(waiters: impl IntoIterator<Item = oneshot::Sender<Result<T, Error>>>, error: Error) {
    waiters.into_iter().for_each(|waiter| _ = waiter.send(Err(error)));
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
