//! One peer: the streams it dialled, the streams dialled to it, single POSTs and the probe.

mod connections;
mod pipeline;
mod probe;
mod reader;
mod snapshot;
mod writer;

use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use prometheus::{Histogram, IntCounter, IntGauge};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

use super::queue::Queue;
use super::{Context, Outgoing, StepError, Stepping, wire};
use connections::Connections;
use pipeline::start_pipeline;
use probe::probe_loop;
use reader::read_loop;
use rusd_base::clock::{Clock, SystemClock};
use rusd_base::ids::MemberId;
use rusd_base::log_limiter::LogLimiter;
use rusd_base::url::Url;
use rusd_obs::metrics::metrics;
use rusd_pb::raftpb::{Message, MessageType};
use writer::StreamWriter;

/// Text of an error answer that is worth reading.
const ERROR_TEXT_BYTES_MAX: usize = 64 * 1024;
/// Between two warnings about an unhealthy or overloaded peer.
const WARN_INTERVAL: Duration = Duration::from_secs(5);
/// Streams between two connected members: each dials both kinds.
const STREAMS_PER_PEER: usize = 4;

/// Which of the two streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stream {
    /// Everything but appends.
    Message,
    /// Appends.
    MsgApp,
}

impl Stream {
    fn path(self) -> &'static str {
        match self {
            Stream::Message => "/raft/stream/message",
            Stream::MsgApp => "/raft/stream/msgapp",
        }
    }
}

impl fmt::Display for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Stream::Message => "stream Message",
            Stream::MsgApp => "stream MsgApp v2",
        })
    }
}

/// The URLs of a peer, and which of them is in use.
struct Picker(Mutex<(Vec<Url>, usize)>);

impl Picker {
    fn new(urls: Vec<Url>) -> Picker {
        Picker(Mutex::new((urls, 0)))
    }

    fn pick(&self) -> io::Result<Url> {
        let guard = self.0.lock();
        guard.0.get(guard.1).cloned().ok_or_else(|| io::Error::other("peer has no URL"))
    }

    /// Moves on to the next URL, unless another task has already left `url`.
    fn unreachable(&self, url: &Url) {
        let mut guard = self.0.lock();
        if guard.0.get(guard.1) == Some(url) {
            guard.1 = (guard.1 + 1) % guard.0.len().max(1);
        }
    }
}

/// The series of a peer, found once.
struct Counters {
    active: IntGauge,
    disconnected: IntCounter,
    sent_bytes: IntCounter,
    sent_failures: IntCounter,
    received_bytes: IntCounter,
    round_trip: Histogram,
    clock_offset: prometheus::Gauge,
}

impl Counters {
    fn new(local: MemberId, id: MemberId) -> Counters {
        let (local, id) = (local.to_string(), id.to_string());
        let metrics = metrics();
        Counters {
            active: metrics.active_peers.with_label_values(&[&local, &id]),
            disconnected: metrics.disconnected_peers.with_label_values(&[&local, &id]),
            sent_bytes: metrics.peer_sent_bytes.with_label_values(&[&id]),
            sent_failures: metrics.peer_sent_failures.with_label_values(&[&id]),
            received_bytes: metrics.peer_received_bytes.with_label_values(&[&id]),
            round_trip: metrics.peer_round_trip.with_label_values(&[&id]),
            clock_offset: metrics.peer_clock_offset.with_label_values(&[&id]),
        }
    }

    /// Members come and go for months; what counted one that was removed goes too.
    fn forget(local: MemberId, id: MemberId) {
        let (local, id) = (local.to_string(), id.to_string());
        let metrics = metrics();
        // An error says that there was none.
        let _ = metrics.active_peers.remove_label_values(&[&local, &id]);
        let _ = metrics.disconnected_peers.remove_label_values(&[&local, &id]);
        let _ = metrics.peer_sent_bytes.remove_label_values(&[&id]);
        let _ = metrics.peer_sent_failures.remove_label_values(&[&id]);
        let _ = metrics.peer_received_bytes.remove_label_values(&[&id]);
        let _ = metrics.peer_round_trip.remove_label_values(&[&id]);
        let _ = metrics.peer_clock_offset.remove_label_values(&[&id]);
    }
}

/// Counts a stream as open until it is dropped, also if its task is aborted.
struct OpenStreamGuard<'a>(&'a AtomicUsize);

impl Drop for OpenStreamGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// What the tasks of one peer share.
struct Contact {
    context: Arc<Context>,
    id: MemberId,
    picker: Picker,
    connections: Connections,
    active: Mutex<Option<Instant>>,
    /// When a stream, a POST or a snapshot last failed.
    failed_at: Mutex<Option<Instant>>,
    open_streams: AtomicUsize,
    /// How many streams the peer has dialed here so far.
    accepted_streams: Mutex<u64>,
    warnings: LogLimiter,
    /// A snapshot is on its way.
    sending: AtomicBool,
    counters: Counters,
}

