//! RaftActor: owns the node of consensus ([`RaftNode`]), and the WAL by a thread of its own.
//! Requests gather while that writes; one flush proposes, saves and sends for all of them.
//!
//! The peers' streams are read and written on this actor's thread, between its messages. So it must
//! yield now and then, however many requests arrive.

mod changes;
mod log_writer;
mod outside;
mod snapshots;

use crate::actors::checkpointer::CheckpointerHandle;
use crate::actors::inbox::{Ask, Outlet};
use crate::actors::messages::{ToLeaseKeeper, ToRaft, ToStore, Waiter};
use crate::actors::published::Published;
use crate::actors::rt;
use actix::{Actor, AsyncContext, Context, Handler, Message, Recipient, WrapFuture as _};
use log_writer::LogWriter;
use rusd_base::clock::Clock;
use rusd_base::error::{Error, Result};
use rusd_base::failpoint;
use rusd_base::limits;
use rusd_cluster::lifecycle::Event;
use rusd_obs::log::known;
use rusd_obs::metrics::metrics;
use rusd_raft::driver::{Driver, Standing};
use rusd_raft::node::{Acknowledged, Deed, Gone, Proposal, RaftNode};
use rusd_rafthttp::Transport;
use rusd_state::replica::AppliedChange;
use rusd_storage::markers::LostEntryMarker;
use rusd_storage::wal::{Trimmer, Wal, WalReader};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// Requests that wait in the inbox for others to join them are taken up within this time.
const GATHER_PAUSE_MAX: Duration = Duration::from_millis(2);
/// For so long a member that is alone writes one batch after another itself. Then the log's thread
/// has the next one, and messages and ticks get their turn. To pause before a write, so that more
/// callers share it, gains nothing here.
const SAVES_HERE_FOR: Duration = Duration::from_millis(10);
/// How often waiters whose callers have gone are forgotten while nothing commits.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// A leader's heartbeat is late after this many ticks (etcd v3.5.17 `server/etcdserver/raft.go`
/// newRaftNode).
const HEARTBEAT_LATE_TICKS: u32 = 2;
/// Work that comes along takes a tick up that is due within this time.
const TICK_EARLY_MAX: Duration = Duration::from_millis(1);
/// Flushes after which the actor yields to the peers' streams, even if its mailbox is not empty.
const FLUSHES_PER_YIELD: u32 = 32;
/// Times that one flush empties the inbox. Later requests send the next flush.
const INBOX_ROUNDS_MAX: u32 = 16;

/// Who waits for a read index.
type Reader = oneshot::Sender<Result<u64>>;

/// What the log's thread has on disk.
#[derive(Message)]
#[rtype(result = "()")]
enum Written {
    /// What raft's turns up to this number had to save.
    Saved(u64),
    Secured(Vec<AppliedChange<Waiter>>),
    /// That there is a snapshot at this index.
    Snapshot(u64),
}

/// The moment that counts as that of a tick, if one is due: when it should have been, or now if
/// more than one should.
fn tick_due(last: Instant, interval: Duration, now: Instant) -> Option<Instant> {
    let due = last + interval;
    if now + TICK_EARLY_MAX < due {
        return None;
    }
    Some(if now < due + interval { due } else { now })
}

/// What the actor works with.
pub struct Parts {
    pub outlet: Outlet,
    pub store: Recipient<ToStore>,
    pub lease_keeper: Recipient<ToLeaseKeeper>,
    pub transport: Transport,
    pub checkpointer: CheckpointerHandle,
    /// Segments of the WAL that stay at least; `None`: all.
    pub segments_kept: Option<usize>,
    /// Entries from one snapshot to the next, as a rule.
    pub snapshot_count: u64,
    /// Entries before a snapshot that stay for members that are behind.
    pub catchup_entries: u64,
    /// `member/snap`.
    pub snap_dir: PathBuf,
    pub shared: Arc<Published>,
    pub clock: Arc<dyn Clock>,
    pub tick_interval: Duration,
}

