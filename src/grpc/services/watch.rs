//! The Watch service: passes a client's requests to WatchHub, and turns its messages into
//! responses.

use super::{RpcResult, RpcStream, next_request};
use crate::actors::handle::ShutdownGuard;
use crate::actors::handle::auth::Credentials;
use crate::actors::handle::watch::{EVERY_WATCHER, Notice, Watching};
use crate::grpc::activity::current_call;
use crate::grpc::context::GrpcContext;
use crate::grpc::middleware::{self, bodies::Interrupt, credentials};
use crate::grpc::status;
use crate::grpc::streaming::watch_body;
use bytes::Bytes;
use futures_util::future::{BoxFuture, Fuse};
use futures_util::{FutureExt as _, stream};
use prost::Message as _;
use rpc::watch_create_request::FilterType;
use rpc::watch_request::RequestUnion;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::error::Error;
use rusd_base::limits::{WATCH_PASS_BYTES_MAX, WATCH_REQUESTS_MAX, WATCH_RESPONSE_BYTES_MAX};
use rusd_base::{release, threads};
use rusd_mvcc::watch::{Delivery, Event, Item, Spec};
use rusd_obs::metrics::metrics;
use rusd_pb::etcdserverpb::{self as rpc, WatchCreateRequest};
use rusd_pb::wire::{MEMBER_STATE, NO_EAGER_PROGRESS};
use rusd_state::auth::{Access, AuthState, Caller};
use rusd_stats::Client;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Interval, MissedTickBehavior};
use tonic::{Request, Status, Streaming};

/// The smallest key, which an empty one stands for.
const FIRST_KEY: &[u8] = b"\0";
/// The id in a response that is for no watcher.
const NO_WATCHER: i64 = -1;
/// Previous rows looked up in one response without leaving the thread that serves the stream.
const PREV_ROWS_INLINE_MAX: usize = 8;
/// Bytes of the tag of `WatchResponse.events`.
const EVENT_TAG_BYTES: usize = 1;
/// Longest wait for WatchHub's last progress notifications before a stream ends.
const LAST_PROGRESS_TIMEOUT: Duration = Duration::from_secs(1);

/// Watch over WatchHub.
pub struct Service(pub Arc<GrpcContext>);

#[tonic::async_trait]
impl rpc::watch_server::Watch for Service {
    type WatchStream = RpcStream<rpc::WatchResponse>;

    async fn watch(&self, request: Request<Requests>) -> RpcResult<Self::WatchStream> {
        let respond = watch_body::responder(&request);
        let watch = ServerWatchStream::new(self.0.clone(), request);
        let responses = stream::try_unfold(watch, async |mut watch| {
            let response = watch.next().await?;
            Ok(Some((response, watch)))
        });
        Ok(respond(Box::pin(responses)))
    }
}

type Requests = Streaming<rpc::WatchRequest>;

/// A watcher's owner, and the options for its responses.
struct Watcher {
    /// `None` if it was created while authentication was disabled.
    owner: Option<Arc<str>>,
    /// The count of changes to users and roles when its permission was checked.
    permitted_at: u64,
    /// Key and range end. A copy: a slice of the request would keep the request's buffer.
    keys: Box<[u8]>,
    key_bytes: u32,
    prev_kv: bool,
    fragment: bool,
    /// `Some` with `progress_notify`; true unless it has had events since the last progress tick.
    is_progress_due: Option<bool>,
    /// The revision from which the client would resume on another stream. 0 for a watcher from
    /// "now" that has had no response since its creation.
    resume_revision: i64,
    /// The revision in its "created" response.
    created_revision: i64,
}

impl Watcher {
    fn permit(&self, state: &AuthState, caller: &Caller<'_>) -> Result<(), Error> {
        let (key, range_end) = self.keys.split_at(self.key_bytes as usize);
        state.permit(caller, Access::Read, key, range_end)
    }
}

