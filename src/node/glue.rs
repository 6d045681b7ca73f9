//! The small adapters between layers that do not know each other.

use crate::actors::disk_keeper::DiskHandle;
use crate::actors::raft::{RaftHandle, ToRaft};
use crate::actors::shutdown::{ShutdownHandle, ShutdownReason};
use crate::node::boot;
use crate::node::join::Ask;
use rusd_base::ids::{ClusterId, MemberId};
use rusd_base::url::Url;
use rusd_cluster::members::Member;
use rusd_cluster::state::Cluster;
use rusd_config::settings::V2Deprecation;
use rusd_pb::raftpb::{Message, MessageType};
use rusd_rafthttp::{self as rafthttp, RaftSink, StepError};
use rusd_transport::tls::Connector;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;

/// The raft crate's log lines, at debug level.
pub fn raft_logger() -> slog::Logger {
    struct ToTracing;
    impl slog::Drain for ToTracing {
        type Ok = ();
        type Err = slog::Never;

        fn log(
            &self,
            record: &slog::Record<'_>,
            _: &slog::OwnedKVList,
        ) -> std::result::Result<(), slog::Never> {
            tracing::debug!(target: "raft", "{}", record.msg());
            Ok(())
        }

        fn is_enabled(&self, level: slog::Level) -> bool {
            level.is_at_least(slog::Level::Debug) && tracing::enabled!(tracing::Level::DEBUG)
        }
    }
    slog::Logger::root(ToTracing, slog::o!())
}

/// Questions to members before there is a transport. They block, so they must not be asked on a
/// thread of the runtime that answers them.
pub struct AskPeers {
    connector: Connector,
    runtime: tokio::runtime::Handle,
}

impl AskPeers {
    /// On the current runtime.
    pub fn new(connector: Connector) -> AskPeers {
        AskPeers { connector, runtime: tokio::runtime::Handle::current() }
    }
}

impl Ask for AskPeers {
    fn members(
        &self,
        urls: &[Url],
        wait: Duration,
    ) -> std::result::Result<(ClusterId, Vec<Member>), String> {
        let asked = rafthttp::get_members(&self.connector, urls, wait);
        self.runtime.block_on(asked).map_err(|error| error.to_string())
    }

    fn version(
        &self,
        urls: &[Url],
        wait: Duration,
    ) -> std::result::Result<(String, String), String> {
        let asked = rafthttp::get_version(&self.connector, urls, wait);
        self.runtime.block_on(asked).map_err(|error| error.to_string())
    }

    fn downgrade_enabled(&self, urls: &[Url], wait: Duration) -> std::result::Result<bool, String> {
        let asked = rafthttp::get_downgrade_enabled(&self.connector, urls, wait);
        self.runtime.block_on(asked).map_err(|error| error.to_string())
    }
}

/// Messages from peers on their way to RaftActor.
pub struct Sink {
    raft: RaftHandle,
    shutdown: ShutdownHandle,
    disk_keeper: OnceLock<DiskHandle>,
    v2_deprecation: V2Deprecation,
    /// Messages other than proposals are dropped until the histories of the peers were compared.
    is_open: AtomicBool,
}

impl Sink {
    /// Drops messages other than proposals until [`Sink::open`].
    pub fn new(raft: RaftHandle, shutdown: ShutdownHandle, v2_deprecation: V2Deprecation) -> Sink {
        let (disk_keeper, is_open) = Default::default();
        Sink { raft, shutdown, disk_keeper, v2_deprecation, is_open }
    }

    /// From now on all messages reach Raft.
    pub fn open(&self) {
        self.is_open.store(true, Ordering::Release);
    }

    /// Raft may take a snapshot only if the member can follow: a tree that cannot be read would be
    /// its end.
    fn check_snapshot(&self, message: &Message) -> std::result::Result<(), String> {
        let snapshot = message.get_snapshot();
        let members = snapshot.get_metadata().get_conf_state();
        let cluster = Cluster::from_snapshot(&snapshot.data, members)?;
        boot::check_v2_keys(self.v2_deprecation, &cluster)
    }

    /// From now on DiskKeeper hears of snapshots that do not fit.
    pub fn connect_disk_keeper(&self, keeper: DiskHandle) {
        let first = self.disk_keeper.set(keeper).is_ok();
        assert!(first, "DiskKeeper is connected once");
    }
}

impl RaftSink for Sink {
    fn step(&self, message: Message) -> rafthttp::Stepping {
        let refuse = |why| -> rafthttp::Stepping {
            Box::pin(std::future::ready(Err(StepError::Failed(why))))
        };
        let is_snapshot = message.msg_type() == MessageType::MsgSnapshot;
        // Raft repeats any message but a proposal, whose caller would wait for the request timeout.
        // It has no term, and before `open` only a single voter can lead and append it.
        let is_proposal = message.msg_type() == MessageType::MsgPropose;
        if !is_proposal && !self.is_open.load(Ordering::Acquire) {
            // The database of a snapshot is deleted only after a refusal.
            return match is_snapshot {
                true => refuse("raft has not started".to_owned()),
                false => Box::pin(std::future::ready(Ok(()))),
            };
        }
        if is_snapshot && let Err(error) = self.check_snapshot(&message) {
            return refuse(error);
        }
        let (done, answer) = oneshot::channel();
        self.raft.send(ToRaft::Step { message, done });
        Box::pin(async move {
            match answer.await {
                Ok(Ok(())) => Ok(()),
                Ok(Err(refused)) => {
                    tracing::warn!(error = %refused, "refused a message from a peer");
                    Err(StepError::Failed(refused))
                }
                Err(_) => Err(StepError::Stopped),
            }
        })
    }

    fn snapshot_status(&self, to: MemberId, delivered: bool) {
        self.raft.send(ToRaft::SnapStatus { to, delivered });
    }

    fn unreachable(&self, id: MemberId) {
        self.raft.send(ToRaft::Unreachable(id));
    }

    fn refused(&self, id: MemberId) {
        if self.raft.state().raft.status().leader == id {
            self.raft.send(ToRaft::Refused(id));
        }
    }

    fn is_removed(&self, id: MemberId) -> bool {
        self.raft.state().store.members().is_removed(id)
    }

    fn is_known(&self, id: MemberId) -> bool {
        self.raft.state().store.members().get(id).is_some()
    }

    fn snapshot_too_large(&self, bytes: u64) {
        if let Some(keeper) = self.disk_keeper.get() {
            keeper.snapshot_too_large(bytes);
        }
    }

    fn removed_by_peer(&self, _peer: MemberId) {
        self.shutdown.request(ShutdownReason::Removed);
    }
}
