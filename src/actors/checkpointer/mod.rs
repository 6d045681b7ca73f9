//! The checkpointer: a thread that keeps etcd's database file close behind the engine, writes
//! snapshot files and removes what they make useless. It is told things and tells RaftActor; nobody
//! waits for it but a stop. Why a thread and not an actor, and why it may be late: see
//! docs/decisions/checkpoint.md.
//!
//! The way of a snapshot file: StoreActor says that one is due ([`Trigger`]) and gives an image of
//! the v2 tree. When the database file covers its index, the `.snap` file is written and synced,
//! then the engine. RaftActor records it in the WAL and lets go of the segments that neither a
//! start nor a member that is a little behind needs. This thread removes those, and old `.snap`
//! files.

mod budget;
mod index;
mod installer;
mod rest;
mod scrub;
mod trigger;
mod unlinked;

pub use trigger::Trigger;

use crate::actors::messages::{ToRaft, ToStore};
use crate::actors::published::Published;
use crate::actors::rt;
use actix::Recipient;
use budget::Budget;
use index::IndexSaver;
use installer::InstallThread;
use parking_lot::{Condvar, Mutex};
use rest::Rest;
use rusd_base::clock::Clock;
use rusd_base::limits::CHECKPOINT_LAG_BYTES;
use rusd_mvcc::Reader;
use rusd_mvcc::backend::{Backend as _, BackendError};
use rusd_obs::log::known;
use rusd_obs::metrics::metrics;
use rusd_state::apply::Machine;
use rusd_state::replica::{CatchUp, Point};
use rusd_storage::checkpoint::{Checkpoint, CheckpointError, Way};
use rusd_storage::engine::{Current, Engine};
use rusd_storage::snap::{self, Received, Snap};
use rusd_storage::space::{self, RESUME_MARGINS};
use rusd_storage::wal::Released;
use scrub::Scrubber;
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// How often it looks whether there is anything to write: etcd commits to its database every 100 ms
/// (etcd v3.5.17 `--backend-batch-interval`).
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// After each part that was written and synced and took so long, so many times that pass: the log's
/// syncs come between.
const PART_REST_FACTOR: u32 = 2;
/// The longest rest after a part.
const PART_REST_MAX: Duration = Duration::from_millis(200);
/// Once the log has grown by so much since the first part, there are no more rests: the pages that
/// a compaction sets free are wanted for what was written meanwhile, or the file gets longer.
const PART_RESTS_LOG_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// How often it looks whether the commit index that a tree needs is on the disk.
const COMMIT_LOOK_INTERVAL: Duration = Duration::from_millis(5);
/// How long a stop waits for that.
const COMMIT_WAIT_AT_STOP: Duration = Duration::from_secs(2);
/// How long a start waits for the compaction that it goes on with: the file is the smaller for it.
const COMPACTION_WAIT_AT_START: Duration = Duration::from_secs(300);
/// How long checkpoints wait for a program that has the file open.
const COPY_WAIT_MAX: Duration = Duration::from_secs(60);
/// What a thread that is in no hurry adds to its nice value.
const NICE: i32 = 10;
/// Pauses between attempts after an error: doubled from the first to the last.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);

/// How long after a look for old `.snap` files the next one comes (etcd v3.5.17 `server.go`
/// purgeFileInterval).
const PURGE_INTERVAL: Duration = Duration::from_secs(30);

/// Snapshots that may wait for the database file. It is written less often than a small
/// `--snapshot-count` wants them, and they are to be those that an etcd has; each holds a tree.
const SNAPS_MAX: usize = 8;

/// No checkpoint is written during a defragmentation. An automatic one is given up at this lag,
/// well before writes would be throttled.
const OPTIONAL_SHRINK_LAG_BYTES_MAX: u64 = CHECKPOINT_LAG_BYTES / 2;

/// A request to defragment the file.
#[derive(Debug)]
struct ShrinkRequest {
    reply: oneshot::Sender<Result<(), String>>,
    /// It is given up rather than throttle writes or fill the disk.
    is_optional: bool,
}