pub struct RaftActor {
    parts: Parts,
    node: RaftNode<WalReader, Waiter, Reader>,
    log: LogWriter,
    trimmer: Trimmer,
    kept: snapshots::Kept,
    /// Index of the snapshot that the member started from.
    recovered_snapshot: u64,
    loss_marker: Option<LostEntryMarker>,
    /// What that marker says, or is about to.
    recorded_loss: Option<Acknowledged>,
    /// Until then what is saved is written by this actor.
    saves_here: Option<Instant>,
    /// A timer is armed that takes up what waits in the inbox.
    gathering: bool,
    /// Counts up to [`FLUSHES_PER_YIELD`].
    flushes: u32,
    last_tick: Instant,
    last_sweep: Instant,
}

impl RaftActor {
    /// Takes over the recovered driver and its log. Start it in an Arbiter of its own.
    pub fn new(parts: Parts, driver: Driver<WalReader>, wal: Wal) -> RaftActor {
        let now = parts.clock.now();
        let election_ticks = u32::try_from(driver.election_ticks()).unwrap_or(u32::MAX);
        let election_timeout = parts.tick_interval * election_ticks;
        let gone = Gone { proposer: Waiter::is_closed, reader: Reader::is_closed };
        RaftActor {
            node: RaftNode::new(driver, gone, now).with_election_timeout(election_timeout),
            recovered_snapshot: 0,
            loss_marker: None,
            recorded_loss: None,
            trimmer: wal.trimmer(),
            kept: snapshots::Kept::default(),
            log: LogWriter::new(wal, parts.clock.clone()),
            saves_here: None,
            gathering: false,
            flushes: 0,
            last_tick: now,
            last_sweep: now,
            parts,
        }
    }

    /// Takes over what the data directory has beside the log: the index of its newest snapshot, and
    /// the marker of a lost entry.
    pub(crate) fn recovered(mut self, snapshot_index: u64, marker: LostEntryMarker) -> RaftActor {
        self.recorded_loss = marker.read();
        if let Some(entry) = self.recorded_loss {
            tracing::warn!(
                "acknowledged-index" = entry.index,
                "the Raft log has lost entries: not voting until a leader has sent them again"
            );
            self.node.resume_lost_entry(entry);
            self.parts.shared.report(Event::Log(self.node.log_health()));
        }
        RaftActor { recovered_snapshot: snapshot_index, loss_marker: Some(marker), ..self }
    }

    fn take(&mut self, told: ToRaft, ctx: &mut Context<Self>) {
        match told {
            ToRaft::Flush => {
                self.parts.outlet.disarm();
                self.tick_if_due();
                self.flush();
                self.yield_if_due(ctx);
                return self.arm_gathering(ctx);
            }
            ToRaft::Step { message, done } => {
                // The sender repeats what is dropped; a write that fails would end the process.
                let stepped = match self.log.has_space_for(&message.entries) {
                    true => self.node.step(message),
                    false => Ok(()),
                };
                if stepped.is_err() {
                    self.report_log_health();
                }
                let _ = done.send(stepped.map_err(|refused| refused.to_string()));
            }
            ToRaft::Unreachable(id) => self.node.driver.report_unreachable(id),
            // The ticks that follow do the rest.
            ToRaft::Refused(id) => return self.node.driver.report_refusal(id),
            ToRaft::Changed(changes) => return self.secure(changes, ctx.address()),
            ToRaft::Installed { index, members } => self.installed(index, members),
            ToRaft::SnapSaved { index, term, conf_state } => {
                return self.record_snapshot(index, term, conf_state, ctx.address());
            }
            ToRaft::SnapStatus { to, delivered } => self.snapshot_sent(to, delivered),
            ToRaft::Stop(done) => return self.stop(done),
        }
        self.arm(ctx);
    }

    fn stop(&mut self, done: oneshot::Sender<()>) {
        self.take_asks();
        self.flush();
        // What that has proposed is on disk then, and may be committed.
        self.log.wait(|_| Ok(()));
        self.saved(u64::MAX);
        self.with_node(|node, outside| node.driver.save_commit(outside));
        // Behind what is to be written.
        self.log.run(move |_| {
            let _ = done.send(());
            Ok(())
        });
    }

