//! What takes the place of actix in a member: every message and timer becomes a [`Task`], which the
//! world runs on a simulated thread.

use crate::disk::State;
use rusd::simulation::{
    Fed, Mailbox, StoreEvent, ToLeaseKeeper, ToRaft, ToStore, WalSynced, WatchRequest,
};
use rusd_base::clock::Clock;
use rusd_cluster::space::QuorumReport;
use rusd_mvcc::watch::Outcome;
use rusd_pb::raftpb::Message;
use rusd_state::replica::CatchUp;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// One step of an actor, or something that leaves the member.
pub enum Task {
    Raft(ToRaft),
    Synced(WalSynced),
    RaftTimer,
    Store(Box<ToStore>),
    /// The installer has opened the leader's snapshot at this index.
    SnapshotOpened(u64),
    /// The same for another member's store.
    StoreOpened(Box<State>, CatchUp),
    StoreEvent(StoreEvent<State>),
    Leases(ToLeaseKeeper),
    /// It counts only if LeaseKeeper has had no more restarts than these.
    LeaseTimer(u64),
    Watch(WatchRequest),
    /// The request for a watcher with eager progress notifications.
    WatchEagerly(WatchRequest),
    ProgressTimer,
    Feed(Fed),
    HistoryScanned(Outcome),
    /// A peer reports whether its disk is full.
    DiskNotice(u64, bool),
    /// A peer responds to such a notice.
    NoticeResponse(u64, QuorumReport),
    Send(Message),
    SendSnapshot(Message, Box<State>),
    /// The member was removed, and exits.
    Exit,
}

/// Runs its tasks in the order in which they were posted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Thread {
    Raft,
    Store,
    LeaseKeeper,
    WatchHub,
    DiskKeeper,
}

pub const THREADS: usize = Thread::DiskKeeper as usize + 1;

impl Task {
    /// `None` for what leaves the member.
    pub fn thread(&self) -> Option<Thread> {
        use Task::{StoreEvent, *};
        Some(match self {
            Raft(_) | Synced(_) | RaftTimer => Thread::Raft,
            Store(_) | SnapshotOpened(_) | StoreOpened(..) | StoreEvent(_) => Thread::Store,
            Leases(_) | LeaseTimer(_) => Thread::LeaseKeeper,
            Watch(_) | WatchEagerly(_) | ProgressTimer | Feed(_) | HistoryScanned(_) => {
                Thread::WatchHub
            }
            DiskNotice(..) | NoticeResponse(..) => Thread::DiskKeeper,
            Send(_) | SendSnapshot(..) | Exit => return None,
        })
    }
}

/// A member's clock, and the tasks that the running task posts. Times are in microseconds.
pub struct Runtime {
    /// The monotonic time, and for how long the machine has been suspended.
    clocks: Mutex<(Instant, Duration)>,
    /// For [`Bug::SuspensionNotNoticed`](crate::bug::Bug::SuspensionNotNoticed).
    hides_suspension: bool,
    /// How long the running task has waited for the disk.
    pub blocked: AtomicU64,
    posted: Mutex<Vec<(u64, Task)>>,
}

impl Runtime {
    pub fn new(clocks: (Instant, Duration), hides_suspension: bool) -> Arc<Runtime> {
        let (blocked, posted) = Default::default();
        Arc::new(Runtime { clocks: clocks.into(), hides_suspension, blocked, posted })
    }

    pub fn set_clocks(&self, clocks: (Instant, Duration)) {
        *self.clocks.lock().unwrap() = clocks;
    }

    pub fn post(&self, task: Task) {
        self.post_after(0, task);
    }

    pub fn post_after(&self, delay: u64, task: Task) {
        self.posted.lock().unwrap().push((delay.max(self.blocked.load(Relaxed)), task));
    }

    pub fn mailbox<M: 'static>(self: &Arc<Self>, task: fn(M) -> Task) -> Mailbox<M> {
        let runtime = self.clone();
        Mailbox::new(move |message| runtime.post(task(message)))
    }

    /// Ends the running task. Returns how long it was blocked, and what it has posted.
    pub fn finish(&self) -> (u64, Vec<(u64, Task)>) {
        (self.blocked.swap(0, Relaxed), std::mem::take(&mut self.posted.lock().unwrap()))
    }
}

impl Clock for Runtime {
    fn now(&self) -> Instant {
        self.clocks.lock().unwrap().0
    }

    fn unix(&self) -> Duration {
        Duration::ZERO
    }

    fn suspended(&self) -> Duration {
        let (_, suspended) = *self.clocks.lock().unwrap();
        if self.hides_suspension { Duration::ZERO } else { suspended }
    }
}