/// A database that is to take the place of the file and the engine.
#[derive(Debug)]
pub enum Replacement {
    /// That of a leader's snapshot at this index. If that fails the process ends: the log has let
    /// go of what the member had, and a start goes on from what is on the disk.
    Snapshot(u64),
    /// Another member's, for a store that was given up. If that fails there may be another.
    Store(Box<Received>, CatchUp),
}

/// What the thread is told.
#[derive(Debug, Default)]
struct Mail {
    /// Snapshots that are wanted, in order.
    snaps: Vec<Point>,
    /// However expensive their checkpoint is.
    hurry: bool,
    /// A snapshot that the WAL has recorded, and the segments that it made useless.
    recorded: Option<u64>,
    released: Vec<Released>,
    /// Who waits for the file to become as small as it can be.
    shrink: Vec<ShrinkRequest>,
    /// With who waits for the machine.
    install: Option<(Replacement, Recipient<ToStore>)>,
    stop: bool,
}

impl Mail {
    fn is_empty(&self) -> bool {
        let told = !self.snaps.is_empty() || self.recorded.is_some() || self.install.is_some();
        !told && self.shrink.is_empty() && !self.stop
    }
}

#[derive(Debug, Default)]
struct Mailbox {
    /// Held to put something in or to take everything out.
    mail: Mutex<Mail>,
    wake: Condvar,
    /// Snapshots that are wanted and that the WAL has not recorded yet.
    snapping: AtomicUsize,
    /// The thread is to end what it is at.
    stopping: AtomicBool,
    /// The same, because it is for nothing.
    installing: AtomicBool,
}

impl Mailbox {
    fn is_over(&self) -> bool {
        self.stopping.load(Ordering::Acquire) || self.installing.load(Ordering::Acquire)
    }
}

/// How others tell the checkpointer.
#[derive(Clone, Debug, Default)]
pub struct CheckpointerHandle(Arc<Mailbox>);

impl CheckpointerHandle {
    /// Whether as many snapshots are on their way as may be.
    pub fn is_snapping(&self) -> bool {
        self.0.snapping.load(Ordering::Acquire) >= SNAPS_MAX
    }

    /// A snapshot of this state is wanted; if `hurry`, whatever its checkpoint costs.
    pub fn snap(&self, snap: Point, hurry: bool) {
        self.0.snapping.fetch_add(1, Ordering::AcqRel);
        self.tell(|mail| {
            mail.snaps.push(snap);
            mail.hurry |= hurry;
        });
    }

    /// The WAL has recorded the snapshot at `index` and let go of these segments.
    pub fn recorded(&self, index: u64, released: Vec<Released>) {
        // A leader's snapshot is recorded, too, and nobody has counted it.
        let less = |count: usize| Some(count.saturating_sub(1));
        let _ = self.0.snapping.fetch_update(Ordering::AcqRel, Ordering::Acquire, less);
        self.tell(|mail| {
            mail.recorded = Some(index);
            mail.released.extend(released);
        });
    }

    /// The WAL has let go of these segments.
    pub fn released(&self, released: Vec<Released>) {
        self.tell(|mail| mail.released.extend(released));
    }

    /// `store` gets the machine that is made of it.
    pub fn install(&self, replacement: Replacement, store: Recipient<ToStore>) {
        self.0.installing.store(true, Ordering::Release);
        self.tell(|mail| mail.install = Some((replacement, store)));
    }

    /// Has the file give back the room that it does not need. The answer comes when it has, or
    /// could not; none if the member stops before.
    pub fn shrink(&self) -> oneshot::Receiver<Result<(), String>> {
        self.request_shrink(false)
    }

    /// As [`CheckpointerHandle::shrink`], but fails rather than throttle writes or fill the disk.
    pub fn shrink_if_harmless(&self) -> oneshot::Receiver<Result<(), String>> {
        self.request_shrink(true)
    }

    fn request_shrink(&self, is_optional: bool) -> oneshot::Receiver<Result<(), String>> {
        let (reply, result) = oneshot::channel();
        self.tell(|mail| mail.shrink.push(ShrinkRequest { reply, is_optional }));
        result
    }

    fn tell(&self, put: impl FnOnce(&mut Mail)) {
        put(&mut self.0.mail.lock());
        self.0.wake.notify_one();
    }

