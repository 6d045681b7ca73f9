//! Runs the schedule's jobs, on a thread that may block.

use super::inbox::Requests;
use super::pacer::Pacer;
use super::schedule::{Facts, Housekeeping, Job, REWRITE_DELAY, ROUND_INTERVAL, Schedule, Urgency};
use super::{Host, Inbox};
use crate::checkpoint::{Checkpoint, CheckpointError, SyncPolicy, Way};
use crate::engine::{Current, Engine};
use crate::snap::{self, Snap};
use crate::space::{self, RESUME_MARGINS};
use bytes::Bytes;
use rusd_base::clock::Clock;
use rusd_base::limits::CHECKPOINT_LAG_BYTES;
use rusd_base::pinned_path;
use rusd_mvcc::Reader;
use rusd_mvcc::backend::Backend as _;
use rusd_obs::log::known;
use rusd_obs::metrics::metrics;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

/// How often a checkpoint checks whether the WAL has committed what it has written.
const WAL_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long a stopping member waits for that, and for the record of a snapshot.
const STOP_WAIT: Duration = Duration::from_secs(2);
/// Bytes of one scrub. At the schedule's interval, that is a gigabyte in 17 minutes.
const SCRUB_BYTES: usize = 2 * 1024 * 1024;
/// The new name of a file that another program has put in the database's place.
const FOREIGN: &str = "db.replaced";

/// The pace of a write that goes on at the disk's speed, whatever is requested meanwhile.
const UNPACED: fn() -> Option<SyncPolicy> = || Some(SyncPolicy::ByTime);

/// Maintains the files of one store.
pub struct Checkpointer {
    /// The database file. It holds that file's lock.
    pub file: Checkpoint,
    pub engine: Current,
    /// Earlier engines, which are removed after their last reader.
    pub replaced_engines: Vec<Arc<Engine>>,
    pub reader: Reader,
    /// `.snap` files that stay; 0: all.
    pub snaps_kept: usize,
    pub schedule: Schedule,
    pub inbox: Arc<Inbox>,
    pub host: Arc<dyn Host>,
    pub clock: Arc<dyn Clock>,
}

impl Checkpointer {
    /// Runs jobs until a handover or a stop is requested.
    pub fn run(&mut self) {
        let mut scrub_from = Bytes::new();
        while !self.inbox.lock().interrupts() {
            let facts = self.facts();
            match self.schedule.next(&facts, self.clock.now()) {
                None => self.inbox.wait(ROUND_INTERVAL),
                Some(Job::Housekeeping(kind)) => self.housekeeping(kind, &mut scrub_from),
                Some(Job::Rewrite) => self.rewrite(),
                Some(Job::SaveSnapshots) => self.save_after(|_| Ok(())),
                Some(Job::Checkpoint(way)) => self.save_after(|it| Ok(it.paced_checkpoint(way)?)),
                Some(Job::Defragment) => self.save_after(|it| Ok(it.defragment()?)),
            }
        }
    }

    fn facts(&mut self) -> Facts {
        let Checkpointer { file, reader, .. } = self;
        let (engine, index_part) = (self.engine.now(), reader.index_due(true));
        let (is_unlinked, is_being_copied) = (file.is_unlinked(), file.is_being_read());
        let is_resuming_compaction = engine.is_compacting_at_start();
        // IMPORTANT: after all that may wait for the disk.
        let requests = self.inbox.lock();
        let unsaved = || requests.unsaved().map(|(snapshot, _)| snapshot.index);
        Facts {
            member: self.host.status(),
            urgency: requests.urgency(),
            snapshots: unsaved().min().zip(unsaved().max()),
            has_recorded_snapshot: requests.recorded.is_some(),
            has_defragmentation: !requests.defragmentations.is_empty(),
            file_index: file.index(),
            file_bytes: file.bytes(),
            overhead_bytes: file.growth_bytes(),
            is_unlinked,
            is_being_copied,
            engine_index: engine.position().0,
            has_compacted_rows: engine.removed_rows() > 0,
            blocks_compaction: !engine.may_remove(),
            is_resuming_compaction,
            unsaved_index: index_part.map(|part| (part.bytes, reader.index_due(false).is_some())),
        }
    }

