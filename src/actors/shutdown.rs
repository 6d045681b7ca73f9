//! Requests to `node` that the member stop, from parts that find that it must.

use tokio::sync::watch;

/// Why a member stops without a signal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShutdownReason {
    /// The cluster has removed it. It exits with success.
    Removed,
    /// It writes what it still can, and exits with this error.
    Failed(String),
}

/// Asks for an orderly shutdown. The first reason counts.
#[derive(Clone, Default)]
pub struct ShutdownHandle(watch::Sender<Option<ShutdownReason>>);

impl ShutdownHandle {
    pub fn request(&self, reason: ShutdownReason) {
        self.0.send_modify(|first| *first = first.take().or(Some(reason)));
    }

    /// Waits for a request.
    pub async fn requested(&self) -> ShutdownReason {
        let mut requests = self.0.subscribe();
        let reason = requests.wait_for(Option::is_some).await;
        reason.ok().and_then(|reason| reason.clone()).expect("`self` is a sender")
    }
}