    /// Waits for mail, but not for long.
    fn take(&self, patience: Duration) -> Mail {
        let mut mail = self.0.mail.lock();
        if mail.is_empty() {
            let _ = self.0.wake.wait_for(&mut mail, patience);
        }
        std::mem::take(&mut *mail)
    }
}

/// What is made of the database that came with a leader's snapshot.
pub struct Fresh {
    pub checkpoint: Checkpoint,
    pub engine: Arc<Engine>,
    pub machine: Machine,
}

/// Puts a database into the place of the one there is.
pub type Install = Box<dyn FnMut(&Replacement) -> Result<Fresh, String> + Send>;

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

pub struct Running {
    handle: CheckpointerHandle,
    thread: JoinHandle<()>,
}

impl Running {
    /// Brings the file up to date and ends the thread. Whatever changes the engine has stopped.
    pub fn stop(self) {
        self.handle.0.stopping.store(true, Ordering::Release);
        self.handle.tell(|mail| mail.stop = true);
        if self.thread.join().is_err() {
            tracing::error!("the checkpointer panicked");
        }
    }
}

pub fn start(
    handle: CheckpointerHandle,
    parts: Parts,
    install: Install,
) -> std::io::Result<Running> {
    let now = parts.clock.now();
    let (budget, index) = (Budget::new(now), IndexSaver::new(parts.reader.clone(), now));
    let worker = Worker {
        handle: handle.clone(),
        parts,
        installer: InstallThread::start(install)?,
        budget,
        index,
        snaps: VecDeque::new(),
        hurry: false,
        shrink: Vec::new(),
        rest: Rest::new(now),
        retry: RETRY_MIN,
        replaced: Vec::new(),
        recorded: 0,
        purge_at: now,
        copied_since: None,
        unlinked_since: None,
    };
    let builder = std::thread::Builder::new().name("checkpointer".into());
    let thread = builder.spawn(move || rt::or_abort("checkpointer", || worker.run()))?;
    Ok(Running { handle, thread })
}

struct Worker {
    handle: CheckpointerHandle,
    parts: Parts,
    installer: InstallThread,
    budget: Budget,
    index: IndexSaver,
    /// Snapshots that are wanted and not yet written, in order.
    snaps: VecDeque<Point>,
    hurry: bool,
    shrink: Vec<ShrinkRequest>,
    rest: Rest,
    /// The pause after the next error.
    retry: Duration,
    /// Engines that are only read any more.
    replaced: Vec<Arc<Engine>>,
    /// Index of the newest snapshot that the WAL has recorded since the start; 0: none.
    recorded: u64,
    purge_at: Instant,
    /// Since when another program has had the file open.
    copied_since: Option<Instant>,
    /// Since when the file has not been on the disk under its name.
    unlinked_since: Option<Instant>,
}

/// Why an optional defragmentation must not go on.
fn shrink_harm(state: &Published) -> Option<&'static str> {
    if state.is_disk_full() {
        return Some("the disk is full");
    }
    let is_lagging = state.checkpoint_lag() >= OPTIONAL_SHRINK_LAG_BYTES_MAX;
    is_lagging.then_some("writes would soon be throttled")
}

