//! Makes the large responses on one connection thread take turns, with all other tasks of the
//! thread in between. Otherwise a small response waits for one chunk of each large one.

use std::cell::RefCell;
use tokio::sync::{mpsc, oneshot};

thread_local! {
    /// The responses that wait for their turn on this thread, each at most once.
    static QUEUE: RefCell<Option<mpsc::UnboundedSender<oneshot::Sender<()>>>> =
        const { RefCell::new(None) };
}

/// Returns when the calling response may send its next chunk.
pub async fn wait() {
    let (sender, turn) = oneshot::channel();
    QUEUE.with_borrow_mut(|queue| {
        queue.take_if(|queue| queue.is_closed());
        let _ = queue.get_or_insert_with(start).send(sender);
    });
    let _ = turn.await;
}

/// A task of its own hands out the turns, so that a stalled response holds up nobody.
fn start() -> mpsc::UnboundedSender<oneshot::Sender<()>> {
    let (queue, mut waiting) = mpsc::unbounded_channel::<oneshot::Sender<()>>();
    tokio::spawn(async move {
        while let Some(response) = waiting.recv().await {
            let _ = response.send(());
            tokio::task::yield_now().await;
        }
    });
    queue
}
