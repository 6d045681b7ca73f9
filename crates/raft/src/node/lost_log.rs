//! Detects a log that has lost acknowledged entries, as when a VM or volume is rolled back.
//!
//! A heartbeat never commits more than its receiver has acknowledged. One that does proves the
//! loss, and the leader will not send those entries again in its term. etcd panics at once (raft
//! v3.6.0 `log.go` commitTo). Here the member first waits, in case that the heartbeat was a stray
//! one or the log catches up after all, and meanwhile takes no part in elections.

use super::RaftNode;
use crate::log::Archive;
use crate::validate::Refused;
use rusd_base::ids::MemberId;
use rusd_pb::raftpb::{Message, MessageType};

/// Election timeouts of such heartbeats, without the log growing, after which the member exits.
pub(super) const EXIT_TIMEOUTS: usize = 3;
/// Election timeouts without such a heartbeat after which the suspicion is dropped.
const FORGET_TIMEOUTS: usize = 2;

/// The evidence that this member's log has lost entries.
#[derive(Clone, Copy, Debug)]
pub(super) struct LostLog {
    /// The index that the leader says this member has acknowledged.
    acknowledged: u64,
    /// Where the log ended when `stalled_ticks` began.
    last_index: u64,
    stalled_ticks: usize,
    /// Ticks since the last such heartbeat.
    quiet_ticks: usize,
}

impl<A: Archive, W, R> RaftNode<A, W, R> {
    /// Hands a message to raft, unless it asks for a vote that could lose an acknowledged write.
    pub(super) fn step_unless_log_is_lost(&mut self, message: Message) -> Result<(), Refused> {
        use MessageType::{MsgHeartbeat, MsgRequestPreVote, MsgRequestVote, MsgTimeoutNow};
        let (kind, from, commit) = (message.get_msg_type(), MemberId(message.from), message.commit);
        let is_election = matches!(kind, MsgRequestVote | MsgRequestPreVote | MsgTimeoutNow);
        if is_election && self.lost_log.is_some() {
            return Ok(());
        }
        let stepped = self.driver.step(message);
        match stepped {
            Ok(()) if kind == MsgHeartbeat && from == self.driver.standing().leader => {
                self.lost_log = None;
            }
            Err(Refused::CommitBeyondLog) if !self.standing.is_leader => {
                let (last_index, _) = self.driver.last_entry();
                let stalled_ticks = self.lost_log.map_or(0, |lost| lost.stalled_ticks);
                let acknowledged = commit;
                self.lost_log =
                    Some(LostLog { acknowledged, last_index, stalled_ticks, quiet_ticks: 0 });
            }
            _ => {}
        }
        stepped
    }

    /// Counts a tick. The error says why the member must exit, and what its operator can do.
    pub(super) fn tick_lost_log(&mut self) -> Result<(), String> {
        let Some(lost) = &mut self.lost_log else { return Ok(()) };
        let ((last_index, _), timeout) = (self.driver.last_entry(), self.driver.election_ticks());
        lost.quiet_ticks += 1;
        lost.stalled_ticks = if last_index > lost.last_index { 0 } else { lost.stalled_ticks + 1 };
        lost.last_index = last_index;
        if last_index >= lost.acknowledged || lost.quiet_ticks > FORGET_TIMEOUTS * timeout {
            self.lost_log = None;
        } else if lost.stalled_ticks >= EXIT_TIMEOUTS * timeout && lost.quiet_ticks < timeout {
            return Err(format!(
                "the Raft log ends at entry {last_index}, but this member has acknowledged entry \
                 {}: its data directory was rolled back, or restored from an older copy. Remove \
                 the member (etcdctl member remove {}), move its data away, and add it again as a \
                 learner (etcdctl member add --learner)",
                lost.acknowledged,
                self.driver.member()
            ));
        }
        Ok(())
    }
}