impl Worker {
    fn run(mut self) {
        // The system may refuse; then it competes like others.
        let _ = rustix::process::nice(NICE);
        let patient = self.parts.clock.now() + COMPACTION_WAIT_AT_START;
        let mut scrubber = Scrubber::new(self.parts.clock.now());
        loop {
            let mail = self.handle.take(LOOK_INTERVAL);
            self.recorded = mail.recorded.unwrap_or(self.recorded);
            self.remove(&mail.released);
            self.remove_replaced();
            if let Some((replacement, store)) = mail.install {
                // What was wanted of the state before is of no use.
                self.snaps.clear();
                self.hurry = false;
                self.handle.0.snapping.store(0, Ordering::Release);
                self.install(replacement, &store);
            } else {
                self.snaps.extend(mail.snaps);
                self.hurry |= mail.hurry;
            }
            self.shrink.extend(mail.shrink);
            // The files of a store that was given up stay as they are.
            match (mail.stop, self.parts.shared.require_store()) {
                (true, Ok(())) => return self.finish(),
                (true, Err(_)) => return,
                (false, Err(_)) => continue,
                (false, Ok(())) => {}
            }
            let now = self.parts.clock.now();
            if !self.restore_file(now) {
                continue;
            }
            scrubber.look(now, &self.parts.engine.now());
            let (_, cost) = self.next();
            let log_bytes = self.parts.shared.log_bytes();
            self.budget.earn(now, log_bytes, cost);
            let (desk, mut rest) = (self.handle.0.clone(), self.pace());
            // Who has sent mail meanwhile waits for no rests.
            let mut pace = || if desk.mail.lock().is_empty() { rest() } else { !desk.is_over() };
            match self.parts.shared.is_space_low() {
                true => self.parts.reader.drop_saved_index(),
                false => self.index.look(now, log_bytes, &mut pace),
            }
            self.parts.checkpoint.free_replaced(&mut pace);
            let engine = self.parts.engine.now();
            let is_awaited = !self.shrink.is_empty() || !engine.may_remove() || self.slows_writes();
            self.rest.note_compacted(self.parts.shared.compacted());
            if !self.rest.is_over(now, log_bytes, is_awaited) {
                continue;
            }
            if !is_awaited && !self.hurry && now < patient && engine.is_compacting_at_start() {
                continue;
            }
            if self.waits_for_copy(now) && !is_awaited && !self.hurry {
                continue;
            }
            drop(engine);
            if let Err(error) = self.work()
                && !self.handle.0.is_over()
            {
                self.failed(&error);
            }
        }
    }

    /// Whether the file is to stay as it is, since another program is copying it. Pages that are
    /// reused meanwhile would tear the copy.
    fn waits_for_copy(&mut self, now: Instant) -> bool {
        if !self.parts.checkpoint.is_being_read() {
            self.copied_since = None;
            return false;
        }
        now - *self.copied_since.get_or_insert(now) < COPY_WAIT_MAX
    }

    fn install(&mut self, replacement: Replacement, store: &Recipient<ToStore>) {
        let snapshot = match replacement {
            Replacement::Snapshot(index) => Some(index),
            Replacement::Store(..) => None,
        };
        let fresh = match (self.installer.install(replacement), snapshot) {
            (Ok(fresh), _) => fresh,
            (Err(error), Some(index)) => {
                rt::fatal(&format!("failed to install the snapshot at index {index}: {error}"))
            }
            (Err(error), None) => return store.do_send(ToStore::NotExchanged(error)),
        };
        let Fresh { checkpoint, engine, machine } = fresh;
        self.parts.checkpoint = checkpoint;
        self.parts.shared.publish_checkpointed(self.parts.shared.log_bytes());
        self.replaced.push(self.parts.engine.now());
        self.parts.engine.replace(engine);
        self.handle.0.installing.store(false, Ordering::Release);
        self.rest = Rest::new(self.parts.clock.now());
        store.do_send(ToStore::Installed(machine));
    }

    fn remove_replaced(&mut self) {
        let replaced = std::mem::take(&mut self.replaced);
        self.replaced = replaced.into_iter().filter_map(|engine| engine.remove().err()).collect();
    }

    /// Whether the engine has what the file lacks, or the file has what a compaction took out.
    fn is_behind(&self) -> bool {
        let (index, engine) = (self.parts.checkpoint.index(), self.parts.engine.now());
        index.is_none_or(|index| index < engine.position().0) || engine.removed_rows() > 0
    }

    fn slows_writes(&self) -> bool {
        self.parts.shared.checkpoint_lag() >= CHECKPOINT_LAG_BYTES
    }

    /// How the next one is written, and what of the budget that takes.
    fn next(&self) -> (Way, u64) {
        let checkpoint = &self.parts.checkpoint;
        if !self.shrink.is_empty() {
            return (Way::Replace, 0);
        }
        let Some(overhead) = checkpoint.growth_bytes() else {
            return (Way::Replace, checkpoint.bytes());
        };
        if self.parts.engine.now().removed_rows() > 0 {
            // The log has paid for what goes.
            return (Way::Grow, 0);
        }
        // New rows are about what the log has become longer.
        (Way::Grow, overhead + self.parts.shared.checkpoint_lag())
    }

