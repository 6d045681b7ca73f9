//! The checkpointer's loop.

use super::budget::Budget;
use super::installer::InstallThread;
use super::rest::Rest;
use super::{
    Host, HostStatus, Inbox, Install, InstalledStore, Replacement, Reply, Request, is_pressing,
};
use crate::checkpoint::{Checkpoint, CheckpointError, Way};
use crate::engine::{Current, Engine};
use crate::snap::{self, Snap};
use crate::space::{self, RESUME_MARGINS};
use crate::wal::Released;
use bytes::Bytes;
use rusd_base::clock::Clock;
use rusd_base::limits::CHECKPOINT_LAG_BYTES;
use rusd_base::pacer::FOREGROUND_WINDOW;
use rusd_base::pinned_path;
use rusd_mvcc::Reader;
use rusd_mvcc::backend::{Backend as _, BackendError};
use rusd_obs::log::known;
use rusd_obs::metrics::metrics;
use rusd_state::apply::Machine;
use rusd_state::replica::SnapshotState;
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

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

/// After this long even a few changes of the key index are saved. A compaction that passes the
/// newest part makes all parts useless, and those of Kubernetes are five minutes behind.
const INDEX_AGE_MAX: Duration = Duration::from_secs(60);
/// The file is read for damage in steps of this size and interval: a gigabyte in 17 minutes.
const SCRUB_BYTES: usize = 2 * 1024 * 1024;
const SCRUB_INTERVAL: Duration = Duration::from_secs(2);
/// How long a deleted file stays missing. A deletion of the whole directory has finished by then.
const REWRITE_DELAY: Duration = Duration::from_millis(500);
/// The new name of a file that another program has put in the database's place.
const FOREIGN: &str = "db.replaced";

/// No checkpoint is written during a defragmentation. An automatic one is given up at this lag,
/// well before writes would be throttled.
const OPTIONAL_SHRINK_LAG_BYTES_MAX: u64 = CHECKPOINT_LAG_BYTES / 2;

/// The files that the checkpointer maintains.
pub struct Store {
    pub checkpoint: Checkpoint,
    pub engine: Current,
    pub reader: Reader,
    /// `member/snap`.
    pub dir: PathBuf,
    /// Snapshot files that stay; 0: all.
    pub snaps_kept: usize,
}

pub struct Worker {
    inbox: Arc<Inbox>,
    host: Arc<dyn Host>,
    clock: Arc<dyn Clock>,
    store: Store,
    installer: InstallThread,
    budget: Budget,
    /// The key index may cost the disk as much again as the checkpoints.
    index_budget: Budget,
    index_saved_at: Instant,
    /// Snapshots that are wanted and not yet written, in order.
    snaps: VecDeque<SnapshotState>,
    hurry: bool,
    /// The requests to defragment, and whether each is optional.
    shrink: Vec<(Reply<()>, bool)>,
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
fn shrink_harm(status: HostStatus) -> Option<&'static str> {
    if status.is_disk_full {
        return Some("the disk is full");
    }
    (status.lag_bytes >= OPTIONAL_SHRINK_LAG_BYTES_MAX).then_some("writes would soon be throttled")
}

impl Worker {
    /// Starts the thread that calls `install`, at the caller's priority.
    pub fn new(
        inbox: Arc<Inbox>,
        host: Arc<dyn Host>,
        clock: Arc<dyn Clock>,
        store: Store,
        install: Install,
    ) -> std::io::Result<Worker> {
        let now = clock.now();
        Ok(Worker {
            installer: InstallThread::start(install)?,
            budget: Budget::new(now),
            index_budget: Budget::new(now),
            index_saved_at: now,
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
            inbox,
            host,
            clock,
            store,
        })
    }

