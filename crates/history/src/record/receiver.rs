//! Turns the events of one connection into whole revisions for the backlog.
//!
//! Every revision has at least one event, so one that is left out shows. A connection first
//! *replays* the last revisions that the recorder has, to recognise the cluster by their hashes.

use super::backlog::{Backlog, Break, RevisionRows};
use super::environment::ClockReading;
use crate::codec::SECTION_BYTES_MAX;
use crate::format::{Change, HASHES_MAX, Lineage};
use bytes::Bytes;
use rusd_mvcc::Row;
use rusd_pb::mvccpb::{Event, event::EventType};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A revision is held whole; this is a deletion of some five million keys at once.
const REVISION_BYTES_MAX: usize = SECTION_BYTES_MAX / 2;
/// A change is late if the recorder has not been level with the cluster for so long.
const LATE_AFTER_MS: i64 = 3000;

pub struct EventReceiver {
    connection_id: u64,
    /// What has been replayed so far; `None` once that has reached the backlog's tip.
    replayed: Option<Lineage>,
    is_recognised: bool,
    /// The newest revision that has come whole, and the next as far as it has come.
    received: i64,
    open: RevisionRows,
    /// The cluster's revision when the connection began.
    began_at: i64,
    /// A revision that has not come yet, and the steady time at which the cluster had no newer.
    awaited: Option<(i64, i64)>,
    /// All that happened up to this steady time has come.
    level_ms: Option<i64>,
}

impl EventReceiver {
    /// For a cluster that was at `revision` at the steady time `asked_ms`. With `is_new_run` there
    /// is no past to recognise.
    pub fn new(
        backlog: &mut Backlog,
        connection_id: u64,
        (revision, asked_ms): (i64, i64),
        is_new_run: bool,
    ) -> EventReceiver {
        // In an encrypted history the hashes are out of reach, but readers will compare them.
        let (tip, end) = (backlog.tip(), backlog.end());
        let recorded = if tip.revision == end.revision { end.hash_count as usize } else { 0 };
        let received = tip.revision - tip.hashes.len().max(recorded).min(HASHES_MAX) as i64;
        let mut receiver = EventReceiver {
            connection_id,
            replayed: Some(Lineage { connection_id, revision: received, hashes: Vec::new() }),
            is_recognised: is_new_run,
            received,
            open: RevisionRows::default(),
            began_at: revision,
            awaited: Some((revision, asked_ms)),
            level_ms: None,
        };
        receiver.reach(backlog, received);
        receiver
    }

    /// A watch begins *at* this revision, and its events are passed over: at a compaction's own
    /// revision, some may be missing.
    pub fn received(&self) -> i64 {
        self.received
    }

    pub fn has_been_level(&self) -> bool {
        self.level_ms.is_some()
    }

    pub fn is_behind(&self) -> bool {
        self.awaited.is_some()
    }

    /// A read that was sent at this steady time has found this revision.
    pub fn cluster_was_at(&mut self, backlog: &mut Backlog, revision: i64, asked_ms: i64) {
        self.awaited.get_or_insert((revision, asked_ms));
        self.reach(backlog, self.received);
    }

    /// The watch has ended for a compaction. Another can follow if nothing new is lost.
    pub fn compacted(&mut self, backlog: &mut Backlog, revision: i64) -> Result<(), Break> {
        let known = backlog.tip().revision.max(backlog.end().revision);
        if revision > known {
            let why = format!("the cluster was compacted at {revision}, the recorder at {known}");
            return Err(Break::Gap(why));
        }
        self.open = RevisionRows::default();
        if revision > self.received {
            let connection_id = self.connection_id;
            self.replayed = Some(Lineage { connection_id, revision, hashes: Vec::new() });
            self.is_recognised = false;
            self.reach(backlog, revision);
        }
        Ok(())
    }

    /// The next event of the watch.
    pub fn event(
        &mut self,
        backlog: &mut Backlog,
        event: Event,
        now: ClockReading,
    ) -> Result<(), Break> {
        let is_deletion = event.r#type() == EventType::Delete;
        let kv = event.kv.unwrap_or_default();
        let revision = kv.mod_revision;
        if revision <= self.received {
            return Ok(());
        }
        if revision != self.open.revision {
            self.close(backlog, now)?;
        }
        if revision != self.received + 1 {
            return Err(Break::Gap(format!("the watch left out revision {}", self.received + 1)));
        }
        let put = Row {
            key: &kv.key,
            create_revision: kv.create_revision,
            mod_revision: revision,
            version: kv.version,
            value: &kv.value,
            lease: kv.lease,
        };
        let row = if is_deletion { Row { key: &kv.key, ..Row::default() } } else { put }.encode();
        let (key, sub) = (Bytes::copy_from_slice(&kv.key), self.open.rows.len() as i64);
        let change =
            Change { key, revision, sub, is_deletion, lease: kv.lease, ..Change::default() };
        self.open.revision = revision;
        self.open.hash = xxh3_64_with_seed(&row, self.open.hash);
        self.open.weight_bytes += change.weight(&row);
        self.open.rows.push((change, row));
        if self.open.weight_bytes > REVISION_BYTES_MAX {
            return Err(Break::Gap(format!("revision {revision} is too large to be recorded")));
        }
        Ok(())
    }

    /// The open revision is whole: a response has ended that is no fragment.
    pub fn close(&mut self, backlog: &mut Backlog, now: ClockReading) -> Result<(), Break> {
        let mut rows = std::mem::take(&mut self.open);
        let (revision, hash) = (rows.revision, rows.hash as u32);
        if rows.rows.is_empty() {
            return Ok(());
        }
        if let Some(replayed) = &mut self.replayed {
            match backlog.tip().hash_of(revision) {
                Some(known) if known != hash => return Err(Break::other_revision(revision)),
                known => self.is_recognised |= known.is_some(),
            }
            replayed.push(hash, HASHES_MAX);
        } else {
            let is_level = self.level_ms.is_some_and(|level| now.steady_ms - level < LATE_AFTER_MS);
            let is_late = revision <= self.began_at || !is_level;
            for (change, _) in &mut rows.rows {
                (change.time_ms, change.is_late) = (now.wall_ms, is_late);
            }
            rows.steady_ms = (!is_late).then_some(now.steady_ms);
            rows.rows.shrink_to_fit();
            backlog.observe_clock(now);
            backlog.push_revision(rows)?;
        }
        self.reach(backlog, revision);
        Ok(())
    }

    fn reach(&mut self, backlog: &mut Backlog, revision: i64) {
        self.received = revision;
        if let Some(lineage) = self.replayed.take_if(|it| it.revision >= backlog.tip().revision) {
            backlog.push_connection(lineage, self.is_recognised);
        }
        if let Some((_, asked_ms)) = self.awaited.take_if(|(awaited, _)| *awaited <= revision) {
            self.level_ms = Some(asked_ms);
            backlog.level_at(asked_ms);
        }
    }
}
