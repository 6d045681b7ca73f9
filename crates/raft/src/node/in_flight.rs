//! Lets a simulation shrink the node's limits on work in flight, so that a light load reaches them.

use super::{ApplyBacklog, RaftNode};
use crate::log::LogReader;

/// The limits that [`RaftNode::set_limits`] replaces.
#[derive(Clone, Copy, Debug)]
pub struct InFlightLimits {
    /// Queued proposals, and as many waiting readers.
    pub requests: usize,
    /// Committed entries that wait for the store.
    pub backlog_bytes: usize,
    /// Proposals of peers that wait for a leader.
    pub forwarded_bytes: usize,
    /// Snapshots on their way to peers.
    pub snapshots: usize,
}

impl<A: LogReader, W, R> RaftNode<A, W, R> {
    /// Replaces the limits of a node that has had no input yet.
    pub fn set_limits(&mut self, limits: InFlightLimits) {
        self.requests_max = limits.requests;
        self.backlog = ApplyBacklog::new(limits.backlog_bytes);
        self.forwarded.bytes_max = limits.forwarded_bytes;
        self.snapshot_transfers.count_max = limits.snapshots;
    }
}