/// The state of one Watch call.
struct ServerWatchStream {
    context: Arc<GrpcContext>,
    hub: Watching,
    /// `None` once the client has closed its side; its watchers go on.
    requests: Option<Requests>,
    /// Requests to which WatchHub has not responded yet.
    in_flight: usize,
    /// Create requests that await their response: the watcher, or the reason for its rejection.
    /// A rejection waits for the requests before it, since clients match responses by their order.
    creating: VecDeque<Result<Watcher, String>>,
    /// Boxed, since ids that count up leave half of each node empty.
    watchers: BTreeMap<i64, Box<Watcher>>,
    /// Events from WatchHub that are not in a response yet.
    items: VecDeque<Item>,
    /// Responses that are ready to be sent.
    ready: VecDeque<rpc::WatchResponse>,
    progress_ticks: Interval,
    declines_eager_progress: bool,
    credentials: Credentials,
    /// Counts changes to users and roles.
    auth_changes: Option<watch::Receiver<u64>>,
    /// Watchers that lost their permission. The client knows of their cancellation already.
    denied: BTreeSet<i64>,
    /// The client as WatchHub knows it.
    client: Client,
    /// Yields the status with which the member ends the stream.
    interrupt: Interrupt,
    /// That status, while WatchHub's last responses are passed on.
    draining: Option<Status>,
    /// Completes when the process begins to shut down.
    stopping: Fuse<BoxFuture<'static, ShutdownGuard>>,
    /// Keeps the process up while the last progress notifications are on their way.
    shutdown_guard: Option<ShutdownGuard>,
    /// Ends the stream once `ready` is sent.
    end: Option<Status>,
}

impl ServerWatchStream {
    fn new(context: Arc<GrpcContext>, request: Request<Requests>) -> Self {
        let hub = context.node.watch();
        let period = jittered(context.options.watch_progress_interval, hub.number());
        let mut progress_ticks = tokio::time::interval(period);
        progress_ticks.reset();
        progress_ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let node = context.node.clone();
        let stopping = async move { node.state().lifecycle.stopping().await };
        let (key, value) = NO_EAGER_PROGRESS;
        Self {
            declines_eager_progress: request.metadata().get(key).is_some_and(|it| it == value),
            interrupt: middleware::watch_interrupt(&context, request.metadata().as_ref()),
            draining: None,
            shutdown_guard: None,
            stopping: stopping.boxed().fuse(),
            credentials: credentials::of(&request),
            auth_changes: context.node.auth().map(|auth| auth.changes()),
            denied: BTreeSet::new(),
            client: Client::default(),
            end: None,
            context,
            hub,
            requests: Some(request.into_inner()),
            in_flight: 0,
            creating: VecDeque::new(),
            watchers: BTreeMap::new(),
            items: VecDeque::new(),
            ready: VecDeque::new(),
            progress_ticks,
        }
    }

    /// The next response; an error ends the stream.
    async fn next(&mut self) -> Result<rpc::WatchResponse, Status> {
        loop {
            if let Some(changes) = self.auth_changes.as_mut().filter(|_| self.end.is_none())
                && changes.has_changed().unwrap_or(false)
            {
                changes.mark_unchanged();
                self.recheck_permissions().await;
            }
            if let Some(response) = self.ready.pop_front() {
                return Ok(response);
            }
            if let Some(status) = self.end.take() {
                return Err(status);
            }
            if let Some(item) = self.items.pop_front() {
                self.queue_events(item).await?;
                continue;
            }
            if self.draining.is_some() {
                self.drain().await;
                continue;
            }
            let has_capacity = self.in_flight.max(self.creating.len()) < WATCH_REQUESTS_MAX;
            tokio::select! {
                message = self.hub.next() => self.handle_message(message.ok_or(Error::Stopped)?),
                Some(request) = receive(&mut self.requests), if has_capacity => match request? {
                    Some(request) => self.handle_request(request).await,
                    None => self.requests = None,
                },
                Some(()) = changed(&mut self.auth_changes) => {}
                _ = self.progress_ticks.tick() => self.request_progress(),
                status = &mut self.interrupt => self.begin_draining(status),
                guard = &mut self.stopping => {
                    let count = self.advance_watchers(self.context.reads.reader.compact_revision());
                    self.shutdown_guard = (count > 0).then_some(guard);
                }
            }
        }
    }