    /// Runs until [`Request::Stop`], and lowers the priority of the calling thread.
    pub fn run(mut self) {
        // The system may refuse; then it competes like others.
        let _ = rustix::process::nice(NICE);
        let wait_until = self.clock.now() + COMPACTION_WAIT_AT_START;
        let (mut scrub_from, mut scrub_at) = (Bytes::new(), self.clock.now() + SCRUB_INTERVAL);
        loop {
            match (self.handle_requests(), self.host.status().has_store) {
                (true, true) => return self.finish(),
                (true, false) => return,
                (false, false) => continue,
                (false, true) => {}
            }
            let now = self.clock.now();
            if !self.restore_file(now) {
                continue;
            }
            if now >= scrub_at {
                scrub_at = now + SCRUB_INTERVAL;
                scrub_from = self.store.engine.now().scrub(&scrub_from, SCRUB_BYTES);
            }
            let (_, cost) = self.plan_checkpoint();
            let log_bytes = self.host.status().log_bytes;
            self.budget.earn(now, log_bytes, cost);
            let (inbox, mut rest) = (self.inbox.clone(), self.pace());
            // A request that comes meanwhile waits for no pauses.
            let has_request = || is_pressing(&inbox.requests.lock());
            let mut pace = || if has_request() { !inbox.is_interrupted() } else { rest() };
            match self.host.status().is_space_low {
                true => self.store.reader.drop_saved_index(),
                false => self.save_index(now, log_bytes, &mut pace),
            }
            self.store.checkpoint.free_replaced(&mut pace);
            let engine = self.store.engine.now();
            let is_awaited = !self.shrink.is_empty() || !engine.may_remove() || self.slows_writes();
            self.rest.note_compacted(self.host.status().compacted);
            if !self.rest.is_over(now, log_bytes, is_awaited) {
                continue;
            }
            if !is_awaited && !self.hurry && now < wait_until && engine.is_compacting_at_start() {
                continue;
            }
            if self.waits_for_copy(now) && !is_awaited && !self.hurry {
                continue;
            }
            drop(engine);
            if let Err(error) = self.work()
                && !self.inbox.is_interrupted()
            {
                self.failed(&error);
            }
        }
    }

    /// Waits briefly for requests, and takes them. Returns whether one of them is to stop.
    fn handle_requests(&mut self) -> bool {
        let (mut released, mut install, mut is_stopping) = (Vec::new(), None, false);
        for request in self.inbox.take(LOOK_INTERVAL) {
            match request {
                Request::Snapshot { point, is_urgent } => {
                    self.snaps.push_back(point);
                    self.hurry |= is_urgent;
                }
                Request::Recorded(index, segments) => {
                    self.recorded = index;
                    released.extend(segments);
                }
                Request::Released(segments) => released.extend(segments),
                Request::Install(replacement, reply) => install = Some((replacement, reply)),
                Request::Defragment(reply, is_optional) => self.shrink.push((reply, is_optional)),
                Request::Stop => is_stopping = true,
            }
        }
        self.remove(&released);
        let replaced = std::mem::take(&mut self.replaced);
        self.replaced = replaced.into_iter().filter_map(|engine| engine.remove().err()).collect();
        if let Some((replacement, reply)) = install {
            reply(self.install(replacement));
        }
        is_stopping
    }

    /// Writes the file again if another program has deleted or replaced it, since a restart would
    /// not find it. Returns whether it was in its place. Stops the member if it cannot be written.
    fn restore_file(&mut self, now: Instant) -> bool {
        if !self.store.checkpoint.is_unlinked() {
            self.unlinked_since = None;
            return true;
        }
        if now - *self.unlinked_since.get_or_insert(now) < REWRITE_DELAY {
            return false;
        }
        let path = self.store.dir.join("db");
        let kept_as = std::fs::rename(&path, self.store.dir.join(FOREIGN)).ok().map(|()| FOREIGN);
        let path = path.display();
        match self.write(Way::Replace, false) {
            Ok(()) => tracing::warn!(
                %path,
                "other-file-kept-as" = kept_as,
                "the database file was deleted or replaced: wrote it again"
            ),
            Err(CheckpointError::Stopped) => {}
            Err(error) => {
                let reason = format!("{path} was deleted, and cannot be written again: {error}");
                self.host.fail(pinned_path::resolve(&reason).into_owned());
            }
        }
        false
    }

    /// Saves a part of the key index for the next start, if one is due and the budget allows it.
    fn save_index(&mut self, now: Instant, log_bytes: u64, pace: impl FnMut() -> bool) {
        let due = self.store.reader.index_due(now - self.index_saved_at >= INDEX_AGE_MAX);
        self.index_budget.earn(now, log_bytes, due.map_or(0, |due| due.bytes));
        let Some(due) = due.filter(|due| self.index_budget.affords(due.bytes)) else { return };
        self.index_saved_at = now;
        let saved = self.store.reader.save_index(due, pace);
        self.index_budget.spend(*saved.as_ref().unwrap_or(&due.bytes));
        match saved {
            Ok(bytes) => tracing::debug!(bytes, "saved a part of the key index"),
            // A start then reads all rows, which takes longer.
            Err(error) => tracing::warn!(%error, "failed to save the key index"),
        }
    }

