//! The member's lifecycle, from the facts that the actors report.

use super::Life;
use rusd_base::ids::MemberId;
use rusd_cluster::lifecycle::{Event, Lifecycle};
use rusd_cluster::space::{DiskState, DiskStatus};
use rusd_raft::node::Acknowledged;

impl Life {
    /// Brings the lifecycle up to date, and has Raft follow it.
    pub fn follow_lifecycle(&mut self, disk: DiskState, status: &DiskStatus) -> Lifecycle {
        let store = if self.has_store() { Event::StoreReplaced } else { Event::StoreLost };
        let facts = [Event::Disk(disk, status.quorum()), Event::Log(self.node.log_health()), store];
        let events = facts.into_iter().chain(self.serving.then_some(Event::Published));
        self.lifecycle = events.fold(self.lifecycle, Lifecycle::after);
        self.node.follow_lifecycle(self.lifecycle, &status.successors);
        self.lifecycle
    }

    /// What its marker on the disk says.
    pub fn lost_entry(&self) -> Option<Acknowledged> {
        self.node.lost_entry()
    }

    pub fn resume_lost_entry(&mut self, entry: Acknowledged) {
        self.node.resume_lost_entry(entry);
    }

    /// The commit index in this leader's heartbeats to a member.
    pub fn heartbeat_commit(&self, to: u64) -> u64 {
        let (matched, _) = self.node.driver.progress(MemberId(to)).unwrap_or_default();
        matched.min(self.standing().committed)
    }
}