    /// Prepares the end of the stream, so that every synced watcher can resume at another member.
    fn begin_draining(&mut self, status: Status) {
        let reader = &self.context.reads.reader;
        // A member that has fallen behind does not know how far the others have compacted. Where
        // etcd ends the stream too, only a watcher that is sure to need it gets an extra response.
        self.advance_watchers(match status.metadata().contains_key(MEMBER_STATE) {
            true => reader.revision() + 1,
            false => reader.compact_revision(),
        });
        // WatchHub responds in order, so its response to this comes after those notifications.
        self.hub.progress();
        self.in_flight += 1;
        self.draining = Some(status);
    }

    /// Handles WatchHub's next message, and ends the stream after the last that is due.
    async fn drain(&mut self) {
        match tokio::time::timeout(LAST_PROGRESS_TIMEOUT, self.hub.next()).await {
            Ok(Some(message)) => self.handle_message(message),
            _ => self.in_flight = 0,
        }
        self.end = self.draining.take_if(|_| self.in_flight == 0);
    }

    /// Requests a progress notification for each watcher that would resume below `revision`.
    /// WatchHub sends it after the watcher's events, and only if it is synced. Returns their count.
    fn advance_watchers(&self, revision: i64) -> usize {
        // A store that differs from the others' may have missed events.
        if self.context.node.state().store.has_diverged() {
            return 0;
        }
        let behind = self.watchers.iter().filter(|(_, watcher)| match watcher.resume_revision {
            0 => watcher.created_revision < revision,
            resume_revision => resume_revision < revision,
        });
        behind.inspect(|(id, _)| self.hub.progress_of(**id)).count()
    }

