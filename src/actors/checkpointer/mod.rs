//! Connects the checkpointer's thread (`rusd_storage::checkpointer`) to the actors.

mod trigger;

pub use rusd_storage::checkpointer::{Install, InstalledStore as Fresh, Replacement};
pub use trigger::Trigger;

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::deprecated::actors::{CheckpointerParts as Parts, start_checkpointer as start};

use crate::actors::mailbox::Mailbox;
use crate::actors::node_state::{PublishedCheckpoint, Publisher};
use crate::actors::raft::messages::ToRaft;
use crate::actors::rt;
use crate::actors::shutdown::{ShutdownHandle, ShutdownReason};
use crate::actors::store::messages::ToStore;
use actix::Recipient;
use rusd_base::clock::Clock;
use rusd_state::replica::SnapshotState;
use rusd_storage::checkpointer::{Host, HostStatus, Inbox, Request, Store, WaitingClient, Worker};
use rusd_storage::wal::Released;
use std::sync::Arc;
use std::thread::JoinHandle;
use tokio::sync::oneshot;

/// Sends requests to the checkpointer.
#[derive(Clone, Debug, Default)]
pub struct CheckpointerHandle(Arc<Inbox>);

impl CheckpointerHandle {
    /// Whether another snapshot has to wait.
    pub fn is_snapping(&self) -> bool {
        self.0.is_full()
    }

    /// Requests a snapshot of this state; if `hurry`, whatever its checkpoint costs.
    pub fn snap(&self, snap: SnapshotState, hurry: bool) {
        self.0.send(Request::Snapshot { point: snap, is_urgent: hurry });
    }

    /// The WAL has recorded the snapshot at `index` and released these segments.
    pub fn recorded(&self, index: u64, released: Vec<Released>) {
        self.0.send(Request::Recorded(index, released));
    }

    /// The WAL has released these segments.
    pub fn released(&self, released: Vec<Released>) {
        self.0.send(Request::Released(released));
    }

    /// Installs another database, and sends `store` the state machine on it.
    pub fn install(&self, replacement: Replacement, store: Recipient<ToStore>) {
        let snapshot = if let Replacement::Snapshot(at) = replacement { Some(at) } else { None };
        let reply = move |result| match (result, snapshot) {
            (Ok(machine), _) => store.do_send(ToStore::Installed(machine)),
            (Err(error), None) => store.do_send(ToStore::NotExchanged(error)),
            (Err(error), Some(index)) => {
                rt::fatal(&format!("failed to install the snapshot at index {index}: {error}"))
            }
        };
        self.0.send(Request::Install(replacement, Box::new(reply)));
    }

    /// Has the checkpointer work at the speed of the disk, until the result is dropped.
    pub(crate) fn hurry(&self) -> WaitingClient {
        WaitingClient::of(&self.0)
    }

    /// Defragments the database file. There is no response if the member stops first.
    pub fn shrink(&self) -> oneshot::Receiver<Result<(), String>> {
        self.request_shrink(false)
    }

    /// As [`CheckpointerHandle::shrink`], but fails rather than throttle writes or fill the disk.
    pub fn shrink_if_harmless(&self) -> oneshot::Receiver<Result<(), String>> {
        self.request_shrink(true)
    }

    fn request_shrink(&self, is_optional: bool) -> oneshot::Receiver<Result<(), String>> {
        let (reply, result) = oneshot::channel();
        self.0.send(Request::Defragment(Box::new(|done| _ = reply.send(done)), is_optional));
        result
    }
}

/// What the checkpointer's thread reads of the actors, and sends to them.
pub(crate) struct ActorHost {
    pub raft: Mailbox<ToRaft>,
    pub state: Publisher<PublishedCheckpoint>,
    pub shutdown: ShutdownHandle,
}

impl Host for ActorHost {
    fn status(&self) -> HostStatus {
        HostStatus {
            log_bytes: self.state.wal.written_bytes(),
            lag_bytes: self.state.checkpoint_lag(),
            durable_commit: self.state.wal.commit_durable(),
            compacted: self.state.store.compacted(),
            has_store: self.state.require_store().is_ok(),
            is_space_low: self.state.disk.is_space_low(),
            is_disk_full: self.state.is_disk_full(),
        }
    }

    fn checkpointed(&self, log_bytes: u64) {
        self.state.publish_checkpointed(log_bytes);
    }

    fn snapshot_saved(&self, SnapshotState { index, term, conf_state, .. }: SnapshotState) {
        self.raft.send(ToRaft::SnapSaved { index, term, conf_state });
    }

    fn fail(&self, reason: String) {
        self.shutdown.request(ShutdownReason::Failed(reason));
    }
}

pub struct Running {
    handle: CheckpointerHandle,
    thread: JoinHandle<()>,
}

impl Running {
    /// Brings the file up to date and ends the thread. Whatever changes the engine has stopped.
    pub fn stop(self) {
        self.handle.0.send(Request::Stop);
        if self.thread.join().is_err() {
            tracing::error!("the checkpointer panicked");
        }
    }
}

/// Starts the checkpointer's thread.
pub(crate) fn spawn(
    handle: CheckpointerHandle,
    store: Store,
    host: ActorHost,
    clock: Arc<dyn Clock>,
    mut install: Install,
) -> std::io::Result<Running> {
    let install: Install = Box::new(move |it| rt::or_abort("installer", || install(it)));
    let worker = Worker::new(handle.0.clone(), Arc::new(host), clock, store, install)?;
    let builder = std::thread::Builder::new().name("checkpointer".into());
    let thread = builder.spawn(move || rt::or_abort("checkpointer", || worker.run()))?;
    Ok(Running { handle, thread })
}
