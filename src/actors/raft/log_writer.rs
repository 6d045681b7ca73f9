//! The WAL's own thread: it writes and syncs while RaftActor goes on, so that a disk that takes its
//! time holds up neither heartbeats nor elections. What has gathered meanwhile shares the next
//! sync. A member without others, whose few callers all wait for the disk, has no use for that: its
//! RaftActor writes itself, which saves them two thread switches.
//!
//! What a member does while its disk hangs is for its lifecycle to say (`cluster/lifecycle.rs`).

use super::messages::WalSynced;
use crate::actors::mailbox::Mailbox;
use crate::actors::node_state::{PublishedWal, Publisher};
use crate::actors::rt;
use parking_lot::{Condvar, Mutex};
use rusd_base::clock::Clock;
use rusd_base::limits::LOG_UNSAVED_BYTES_MAX;
use rusd_pb::raftpb::{ConfState, Entry};
use rusd_raft::effect::WalWrite;
use rusd_storage::wal::{SegmentPreallocator, Wal, WalError};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Queued bytes beyond which peers' entries wait. The rest of the queue is for those that Raft has
/// accepted and not yet handed over.
const PEER_QUEUE_BYTES_MAX: usize = LOG_UNSAVED_BYTES_MAX / 4 * 3;
/// They are dropped, and sent again later, once the current write has taken this long.
const PEER_WAIT_MAX: Duration = Duration::from_secs(1);

/// Work on the log that comes in its turn, when everything before it is on disk.
type Run = Box<dyn FnOnce(&mut Wal) -> Result<(), WalError> + Send>;

/// Work for the WAL's thread. All that is queued together shares one fsync.
pub(super) enum WalJob {
    /// [`WalSynced::Ready`] follows.
    Append(WalWrite),
    /// The index, term and members of the member's own snapshot; [`WalSynced::Snapshot`] follows.
    Snapshot(u64, u64, ConfState),
    Run(Run),
    /// Goes back to RaftActor once everything before it is durable.
    Report(WalSynced),
}

impl WalJob {
    fn bytes(&self) -> usize {
        match self {
            WalJob::Append(write) => write.entries.iter().map(|entry| entry.data.len()).sum(),
            WalJob::Snapshot(..) | WalJob::Run(_) | WalJob::Report(_) => 0,
        }
    }
}

#[derive(Default)]
struct Queue {
    jobs: VecDeque<WalJob>,
    bytes: usize,
    /// When the current write began.
    busy_since: Option<Instant>,
    is_closed: bool,
}

struct Writer {
    /// Held while the disk works.
    wal: Mutex<Wal>,
    /// Written only under the lock of `wal`.
    state: Publisher<PublishedWal>,
    /// Held to hand over work or to take it, never while the disk works.
    queue: Mutex<Queue>,
    work: Condvar,
    done: Condvar,
}

/// RaftActor's end of the queue. When it is dropped, the thread finishes its jobs and exits.
pub(super) struct LogWriter {
    writer: Arc<Writer>,
    next_segment: Arc<SegmentPreallocator>,
    clock: Arc<dyn Clock>,
    thread: Option<JoinHandle<()>>,
}

impl LogWriter {
    pub(super) fn new(
        wal: Wal,
        state: Publisher<PublishedWal>,
        clock: Arc<dyn Clock>,
    ) -> LogWriter {
        let next_segment = wal.spare();
        let (wal, queue) = (Mutex::new(wal), Mutex::default());
        let writer = Writer { wal, state, queue, work: Condvar::new(), done: Condvar::new() };
        LogWriter { writer: Arc::new(writer), next_segment, clock, thread: None }
    }

    /// Starts the thread; a failed write ends the member.
    pub(super) fn start(&mut self, raft: Mailbox<WalSynced>) {
        let (writer, clock) = (self.writer.clone(), self.clock.clone());
        let builder = std::thread::Builder::new().name("wal-writer".into());
        let thread =
            builder.spawn(move || rt::or_abort("WAL writer", || writer.run(&raft, &*clock)));
        let failed = |error| rt::fatal(&format!("failed to start the WAL's thread: {error}"));
        self.thread = Some(thread.unwrap_or_else(failed));
    }

    /// Appends and fsyncs on this thread, unless the WAL's thread has work. Returns whether it did.
    pub(super) fn write_inline(&self, write: &WalWrite) -> Result<bool, WalError> {
        // Nobody else hands over work, so that nothing can come in between.
        if self.busy_since().is_some() {
            return Ok(false);
        }
        let mut wal = self.writer.wal.lock();
        wal.save(write.hard_state.as_ref(), &write.entries, true)?;
        self.writer.state.publish_synced(wal.commit_durable(), wal.written_bytes());
        Ok(true)
    }