    /// An error here costs space or a slower start, so it is only logged.
    fn housekeeping(&mut self, kind: Housekeeping, scrub_from: &mut Bytes) {
        let (reader, mut pacer) = (&self.reader, self.pacer());
        match kind {
            Housekeeping::PurgeSnapshots => {
                let recorded = self.inbox.lock().recorded.unwrap_or(0);
                if let Err(error) = snap::purge(&self.file.dir, recorded, self.snaps_kept) {
                    tracing::warn!(%error, "failed to purge snapshot files");
                }
            }
            Housekeeping::RemoveObsolete => self.remove_obsolete(),
            Housekeeping::Scrub => *scrub_from = self.engine.now().scrub(scrub_from, SCRUB_BYTES),
            Housekeeping::SaveKeyIndex => {
                let (part, now) = (reader.next_part(), self.clock.now());
                let saved = reader.save_index(part, || pacer().is_some());
                self.schedule.index_saved(*saved.as_ref().unwrap_or(&part.bytes), now);
                match saved {
                    Ok(bytes) => tracing::debug!(bytes, "saved a part of the key index"),
                    Err(error) => tracing::warn!(%error, "failed to save the key index"),
                }
            }
            Housekeeping::DropKeyIndex => reader.drop_saved_index(),
        }
    }

    fn remove_obsolete(&mut self) {
        let released = std::mem::take(&mut self.inbox.lock().released);
        // After an error the later segments must stay, too.
        if let Err(error) = released.iter().try_for_each(|segment| segment.remove()) {
            tracing::warn!(%error, "failed to purge WAL segments");
        }
        let engines = std::mem::take(&mut self.replaced_engines).into_iter();
        self.replaced_engines = engines.filter_map(|engine| engine.remove().err()).collect();
        let mut pacer = self.pacer();
        self.file.free_replaced(&mut || pacer().is_some());
    }