    fn arm(&mut self, ctx: &mut Context<Self>) {
        if self.parts.outlet.arm() {
            ctx.notify(ToRaft::Flush);
        }
    }

    /// actix polls a mailbox until it is empty, which a flood of requests could prevent.
    fn yield_if_due(&mut self, ctx: &mut Context<Self>) {
        self.flushes = (self.flushes + 1) % FLUSHES_PER_YIELD;
        if self.flushes == 0 {
            ctx.wait(tokio::task::yield_now().into_actor(self));
        }
    }

    fn arm_timer(&self, ctx: &mut Context<Self>) {
        // Re-armed each time, so that a slow write never makes missed ticks fire in a burst; for a
        // moment that lies ahead, so that what a timer is late by does not add up.
        let due = self.last_tick + self.parts.tick_interval;
        ctx.run_later(due.saturating_duration_since(self.parts.clock.now()), |actor, ctx| {
            rt::or_abort("RaftActor", || {
                actor.tick_if_due();
                actor.take_asks();
                actor.flush();
            });
            actor.arm_timer(ctx);
        });
    }

    /// While there are many callers, looks into the inbox now and then.
    fn arm_gathering(&mut self, ctx: &mut Context<Self>) {
        if self.gathering || !self.parts.shared.inbox.is_busy() {
            return;
        }
        self.gathering = true;
        ctx.run_later(GATHER_PAUSE_MAX, |actor, ctx| {
            actor.gathering = false;
            rt::or_abort("RaftActor", || {
                actor.take_asks();
                actor.flush();
            });
            actor.arm_gathering(ctx);
        });
    }

    fn tick_if_due(&mut self) {
        let (now, interval) = (self.parts.clock.now(), self.parts.tick_interval);
        let Some(due) = tick_due(self.last_tick, interval, now) else { return };
        let passed = now.saturating_duration_since(self.last_tick);
        if self.node.standing().is_leader && passed > HEARTBEAT_LATE_TICKS * interval {
            self.note_late_heartbeat(passed);
        }
        self.last_tick = due;
        self.parts.shared.publish_tick(now);
        let shared = &self.parts.shared;
        self.node.follow_lifecycle(shared.lifecycle().get(), &shared.disk().successors);
        if self.with_node(|node, outside| node.tick(now, outside)) {
            metrics().slow_read_indexes.inc();
        }
        self.report_log_health();
        let is_sweep_due = now.duration_since(self.last_sweep) >= SWEEP_INTERVAL;
        if is_sweep_due {
            self.last_sweep = now;
            self.node.sweep();
        }
        if is_sweep_due || self.parts.shared.is_space_low() {
            self.release_surplus(now);
        }
    }

    /// Publishes what the node has found out about its log, and records a lost entry on the disk.
    fn report_log_health(&mut self) {
        self.parts.shared.report(Event::Log(self.node.log_health()));
        let entry = self.node.lost_entry();
        if std::mem::replace(&mut self.recorded_loss, entry) != entry
            && let Some(marker) = self.loss_marker.clone()
        {
            self.log.run(move |_| {
                if let Err(error) = marker.set(entry) {
                    tracing::error!(%error, "cannot record whether the log has lost entries");
                }
                Ok(())
            });
        }
    }

    fn note_late_heartbeat(&self, passed: Duration) {
        let others = self.parts.shared.members().iter().count().saturating_sub(1);
        if others > 0 {
            metrics().heartbeat_send_failures.inc_by(others as u64);
            tracing::warn!(
                "heartbeat-interval" = ?self.parts.tick_interval,
                ?passed,
                "leader failed to send out heartbeat on time; took too long, leader is overloaded"
            );
        }
    }

