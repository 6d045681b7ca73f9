//! Detects a log that has lost acknowledged entries, as when a VM or volume is rolled back, and one
//! whose committed entries are not the leader's.
//!
//! A heartbeat never commits more than its receiver has acknowledged. One that does proves the
//! loss, and the leader will not send those entries again in its term. etcd panics at once (raft
//! v3.6.0 `log.go` commitTo). Here the member stops voting until a leader has brought its log up to
//! date, and exits only while the proof keeps coming: no single message ends a member.

use super::RaftNode;
use crate::log::LogReader;
use crate::validate::Refused;
use rusd_cluster::advice;
use rusd_pb::raftpb::{Message, MessageType};

/// Election timeouts of repeated proof, without the log growing, after which the member exits.
pub(super) const EXIT_TIMEOUTS: usize = 3;
/// Election timeouts for which a leader must go on without repeating the proof to refute it. A
/// deposed leader steps down within two.
pub(super) const REFUTE_TIMEOUTS: usize = 3;

/// An entry that a member has acknowledged and no longer has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acknowledged {
    pub index: u64,
    /// The term of the leader that said so.
    pub term: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Proof {
    Lost(Acknowledged),
    /// The log is a backup that was just restored, with the IDs of a cluster that still runs. The
    /// operator means to lose the entries, so this holds only while the old leader is heard.
    Restored(Acknowledged),
    /// The leader has another entry at this committed index.
    Contradicted(u64),
}

/// The evidence against this member's log. Times are in ticks.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogLoss {
    proof: Proof,
    /// Where the log ended when `since_growth` began.
    last_index: u64,
    since_growth: usize,
    since_proof: usize,
    /// Since the last heartbeat that should have been a proof, and was none.
    since_heartbeat: usize,
    /// For how long such heartbeats have come, without a gap and without a proof.
    refuted_for: usize,
}

impl<A: LogReader, W, R> RaftNode<A, W, R> {
    /// The lost entry that keeps this member from voting. It must outlast a restart.
    pub fn lost_entry(&self) -> Option<Acknowledged> {
        match self.log_loss?.proof {
            Proof::Lost(entry) => Some(entry),
            Proof::Restored(_) | Proof::Contradicted(_) => None,
        }
    }

    /// Takes over the [`RaftNode::lost_entry`] of an earlier process.
    pub fn resume_lost_entry(&mut self, entry: Acknowledged) {
        self.note_proof(Proof::Lost(entry));
        if let Some(loss) = &mut self.log_loss {
            loss.since_proof = usize::MAX;
        }
    }

    fn note_proof(&mut self, proof: Proof) {
        let proof = match (self.lost_entry(), proof) {
            (Some(known), Proof::Lost(new)) => Proof::Lost(Acknowledged {
                index: known.index.max(new.index),
                term: known.term.max(new.term),
            }),
            (Some(known), _) => Proof::Lost(known),
            (None, proof) => proof,
        };
        let is_repeated = |loss: &LogLoss| loss.since_proof < self.driver.election_ticks();
        self.log_loss = Some(LogLoss {
            proof,
            last_index: self.driver.last_entry().0,
            since_growth: self.log_loss.filter(is_repeated).map_or(0, |loss| loss.since_growth),
            since_proof: 0,
            since_heartbeat: usize::MAX,
            refuted_for: 0,
        });
    }

    /// Hands a message to Raft, unless the response could lose an acknowledged write.
    pub(super) fn step_checking_log(&mut self, message: Message) -> Result<(), Refused> {
        use MessageType::{MsgHeartbeat, MsgRequestPreVote, MsgRequestVote, MsgTimeoutNow};
        let (kind, term, commit) = (message.get_msg_type(), message.term, message.commit);
        if matches!(kind, MsgRequestVote | MsgRequestPreVote | MsgTimeoutNow) && !self.votes() {
            return Ok(());
        }
        if let Some(index) = self.driver.contradicted_index(&message) {
            if !self.status.is_leader {
                self.note_proof(Proof::Contradicted(index));
            }
            return Err(Refused::AppendContradictsCommit);
        }
        // The member has forgotten its term too, and must not help a deposed leader to a quorum.
        let is_deposed = self.lost_entry().is_some_and(|lost| (1..lost.term).contains(&term));
        let stepped = if is_deposed { Ok(()) } else { self.driver.step(message) };
        match stepped {
            Err(Refused::CommitBeyondLog) if !self.status.is_leader => {
                let entry = Acknowledged { index: commit, term };
                let is_restored = self.driver.is_freshly_restored();
                self.note_proof(if is_restored { Proof::Restored } else { Proof::Lost }(entry));
            }
            // A later leader does not know of the acknowledgement: its heartbeats refute nothing.
            Ok(()) if kind == MsgHeartbeat && self.lost_entry().is_some_and(|l| term <= l.term) => {
                self.log_loss.iter_mut().for_each(|loss| loss.since_heartbeat = 0);
            }
            _ => {}
        }
        stepped
    }

    /// Counts a tick. The error says why the member must exit, and what its operator can do.
    pub(super) fn tick_log_loss(&mut self) -> Result<(), String> {
        let Some(loss) = &mut self.log_loss else { return Ok(()) };
        let ((last_index, _), timeout) = (self.driver.last_entry(), self.driver.election_ticks());
        loss.since_proof = loss.since_proof.saturating_add(1);
        loss.since_heartbeat = loss.since_heartbeat.saturating_add(1);
        loss.since_growth = if last_index > loss.last_index { 0 } else { loss.since_growth + 1 };
        loss.refuted_for = if loss.since_heartbeat <= timeout { loss.refuted_for + 1 } else { 0 };
        loss.last_index = last_index;

        let (durable_index, durable_term) = self.driver.durable_commit();
        let is_over = match loss.proof {
            // A later leader was elected without this member, so it has every committed entry.
            Proof::Lost(lost) => {
                durable_term > lost.term
                    || durable_term == lost.term && durable_index >= lost.index
                    || loss.refuted_for > (REFUTE_TIMEOUTS + 1) * timeout
            }
            Proof::Restored(_) | Proof::Contradicted(_) => loss.since_proof > timeout,
        };
        if is_over {
            self.log_loss = None;
            return Ok(());
        }
        if loss.since_growth < EXIT_TIMEOUTS * timeout || loss.since_proof >= timeout {
            return Ok(());
        }
        let own = self.driver.member();
        Err(match loss.proof {
            Proof::Lost(lost) | Proof::Restored(lost) => {
                advice::lost_entries(own, last_index, lost.index)
            }
            Proof::Contradicted(index) => advice::other_history(own, index, "the leader"),
        })
    }
}