impl Contact {
    fn new(context: Arc<Context>, id: MemberId, urls: Vec<Url>) -> Arc<Contact> {
        let counters = Counters::new(context.config.local, id);
        Arc::new(Contact {
            context,
            id,
            picker: Picker::new(urls),
            connections: Connections::default(),
            active: Mutex::default(),
            failed_at: Mutex::default(),
            open_streams: AtomicUsize::new(0),
            accepted_streams: Mutex::default(),
            warnings: LogLimiter::new(WARN_INTERVAL),
            sending: AtomicBool::new(false),
            counters,
        })
    }

    fn local(&self) -> MemberId {
        self.context.config.local
    }

    fn activate(&self) {
        let mut active = self.active.lock();
        if active.is_none() {
            tracing::info!("peer-id" = %self.id, "peer became active");
            *active = Some(SystemClock.now());
            self.counters.active.inc();
        }
    }

    fn count_open_stream(&self) -> OpenStreamGuard<'_> {
        self.open_streams.fetch_add(1, Ordering::Relaxed);
        OpenStreamGuard(&self.open_streams)
    }

    /// Marks the peer active if all streams are open a read timeout after the last failure, which
    /// means that it has sent something since. Nothing else would after a failed POST or snapshot:
    /// no POST follows while streams are open. A snapshot in flight decides by its own result.
    fn activate_if_recovered(&self) {
        let read_timeout = self.context.config.read_timeout;
        // Held throughout, so that a new failure takes effect afterwards.
        let mut failed_at = self.failed_at.lock();
        if failed_at.is_some_and(|at| SystemClock.now().duration_since(at) > read_timeout)
            && self.open_streams.load(Ordering::Relaxed) == STREAMS_PER_PEER
            && !self.sending.load(Ordering::SeqCst)
        {
            *failed_at = None;
            self.activate();
        }
    }

    fn deactivate(&self, source: &dyn fmt::Display, action: &str, reason: &dyn fmt::Display) {
        let error = format!("failed to {action} {} on {source} ({reason})", self.id);
        *self.failed_at.lock() = Some(SystemClock.now());
        if self.active.lock().take().is_some() {
            self.counters.active.dec();
            self.counters.disconnected.inc();
            let text = "peer became inactive (message send to peer failed)";
            tracing::warn!("peer-id" = %self.id, error, "{text}");
        } else {
            tracing::debug!("peer-id" = %self.id, error, "peer deactivated again");
        }
    }

    /// Whether it is time for another warning.
    fn may_warn(&self) -> bool {
        self.warnings.allow("peer", SystemClock.now()).is_some()
    }

    fn dropped(&self, kind: MessageType, queue: &str) {
        self.context.sink.unreachable(self.id);
        self.counters.sent_failures.inc();
        if self.may_warn() {
            tracing::warn!(
                "message-type" = ?kind,
                "local-member-id" = %self.local(),
                "remote-peer-id" = %self.id,
                "remote-peer-name" = queue,
                "remote-peer-active" = self.active.lock().is_some(),
                "dropped internal Raft message since sending buffer is full (overloaded network)"
            );
        }
    }
}

/// Tasks that end with their owner.
#[derive(Default)]
struct Tasks(Mutex<Vec<AbortHandle>>);

impl Tasks {
    fn add(&self, task: Option<AbortHandle>) {
        let mut tasks = self.0.lock();
        tasks.retain(|task| !task.is_finished());
        tasks.extend(task);
    }

    fn abort(&self) {
        for task in self.0.lock().drain(..) {
            task.abort();
        }
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        self.abort();
    }
}

pub(super) struct Peer {
    /// Single POSTs to it.
    remote: Remote,
    msgapp: Arc<StreamWriter>,
    message: Arc<StreamWriter>,
}

impl Peer {
    /// Starts the peer's tasks.
    pub(super) fn start(context: Arc<Context>, id: MemberId, urls: Vec<Url>) -> Peer {
        tracing::info!("remote-peer-id" = %id, "starting remote peer");
        let remote = Remote::start(context, id, urls);
        let (contact, tasks) = (&remote.contact, &remote.tasks);
        let Context { runtime, stream_runtime, .. } = &*contact.context;
        for stream in [Stream::MsgApp, Stream::Message] {
            let reader = stream_runtime.spawn(read_loop(contact.clone(), stream));
            tasks.add(Some(reader.abort_handle()));
        }
        tasks.add(Some(runtime.spawn(probe_loop(contact.clone())).abort_handle()));
        Peer {
            msgapp: StreamWriter::new(Stream::MsgApp, contact.clone()),
            message: StreamWriter::new(Stream::Message, contact.clone()),
            remote,
        }
    }

    /// Queues `message` on the path etcd would take.
    pub(super) fn send(&self, message: Message) {
        let unsent = match message.msg_type() {
            MessageType::MsgAppend => self.msgapp.push(message),
            _ => Some(message),
        };
        let unsent = unsent.and_then(|message| self.message.push(message));
        if let Some(message) = unsent {
            self.remote.send(message);
        }
    }

