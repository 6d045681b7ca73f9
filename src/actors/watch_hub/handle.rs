//! The way to WatchHub. The messages of a stream are in `handle/watch.rs`, for the protocols.

use super::{WatchHubAddr, WatcherList};
use crate::actors::handle::watch::{Request, Tell, Watching};
use actix::{Message, Recipient};
use rusd_base::backpressure::WatchPool;
use rusd_mvcc::watch::StreamId;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::oneshot;

/// Requests up to `limit` watchers. The statistics service sends one at a time.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ListWatchers {
    pub limit: usize,
    pub reply: oneshot::Sender<WatcherList>,
}

/// A request that creates a watcher with eager progress notifications.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct CreateEager(pub Request);

/// WatchHub's handle.
#[derive(Clone)]
pub struct WatchHandle {
    tell: Tell,
    tell_eager: Tell,
    lister: Recipient<ListWatchers>,
    streams: Arc<AtomicU64>,
    pool: Arc<WatchPool>,
}

impl WatchHandle {
    pub fn new(hub: WatchHubAddr, pool: Arc<WatchPool>) -> WatchHandle {
        let (lister, same_hub) = (hub.clone().recipient(), hub.clone());
        let tell_eager = Arc::new(move |request| same_hub.do_send(CreateEager(request)));
        let tell = Arc::new(move |request| hub.do_send(request));
        WatchHandle { tell, tell_eager, lister, streams: Arc::default(), pool }
    }

    /// Has its streams get progress notifications only when etcd would send them.
    pub(crate) fn without_eager_progress(self) -> WatchHandle {
        WatchHandle { tell_eager: self.tell.clone(), ..self }
    }

    /// For the streams of a test's own node.
    #[cfg(test)]
    pub(crate) fn tell(&self) -> Tell {
        self.tell.clone()
    }

    /// The `limit` watchers that are furthest behind; none if the hub is restarted meanwhile.
    pub async fn list(&self, limit: usize) -> WatcherList {
        let (reply, list) = oneshot::channel();
        self.lister.do_send(ListWatchers { limit, reply });
        list.await.unwrap_or_default()
    }

    pub fn open(&self) -> Watching {
        let number = self.streams.fetch_add(1, Ordering::Relaxed);
        Watching::open(StreamId(number), self.tell.clone(), self.pool.clone())
            .with_eager_progress(self.tell_eager.clone())
    }
}