    fn work(&mut self) -> Result<(), Box<dyn std::error::Error>> {
        let wanted = self.snaps.back().is_some_and(|snap| {
            self.parts.checkpoint.index().is_none_or(|index| index < snap.index)
        });
        let (way, cost) = self.next();
        // The WAL keeps its segments until the snapshot is written.
        let is_urgent = self.hurry || self.parts.shared.is_space_low() && way == Way::Grow;
        let affordable = self.budget.affords(cost) || self.slows_writes();
        if !self.shrink.is_empty() {
            self.defragment()?;
        } else if self.is_behind() && (affordable || (wanted && is_urgent)) {
            self.write(way, true)?;
        }
        let saved = self.save()?;
        if saved > 0 {
            self.record(saved)?;
        }
        self.retry = RETRY_MIN;
        Ok(())
    }

    fn is_shrink_optional(&self) -> bool {
        !self.shrink.is_empty() && self.shrink.iter().all(|request| request.is_optional)
    }

    /// Replaces the file and replies to the requests. The failure of an optional run is not
    /// returned, so that it does not delay the next checkpoint.
    fn defragment(&mut self) -> Result<(), String> {
        let is_optional = self.is_shrink_optional();
        let bytes = self.parts.reader.size_in_use_bytes();
        let result = if is_optional && !space::has_room(&self.parts.dir, bytes, RESUME_MARGINS) {
            Err(format!("the disk has no space for a copy of {bytes} bytes"))
        } else if is_optional && self.parts.checkpoint.has_waiting_writer() {
            Err("another process waits for the lock of the database file".to_owned())
        } else {
            self.write(Way::Replace, true).map_err(|error| {
                let is_interrupted = is_optional && matches!(error, CheckpointError::Stopped);
                let harm = shrink_harm(&self.parts.shared).filter(|_| is_interrupted);
                harm.map_or_else(|| error.to_string(), str::to_owned)
            })
        };
        let mut pace = self.pace();
        self.parts.checkpoint.free_replaced(&mut pace);
        for request in self.shrink.drain(..) {
            // Its caller may have gone.
            let _ = request.reply.send(result.clone());
        }
        if is_optional { Ok(()) } else { result }
    }

    /// What is asked after each part that was written and synced: it rests, unless nobody writes,
    /// and says whether to go on.
    fn pace(&self) -> impl FnMut() -> bool + use<> {
        let (desk, clock) = (self.handle.0.clone(), self.parts.clock.clone());
        let shared = self.parts.shared.clone();
        let (log_bytes, mut part_begun) = (shared.log_bytes(), clock.now());
        move || {
            let logged = shared.log_bytes().saturating_sub(log_bytes);
            if (1..PART_RESTS_LOG_BYTES_MAX).contains(&logged)
                && shared.checkpoint_lag() < CHECKPOINT_LAG_BYTES
            {
                let took = clock.now().duration_since(part_begun);
                std::thread::sleep((took * PART_REST_FACTOR).min(PART_REST_MAX));
            }
            part_begun = clock.now();
            !desk.is_over()
        }
    }

    /// Writes a checkpoint of what there is now.
    fn write(&mut self, way: Way, paced: bool) -> Result<(), CheckpointError> {
        let begun = self.parts.clock.now();
        let log_bytes = self.parts.shared.log_bytes();
        let mut rest = self.pace();
        let watched = self.is_shrink_optional().then(|| self.parts.shared.clone());
        let mut pace = || !paced || watched.as_deref().and_then(shrink_harm).is_none() && rest();
        let engine = self.parts.engine.now();
        let expected = match way {
            Way::Grow => self.parts.shared.checkpoint_lag(),
            Way::Replace => self.parts.reader.size_in_use_bytes(),
        };
        let prepared = match self.parts.checkpoint.prepare(&engine, way, expected, &mut pace) {
            Err(error @ CheckpointError::CannotGrow(_)) => {
                tracing::debug!(%error, "replacing etcd's database file");
                // From now on the next one is a replacement, and waits until the budget allows it.
                return if paced { Ok(()) } else { self.write(Way::Replace, paced) };
            }
            prepared => prepared?,
        };
        self.wait_for_commit(prepared.index())?;
        // The marker of a wrong store describes the file as it is.
        self.parts.shared.require_store().map_err(|_| CheckpointError::Stopped)?;
        let (index, bytes) = (prepared.index(), prepared.bytes());
        self.parts.checkpoint.publish(prepared, &engine)?;
        self.parts.shared.publish_checkpointed(log_bytes);
        let now = self.parts.clock.now();
        let took = now.duration_since(begun);
        self.rest.begin(now, took, bytes);
        self.budget.spend(bytes);
        metrics().checkpoints.observe(took.as_secs_f64());
        metrics().checkpoint_bytes.inc_by(bytes);
        metrics().checkpoint_index.set(i64::try_from(index).unwrap_or(i64::MAX));
        tracing::debug!(index, bytes, took = ?took, ?way, "wrote a checkpoint");
        Ok(())
    }