    fn take_asks(&mut self) {
        let applied = self.parts.shared.applied_index();
        while let Some(ask) = self.parts.outlet.take() {
            match ask {
                Ask::ReadIndex(reader) => {
                    if let Err(reader) = self.node.read_index(reader) {
                        let _ = reader.send(Err(Error::TooManyRequests));
                    }
                }
                Ask::ProposeAsLeader { term, payloads } => {
                    self.node.propose_as_leader(term, payloads);
                }
                Ask::TransferTo(member) => self.node.driver.transfer_leader(member),
                Ask::Change { change, reply } => {
                    refuse(self.node.change(change, reply).err(), Error::TooManyRequests);
                }
                Ask::Progress { member, reply } => {
                    let _ = reply.send(self.node.driver.progress(member));
                }
                Ask::Advance(ticks) => self.node.advance(ticks),
                Ask::Propose(proposal) => {
                    if let Err(Proposal { waiter, .. }) = self.node.propose(proposal, applied) {
                        refuse(waiter, Error::TooManyRequests);
                    }
                }
            }
        }
    }

    fn flush(&mut self) {
        failpoint::hit(failpoint::RAFT_FLUSH);
        let saves_here = self.node.standing().is_alone && !self.parts.shared.inbox.is_busy();
        self.saves_here = saves_here.then(|| self.parts.clock.now() + SAVES_HERE_FOR);
        let mut rounds = 0;
        loop {
            // A lone member has no streams to yield to, and its own bound in time.
            if (saves_here || rounds < INBOX_ROUNDS_MAX) && self.parts.shared.inbox.is_ripe() {
                rounds += 1;
                self.take_asks();
            }
            let (now, applied) = (self.parts.clock.now(), self.parts.shared.applied_index());
            match self.with_node(|node, outside| node.turn(now, applied, outside)) {
                Some(deeds) => self.follow(deeds),
                None => break,
            }
        }
    }

    /// What raft's turns up to this number saved is on disk.
    fn saved(&mut self, number: u64) {
        self.with_node(|node, outside| {
            node.saved(number, outside);
            Ok(())
        });
        self.flush();
    }

    fn follow(&mut self, deeds: Vec<Deed<Waiter, Reader>>) {
        for deed in deeds {
            match deed {
                Deed::Stands(before) => self.follow_standing(before),
                Deed::Tell(told) => self.parts.store.do_send(ToStore::Work(told)),
                Deed::ReadAt(index, readers) => {
                    for reader in readers {
                        let _ = reader.send(Ok(index));
                    }
                }
                Deed::LeaderChanged(readers) => {
                    metrics().read_indexes_failed.inc();
                    for reader in readers {
                        let _ = reader.send(Err(Error::LeaderChanged));
                    }
                }
                Deed::Dropped(waiters) => refuse(waiters, Error::Timeout),
            }
        }
    }

    fn follow_standing(&mut self, before: Standing) {
        let standing = self.node.standing();
        self.parts.shared.publish_standing(standing);
        if standing.is_leader && !before.is_leader {
            let (member, term) = (self.parts.shared.member_id, standing.term);
            tracing::info!(term, "{member} {} {term}", known::LEADS);
        }
        if before.is_leader && !standing.is_leader {
            self.parts.lease_keeper.do_send(ToLeaseKeeper::Demoted(before.term));
        }
        if standing.leader != before.leader {
            self.parts.shared.leader_changed(self.parts.clock.now());
        }
    }
}

/// Tells who waits for an entry that there will be none.
fn refuse(waiters: impl IntoIterator<Item = Waiter>, error: Error) {
    for waiter in waiters {
        let _ = waiter.send(Err(error));
    }
}

impl Actor for RaftActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(limits::RAFT_MAILBOX_MAX);
        self.log.start(ctx.address(), self.parts.shared.clone());
        rt::or_abort("RaftActor", || {
            self.node.begin();
            self.flush();
        });
        self.arm_timer(ctx);
    }
}

impl Handler<ToRaft> for RaftActor {
    type Result = ();

    fn handle(&mut self, told: ToRaft, ctx: &mut Self::Context) {
        rt::or_abort("RaftActor", || self.take(told, ctx));
    }
}

impl Handler<Written> for RaftActor {
    type Result = ();

    fn handle(&mut self, written: Written, ctx: &mut Self::Context) {
        rt::or_abort("RaftActor", || match written {
            Written::Saved(number) => {
                self.saved(number);
                self.arm_gathering(ctx);
            }
            Written::Secured(changes) => {
                self.take_changes(changes);
                self.arm(ctx);
            }
            Written::Snapshot(index) => self.release_before(index),
        });
    }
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
