//! RaftActor's I/O on the simulated disk and network. `store.rs` adds StoreActor's.

use super::log_writer::LogWriter;
use super::store::PeerCall;
use super::tasks::{Runtime, Task};
use crate::bug::Bug;
use crate::disk::{Disk, Engine};
use bytes::Bytes;
use rusd::simulation::{LogCompaction, Raft, RaftHandle, RaftIo, WalSynced};
use rusd_base::clock::Clock as _;
use rusd_base::ids::MemberId;
use rusd_cluster::members::{Member, PeerChange};
use rusd_pb::raftpb::{ConfState, Entry, Message, MessageType, Snapshot, SnapshotMetadata};
use rusd_raft::{effect::WalWrite, node::Acknowledged};
use rusd_testkit::TestRng;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// The error of a write that a fault makes fail.
pub const SAVE_FAILED: &str = "the disk has failed";
/// Entries before a snapshot that stay in the log.
pub(super) const CATCHUP_ENTRIES: u64 = 8;

/// The world during one task. Times are in microseconds.
#[derive(Clone, Copy, Default)]
pub struct Conditions {
    pub now: u64,
    pub save_takes: u64,
    /// No write ends before this time.
    pub hung_until: u64,
    pub save_fails: bool,
    pub drops_proposals: bool,
    /// The WAL's reserve is used up.
    pub is_exhausted: bool,
}

pub struct Ports {
    pub conditions: Conditions,
    /// The marker of a log that has lost entries.
    pub lost_entry: Option<Acknowledged>,
    /// The members that the transport dials.
    pub peers: BTreeSet<u64>,
    /// Those that it responds to, although the log has not added them yet.
    pub(super) remotes: BTreeSet<u64>,
    pub engine: Arc<Engine>,
    /// The marker of a store that has diverged.
    pub is_marked: bool,
    /// What StoreActor waits for. The world responds before its next check.
    pub calls: Vec<PeerCall>,
    /// The index of the newest snapshot.
    pub(super) snapped: u64,
    pub(super) disk: Disk,
    pub(super) writer: LogWriter,
    pub(super) runtime: Arc<Runtime>,
    pub(super) raft: RaftHandle,
    pub(super) read_context: Option<u64>,
    /// The newest context in a heartbeat, for [`Bug::RequestConfirmsOtherReads`].
    pub(super) heartbeat_context: Bytes,
    pub(super) chance: TestRng,
    pub(super) bug: Option<Bug>,
}

impl Ports {
    pub(super) fn dials(&self, id: u64) -> bool {
        self.peers.contains(&id) || self.remotes.contains(&id)
    }

    fn now(&self) -> u64 {
        self.conditions.now + self.runtime.blocked.load(Relaxed)
    }

    /// Begins a write, and returns when it will be durable.
    fn write(&mut self) -> Result<u64, String> {
        ensure!(!self.conditions.save_fails, "{SAVE_FAILED}");
        Ok(self.writer.done(self.now(), self.conditions.save_takes, self.conditions.hung_until))
    }

    /// When all writes that have begun are durable.
    pub fn idle_from(&self) -> u64 {
        self.writer.idle_from()
    }

    /// The entries in the log, durable or not.
    pub fn log(&self) -> Vec<Entry> {
        self.disk.read().tail
    }

    fn until_idle(&self) -> u64 {
        self.writer.idle_from().saturating_sub(self.conditions.now)
    }
}

impl RaftIo<Disk> for Ports {
    fn send(&mut self, messages: Vec<Message>) {
        let is_heartbeat = |it: &&Message| it.get_msg_type() == MessageType::MsgHeartbeat;
        if let Some(heartbeat) = messages.iter().rfind(is_heartbeat) {
            self.heartbeat_context = heartbeat.context.clone();
        }
        let dialed = messages.into_iter().filter(|message| self.dials(message.to));
        dialed.for_each(|message| self.runtime.post(Task::Send(message)));
    }

    fn persist_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), String> {
        let (SnapshotMetadata { index, term, .. }, done) = (snapshot.get_metadata(), self.write()?);
        self.disk.install(*index, *term, done);
        self.sync();
        Ok(())
    }

    fn append(&mut self, write: WalWrite) -> Result<bool, String> {
        let WalWrite { ready: number, hard_state: mut state, entries } = write;
        if let (Some(Bug::VoteNotSaved), Some(state)) = (self.bug, &mut state) {
            state.vote = 0;
        }
        let done = self.write().inspect_err(|_| {
            let written = self.chance.below(entries.len() as u64 + 1) as usize;
            self.disk.save(None, &entries[..written], None);
        })?;
        self.disk.save(state.as_ref(), &entries, Some(done));
        if self.bug != Some(Bug::SaveNotAwaited) {
            self.after_sync(WalSynced::Ready(number));
        }
        Ok(self.bug == Some(Bug::SaveNotAwaited))
    }

    fn sync(&mut self) {
        self.runtime.blocked.fetch_max(self.until_idle(), Relaxed);
    }

    fn busy_since(&mut self) -> Option<Instant> {
        let since = self.writer.busy_since(self.now())?;
        Some(self.runtime.now() - Duration::from_micros(self.conditions.now.saturating_sub(since)))
    }

    fn unique_id(&mut self) -> u64 {
        match self.bug {
            Some(Bug::ReadContextReused) => *self.read_context.get_or_insert(self.raft.next_id()),
            _ => self.raft.next_id(),
        }
    }

    fn allow_inline_writes(&mut self, _: bool) {}

    fn has_space_for(&self, entries: &[Entry]) -> bool {
        entries.is_empty() || !self.conditions.is_exhausted
    }

    fn after_sync(&mut self, event: WalSynced) {
        // Never at once, which could overtake a report that is due at this very moment.
        self.runtime.post_after(self.until_idle().max(1), Task::Synced(event));
    }

    fn save_lost_entry(&mut self, entry: Option<Acknowledged>) {
        self.lost_entry = entry.filter(|_| self.bug != Some(Bug::LostEntryForgotten));
    }

    fn record_snapshot(&mut self, index: u64, _: u64, _: ConfState) {
        self.after_sync(WalSynced::Snapshot(index));
    }

    fn compact_log(&mut self, raft: &mut Raft<Disk>, cause: LogCompaction) {
        if let LogCompaction::Snapshot(index) = cause {
            let floor = index.saturating_sub(CATCHUP_ENTRIES);
            raft.driver.compact(floor);
            self.disk.release(floor);
        }
    }

    fn change_peer(&mut self, change: PeerChange) {
        match change {
            PeerChange::Add(member) if member.id != self.raft.state().member_id.0 => {
                self.remotes.remove(&member.id);
                self.peers.insert(member.id);
            }
            PeerChange::Remove(MemberId(id)) => {
                self.peers.remove(&id);
                self.remotes.remove(&id);
            }
            _ => {}
        }
    }

    fn replace_peers(&mut self, members: Vec<Member>) {
        if self.bug != Some(Bug::PeersForgotten) {
            self.peers.clear();
            members.into_iter().for_each(|member| self.change_peer(PeerChange::Add(member)));
        }
    }
}
