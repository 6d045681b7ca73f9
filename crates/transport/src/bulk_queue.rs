//! Makes the large responses on one connection thread take turns, with all other tasks of the
//! thread in between. Otherwise a small response waits for one chunk of each large one.
//!
//! The turns go round by client and then by prefix, as in admission control. When sending is slower
//! than reading, as it can be with TLS, this is the queue in which responses wait.

use rusd_base::fair_queue::{FairQueue, FlowKey, QUANTUM_BYTES, TicketId};
use std::cell::RefCell;
use std::collections::BTreeMap;
use tokio::sync::{mpsc, oneshot};

/// A response's flow, and the signal that it may send.
type Waiter = (FlowKey, oneshot::Sender<()>);

thread_local! {
    /// The responses that wait for their turn on this thread, each at most once.
    static QUEUE: RefCell<Option<mpsc::UnboundedSender<Waiter>>> = const { RefCell::new(None) };
}

/// Returns when the calling response, which belongs to `flow`, may send its next chunk.
pub async fn wait_in_flow(flow: FlowKey) {
    let (sender, turn) = oneshot::channel();
    QUEUE.with_borrow_mut(|queue| {
        queue.take_if(|queue| queue.is_closed());
        let _ = queue.get_or_insert_with(start).send((flow, sender));
    });
    let _ = turn.await;
}

/// As [`wait_in_flow`], in one flow for all callers.
pub async fn wait() {
    wait_in_flow(FlowKey::default()).await;
}

/// A task of its own hands out the turns, so that a stalled response holds up nobody.
fn start() -> mpsc::UnboundedSender<Waiter> {
    let (sender, mut arrivals) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut waiters = FairWaiters::default();
        while let Some(first) = arrivals.recv().await {
            waiters.push(first);
            while let Some(response) = waiters.pop() {
                let _ = response.send(());
                tokio::task::yield_now().await;
                while let Ok(waiter) = arrivals.try_recv() {
                    waiters.push(waiter);
                }
            }
        }
    });
    sender
}

/// The waiting responses in fair order. All chunks cost the same.
#[derive(Default)]
struct FairWaiters {
    order: FairQueue,
    by_id: BTreeMap<TicketId, Waiter>,
    last_id: TicketId,
}

impl FairWaiters {
    fn push(&mut self, waiter @ (flow, _): Waiter) {
        self.last_id += 1;
        self.order.push(flow, self.last_id, QUANTUM_BYTES);
        self.by_id.insert(self.last_id, waiter);
    }

    fn pop(&mut self) -> Option<oneshot::Sender<()>> {
        let id = self.order.next(u64::MAX, u64::MAX)?;
        let (flow, response) = self.by_id.remove(&id).expect("a queued id has a waiter");
        self.order.remove(flow, id, true);
        Some(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::StreamExt as _;
    use futures_util::stream::FuturesUnordered;

    /// Queues one response for each flow, and returns their indexes in the order of their turns.
    async fn turns(flows: Vec<FlowKey>) -> Vec<usize> {
        let waits = flows.into_iter().enumerate().map(async |(index, flow)| {
            wait_in_flow(flow).await;
            index
        });
        FuturesUnordered::from_iter(waits).collect().await
    }

    #[tokio::test]
    async fn another_client_or_prefix_overtakes_a_flood() {
        let one_prefix = vec![(1, 1); 100];
        let many_prefixes = Vec::from_iter((0..100).map(|prefix| (1, prefix)));
        for (flood, other) in
            [(&one_prefix, (2, 1)), (&one_prefix, (1, 2)), (&many_prefixes, (2, 1))]
        {
            let mut order = turns([&flood[..], &[other]].concat()).await;
            let place = order.iter().position(|index| *index == flood.len()).unwrap();
            assert!(place <= 2, "{other:?} waited for {place} chunks");
            order.remove(place);
            assert_eq!(order, Vec::from_iter(0..flood.len()));
        }
    }
}