    /// Whether the file is to stay as it is, since another program is copying it. Pages that are
    /// reused meanwhile would tear the copy.
    fn waits_for_copy(&mut self, now: Instant) -> bool {
        if !self.store.checkpoint.is_being_read() {
            self.copied_since = None;
            return false;
        }
        now - *self.copied_since.get_or_insert(now) < COPY_WAIT_MAX
    }

    fn install(&mut self, replacement: Replacement) -> Result<Machine, String> {
        // Snapshots of the old store are of no use.
        self.snaps.clear();
        self.hurry = false;
        self.inbox.snapshots.store(0, Ordering::Release);
        let InstalledStore { checkpoint, engine, machine } = self.installer.install(replacement)?;
        self.store.checkpoint = checkpoint;
        self.host.checkpointed(self.host.status().log_bytes);
        self.replaced.push(self.store.engine.now());
        self.store.engine.replace(engine);
        self.inbox.is_installing.store(false, Ordering::Release);
        self.rest = Rest::new(self.clock.now());
        Ok(machine)
    }

    /// Whether the engine has what the file lacks, or the file has what a compaction took out.
    fn is_behind(&self) -> bool {
        let (index, engine) = (self.store.checkpoint.index(), self.store.engine.now());
        index.is_none_or(|index| index < engine.position().0) || engine.removed_rows() > 0
    }

    fn slows_writes(&self) -> bool {
        self.host.status().lag_bytes >= CHECKPOINT_LAG_BYTES
    }

    /// How the next checkpoint is written, and its cost in the write budget.
    fn plan_checkpoint(&self) -> (Way, u64) {
        let checkpoint = &self.store.checkpoint;
        if !self.shrink.is_empty() {
            return (Way::Replace, 0);
        }
        let Some(overhead) = checkpoint.growth_bytes() else {
            return (Way::Replace, checkpoint.bytes());
        };
        if self.store.engine.now().removed_rows() > 0 {
            // The log has paid for what goes.
            return (Way::Grow, 0);
        }
        // New rows are about what the log has become longer.
        (Way::Grow, overhead + self.host.status().lag_bytes)
    }

    fn work(&mut self) -> Result<(), Box<dyn std::error::Error>> {
        let wanted = self.snaps.back().is_some_and(|snap| {
            self.store.checkpoint.index().is_none_or(|index| index < snap.index)
        });
        let (way, cost) = self.plan_checkpoint();
        // The WAL keeps its segments until the snapshot is written.
        let is_urgent = self.hurry || self.host.status().is_space_low && way == Way::Grow;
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
        !self.shrink.is_empty() && self.shrink.iter().all(|(_, is_optional)| *is_optional)
    }

    /// Replaces the file and replies to the requests. The failure of an optional run is not
    /// returned, so that it does not delay the next checkpoint.
    fn defragment(&mut self) -> Result<(), String> {
        let is_optional = self.is_shrink_optional();
        let bytes = self.store.reader.size_in_use_bytes();
        let result = if is_optional && !space::has_room(&self.store.dir, bytes, RESUME_MARGINS) {
            Err(format!("the disk has no space for a copy of {bytes} bytes"))
        } else if is_optional && self.store.checkpoint.has_waiting_writer() {
            Err("another process waits for the lock of the database file".to_owned())
        } else {
            self.write(Way::Replace, true).map_err(|error| {
                let is_interrupted = is_optional && matches!(error, CheckpointError::Stopped);
                let harm = shrink_harm(self.host.status()).filter(|_| is_interrupted);
                harm.map_or_else(|| error.to_string(), str::to_owned)
            })
        };
        let mut pace = self.pace();
        self.store.checkpoint.free_replaced(&mut pace);
        self.shrink.drain(..).for_each(|(reply, _)| reply(result.clone()));
        if is_optional { Ok(()) } else { result }
    }

