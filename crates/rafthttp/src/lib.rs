//! etcd's peer protocol. Raft messages travel in long-lived HTTP/1.1 responses, which each side
//! dials for itself, and in single POSTs when there is no stream. Snapshots, hash comparisons and
//! calls forwarded to the leader have requests of their own.
//!
//! It hands what it receives to a sink, and never steps Raft or applies an entry itself.

mod client;
pub mod codec;
pub mod disk_notice;
mod hashkv;
mod leader;
pub mod log_sample;
mod peer;
mod pool;
mod queue;
mod receive;
pub mod seed_probe;
mod server;
mod snapshot_stream;
pub mod stores;
#[cfg(test)]
mod tests;
mod traffic;
mod wire;

use std::collections::HashMap;
use std::fmt;
use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use http::{HeaderMap, HeaderValue};
use parking_lot::RwLock;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

pub use client::{get_downgrade_enabled, get_members, get_version};
pub use hashkv::{HashError, get_hash_kv};
pub use pool::{Pool, Priority};
pub use traffic::{Followed, Rate, Traffic};

use peer::{Peer, Remote};
use rusd_base::ids::{ClusterId, MemberId};
use rusd_base::url::Url;
use rusd_cluster::members::{Member, PeerChange};
use rusd_cluster::v2;
use rusd_pb::raftpb::Message;
use rusd_storage::image::Image;
use rusd_transport::tls::Connector;

/// Pause between two dials of one stream (etcd: DialRetryFrequency).
const DIAL_RETRY: Duration = Duration::from_millis(100);
/// Time for a TLS handshake with a peer, on top of the dial timeout (etcd v3.5.17
/// `transport/transport.go` TLSHandshakeTimeout). A peer that is short of CPU accepts connections
/// at once and shakes hands late; each handshake that is given up adds to its load.
const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause between two probes of a peer (etcd: proberInterval).
const PROBE_INTERVAL: Duration = Duration::from_secs(4);
/// Messages queued for one stream (etcd: streamBufSize).
const STREAM_QUEUE_MAX: usize = 4096;
/// Messages queued for single POSTs to one member (etcd: pipelineBufSize).
const PIPELINE_QUEUE_MAX: usize = 64;
/// POSTs to one member in flight (etcd: connPerPipeline).
const PIPELINE_CONNECTIONS: usize = 4;
/// Bytes of one queue: etcd counts messages only, and 4096 full appends would be 4 GiB.
const QUEUE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Messages of one stream that raft may not have taken yet; with more the stream is not read.
const STEPS_PENDING_MAX: usize = 64;
/// Bytes of such messages.
const STEPS_PENDING_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Bytes after which a batch is handed to the connection.
const FLUSH_BYTES: usize = 256 * 1024;
/// Senders that are not members and may still be answered; their number comes from the network.
const REMOTES_MAX: usize = 64;
/// Time for a POST to be answered beyond the election timeout: a snapshot takes long to apply.
const PIPELINE_TIMEOUT: Duration = Duration::from_secs(30);

/// What a transport has to know of its member.
pub struct Config {
    pub local: MemberId,
    /// Its cluster: peers of another one are refused.
    pub cluster: ClusterId,
    /// Where the databases go that come with snapshots: `member/snap`.
    pub snap_dir: PathBuf,
    /// Advertised peer URLs, told to peers that do not know the member yet.
    pub local_urls: Vec<String>,
    /// How connections to peers are opened.
    pub connector: Connector,
    /// Bound of one connection attempt, without its TLS handshake.
    pub dial_timeout: Duration,
    /// The member's election timeout.
    pub election_timeout: Duration,
    /// `--raft-read-timeout`: without a byte for this long a stream is taken for dead; a third of
    /// it is the pause after which an idle stream gets a heartbeat (etcd v3.5.17
    /// `rafthttp/stream.go`). All members should have the same.
    pub read_timeout: Duration,
    /// `--raft-write-timeout`: a write that cannot finish for this long ends its stream.
    pub write_timeout: Duration,
}

impl Config {
    /// The connector for streams, single messages, probes and snapshots.
    fn request_connector(&self) -> Connector {
        client::handshake_within(&self.connector, TLS_HANDSHAKE_TIMEOUT)
    }
}

