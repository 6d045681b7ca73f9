//! The way to StoreActor.

use super::messages::{AskTree, ToStore};
use crate::actors::mailbox::Mailbox;
use crate::actors::raft::messages::Waiter;
use crate::actors::watch_hub::feed::Feed;
use rusd_base::error::{Error, Result};
use rusd_raft::effect::StoreWork;
use rusd_rafthttp::stores::Asked as PeerRequest;
use tokio::sync::oneshot;

/// StoreActor's handle. Reads of keys do not need it.
#[derive(Clone)]
pub struct StoreHandle(Mailbox<ToStore>);

impl StoreHandle {
    pub fn new(mailbox: impl Into<Mailbox<ToStore>>) -> StoreHandle {
        StoreHandle(mailbox.into())
    }

    /// Passes on what Raft has committed.
    pub fn apply(&self, work: StoreWork<Waiter>) {
        self.0.send(ToStore::Work(work));
    }

    /// Has events sent to `feed` from now on, or no longer be made.
    pub fn set_feed(&self, epoch: u64, feed: Option<Feed>) {
        self.0.send(ToStore::Watch { epoch, hub: feed });
    }

    pub fn serve_peer(&self, request: PeerRequest) {
        self.0.send(ToStore::Asked(request));
    }

    /// Sends a request about the v2 tree. `Stopped` if the actor has ended.
    pub async fn query_tree<T>(
        &self,
        query: impl FnOnce(oneshot::Sender<T>) -> AskTree,
    ) -> Result<T> {
        let (reply, response) = oneshot::channel();
        self.0.send(ToStore::Tree(Box::new(query(reply))));
        response.await.map_err(|_| Error::Stopped)
    }

    /// Returns when the engine has everything that is applied.
    pub async fn stop(&self) {
        let (done, stopped) = oneshot::channel();
        self.0.send(ToStore::Stop(done));
        let _ = stopped.await;
    }
}