    pub(super) fn send_snapshot(&self, outgoing: Outgoing) {
        self.remote.send_snapshot(outgoing);
    }

    /// Hands the peer's own stream over to it: `frames` is the body of its request's answer.
    pub(super) fn attach(&self, stream: Stream, frames: mpsc::Sender<Bytes>) {
        match stream {
            Stream::MsgApp => StreamWriter::attach(&self.msgapp, frames),
            Stream::Message => StreamWriter::attach(&self.message, frames),
        }
    }

    pub(super) fn update(&self, urls: Vec<Url>) {
        *self.remote.contact.picker.0.lock() = (urls, 0);
    }

    /// The peer URLs that the cluster has registered for this member.
    pub(super) fn urls(&self) -> Vec<Url> {
        self.remote.contact.picker.0.lock().0.clone()
    }

    /// Since when the peer is reachable.
    pub(super) fn active_since(&self) -> Option<Instant> {
        *self.remote.contact.active.lock()
    }

    /// Whether both streams to the peer are attached.
    #[cfg(test)]
    pub(super) fn is_writable(&self) -> bool {
        self.is_attached_msgapp() && self.message.attached.lock().live.is_some()
    }

    /// Whether the stream for appends is attached.
    #[cfg(test)]
    pub(super) fn is_attached_msgapp(&self) -> bool {
        self.msgapp.attached.lock().live.is_some()
    }

    /// Ends all tasks and streams.
    pub(super) fn stop(&self) {
        if self.remote.contact.active.lock().take().is_some() {
            self.remote.contact.counters.active.dec();
        }
        self.remote.tasks.abort();
        self.msgapp.close();
        self.message.close();
        tracing::info!("remote-peer-id" = %self.remote.contact.id, "stopped remote peer");
    }

    /// The same, for one that does not come back.
    pub(super) fn remove(&self) {
        self.stop();
        Counters::forget(self.remote.contact.local(), self.remote.contact.id);
    }
}

/// A sender that is no peer (yet): answers go to it by single POSTs.
pub(super) struct Remote {
    contact: Arc<Contact>,
    pipeline: Queue,
    tasks: Tasks,
}

impl Remote {
    /// Starts the remote's tasks.
    pub(super) fn start(context: Arc<Context>, id: MemberId, urls: Vec<Url>) -> Remote {
        let contact = Contact::new(context, id, urls);
        let (pipeline, tasks) = start_pipeline(&contact);
        Remote { contact, pipeline, tasks: Tasks(Mutex::new(tasks)) }
    }

    /// Queues `message`.
    pub(super) fn send(&self, message: Message) {
        let kind = message.msg_type();
        if !self.pipeline.push(message) {
            self.contact.dropped(kind, "pipeline");
        }
    }

    /// Sends a snapshot, unless one is on its way.
    pub(super) fn send_snapshot(&self, outgoing: Outgoing) {
        self.tasks.add(snapshot::start(&self.contact, outgoing));
    }

    /// Sends what is queued and then ends.
    pub(super) fn finish(self) {
        // The workers end by themselves once their queue, which is dropped here, is empty.
        self.tasks.0.lock().clear();
    }
}

impl Context {
    /// Hands a message to raft, at once, if it is for this member and from no removed one. Only
    /// with a snapshot comes a database.
    pub(super) fn accept(&self, message: Message, with_database: bool) -> Stepping {
        let refused = if self.sink.is_removed(MemberId(message.from)) {
            StepError::Removed
        } else if message.to != self.config.local.0 {
            StepError::Mismatch
        } else if message.msg_type() == MessageType::MsgSnapshot && !with_database {
            StepError::Failed("a snapshot without its database".to_owned())
        } else {
            if let Some(traffic) = self.traffic.get().filter(|_| !with_database) {
                traffic.received(&message);
            }
            return self.sink.step(message);
        };
        Box::pin(std::future::ready(Err(refused)))
    }
}

/// Explains a 412 and warns about it, now and then.
fn precondition(contact: &Contact, body: &[u8], theirs: &str) -> String {
    let text = String::from_utf8_lossy(body);
    let text = text.trim_end_matches('\n');
    let reason = match text {
        wire::INCOMPATIBLE_VERSION => "server version incompatibility",
        wire::CLUSTER_ID_MISMATCH => "cluster ID mismatch",
        other => return format!("unhandled error {other:?} when precondition failed"),
    };
    if contact.may_warn() {
        tracing::warn!(
            "local-member-id" = %contact.local(),
            "local-member-cluster-id" = %contact.context.config.cluster,
            "remote-peer-id" = %contact.id,
            "remote-peer-cluster-id" = theirs,
            error = text,
            "request sent was ignored by remote peer due to {reason}"
        );
    }
    text.to_owned()
}