/// Why a message was not taken.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StepError {
    /// Its sender was removed from the cluster.
    #[error("cannot process message from removed member")]
    Removed,
    /// It is for another member.
    #[error("cannot process message to mismatch member")]
    Mismatch,
    /// The member is stopping.
    #[error("raft: stopped")]
    Stopped,
    /// Anything else.
    #[error("{0}")]
    Failed(String),
}

/// What [`RaftSink::step`] returns.
pub type Stepping = Pin<Box<dyn Future<Output = Result<(), StepError>> + Send>>;

/// The member's raft, as the transport needs it. Calls other than `step` must not block.
pub trait RaftSink: Send + Sync + 'static {
    /// Hands the message over at once, before the future is polled, and resolves when the actor has
    /// taken it. [`StepError::Stopped`] and [`StepError::Failed`] close the stream it came from.
    fn step(&self, message: Message) -> Stepping;
    /// A message to `id` was lost.
    fn unreachable(&self, id: MemberId);

    /// The peer's port refuses connections, and its last stream was neither reset nor silent: its
    /// process has ended. Repeated with each dial.
    fn refused(&self, id: MemberId);
    /// Whether `id` was a member and is none any more.
    fn is_removed(&self, id: MemberId) -> bool;
    fn is_known(&self, id: MemberId) -> bool;
    /// A snapshot to `id` was delivered, or not; told once for each.
    fn snapshot_status(&self, id: MemberId, delivered: bool);
    /// `peer` says that the local member was removed from the cluster.
    fn removed_by_peer(&self, _peer: MemberId) {}
    /// A snapshot of at least `bytes` was refused, since it does not fit on the disk.
    fn snapshot_too_large(&self, _bytes: u64) {}
}

/// The state as of one moment, for a member that is behind.
pub struct Outgoing {
    /// Raft's message, with everything but the tree.
    pub message: Message,
    /// etcd's old store, which belongs into it.
    pub tree: v2::Image,
    /// What follows the message.
    pub database: Box<dyn Image>,
}

/// The member's end of all peer connections. Clones share it; [`Transport::stop`] ends it.
#[derive(Clone)]
pub struct Transport {
    inner: Arc<Inner>,
}

struct Inner {
    context: Arc<Context>,
    state: RwLock<Roster>,
    /// A copy of `state.peers`, so that sending to a member takes no lock on the roster.
    routes: ArcSwap<HashMap<MemberId, Arc<Peer>>>,
}

/// What every task of the transport shares.
struct Context {
    config: Config,
    sink: Arc<dyn RaftSink>,
    runtime: Handle,
    /// Reads and writes the peers' streams, and does nothing that blocks.
    stream_runtime: Handle,
    /// For each snapshot that is being received.
    receiving: Semaphore,
    /// There if anyone wants to know.
    traffic: OnceLock<Traffic>,
}

#[derive(Default)]
struct Roster {
    peers: HashMap<MemberId, Arc<Peer>>,
    remotes: HashMap<MemberId, Remote>,
    stopped: bool,
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transport").field("peers", &self.peers()).finish_non_exhaustive()
    }
}