    /// What is asked after each part that was written: it rests, unless no client has written
    /// lately or one waits for it, and says whether to go on.
    fn pace(&self) -> impl FnMut() -> bool + use<> {
        let (inbox, host, clock) = (self.inbox.clone(), self.host.clone(), self.clock.clone());
        let (log_bytes_before, mut part_begun) = (host.status().log_bytes, clock.now());
        let (is_log_idle, mut seen) = (self.store.checkpoint.is_log_idle.clone(), 0);
        let (is_awaited, mut idle_from) = (self.store.checkpoint.is_awaited.clone(), part_begun);
        move || {
            let (HostStatus { log_bytes, lag_bytes, .. }, now) = (host.status(), clock.now());
            let logged = log_bytes.saturating_sub(log_bytes_before);
            if std::mem::replace(&mut seen, logged) != logged {
                idle_from = now + FOREGROUND_WINDOW;
            }
            is_log_idle.store(now >= idle_from, Ordering::Relaxed);
            let has_client = inbox.waiting_clients.load(Ordering::Relaxed) > 0;
            is_awaited.store(has_client, Ordering::Relaxed);
            let is_pressed = has_client
                || logged >= PART_RESTS_LOG_BYTES_MAX
                || lag_bytes >= CHECKPOINT_LAG_BYTES;
            if now < idle_from && !is_pressed {
                std::thread::sleep(((now - part_begun) * PART_REST_FACTOR).min(PART_REST_MAX));
            }
            part_begun = clock.now();
            !inbox.is_interrupted()
        }
    }

    /// Writes a checkpoint of what there is now.
    fn write(&mut self, way: Way, paced: bool) -> Result<(), CheckpointError> {
        let begun = self.clock.now();
        let log_bytes = self.host.status().log_bytes;
        let mut rest = self.pace();
        let (is_optional, host) = (self.is_shrink_optional(), self.host.clone());
        let does_harm = || is_optional && shrink_harm(host.status()).is_some();
        let mut pace = || !paced || !does_harm() && rest();
        let engine = self.store.engine.now();
        let expected = match way {
            Way::Grow => self.host.status().lag_bytes,
            Way::Replace => self.store.reader.size_in_use_bytes(),
        };
        let prepared = match self.store.checkpoint.prepare(&engine, way, expected, &mut pace) {
            Err(error @ CheckpointError::CannotGrow(_)) => {
                tracing::debug!(%error, "replacing etcd's database file");
                // From now on the next one is a replacement, and waits until the budget allows it.
                return if paced { Ok(()) } else { self.write(Way::Replace, paced) };
            }
            prepared => prepared?,
        };
        self.wait_for_commit(prepared.index())?;
        // The marker of a wrong store describes the file as it is.
        if !self.host.status().has_store {
            return Err(CheckpointError::Stopped);
        }
        let (index, bytes) = (prepared.index(), prepared.bytes());
        self.store.checkpoint.publish(prepared, &engine)?;
        self.host.checkpointed(log_bytes);
        let now = self.clock.now();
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
        while self.host.status().durable_commit < index {
            if self.inbox.is_stopping.load(Ordering::Acquire) {
                let now = self.clock.now();
                if now.duration_since(*stopping_since.get_or_insert(now)) >= COMMIT_WAIT_AT_STOP {
                    return Err(CheckpointError::Stopped);
                }
            }
            if self.inbox.is_installing.load(Ordering::Acquire) {
                return Err(CheckpointError::Stopped);
            }
            std::thread::sleep(COMMIT_LOOK_INTERVAL);
        }
        Ok(())
    }

    /// Writes the files of the snapshots that the database file covers: how many.
    fn save(&self) -> Result<usize, snap::SnapError> {
        let reached = self.store.checkpoint.index().unwrap_or(0);
        let covered = self.snaps.iter().take_while(|snap| snap.index <= reached);
        let mut saved = 0;
        for SnapshotState { index, term, conf_state, tree } in covered {
            let (index, term, conf_state) = (*index, *term, conf_state.clone());
            let tree = tree.json().into();
            snap::save(&self.store.dir, &Snap { index, term, conf_state, tree })?;
            tracing::info!("snapshot-index" = index, "{}", known::SNAPSHOT_SAVED);
            saved += 1;
        }
        Ok(saved)
    }

    /// Has the host record the first snapshots, whose files are written.
    fn record(&mut self, saved: usize) -> Result<(), BackendError> {
        // IMPORTANT: before any segment is released: the engine must not lose what only that had.
        self.store.engine.now().sync()?;
        self.snaps.drain(..saved).for_each(|snapshot| self.host.snapshot_saved(snapshot));
        self.hurry &= !self.snaps.is_empty();
        Ok(())
    }

    /// What is left over costs room and nothing else, so an error is only told.
    fn remove(&mut self, released: &[Released]) {
        let now = self.clock.now();
        if self.recorded > 0 && now >= self.purge_at {
            self.purge_at = now + PURGE_INTERVAL;
            let purged = snap::purge(&self.store.dir, self.recorded, self.store.snaps_kept);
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
        self.rest.insist(self.clock.now(), self.retry);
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
