//! Lets a timer outside a response abort it. A body cannot do that itself: it is not polled while
//! its client takes nothing.

use futures_util::FutureExt as _;
use futures_util::future::Shared;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::sync::oneshot;

/// An extension of a response. When it completes, the server drops the response: HTTP/2 resets the
/// stream with `CANCEL`, and HTTP/1 closes the connection.
#[derive(Clone, Debug)]
pub struct ResetSignal(Option<Shared<oneshot::Receiver<()>>>);

impl ResetSignal {
    /// Completes when `reset` gets a value, and never if its sender is dropped.
    pub fn new(reset: oneshot::Receiver<()>) -> ResetSignal {
        ResetSignal(Some(reset.shared()))
    }

    /// The signal of a response; one that never completes if it has none.
    pub fn of(extensions: &http::Extensions) -> ResetSignal {
        extensions.get().cloned().unwrap_or(ResetSignal(None))
    }
}

impl Future for ResetSignal {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        match self.0.as_mut().map(|reset| reset.poll_unpin(cx)) {
            Some(Poll::Ready(result)) => {
                self.0 = None;
                if result.is_ok() { Poll::Ready(()) } else { Poll::Pending }
            }
            _ => Poll::Pending,
        }
    }
}