    async fn handle_request(&mut self, request: rpc::WatchRequest) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => {
                let watcher = self.create_watcher(&create).await;
                self.creating.push_back(watcher);
                return self.queue_rejections();
            }
            Some(RequestUnion::CancelRequest(cancel)) => self.hub.cancel(cancel.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => self.hub.progress(),
            // As in etcd, an unknown request gets no response.
            None => return,
        }
        self.in_flight += 1;
    }

    /// Checks a create request, with the caller's token as it is now, and sends it to WatchHub.
    async fn create_watcher(&mut self, create: &WatchCreateRequest) -> Result<Watcher, String> {
        // Older releases go on from the oldest revision that there is.
        if create.start_revision < 0 && release::since(24) {
            return Err(Error::Compacted.text().to_owned());
        }
        let key = if create.key.is_empty() { FIRST_KEY } else { &create.key };
        let mut watcher = Watcher {
            owner: None,
            permitted_at: self.auth_changes.as_ref().map_or(0, |changes| *changes.borrow()),
            keys: [key, &create.range_end].concat().into(),
            key_bytes: key.len() as u32,
            prev_kv: create.prev_kv,
            fragment: create.fragment,
            is_progress_due: create.progress_notify.then_some(true),
            resume_revision: create.start_revision.max(0),
            created_revision: 0,
        };
        let identity = self.context.authorize(&self.credentials, |auth, caller| {
            watcher.permit(&auth.view.state(), caller)
        });
        let identity = identity.await;
        current_call::record(|record| {
            let denial = identity.as_ref().err().copied();
            record.watcher_requested(&create.key, &create.range_end, denial);
            let client = record.client();
            if client != self.client {
                self.hub.set_client(client.clone());
                self.client = client;
            }
        });
        watcher.owner = identity.map_err(status::watch_denial)?.map(|identity| identity.name);

        let [no_put, no_delete] = [FilterType::Noput, FilterType::Nodelete]
            .map(|filter| create.filters.contains(&(filter as i32)));
        let spec = Spec::new(&create.key, &create.range_end, no_put, no_delete);
        if create.progress_notify && !self.declines_eager_progress {
            self.hub.create_eager(create.watch_id, create.start_revision, spec);
        } else {
            self.hub.create(create.watch_id, create.start_revision, spec);
        }
        self.in_flight += 1;
        Ok(watcher)
    }

    fn handle_message(&mut self, message: Notice) {
        match message {
            Notice::Created { id, revision } => {
                self.in_flight -= 1;
                let Some(Ok(mut watcher)) = self.creating.pop_front() else {
                    unreachable!("WatchHub responds in order");
                };
                match id {
                    Ok(id) => {
                        // Users or roles may have changed since the request.
                        if let Some(changes) = &mut self.auth_changes
                            && *changes.borrow() != watcher.permitted_at
                        {
                            changes.mark_changed();
                        }
                        watcher.created_revision = revision;
                        self.watchers.insert(id, Box::new(watcher));
                        self.queue(revision, id).created = true;
                    }
                    Err(error) => self.queue_rejection(revision, status::watch_refusal(error)),
                }
                self.queue_rejections();
            }
            Notice::Canceled { id, .. } if self.denied.remove(&id) => self.in_flight -= 1,
            Notice::Canceled { id, revision } => {
                self.in_flight -= 1;
                self.queue_canceled(revision, id);
            }
            Notice::Done => self.in_flight -= 1,
            Notice::Compacted { id, .. } if self.denied.remove(&id) => {}
            Notice::Compacted { id, compact_revision } => {
                // etcd leaves the header's revision at 0 here.
                self.queue_canceled(0, id).compact_revision = compact_revision;
            }
            Notice::Progress { id, .. } if self.denied.contains(&id) => {}
            Notice::Progress { id, revision } => {
                self.queue(revision, if id == EVERY_WATCHER { NO_WATCHER } else { id });
            }
            Notice::Events(Delivery { items }) => self.items = items.into(),
        }
    }

    /// Queues an empty response, which is a progress notification unless the caller changes it.
    fn queue(&mut self, revision: i64, watch_id: i64) -> &mut rpc::WatchResponse {
        let header = Some(self.context.header_at(revision));
        self.ready.push_back(rpc::WatchResponse { header, watch_id, ..Default::default() });
        self.ready.back_mut().expect("it was just queued")
    }

    /// Removes a watcher, and queues its last response.
    fn queue_canceled(&mut self, revision: i64, id: i64) -> &mut rpc::WatchResponse {
        self.watchers.remove(&id);
        let response = self.queue(revision, id);
        response.canceled = true;
        response
    }

    fn queue_rejection(&mut self, revision: i64, reason: impl Into<String>) {
        let response = self.queue(revision, NO_WATCHER);
        (response.created, response.canceled, response.cancel_reason) = (true, true, reason.into());
    }

    /// Queues the rejections that no earlier create request holds back.
    fn queue_rejections(&mut self) {
        while let Some(Err(_)) = self.creating.front()
            && let Some(Err(reason)) = self.creating.pop_front()
        {
            self.queue_rejection(self.context.reads.reader.revision(), reason);
        }
    }

    /// Cancels the watchers whose owner may no longer read their keys. If such a watcher dates from
    /// before authentication was enabled, the whole stream ends instead: its client had no way to
    /// get a token, and logs in when it opens the next one.
    ///
    /// DEVIATION: in etcd they go on.
    async fn recheck_permissions(&mut self) {
        let Some(auth) = self.context.enabled_auth() else { return };
        let (mut denied, mut needs_login) = (Vec::new(), false);
        for (&id, watcher) in &mut self.watchers {
            let predates_auth = watcher.owner.is_none();
            if predates_auth {
                let identity = current_call::identify(&auth, &self.credentials).await;
                watcher.owner = identity.ok().flatten().map(|identity| identity.name);
            }
            let state = auth.view.state();
            let owner = watcher.owner.as_ref();
            let caller = owner.map(|name| Caller { name, revision: state.revision() });
            let result = watcher.permit(&state, &caller.unwrap_or_default());
            if let Err(error) = result {
                let (key, range_end) = watcher.keys.split_at(watcher.key_bytes as usize);
                current_call::record(|record| record.audit_watcher(key, range_end, Some(error)));
            }
            match result {
                Ok(()) => {}
                Err(_) if predates_auth => needs_login = true,
                Err(error) => denied.push((id, status::watch_denial(error))),
            }
        }
        for (id, reason) in denied {
            self.ready.retain(|ready| ready.watch_id != id || ready.created);
            self.queue_canceled(self.context.reads.reader.revision(), id).cancel_reason = reason;
            self.denied.insert(id);
            self.hub.cancel(id);
            self.in_flight += 1;
        }
        if needs_login {
            let _ = tokio::time::timeout(LAST_PROGRESS_TIMEOUT, self.queue_last_progress()).await;
            self.end = Some(status::watch_needs_login());
        }
    }

    /// Drops the events that are not in a response yet, before the stream ends. Queues a progress
    /// notification for each watcher that could not resume exactly without one: its revision is
    /// compacted, or is that of its "created" response, whose events clientv3 would request.
    async fn queue_last_progress(&mut self) {
        let oldest = self.context.reads.reader.compact_revision().max(1);
        let stale = self.watchers.iter().filter(|(_, watcher)| watcher.resume_revision < oldest);
        let mut stale: BTreeSet<i64> = stale.map(|(id, _)| *id).collect();
        stale.iter().for_each(|id| self.hub.progress_of(*id));
        // WatchHub responds in order, so its response to this comes after those notifications.
        self.hub.progress();
        self.in_flight += 1;
        loop {
            for item in std::mem::take(&mut self.items) {
                if let Some(first) = item.events.first().filter(|_| stale.remove(&item.id)) {
                    self.queue(first.mod_revision - 1, item.id);
                }
            }
            if self.in_flight == 0 {
                return;
            }
            match self.hub.next().await {
                Some(Notice::Events(Delivery { items })) => self.items = items.into(),
                Some(Notice::Progress { id, revision }) if stale.remove(&id) => {
                    self.queue(revision, id);
                }
                Some(Notice::Progress { .. } | Notice::Compacted { .. }) => {}
                Some(Notice::Canceled { id, .. }) => {
                    stale.remove(&id);
                    self.in_flight -= 1;
                }
                Some(Notice::Created { .. } | Notice::Done) => self.in_flight -= 1,
                None => return,
            }
        }
    }

    /// Queues a response with the events of `item`. Those that do not fit go back to `items`.
    async fn queue_events(&mut self, item: Item) -> Result<(), Status> {
        let begun = release::minor().times_requests.then(|| SystemClock.now());
        let (watch_id, mut header) = (item.id, self.context.header_at(item.revision));
        let Some(watcher) = self.watchers.get_mut(&watch_id) else { return Ok(()) };
        // The events themselves show the watcher's progress.
        watcher.is_progress_due = watcher.is_progress_due.and(Some(false));
        // Fragments keep the messages small, so only memory needs a bound.
        let bytes_max =
            if watcher.fragment { WATCH_PASS_BYTES_MAX } else { WATCH_RESPONSE_BYTES_MAX };
        let (events, mut item) = if !watcher.prev_kv {
            (leading_revisions(&item.events, bytes_max, Event::encoded), item)
        } else if item.events.len() <= PREV_ROWS_INLINE_MAX {
            (with_prev(&self.context, &item.events, bytes_max), item)
        } else {
            let context = self.context.clone();
            let lookup = move || (with_prev(&context, &item.events, bytes_max), item);
            threads::blocking(lookup).await.map_err(|error| Status::internal(error.to_string()))?
        };
        let count = events.len();
        if let Some(last) = item.events[..count].last() {
            watcher.resume_revision = last.mod_revision + 1;
        }
        if count < item.events.len() {
            // A client may resume after the header's revision, so it must not cover the rest.
            header.revision = item.events[count - 1].mod_revision;
            item.events.drain(..count);
            self.items.push_front(item);
        }
        let header = Some(header);
        let response = rpc::WatchResponse { header, watch_id, events, ..Default::default() };
        if watcher.fragment {
            self.ready.extend(fragments(response, self.context.message_bytes_max()));
        } else {
            self.ready.push_back(response);
        }
        if let Some(seconds) = begun.map(|begun| begun.elapsed().as_secs_f64()) {
            metrics().watch_send.observe(seconds);
            metrics().watch_send_event.observe(seconds / count.max(1) as f64);
        }
        Ok(())
    }

    /// Requests a progress notification for each watcher that wants them, unless it has had events
    /// since the last tick (etcd v3.5.17 `v3rpc/watch.go` sendLoop).
    fn request_progress(&mut self) {
        for (&id, watcher) in &mut self.watchers {
            if watcher.is_progress_due.as_mut().is_some_and(|due| std::mem::replace(due, true)) {
                self.hub.progress_of(id);
            }
        }
    }
}