    /// What is published must be committed by a hard state on the disk, or an etcd that opens the
    /// directory sees a database from its future.
    fn wait_for_commit(&self, index: u64) -> Result<(), CheckpointError> {
        let mut stopping_since = None;
        while self.parts.shared.commit_durable() < index {
            if self.handle.0.stopping.load(Ordering::Acquire) {
                let now = self.parts.clock.now();
                if now.duration_since(*stopping_since.get_or_insert(now)) >= COMMIT_WAIT_AT_STOP {
                    return Err(CheckpointError::Stopped);
                }
            }
            if self.handle.0.installing.load(Ordering::Acquire) {
                return Err(CheckpointError::Stopped);
            }
            std::thread::sleep(COMMIT_LOOK_INTERVAL);
        }
        Ok(())
    }

    /// Writes the files of the snapshots that the database file covers: how many.
    fn save(&self) -> Result<usize, snap::SnapError> {
        let reached = self.parts.checkpoint.index().unwrap_or(0);
        let covered = self.snaps.iter().take_while(|snap| snap.index <= reached);
        let mut saved = 0;
        for Point { index, term, conf_state, tree } in covered {
            let (index, term, conf_state) = (*index, *term, conf_state.clone());
            let tree = tree.json().into();
            snap::save(&self.parts.dir, &Snap { index, term, conf_state, tree })?;
            tracing::info!("snapshot-index" = index, "{}", known::SNAPSHOT_SAVED);
            saved += 1;
        }
        Ok(saved)
    }

    /// Has RaftActor record the first snapshots, whose files are written.
    fn record(&mut self, saved: usize) -> Result<(), BackendError> {
        // IMPORTANT: before any segment is released: the engine must not lose what only that had.
        self.parts.engine.now().sync()?;
        for Point { index, term, conf_state, .. } in self.snaps.drain(..saved) {
            self.parts.raft.do_send(ToRaft::SnapSaved { index, term, conf_state });
        }
        self.hurry &= !self.snaps.is_empty();
        Ok(())
    }

    /// What is left over costs room and nothing else, so an error is only told.
    fn remove(&mut self, released: &[Released]) {
        let now = self.parts.clock.now();
        if self.recorded > 0 && now >= self.purge_at {
            self.purge_at = now + PURGE_INTERVAL;
            let purged = snap::purge(&self.parts.dir, self.recorded, self.parts.snaps_kept);
            if let Err(error) = purged {
                tracing::warn!(%error, "failed to purge snapshot files");
            }
        }
        for segment in released {
            if let Err(error) = segment.remove() {
                tracing::warn!(%error, "failed to purge WAL segments");
                // Those behind it must stay, too.
                return;
            }
        }
    }

    fn failed(&mut self, error: &dyn std::fmt::Display) {
        metrics().checkpoint_failures.inc();
        self.rest.insist(self.parts.clock.now(), self.retry);
        tracing::error!(
            %error,
            retry = ?self.retry,
            "failed to write a checkpoint; the file is what it was, and the log has the rest"
        );
        self.retry = (self.retry * 2).min(RETRY_MAX);
    }

    fn finish(&mut self) {
        if self.is_behind()
            && let Err(error) = self.write(Way::Grow, false)
        {
            self.failed(&error);
        }
        // The log has ended and learns of them no more. As after a crash between the two, a start
        // passes over such files; they are there because an etcd writes them before it ends.
        if let Err(error) = self.save() {
            self.failed(&error);
        }
    }
}
