//! Planted bugs in a leader's handling of a follower's read, for the rules of
//! docs/decisions/low-latency-reads.md.

use super::{Process, Task};
use crate::bug::Bug;
use rusd_pb::raftpb::{Message, MessageType};

impl Process {
    /// Does with a peer's message what the bug would. Returns whether Raft gets the message too.
    pub(super) fn plant_read_bugs(&mut self, request: &mut Message) -> bool {
        let (Some(bug), status) = (self.facts.bug, self.status()) else { return true };
        if request.get_msg_type() != MessageType::MsgReadIndex
            || !request.context.ends_with(&status.term.to_be_bytes())
            || !status.is_leader
        {
            return true;
        }
        let (voters, driver) = (self.members().conf_state().voters, &mut self.raft.raft.driver);
        let rules = (voters.len(), voters.contains(&request.from), driver.can_read_index());
        let (own, peer, term) = (self.facts.id, request.from, status.term);
        let index = match (bug, rules) {
            (Bug::TwoOfFiveConfirmRead, (5, true, true))
            | (Bug::LearnerConfirmsRead, (3, false, true))
            | (Bug::ReadBeforeFirstCommit, (3, true, false)) => status.committed,
            (Bug::ReadIndexUncommitted, (3, true, true)) => driver.last_entry().0,
            (Bug::RequestConfirmsOtherReads, (3, true, true)) => {
                let msg_type = MessageType::MsgHeartbeatResponse as i32;
                let context = self.ports.heartbeat_context.clone();
                let (from, to) = (peer, own);
                let _ = driver.step(Message {
                    msg_type,
                    from,
                    to,
                    term,
                    context,
                    ..Message::default()
                });
                return true;
            }
            (Bug::TermInReadRequest, _) => {
                request.term = term;
                return true;
            }
            _ => return true,
        };
        let (msg_type, entries) = (MessageType::MsgReadIndexResp as i32, request.entries.clone());
        let response =
            Message { msg_type, from: own, to: peer, term, index, entries, ..Message::default() };
        self.runtime.post(Task::Send(response));
        false
    }
}