/// Waits until users or roles have changed, and leaves the change marked. `None` if they never do.
async fn changed(changes: &mut Option<watch::Receiver<u64>>) -> Option<()> {
    let changes = changes.as_mut()?;
    changes.changed().await.ok().map(|()| changes.mark_changed())
}

/// The client's next request; `None` if it had closed its side before.
async fn receive(
    requests: &mut Option<Requests>,
) -> Option<Result<Option<rpc::WatchRequest>, Status>> {
    Some(next_request(requests.as_mut()?, "watch").await)
}

/// [`leading_revisions`] with previous values.
fn with_prev(context: &GrpcContext, events: &[Arc<Event>], bytes_max: usize) -> Vec<Bytes> {
    let row_at = |key: &Bytes, revision| context.reads.reader.previous_row(key, revision);
    leading_revisions(events, bytes_max, |event| event.with_prev(row_at))
}

/// Encodes the events of as many whole revisions as fit into `bytes_max`, and at least one.
fn leading_revisions(
    events: &[Arc<Event>],
    bytes_max: usize,
    encode: impl Fn(&Event) -> &Bytes,
) -> Vec<Bytes> {
    let (mut encoded, mut bytes) = (Vec::with_capacity(events.len()), 0);
    for revision in events.chunk_by(|a, b| a.mod_revision == b.mod_revision) {
        let before = encoded.len();
        encoded.extend(revision.iter().map(|event| encode(event).clone()));
        bytes += encoded[before..].iter().map(Bytes::len).sum::<usize>();
        if bytes > bytes_max && before > 0 {
            encoded.truncate(before);
            break;
        }
    }
    encoded
}

