//! Connects the checkpointer's thread (`rusd_storage::checkpointer`) to the actors.

mod trigger;

pub use rusd_storage::checkpointer::{Fresh, Install, Replacement};
pub use trigger::Trigger;

use crate::actors::messages::{ToRaft, ToStore};
use crate::actors::published::Published;
use crate::actors::rt;
use actix::Recipient;
use rusd_base::clock::Clock;
use rusd_mvcc::Reader;
use rusd_state::replica::Point;
use rusd_storage::checkpoint::Checkpoint;
use rusd_storage::checkpointer::{Host, HostStatus, Inbox, Request, Store, Worker};
use rusd_storage::engine::Current;
use rusd_storage::wal::Released;
use std::path::PathBuf;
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
    pub fn snap(&self, snap: Point, hurry: bool) {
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

/// What the thread works with.
pub struct Parts {
    pub checkpoint: Checkpoint,
    pub engine: Current,
    pub reader: Reader,
    /// `member/snap`.
    pub dir: PathBuf,
    /// Snapshot files that stay; 0: all.
    pub snaps_kept: usize,
    pub raft: Recipient<ToRaft>,
    pub shared: Arc<Published>,
    pub clock: Arc<dyn Clock>,
}

struct ActorHost {
    raft: Recipient<ToRaft>,
    state: Arc<Published>,
}

impl Host for ActorHost {
    fn status(&self) -> HostStatus {
        HostStatus {
            log_bytes: self.state.log_bytes(),
            lag_bytes: self.state.checkpoint_lag(),
            durable_commit: self.state.commit_durable(),
            compacted: self.state.compacted(),
            has_store: self.state.require_store().is_ok(),
            is_space_low: self.state.is_space_low(),
            is_disk_full: self.state.is_disk_full(),
        }
    }

    fn checkpointed(&self, log_bytes: u64) {
        self.state.publish_checkpointed(log_bytes);
    }

    fn snapshot_saved(&self, Point { index, term, conf_state, .. }: Point) {
        self.raft.do_send(ToRaft::SnapSaved { index, term, conf_state });
    }

    fn fail(&self, reason: String) {
        self.state.fail(reason);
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

pub fn start(
    handle: CheckpointerHandle,
    parts: Parts,
    mut install: Install,
) -> std::io::Result<Running> {
    let Parts { checkpoint, engine, reader, dir, snaps_kept, raft, shared, clock } = parts;
    let store = Store { checkpoint, engine, reader, dir, snaps_kept };
    let host = Arc::new(ActorHost { raft, state: shared });
    let install: Install = Box::new(move |it| rt::or_abort("installer", || install(it)));
    let worker = Worker::new(handle.0.clone(), host, clock, store, install)?;
    let builder = std::thread::Builder::new().name("checkpointer".into());
    let thread = builder.spawn(move || rt::or_abort("checkpointer", || worker.run()))?;
    Ok(Running { handle, thread })
}
