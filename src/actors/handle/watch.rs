//! A watch stream between the edge and the hub: what is asked, what is told, how much may wait.

use super::response_pacer::ResponsePacer;
use actix::Message;
use rusd_base::backpressure::{StreamBuffer, WatchPool};
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::limits::{WATCH_JOIN_BYTES_MAX, WATCH_STREAM_RESPONSES_MAX};
use rusd_mvcc::watch::{Delivery, Spec, StreamId, WatchRefusal};
use rusd_obs::metrics::metrics;
use rusd_stats::Client;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Instant;
use tokio::sync::mpsc;
use tokio::time::sleep_until;

/// The watch id of a progress notice that is for all watchers of a stream.
pub const EVERY_WATCHER: i64 = -1;
/// What a stream is told, in order.
#[derive(Debug)]
pub enum Notice {
    /// Answers [`Watching::create`]: the watcher's id; the revision at that moment.
    Created {
        id: Result<i64, WatchRefusal>,
        revision: i64,
    },
    /// Answers [`Watching::cancel`] where there was such a watcher.
    Canceled {
        id: i64,
        revision: i64,
    },
    /// Answers [`Watching::progress`], and [`Watching::cancel`] of an unknown watcher: there is
    /// nothing to tell the client.
    Done,
    /// A watcher wanted a revision below this one.
    Compacted {
        id: i64,
        compact_revision: i64,
    },
    /// The watcher, or every one, has been given all up to the revision.
    Progress {
        id: i64,
        revision: i64,
    },
    Events(Delivery),
}

fn events_in(delivery: &Delivery) -> usize {
    delivery.items.iter().map(|item| item.events.len()).sum()
}

/// The hub's end of a stream. The channel itself is unbounded; what goes through it is not: events
/// are bounded by [`StreamBuffer`], answers by the stream's requests, ends by its watchers.
#[derive(Debug)]
pub struct Outlet {
    notices: mpsc::UnboundedSender<Notice>,
    buffer: Arc<StreamBuffer>,
    /// Progress notifications in the channel.
    queued_progress: Arc<AtomicUsize>,
    /// For the list of watchers.
    pub(crate) client: Client,
}

impl Outlet {
    /// The responses that the client has not taken, and their bytes.
    pub(crate) fn queued(&self) -> (usize, usize) {
        self.buffer.waiting()
    }

    /// Whether the stream has yet to take a progress notification.
    pub(crate) fn has_queued_progress(&self) -> bool {
        self.queued_progress.load(Relaxed) > 0
    }

    pub(crate) fn send(&self, notice: Notice) {
        if let Notice::Progress { .. } = notice {
            self.queued_progress.fetch_add(1, Relaxed);
        }
        // A stream that has gone says so by itself.
        let _ = self.notices.send(notice);
    }

    /// Takes events if there is room; a stream that has room for half takes one delivery of any
    /// size.
    pub(crate) fn offer(&self, delivery: Delivery) -> bool {
        let (responses, bytes) = (delivery.items.len(), delivery.bytes());
        if !self.buffer.fits(responses, bytes) && !self.buffer.reject() {
            return false;
        }
        self.buffer.add(responses, bytes);
        metrics().pending_events.add(events_in(&delivery) as i64);
        self.send(Notice::Events(delivery));
        true
    }
}

/// What a stream asks of the hub.
#[derive(Debug)]
pub enum Ask {
    Open(Outlet),
    /// Names the stream's client. It has no response.
    SetClient(Client),
    /// A watcher from `start` on; 0 is from now.
    Create {
        id: i64,
        start: i64,
        spec: Result<Spec, WatchRefusal>,
    },
    /// No more events for a watcher.
    Cancel(i64),
    /// A notice when all watchers have everything.
    Progress,
    /// A notice if a watcher has everything.
    ProgressOf(i64),
    /// There is room again.
    Drained,
    Close,
}

/// An [`Ask`] of a stream.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Request {
    pub stream: StreamId,
    pub ask: Ask,
}

/// How a stream's asks reach the hub.
pub type Tell = Arc<dyn Fn(Request) + Send + Sync>;

/// One watch stream, held by the edge. Dropping it ends its watchers.
pub struct Watching {
    stream: StreamId,
    tell: Tell,
    /// Takes the [`Ask::Create`] of a watcher that is to get eager progress notifications.
    tell_eager: Tell,
    notices: mpsc::UnboundedReceiver<Notice>,
    queued_progress: Arc<AtomicUsize>,
    /// Taken out of the channel behind events that it could not be joined to.
    held: Option<Notice>,
    buffer: Arc<StreamBuffer>,
    pacer: Option<ResponsePacer>,
    /// Until then notices gather in the channel.
    paused_until: Option<Instant>,
}

impl Watching {
    /// Opens a stream.
    pub fn open(stream: StreamId, tell: Tell, pool: Arc<WatchPool>) -> Watching {
        let mut watching =
            Watching::unpaced(stream, tell, StreamBuffer::new(WATCH_STREAM_RESPONSES_MAX, pool));
        watching.pacer = Some(ResponsePacer::default());
        watching
    }