    /// Has something done to the log when everything before it is on disk.
    pub(super) fn run(&self, run: impl FnOnce(&mut Wal) -> Result<(), WalError> + Send + 'static) {
        self.push(WalJob::Run(Box::new(run)));
    }

    /// The same, and waits for it.
    pub(super) fn wait(&self, run: impl FnOnce(&mut Wal) -> Result<(), WalError> + Send + 'static) {
        let (done, wait) = sync_channel(1);
        self.run(move |wal| {
            run(wal)?;
            let _ = done.send(());
            Ok(())
        });
        // An error has ended the process.
        let _ = wait.recv();
    }

    /// Whether the WAL can take these entries of a peer, after those that are queued. While the
    /// queue is nearly full it waits for the current write, unless that seems to hang: RaftActor
    /// must go on ticking to find that out.
    pub(super) fn has_space_for(&self, entries: &[Entry]) -> bool {
        if entries.is_empty() {
            return true;
        }
        let bytes = entries.iter().map(|entry| entry.data.len()).sum::<usize>();
        let mut queue = self.writer.queue.lock();
        while queue.bytes > PEER_QUEUE_BYTES_MAX {
            let since = queue.busy_since.unwrap_or_else(|| self.clock.now());
            if self.writer.done.wait_until(&mut queue, since + PEER_WAIT_MAX).timed_out() {
                return false;
            }
        }
        let queued = queue.bytes;
        drop(queue);
        self.next_segment.has_space_for((queued + bytes) as u64)
    }

    /// Since when the disk has been at work; `None` if it has nothing to do.
    pub(super) fn busy_since(&self) -> Option<Instant> {
        let queue = self.writer.queue.lock();
        queue.busy_since.or_else(|| (!queue.jobs.is_empty()).then(|| self.clock.now()))
    }

    /// Queues a job. Blocks while [`LOG_UNSAVED_BYTES_MAX`] are queued.
    pub(super) fn push(&self, job: WalJob) {
        let mut queue = self.writer.queue.lock();
        while queue.bytes > LOG_UNSAVED_BYTES_MAX {
            self.writer.done.wait(&mut queue);
        }
        queue.bytes += job.bytes();
        queue.jobs.push_back(job);
        self.writer.work.notify_one();
    }
}

impl Drop for LogWriter {
    fn drop(&mut self) {
        self.writer.queue.lock().is_closed = true;
        self.writer.work.notify_one();
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the WAL's thread panicked");
        }
    }
}

impl Writer {
    fn run(&self, raft: &Mailbox<WalSynced>, clock: &dyn Clock) {
        while let Some(jobs) = self.take(clock) {
            let bytes: usize = jobs.iter().map(WalJob::bytes).sum();
            let saved = work(&mut self.wal.lock(), jobs, &self.state, raft);
            let saved =
                saved.unwrap_or_else(|it| rt::fatal(&format!("failed to write the WAL: {it}")));
            {
                let mut queue = self.queue.lock();
                queue.bytes -= bytes;
                queue.busy_since = None;
                self.done.notify_all();
            }
            // IMPORTANT: after the queue shows an idle disk, since RaftActor checks it when it
            // gets this message.
            raft.send(WalSynced::Ready(saved));
        }
    }

    /// Waits for work and takes all there is.
    fn take(&self, clock: &dyn Clock) -> Option<VecDeque<WalJob>> {
        let mut queue = self.queue.lock();
        while queue.jobs.is_empty() {
            if queue.is_closed {
                return None;
            }
            self.work.wait(&mut queue);
        }
        queue.busy_since = Some(clock.now());
        Some(std::mem::take(&mut queue.jobs))
    }
}

/// Runs the jobs with one fsync. Returns the newest Ready among them, or 0.
fn work(
    wal: &mut Wal,
    jobs: VecDeque<WalJob>,
    state: &Publisher<PublishedWal>,
    raft: &Mailbox<WalSynced>,
) -> Result<u64, WalError> {
    let (mut saved, mut events) = (0, Vec::new());
    for job in jobs {
        match job {
            WalJob::Append(WalWrite { ready, hard_state, entries }) => {
                wal.save(hard_state.as_ref(), &entries, false)?;
                saved = saved.max(ready);
            }
            WalJob::Snapshot(index, term, conf_state) => {
                wal.append_snapshot(index, term, &conf_state)?;
                events.push(WalSynced::Snapshot(index));
            }
            WalJob::Run(run) => {
                wal.sync()?;
                state.publish_synced(wal.commit_durable(), wal.written_bytes());
                run(wal)?;
            }
            WalJob::Report(event) => events.push(event),
        }
    }
    wal.sync()?;
    state.publish_synced(wal.commit_durable(), wal.written_bytes());
    events.into_iter().for_each(|event| raft.send(event));
    Ok(saved)
}