    /// Stops the member if the file cannot be written.
    fn rewrite(&mut self) {
        let path = self.file.dir.join("db");
        let kept_as = std::fs::rename(&path, self.file.dir.join(FOREIGN)).ok().map(|()| FOREIGN);
        let path = path.display();
        match self.checkpoint(Way::Replace, UNPACED) {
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
    }

    /// Runs `write`, saves snapshots, and tells the schedule how that went.
    fn save_after(&mut self, write: impl FnOnce(&mut Self) -> Result<(), Box<dyn Error>>) {
        match write(self).and_then(|()| self.save_snapshots()) {
            Ok(()) => self.schedule.succeeded(),
            Err(_) if self.inbox.lock().interrupts() => {}
            Err(error) => self.failed(&*error),
        }
    }

    fn paced_checkpoint(&mut self, way: Way) -> Result<(), CheckpointError> {
        let result = self.checkpoint(way, self.pacer());
        let Err(error @ CheckpointError::CannotGrow(_)) = result else { return result };
        // The schedule plans a replacement next, when the budget allows it.
        tracing::debug!(%error, "replacing etcd's database file");
        Ok(())
    }

    /// Replaces the file, and replies to the requests. The failure of an automatic run is not
    /// returned, so that it does not delay the next checkpoint.
    fn defragment(&mut self) -> Result<(), String> {
        let requests = std::mem::take(&mut self.inbox.lock().defragmentations);
        let is_automatic = requests.iter().all(|(_, urgency)| *urgency < Urgency::Client);
        let result = match is_automatic {
            true => self.defragment_if_harmless(),
            false => self.checkpoint(Way::Replace, self.pacer()).map_err(|error| error.to_string()),
        };
        self.remove_obsolete();
        requests.into_iter().for_each(|(reply, _)| reply(result.clone()));
        if is_automatic { Ok(()) } else { result }
    }

    fn defragment_if_harmless(&mut self) -> Result<(), String> {
        let bytes = self.reader.size_in_use_bytes();
        if !space::has_room(&self.file.dir, bytes, RESUME_MARGINS) {
            return Err(format!("the disk has no space for a copy of {bytes} bytes"));
        }
        if self.file.has_waiting_writer() {
            return Err("another process waits for the lock of the database file".to_owned());
        }
        let (host, mut pacer, mut harm) = (self.host.clone(), self.pacer(), None);
        let result = self.checkpoint(Way::Replace, || {
            let member = host.status();
            // No checkpoint is written meanwhile.
            let lags = member.lag_bytes >= CHECKPOINT_LAG_BYTES / 2;
            harm = member.is_disk_full.then_some("the disk is full");
            harm = harm.or(lags.then_some("writes would soon be throttled"));
            if harm.is_some() { None } else { pacer() }
        });
        result.map_err(|error| harm.map_or_else(|| error.to_string(), str::to_owned))
    }

    /// What follows each chunk of a write: it pauses, and returns `None` to abandon the write.
    fn pacer(&self) -> impl FnMut() -> Option<SyncPolicy> + use<> {
        let (inbox, host, clock) = (self.inbox.clone(), self.host.clone(), self.clock.clone());
        let mut pacer = Pacer::new(host.status().log_bytes, clock.now());
        move || {
            let member = host.status();
            let urgency = member.urgency(inbox.lock().urgency());
            let (pause, policy) = pacer.after_chunk(member.log_bytes, urgency, clock.now());
            std::thread::sleep(pause);
            (!inbox.lock().interrupts()).then_some(policy)
        }
    }

    /// Brings the database file up to the engine's state of now.
    fn checkpoint(
        &mut self,
        way: Way,
        mut pace: impl FnMut() -> Option<SyncPolicy>,
    ) -> Result<(), CheckpointError> {
        let (begun, member) = (self.clock.now(), self.host.status());
        let engine = self.engine.now();
        let expected = match way {
            Way::Grow => member.lag_bytes,
            Way::Replace => self.reader.size_in_use_bytes(),
        };
        let prepared = self.file.prepare_paced(&engine, way, expected, &mut pace)?;
        let (index, bytes) = (prepared.index(), prepared.bytes());
        // IMPORTANT: a durable hard state must commit the index first, or an etcd that opens the
        // directory sees a database from its future. And the marker of a lost store describes the
        // file as it is.
        let is_committed = self.wait_for_wal(|_| self.host.status().durable_commit >= index);
        if !is_committed || self.host.status().is_store_lost {
            return Err(CheckpointError::Stopped);
        }
        self.file.publish(prepared, &engine)?;
        self.host.checkpointed(member.log_bytes);
        let took = self.clock.now() - begun;
        self.schedule.checkpointed(bytes, took, begun + took);
        metrics().checkpoints.observe(took.as_secs_f64());
        metrics().checkpoint_bytes.inc_by(bytes);
        metrics().checkpoint_index.set(i64::try_from(index).unwrap_or(i64::MAX));
        tracing::debug!(index, bytes, took = ?took, ?way, "wrote a checkpoint");
        Ok(())
    }

    /// Waits until `is_done`. Returns false at a handover, or [`STOP_WAIT`] into a stop.
    fn wait_for_wal(&self, is_done: impl Fn(&Requests) -> bool) -> bool {
        let mut deadline = None;
        while !is_done(&self.inbox.lock()) {
            let Requests { handovers, is_stopping, .. } = *self.inbox.lock();
            let now = self.clock.now();
            if handovers > 0 || is_stopping && now >= *deadline.get_or_insert(now + STOP_WAIT) {
                return false;
            }
            std::thread::sleep(WAL_POLL_INTERVAL);
        }
        true
    }

    /// Writes the files of the snapshots that the database file covers, and has them recorded.
    fn save_snapshots(&mut self) -> Result<(), Box<dyn Error>> {
        let mut covered = Vec::from_iter(self.inbox.lock().unsaved().cloned());
        covered.retain(|(snapshot, _)| Some(snapshot.index) <= self.file.index());
        let Some((newest, _)) = covered.last() else { return Ok(()) };
        for (snapshot, _) in &covered {
            let (index, term) = (snapshot.index, snapshot.term);
            let (conf_state, tree) = (snapshot.conf_state.clone(), snapshot.tree.json().into());
            snap::save(&self.file.dir, &Snap { index, term, conf_state, tree })?;
            tracing::info!("snapshot-index" = index, "{}", known::SNAPSHOT_SAVED);
        }
        // IMPORTANT: before any segment is released: the engine must not lose what only that had.
        self.engine.now().sync()?;
        self.inbox.lock().saved = newest.index;
        covered.iter().for_each(|(snapshot, _)| self.host.snapshot_saved(snapshot));
        Ok(())
    }

    fn failed(&mut self, error: &dyn Error) {
        metrics().checkpoint_failures.inc();
        let retry = self.schedule.failed(self.clock.now());
        tracing::error!(
            %error,
            ?retry,
            "failed to write a checkpoint; the file is what it was, and the log has the rest"
        );
    }

    /// For a stopping member, leaves the files as etcd does: up to date, and with no `.snap` file
    /// that the WAL lacks. Whoever deleted the segments before such a file could not start again.
    pub fn finish(mut self) {
        if self.host.status().is_store_lost || self.inbox.lock().handovers > 0 {
            return;
        }
        if self.file.is_unlinked() {
            std::thread::sleep(REWRITE_DELAY);
            return self.rewrite();
        }
        let written = match self.facts().is_behind().then(|| self.checkpoint(Way::Grow, UNPACED)) {
            Some(Err(CheckpointError::CannotGrow(_))) => self.checkpoint(Way::Replace, UNPACED),
            written => written.unwrap_or(Ok(())),
        };
        written.unwrap_or_else(|error| self.failed(&error));
        self.save_snapshots().unwrap_or_else(|error| self.failed(&*error));
        self.wait_for_wal(|it| it.snapshots.iter().all(|(snapshot, _)| snapshot.index > it.saved));
        let unrecorded = std::mem::take(&mut self.inbox.lock().snapshots);
        unrecorded.iter().for_each(|(it, _)| snap::remove(&self.file.dir, (it.index, it.term)));
        self.remove_obsolete();
    }
}