impl Transport {
    /// A transport without peers, whose tasks run on the current runtime.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn new(config: Config, sink: Arc<dyn RaftSink>) -> Transport {
        Transport::on(Handle::current(), config, sink)
    }

    /// As [`Transport::new`], on a given runtime.
    pub fn on(runtime: Handle, config: Config, sink: Arc<dyn RaftSink>) -> Transport {
        Transport::with_streams_on(runtime.clone(), runtime, config, sink)
    }

    /// As [`Transport::on`], but messages are read and written on `stream_runtime`. If that is
    /// Raft's thread, a message costs no thread switch. Handshakes, snapshots and all other
    /// requests stay on `runtime`.
    pub fn with_streams_on(
        stream_runtime: Handle,
        runtime: Handle,
        config: Config,
        sink: Arc<dyn RaftSink>,
    ) -> Transport {
        let (receiving, traffic) = (Semaphore::new(receive::RECEIVING_MAX), OnceLock::new());
        let context =
            Arc::new(Context { config, sink, runtime, stream_runtime, receiving, traffic });
        Transport {
            inner: Arc::new(Inner {
                context,
                state: RwLock::default(),
                routes: ArcSwap::default(),
            }),
        }
    }

    /// Counts from now on what members tell each other.
    pub fn count(&self) {
        self.inner.context.traffic.get_or_init(Traffic::default);
    }

    /// The counts, once [`Transport::count`] was called.
    pub fn traffic(&self) -> Option<&Traffic> {
        self.inner.context.traffic.get()
    }

    /// Follows a change of the members.
    pub fn change(&self, change: PeerChange) {
        match change {
            PeerChange::Add(member) => {
                self.add_peer(MemberId(member.id), parsed(&member.peer_urls).collect());
            }
            PeerChange::Update(member) => {
                self.update_peer(MemberId(member.id), parsed(&member.peer_urls).collect());
            }
            PeerChange::Remove(id) => self.remove_peer(id),
            PeerChange::Promote(_) | PeerChange::None => {}
        }
    }

    /// These are the members now, whoever they were.
    pub fn replace(&self, members: Vec<Member>) {
        let is_member = |id: &MemberId| members.iter().any(|member| member.id == id.0);
        for id in self.peers().iter().filter(|id| !is_member(id)) {
            self.remove_peer(*id);
        }
        for member in members {
            self.change(PeerChange::Update(member.clone()));
            self.change(PeerChange::Add(member));
        }
    }

    /// Starts to dial `id` and accepts its streams. Nothing if it is there or has no URL.
    pub fn add_peer(&self, id: MemberId, urls: Vec<Url>) {
        let mut state = self.inner.state.write();
        if state.stopped || state.peers.contains_key(&id) || id == self.inner.context.config.local {
            return;
        }
        if urls.is_empty() {
            tracing::warn!("remote-peer-id" = %id, "ignored remote peer without URLs");
            return;
        }
        if let Some(remote) = state.remotes.remove(&id) {
            // A leader that misses an answer takes this member for one that is behind.
            remote.finish();
        }
        let shown: Vec<_> = urls.iter().map(ToString::to_string).collect();
        let peer = Peer::start(Arc::clone(&self.inner.context), id, urls);
        state.peers.insert(id, Arc::new(peer));
        self.inner.routes.store(Arc::new(state.peers.clone()));
        tracing::info!(
            "local-member-id" = %self.inner.context.config.local,
            "remote-peer-id" = %id,
            "remote-peer-urls" = ?shown,
            "added remote peer"
        );
    }

    /// Closes the streams of `id` and forgets it.
    pub fn remove_peer(&self, id: MemberId) {
        let removed = {
            let mut state = self.inner.state.write();
            let removed = state.peers.remove(&id);
            self.inner.routes.store(Arc::new(state.peers.clone()));
            removed
        };
        if let Some(peer) = removed {
            peer.remove();
            self.traffic().inspect(|traffic| traffic.forget(id));
            tracing::info!(
                "local-member-id" = %self.inner.context.config.local,
                "removed-remote-peer-id" = %id,
                "removed remote peer"
            );
        }
    }

    /// Dials `id` at other URLs from the next connection on.
    pub fn update_peer(&self, id: MemberId, urls: Vec<Url>) {
        let Some(peer) = self.peer(id) else { return };
        if urls.is_empty() {
            return;
        }
        let shown: Vec<_> = urls.iter().map(ToString::to_string).collect();
        peer.update(urls);
        tracing::info!(
            "local-member-id" = %self.inner.context.config.local,
            "updated-remote-peer-id" = %id,
            "updated-remote-peer-urls" = ?shown,
            "updated remote peer"
        );
    }

    /// Queues each message for its receiver and never blocks. A full queue drops the message and
    /// tells the sink that the peer is unreachable.
    pub fn send(&self, messages: Vec<Message>) {
        let routes = self.inner.routes.load();
        let traffic = self.inner.context.traffic.get();
        for message in messages {
            if let Some(traffic) = traffic {
                traffic.sent(&message);
            }
            let to = MemberId(message.to);
            if let Some(peer) = routes.get(&to) {
                peer.send(message);
            } else if let Some(remote) = self.inner.state.read().remotes.get(&to) {
                remote.send(message);
            } else if message.to != 0 {
                tracing::debug!(
                    "type" = ?message.msg_type(),
                    "unknown-target-peer-id" = %to,
                    "ignored message send request; unknown remote peer target"
                );
            }
        }
    }

    /// Sends a snapshot, unless one is on its way. The sink is told what became of it.
    pub fn send_snapshot(&self, outgoing: Outgoing) {
        let to = MemberId(outgoing.message.to);
        let state = self.inner.state.read();
        if let Some(peer) = state.peers.get(&to) {
            peer.send_snapshot(outgoing);
        } else if let Some(remote) = state.remotes.get(&to) {
            remote.send_snapshot(outgoing);
        } else {
            drop(state);
            self.inner.context.sink.snapshot_status(to, false);
        }
    }

    /// Since when `id` is reachable; none while it is not.
    pub fn active_since(&self, id: MemberId) -> Option<Instant> {
        self.peer(id).and_then(|peer| peer.active_since())
    }

    /// Whose streams are dialled and accepted.
    pub fn peers(&self) -> Vec<MemberId> {
        self.inner.state.read().peers.keys().copied().collect()
    }

    pub fn active_peers(&self) -> usize {
        let state = self.inner.state.read();
        state.peers.values().filter(|peer| peer.active_since().is_some()).count()
    }

    /// Closes every stream and refuses peers from now on.
    pub fn stop(&self) {
        let (peers, remotes) = {
            let mut state = self.inner.state.write();
            state.stopped = true;
            self.inner.routes.store(Arc::default());
            (std::mem::take(&mut state.peers), std::mem::take(&mut state.remotes))
        };
        for peer in peers.values() {
            peer.stop();
        }
        drop(remotes);
    }

    /// The raft endpoints, to be served on the peer URLs next to the others.
    pub fn router(&self) -> axum::Router {
        server::router(self.clone())
    }

    fn peer(&self, id: MemberId) -> Option<Arc<Peer>> {
        self.inner.routes.load().get(&id).cloned()
    }

    /// Whether `id` is a member, or may be answered as if it were one.
    fn knows(&self, id: MemberId) -> bool {
        let known = || self.inner.state.read().remotes.contains_key(&id);
        self.inner.context.sink.is_known(id) || known()
    }

    /// Who sends, if that may be a member: only then is it made a label, since the number comes
    /// from the network.
    fn sender(&self, headers: &HeaderMap) -> Option<MemberId> {
        let id = u64::from_str_radix(wire::text(headers, &wire::X_SERVER_FROM), 16);
        id.ok().map(MemberId).filter(|id| self.knows(*id))
    }

    /// The headers of a request to one of rusd's own endpoints of member `to`.
    fn headers_for(&self, to: MemberId) -> HeaderMap {
        let mut headers = wire::introduction(&self.inner.context.config);
        headers.extend(HeaderValue::from_str(&to.to_string()).ok().map(|to| (wire::X_RAFT_TO, to)));
        headers
    }

    /// The member that such a request says it is from, if it names this cluster and this member.
    fn calling_member(&self, headers: &HeaderMap) -> Option<MemberId> {
        let Context { config, sink, .. } = &*self.inner.context;
        let is_meant = wire::text(headers, &wire::X_CLUSTER_ID) == config.cluster.to_string()
            && wire::text(headers, &wire::X_RAFT_TO) == config.local.to_string();
        self.sender(headers).filter(|id| is_meant && sink.is_known(*id))
    }

    /// Lets a sender that is no peer be answered, as etcd does for members it does not know yet.
    /// Nothing if it is known, was removed, or its URLs, joined by commas, make no sense.
    pub fn add_remote(&self, id: MemberId, urls: &str) {
        let context = &self.inner.context;
        if id == context.config.local || id.0 == 0 || context.sink.is_removed(id) {
            return;
        }
        let known = |state: &Roster| {
            let there = state.peers.contains_key(&id) || state.remotes.contains_key(&id);
            state.stopped || there || state.remotes.len() >= REMOTES_MAX
        };
        if known(&self.inner.state.read()) {
            return;
        }
        let Some(parsed) = urls.split(',').map(wire::parse_url).collect::<Option<Vec<_>>>() else {
            tracing::debug!("remote-peer-id" = %id, urls, "ignored malformed peer URLs");
            return;
        };
        let mut state = self.inner.state.write();
        if known(&state) {
            return;
        }
        state.remotes.insert(id, Remote::start(Arc::clone(context), id, parsed));
        tracing::info!(
            "local-member-id" = %context.config.local,
            "remote-peer-id" = %id,
            "remote-peer-urls" = urls,
            "added new remote peer"
        );
    }
}

fn parsed(urls: &[String]) -> impl Iterator<Item = Url> {
    urls.iter().filter_map(|url| Url::parse(url).ok())
}