/// Up to a tenth more, so that streams opened together are not due together.
fn jittered(interval: Duration, stream: u64) -> Duration {
    let mixed = stream.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
    interval + interval / 10 * (mixed >> 16) as u32 / 65_536
}

/// Splits a response so that none of several events reaches `bytes_max` (etcd v3.5.17
/// `v3rpc/watch.go` sendFragments). All but the last have `fragment` set.
fn fragments(mut whole: rpc::WatchResponse, bytes_max: usize) -> Vec<rpc::WatchResponse> {
    if whole.events.len() < 2 || whole.encoded_len() < bytes_max {
        return vec![whole];
    }
    let events = std::mem::take(&mut whole.events);
    let head = rpc::WatchResponse { fragment: true, ..whole };
    let mut parts = Vec::new();
    let mut part = head.clone();
    let mut bytes = head.encoded_len();
    for event in events {
        let cost = EVENT_TAG_BYTES + prost::length_delimiter_len(event.len()) + event.len();
        if !part.events.is_empty() && bytes + cost >= bytes_max {
            parts.push(std::mem::replace(&mut part, head.clone()));
            bytes = head.encoded_len();
        }
        bytes += cost;
        part.events.push(event);
    }
    part.fragment = false;
    parts.push(part);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fragments_stay_below_the_limit_and_keep_order() {
        let sizes = [10usize, 50, 200, 3, 3, 90, 10];
        let events: Vec<Bytes> =
            sizes.iter().enumerate().map(|(at, &n)| Bytes::from(vec![at as u8; n])).collect();
        let whole =
            rpc::WatchResponse { watch_id: 7, events: events.clone(), ..Default::default() };
        for max in [0, 20, 64, 100, 250] {
            let parts = fragments(whole.clone(), max);
            let joined: Vec<Bytes> = parts.iter().flat_map(|part| part.events.clone()).collect();
            assert_eq!(joined, events, "limit {max}");
            let last = parts.len() - 1;
            for (at, part) in parts.iter().enumerate() {
                assert!(!part.events.is_empty());
                assert_eq!((part.watch_id, part.fragment), (7, at != last));
                assert!(part.encoded_len() < max || part.events.len() == 1, "limit {max}");
            }
        }
        assert_eq!(fragments(whole.clone(), 1000), std::slice::from_ref(&whole));
        let exact = whole.encoded_len();
        assert_eq!(fragments(whole.clone(), exact + 1).len(), 1);
        assert_eq!(fragments(whole, exact).len(), 2);
    }

    #[test]
    fn jitter_is_at_most_a_tenth() {
        let interval = Duration::from_secs(600);
        for stream in 0..1000 {
            let period = jittered(interval, stream);
            assert!(period >= interval && period <= interval + interval / 10, "{period:?}");
        }
        assert_ne!(jittered(interval, 1), jittered(interval, 2));
    }
}
