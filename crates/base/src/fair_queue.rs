//! Two-level deficit round robin: between clients, and between the prefixes of each client.
//!
//! On each turn a member with queued requests earns [`QUANTUM_BYTES`], and is served while its
//! earnings cover the cost of its next request. New members join at the back, so nobody starves.
//! A member that already holds its window of the pool is skipped.

use std::collections::{BTreeMap, VecDeque};

/// Bytes that a member earns on each turn.
pub const QUANTUM_BYTES: u64 = 128 * 1024;

/// Identifies a request while it is queued or granted.
pub type TicketId = u64;
/// The hashes of a flow's client and prefix.
pub type FlowKey = (u64, u64);
/// A queued request and its cost in bytes.
type Queued = (TicketId, u64);

/// One level. Its members exist only while they have requests queued or granted.
#[derive(Debug, Default, PartialEq)]
struct Round<T> {
    members: BTreeMap<u64, Member<T>>,
    /// The members with queued requests. The turn belongs to the first.
    order: VecDeque<u64>,
}

#[derive(Debug, Default, PartialEq)]
struct Member<T> {
    /// Units of the pool that it has been granted.
    held: u64,
    queued: usize,
    deficit_bytes: u64,
    inner: T,
}

impl<T: Default> Round<T> {
    fn push(&mut self, key: u64) -> &mut T {
        let member = self.members.entry(key).or_default();
        if member.queued == 0 {
            member.deficit_bytes = QUANTUM_BYTES;
            self.order.push_back(key);
        }
        member.queued += 1;
        &mut member.inner
    }

    /// Passes the turn on until a member can pay for its `head`, and returns that.
    fn select(&mut self, window: u64, head: impl Fn(&mut T) -> Option<Queued>) -> Option<Queued> {
        let mut skipped = 0;
        while skipped < self.order.len() {
            let member = self.members.get_mut(self.order.front()?)?;
            match (member.held < window).then(|| head(&mut member.inner)).flatten() {
                Some((id, cost)) if cost <= member.deficit_bytes => return Some((id, cost)),
                Some(_) => {
                    (member.deficit_bytes, skipped) = (member.deficit_bytes + QUANTUM_BYTES, 0)
                }
                None => skipped += 1,
            }
            self.order.rotate_left(1);
        }
        None
    }

    /// Applies `change` to a member, which leaves when it has nothing queued or granted.
    fn change(&mut self, key: u64, change: impl FnOnce(&mut Member<T>)) {
        let member = self.members.entry(key).or_default();
        let was_queued = member.queued > 0;
        change(member);
        if was_queued && member.queued == 0 {
            let at = self.order.iter().position(|other| *other == key);
            self.order.remove(at.expect("a member with requests has a turn"));
        }
        if member.queued == 0 && member.held == 0 {
            self.members.remove(&key);
        }
    }
}

/// The queue of one pool. Each request in it belongs to an open call, which bounds their number.
#[derive(Debug, Default, PartialEq)]
pub struct FairQueue(Round<Round<VecDeque<Queued>>>);

impl FairQueue {
    /// Queues a request. Ids must ascend.
    pub fn push(&mut self, (client, prefix): FlowKey, id: TicketId, cost_bytes: u64) {
        self.0.push(client).push(prefix).push_back((id, cost_bytes));
    }

    /// The request to grant next, among clients and flows that hold less than their windows.
    pub fn next(&mut self, client_window: u64, flow_window: u64) -> Option<TicketId> {
        let first = |requests: &mut VecDeque<Queued>| requests.front().copied();
        self.0.select(client_window, |flows| flows.select(flow_window, first)).map(|(id, _)| id)
    }

    /// Takes a request out. Its flow pays for it only if it `is_granted`.
    pub fn remove(&mut self, (client, prefix): FlowKey, id: TicketId, is_granted: bool) {
        self.0.change(client, |client| {
            client.inner.change(prefix, |flow| {
                let at = flow.inner.binary_search_by_key(&id, |(id, _)| *id);
                let (_, cost) = at.ok().and_then(|at| flow.inner.remove(at)).expect("it is queued");
                let paid = if is_granted { cost } else { 0 };
                flow.deficit_bytes = flow.deficit_bytes.saturating_sub(paid);
                client.deficit_bytes = client.deficit_bytes.saturating_sub(paid);
                (flow.queued, client.queued) = (flow.queued - 1, client.queued - 1);
            });
        });
    }

    /// Records that a request of this flow now holds `after` units instead of `before`.
    pub fn set_held(&mut self, (client, prefix): FlowKey, before: u64, after: u64) {
        self.0.change(client, |client| {
            client.held = client.held - before + after;
            client.inner.change(prefix, |flow| flow.held = flow.held - before + after);
        });
    }

    /// Requests queued in one flow.
    pub fn flow_len(&self, (client, prefix): FlowKey) -> usize {
        let flow = self.0.members.get(&client).and_then(|client| client.inner.members.get(&prefix));
        flow.map_or(0, |flow| flow.queued)
    }
}
