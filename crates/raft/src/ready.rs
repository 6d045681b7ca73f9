//! The order of persisting, sending and applying, and why it is safe.
//!
//! Raft returns its work in batches, called Readys. Each becomes [`RaftEffect`]s in this order:
//!
//! 1. **Publish** a new role or commit index, before any message tells a peer of it. Otherwise a
//!    follower could respond to a client whose next call finds the leader unaware.
//! 2. **Send** the messages that promise nothing about this member's disk. A leader's appends are
//!    among them, so the followers write while it does. That is safe because the leader counts
//!    itself in a quorum only in step 4 (Ongaro's thesis, section 10.2.1).
//! 3. **Persist** a leader's snapshot, then the entries and the hard state. Only a snapshot is
//!    waited for, so later Readys overlap with this write.
//! 4. **After the fsync** of this and all earlier Readys, tell Raft, and send the votes and the
//!    acknowledgements. No crash can now make this member forget what they promise.
//! 5. **Apply** the entries that are committed and have passed step 4 here, usually with a later
//!    Ready. So no client gets a response before a quorum and this member have its write on disk,
//!    and the store is never ahead of the WAL.
//!
//! This file does steps 2 to 4. [`RaftNode::ready`](crate::node::RaftNode::ready) adds 1 and 5.

use crate::driver::Driver;
use crate::effect::{RaftEffect, WalWrite};
use crate::log::LogReader;
use crate::persist::PendingReady;
use rusd_pb::raftpb::{Entry, HardState, Message, MessageType, Snapshot};

/// The number of a write that belongs to no Ready; theirs begin at 1.
const NO_READY: u64 = 0;

/// What a Ready releases to the store and to readers, in this order.
#[derive(Debug, Default)]
pub struct ReadyOutput {
    pub snapshot: Option<Snapshot>,
    /// Committed entries that this member has on disk.
    pub committed: Vec<Entry>,
    /// The context and index of each read index that was confirmed.
    pub read_states: Vec<(u64, u64)>,
}

/// Whether a follower's or candidate's message may be sent before the fsync. A heartbeat response
/// for a term that is not on disk is harmless: a leader that has committed in a later term has that
/// term on a quorum's disks, and one of those would have to respond too. Pre-votes change nothing.
fn may_precede_fsync(message: &Message) -> bool {
    matches!(
        message.get_msg_type(),
        MessageType::MsgHeartbeatResponse
            | MessageType::MsgRequestPreVote
            | MessageType::MsgRequestPreVoteResponse
            | MessageType::MsgPropose
            | MessageType::MsgReadIndex
            | MessageType::MsgTransferLeader
    )
}

impl<A: LogReader> Driver<A> {
    /// Takes the next Ready, if there is one, and adds its I/O to `effects`.
    pub(crate) fn process_ready<W, R>(
        &mut self,
        effects: &mut Vec<RaftEffect<W, R>>,
    ) -> Option<ReadyOutput> {
        let mut ready = self.raw.has_ready().then(|| self.raw.ready())?;
        let (number, term, must_sync) = (ready.number(), self.raw.raft.term, ready.must_sync());
        let (mut early, mut late) = (ready.take_messages(), ready.take_persisted_messages());
        early.iter_mut().chain(&mut late).for_each(|message| self.prepare_message(message));
        if term > self.pending.durable_term {
            // Only a single voter leads before its term is on disk. After a power cut it would lead
            // in that term again, with other entries than a learner has got.
            late.splice(..0, early.drain(..));
        }
        early.extend(late.extract_if(.., |message| may_precede_fsync(message)));
        effects.extend((!early.is_empty()).then_some(RaftEffect::Send(early)));

        let snapshot = Some(ready.snapshot()).filter(|snapshot| !snapshot.is_empty()).cloned();
        let (entries, log) = (ready.take_entries(), self.raw.mut_store());
        snapshot.iter().for_each(|snapshot| log.restart(snapshot.get_metadata()));
        log.append(&entries);
        ready.hs().into_iter().for_each(|hard_state| log.set_hard_state(*hard_state));
        let read_states = ready.take_read_states().into_iter().filter_map(|state| {
            Some((u64::from_be_bytes(state.request_ctx.try_into().ok()?), state.index))
        });
        let (read_states, committed) = (read_states.collect(), ready.take_committed_entries());
        self.raw.advance_append_async(ready);

        if let Some(snapshot) = &snapshot {
            effects.push(RaftEffect::PersistSnapshot(Box::new(snapshot.clone())));
            // IMPORTANT: before the entries that follow the snapshot, which would leave a gap in
            // the log until it is committed. It commits none of them, since they are not there yet.
            let state = HardState { commit: snapshot.get_metadata().index, ..self.hard_state() };
            effects.push(RaftEffect::Append(self.write(NO_READY, state, None)));
        }
        if must_sync {
            // A new commit index comes along, but is not worth a write of its own.
            effects.push(RaftEffect::Append(self.write(number, self.hard_state(), Some(entries))));
        }
        let is_durable = !must_sync;
        self.pending.readys.push_back(PendingReady { number, term, messages: late, is_durable });
        if let Some(snapshot) = &snapshot {
            effects.push(RaftEffect::Sync);
            // Step 4 may be taken now, since the caller runs `Sync` before anything that follows.
            effects.extend(self.on_persisted(number));
            // Raft looks for membership changes among the unapplied entries, and these are gone.
            self.raw.advance_apply_to(snapshot.get_metadata().index);
        } else {
            effects.extend(self.on_persisted(NO_READY));
        }
        Some(ReadyOutput { snapshot, committed, read_states })
    }

    /// Records that the Readys up to `number` are durable, and releases their messages.
    pub(crate) fn on_persisted<W, R>(&mut self, number: u64) -> Option<RaftEffect<W, R>> {
        let (number, messages) = self.pending.complete(number)?;
        self.raw.on_persist_ready(number);
        (!messages.is_empty()).then_some(RaftEffect::Send(messages))
    }

    /// Writes the commit index. Raft may act on a membership change only after that is durable: a
    /// removed member may be gone by the next start, and with it the quorum of the old membership.
    pub fn persist_commit<W, R>(&mut self) -> RaftEffect<W, R> {
        RaftEffect::Append(self.write(NO_READY, self.hard_state(), None))
    }

    /// The same, unless a Ready has carried it. For a member that is idle, or stops.
    pub fn persist_new_commit<W, R>(&mut self) -> Option<RaftEffect<W, R>> {
        (self.hard_state().commit != self.written_state.commit).then(|| self.persist_commit())
    }

    /// A write of a Ready's entries has the hard state only if that has changed.
    fn write(&mut self, ready: u64, state: HardState, entries: Option<Vec<Entry>>) -> WalWrite {
        let is_new = std::mem::replace(&mut self.written_state, state) != state;
        let hard_state = (is_new || entries.is_none()).then_some(state);
        WalWrite { ready, hard_state, entries: entries.unwrap_or_default() }
    }

    /// The hard state that may be written now. Raft learns of a commit index together with its
    /// entries or snapshot. Written before those, it would commit what the log has in their place.
    fn hard_state(&self) -> HardState {
        let log = &self.raw.raft.raft_log;
        let commit = match log.unstable.snapshot {
            None => log.committed.min(log.unstable.offset - 1),
            Some(_) => self.written_state.commit,
        };
        HardState { commit, ..self.raw.store().hard_state() }
    }
}
