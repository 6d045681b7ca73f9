//! RaftActor's part of changes of members: it has the log secure them before raft takes them. Then
//! the transport gets the peer or drops it, and who asked is answered.

use super::{RaftActor, Written};
use crate::actors::messages::Waiter;
use actix::Addr;
use rusd_cluster::members::PeerChange;
use rusd_state::replica::AppliedChange;

impl RaftActor {
    /// Has raft take changes when it is on disk that they are committed.
    pub(super) fn secure(&mut self, changes: Vec<AppliedChange<Waiter>>, raft: Addr<RaftActor>) {
        self.with_node(|node, outside| node.secure_changes(outside));
        self.log.run(move |_| {
            raft.do_send(Written::Secured(changes));
            Ok(())
        });
    }

    /// Raft takes changes that cannot be forgotten any more.
    pub(super) fn take_changes(&mut self, changes: Vec<AppliedChange<Waiter>>) {
        let applied = self.parts.shared.applied_index();
        let news = changes.iter().map(|c| (c.index, &c.changed.change, &c.changed.conf_state));
        if changes.iter().any(|c| matches!(c.changed.outcome, Ok(PeerChange::Add(_)))) {
            // First: with the change raft begins to send to who joins.
            self.node.applied(applied);
            self.node.driver.compact(self.parts.shared.outdated());
        }
        let deeds = self.with_node(|node, _| node.take_changes(news, applied));
        let mut answers = Vec::new();
        for AppliedChange { index, changed, answer } in changes {
            if !self.node.is_overtaken(index) {
                self.parts.transport.change(changed.outcome.unwrap_or(PeerChange::None));
            }
            answers.extend(answer);
        }
        self.follow(deeds);
        for (waiter, result) in answers {
            // A caller that has gone needs no answer.
            let _ = waiter.send(result);
        }
    }
}
