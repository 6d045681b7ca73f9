//! The responses that wait for one client. They are bounded: while there are too many its watchers
//! lag, and go on from where they were once the client has read most of them.

use rusd_base::backpressure::{StreamBuffer, WatchPool};
use rusd_base::limits::WATCH_STREAM_RESPONSES_MAX;
use rusd_pb::etcdserverpb::WatchResponse;
use std::sync::Arc;
use tokio::sync::mpsc;
use tonic::Status;

type Item = Result<WatchResponse, Status>;

/// Where responses go in.
pub(super) struct Outlet {
    queue: mpsc::UnboundedSender<Item>,
    buffer: Arc<StreamBuffer>,
}

/// Where the client's stream takes them.
pub(super) struct Inlet {
    queue: mpsc::UnboundedReceiver<Item>,
    buffer: Arc<StreamBuffer>,
}

pub(super) fn queue() -> (Outlet, Inlet) {
    queue_of(WATCH_STREAM_RESPONSES_MAX)
}

pub(super) fn queue_of(responses_max: usize) -> (Outlet, Inlet) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let buffer = Arc::new(StreamBuffer::new(responses_max, WatchPool::new(usize::MAX)));
    (Outlet { queue: sender, buffer: buffer.clone() }, Inlet { queue: receiver, buffer })
}

fn bytes(response: &WatchResponse) -> usize {
    response.events.iter().map(bytes::Bytes::len).sum()
}

impl Outlet {
    /// No more events, for now.
    pub fn is_full(&self) -> bool {
        !self.buffer.fits(1, 0)
    }

    /// A response, also when it is full: answers to requests are as many as these.
    pub fn push(&self, response: WatchResponse) {
        self.buffer.add(1, bytes(&response));
        // A client that has gone is about to be forgotten.
        let _ = self.queue.send(Ok(response));
    }

    /// Ends the stream.
    pub fn fail(&self, status: Status) {
        let _ = self.queue.send(Err(status));
    }

    /// Notes that a watcher lags. Whether it can go on already: the client may just have read all.
    pub fn lag(&self) -> bool {
        self.buffer.reject()
    }
}

impl Inlet {
    /// The next response, and whether watchers that lag can go on.
    pub async fn next(&mut self) -> Option<(Item, bool)> {
        let item = self.queue.recv().await?;
        let can_go_on = match &item {
            Ok(response) => self.buffer.remove(1, bytes(response)),
            Err(_) => false,
        };
        Some((item, can_go_on))
    }

    /// Whether the client should be asked for nothing more until it has read.
    pub fn is_full(&self) -> bool {
        !self.buffer.fits(1, 0)
    }
}