    /// Opens a stream that never waits for events to gather, and so reads no clock.
    pub(crate) fn unpaced(stream: StreamId, tell: Tell, buffer: StreamBuffer) -> Watching {
        let ((sender, notices), buffer) = (mpsc::unbounded_channel(), Arc::new(buffer));
        let queued_progress = Arc::<AtomicUsize>::default();
        let outlet = Outlet {
            notices: sender,
            buffer: buffer.clone(),
            queued_progress: queued_progress.clone(),
            client: Client::default(),
        };
        tell(Request { stream, ask: Ask::Open(outlet) });
        metrics().watch_streams.inc();
        Watching {
            stream,
            tell_eager: tell.clone(),
            tell,
            notices,
            queued_progress,
            held: None,
            buffer,
            pacer: None,
            paused_until: None,
        }
    }

    /// Has [`Watching::create_eager`] send its request through `tell`, in order with the others.
    pub(crate) fn with_eager_progress(mut self, tell: Tell) -> Watching {
        self.tell_eager = tell;
        self
    }

    /// The stream's number, unlike that of any other of this member's life.
    pub fn number(&self) -> u64 {
        self.stream.0
    }

    /// Responses and bytes that wait.
    #[cfg(test)]
    pub(crate) fn waiting(&self) -> (usize, usize) {
        self.buffer.waiting()
    }

    fn ask(&self, ask: Ask) {
        (self.tell)(Request { stream: self.stream, ask });
    }

    /// Names the client in the list of watchers.
    pub fn set_client(&self, client: Client) {
        self.ask(Ask::SetClient(client));
    }

    /// Asks for a watcher; answered by [`Notice::Created`].
    pub fn create(&self, id: i64, start: i64, spec: Result<Spec, WatchRefusal>) {
        self.ask(Ask::Create { id, start, spec });
    }

    /// [`Watching::create`] for a watcher that is told of new revisions for a while after each
    /// [`Watching::progress`], unless the member has that turned off.
    pub fn create_eager(&self, id: i64, start: i64, spec: Result<Spec, WatchRefusal>) {
        (self.tell_eager)(Request { stream: self.stream, ask: Ask::Create { id, start, spec } });
    }

    /// Ends a watcher; answered by [`Notice::Canceled`] or [`Notice::Done`].
    pub fn cancel(&self, id: i64) {
        self.ask(Ask::Cancel(id));
    }

    /// Answered by [`Notice::Done`]; the notice comes when every watcher has everything.
    pub fn progress(&self) {
        self.ask(Ask::Progress);
    }

    /// Not answered, except by the notice if the watcher has everything.
    pub fn progress_of(&self, id: i64) {
        self.ask(Ask::ProgressOf(id));
    }

    /// What comes next; `None` when the member stops. Nothing is lost if this is dropped. Events
    /// that have piled up come as one: the slower a client, the fewer its messages.
    pub async fn next(&mut self) -> Option<Notice> {
        if let Some(until) = self.paused_until {
            sleep_until(until.into()).await;
        }
        self.paused_until = None;
        let notice = match self.held.take() {
            Some(notice) => notice,
            None => self.notices.recv().await?,
        };
        if let Notice::Progress { .. } = notice {
            self.queued_progress.fetch_sub(1, Relaxed);
        }
        let Notice::Events(mut delivery) = notice else {
            return Some(notice);
        };
        let (mut responses, mut bytes) = (delivery.items.len(), delivery.bytes());
        let mut later = Vec::new();
        while bytes < WATCH_JOIN_BYTES_MAX
            && let Ok(next) = self.notices.try_recv()
        {
            let Notice::Events(next) = next else {
                self.held = Some(next);
                break;
            };
            responses += next.items.len();
            bytes += next.bytes();
            later.push(next);
        }
        delivery.join(later);
        let events = events_in(&delivery);
        // A wait helps only if the same watchers get one event after another, and have room.
        if events >= 2 * delivery.items.len()
            && bytes < WATCH_JOIN_BYTES_MAX
            && let Some(pacer) = &mut self.pacer
        {
            self.paused_until = pacer.record(delivery.items.len(), SystemClock.now());
        }
        metrics().pending_events.sub(events as i64);
        metrics().events.inc_by(events as u64);
        if self.buffer.remove(responses, bytes) {
            self.ask(Ask::Drained);
        }
        Some(Notice::Events(delivery))
    }
}

impl Drop for Watching {
    fn drop(&mut self) {
        self.ask(Ask::Close);
        self.notices.close();
        while let Ok(notice) = self.notices.try_recv() {
            if let Notice::Events(delivery) = notice {
                metrics().pending_events.sub(events_in(&delivery) as i64);
            }
        }
        metrics().watch_streams.dec();
    }
}
