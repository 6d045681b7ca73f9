//! Owns the checkpointer (`rusd_storage::checkpointer`): starts its thread, connects it to the
//! actors, and replaces it when a store is installed.

mod trigger;

pub use rusd_storage::install::{InstalledStore as Fresh, Replacement};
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
use parking_lot::Mutex;
use rusd_state::replica::SnapshotState;
use rusd_storage::checkpointer::{Checkpointer, Host, Inbox, MemberStatus, Schedule, Urgency};
use rusd_storage::wal::Released;
use std::io;
use std::sync::{Arc, OnceLock};
use tokio::sync::oneshot;

/// Snapshots that may wait for the database file, which is written less often than a small
/// `--snapshot-count` wants them.
const SNAPSHOTS_MAX: usize = 8;
/// What a checkpointer adds to its thread's nice value.
const NICE: i32 = 10;

/// Puts a database into the place of the one there is.
pub type Install = Box<dyn FnMut(&Replacement) -> Result<Fresh, String> + Send>;

/// Sends requests to the checkpointer.
#[derive(Clone, Default)]
pub struct CheckpointerHandle {
    pub(crate) inbox: Arc<Inbox>,
    /// Locked by the thread that runs the checkpointer. `None` after the stop.
    owned: Arc<OnceLock<Mutex<Option<Owned>>>>,
}

type Owned = (Checkpointer, Install);

impl CheckpointerHandle {
    /// Starts the first checkpointer, which must have this handle's inbox.
    pub(crate) fn spawn(&self, first: Checkpointer, install: Install) -> io::Result<Running> {
        self.owned.get_or_init(|| Mutex::new(Some((first, install))));
        self.spawn_after(|_| {}).map(|()| Running(self.clone()))
    }

    /// Stops the checkpointer, installs another database, sends `store` the state machine on it,
    /// and starts the next checkpointer. It returns at once.
    pub fn install(&self, replacement: Replacement, store: Recipient<ToStore>) {
        self.inbox.lock().snapshots.clear();
        self.inbox.announce().handovers += 1;
        let spawned = self.spawn_after(move |(next, install)| {
            let result = install(&replacement);
            next.inbox.lock().handovers -= 1;
            match (result, replacement) {
                (Ok(Fresh { checkpoint, engine, machine }), _) => {
                    // This releases the old file's lock. The installer has invalidated that file.
                    (next.file, next.schedule) = (checkpoint, Schedule::new(next.clock.now()));
                    next.host.checkpointed(next.host.status().log_bytes);
                    next.replaced_engines.push(next.engine.now());
                    next.engine.replace(engine);
                    store.do_send(ToStore::Installed(machine));
                }
                (Err(error), Replacement::Store(..)) => store.do_send(ToStore::NotExchanged(error)),
                (Err(error), Replacement::Snapshot(index)) => {
                    rt::fatal(&format!("failed to install the snapshot at index {index}: {error}"))
                }
            }
        });
        spawned.unwrap_or_else(|error| rt::fatal(&format!("failed to start a thread: {error}")));
    }

    /// Starts a thread that waits for the last checkpointer to end. It runs `prepare` at the
    /// caller's priority, which the threads of a new engine inherit, and then a checkpointer.
    fn spawn_after(&self, prepare: impl FnOnce(&mut Owned) + Send + 'static) -> io::Result<()> {
        let owned = self.owned.clone();
        let run = move || {
            let Some(owned) = &mut *owned.wait().lock() else { return };
            prepare(owned);
            // The system may refuse; then it competes like others.
            let _ = rustix::process::nice(NICE);
            owned.0.run();
        };
        let builder = std::thread::Builder::new().name("checkpointer".into());
        builder.spawn(|| rt::or_abort("checkpointer", run)).map(drop)
    }

    /// Whether the queue of snapshots is full.
    pub fn is_snapping(&self) -> bool {
        self.inbox.lock().snapshots.len() >= SNAPSHOTS_MAX
    }

    /// Requests a snapshot of this state; if `hurry`, whatever its checkpoint costs.
    pub fn snap(&self, snap: SnapshotState, hurry: bool) {
        let urgency = if hurry { Urgency::Snapshot } else { Urgency::Routine };
        self.inbox.announce().snapshots.push((Arc::new(snap), urgency));
    }

    /// The WAL has recorded a snapshot at `index`, perhaps a leader's, and released these segments.
    pub fn recorded(&self, index: u64, released: Vec<Released>) {
        let mut requests = self.inbox.announce();
        requests.snapshots.retain(|(snapshot, _)| snapshot.index > index);
        requests.recorded = Some(index);
        requests.released.extend(released);
    }

    /// The WAL has released these segments.
    pub fn released(&self, released: Vec<Released>) {
        self.inbox.lock().released.extend(released);
    }

    /// Defragments the database file. There is no response if the member stops first.
    pub fn shrink(&self) -> oneshot::Receiver<Result<(), String>> {
        self.defragment(Urgency::Client)
    }

    /// As [`CheckpointerHandle::shrink`], but fails rather than throttle writes or fill the disk.
    pub fn shrink_if_harmless(&self) -> oneshot::Receiver<Result<(), String>> {
        self.defragment(Urgency::Maintenance)
    }

    fn defragment(&self, urgency: Urgency) -> oneshot::Receiver<Result<(), String>> {
        let (reply, result) = oneshot::channel();
        let reply = Box::new(|done| _ = reply.send(done));
        self.inbox.announce().defragmentations.push((reply, urgency));
        result
    }
}

impl std::fmt::Debug for CheckpointerHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CheckpointerHandle").finish_non_exhaustive()
    }
}

/// What the checkpointer's thread reads of the actors, and sends to them.
pub(crate) struct ActorHost {
    pub raft: Mailbox<ToRaft>,
    pub state: Publisher<PublishedCheckpoint>,
    pub shutdown: ShutdownHandle,
}

impl Host for ActorHost {
    fn status(&self) -> MemberStatus {
        MemberStatus {
            log_bytes: self.state.wal.written_bytes(),
            lag_bytes: self.state.checkpoint_lag(),
            durable_commit: self.state.wal.commit_durable(),
            compacted: self.state.store.compacted(),
            is_store_lost: self.state.require_store().is_err(),
            is_space_low: self.state.disk.is_space_low(),
            is_disk_full: self.state.is_disk_full(),
        }
    }

    fn checkpointed(&self, log_bytes: u64) {
        self.state.publish_checkpointed(log_bytes);
    }

    fn snapshot_saved(&self, &SnapshotState { index, term, ref conf_state, .. }: &SnapshotState) {
        self.raft.send(ToRaft::SnapSaved { index, term, conf_state: conf_state.clone() });
    }

    fn fail(&self, reason: String) {
        self.shutdown.request(ShutdownReason::Failed(reason));
    }
}

/// A checkpointer that was started.
pub struct Running(CheckpointerHandle);

impl Running {
    /// Ends it, and brings the files up to date. Whatever changes the engine has stopped.
    pub fn stop(self) {
        self.0.inbox.announce().is_stopping = true;
        let owned = self.0.owned.wait().lock().take();
        rt::or_abort("checkpointer", || owned.map(|(last, _install)| last.finish()));
    }
}
