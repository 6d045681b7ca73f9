//! What a watch has told and the target does not have yet: events go in, pieces come out.
//!
//! Every revision has at least one event, so one that is left out shows. Revisions that the target
//! has already, from an earlier run or from another recorder, are compared with it and dropped.

use crate::format::{
    AuthCheck, AuthState, BLOCK_BYTES, Block, Change, Position, SECTION_BYTES_MAX,
};
use bytes::Bytes;
use rusd_mvcc::Row;
use rusd_pb::mvccpb::{Event, event::EventType};
use std::collections::VecDeque;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// With so much waiting the watch is not read on: the cluster keeps the rest.
const WAITING_BYTES_MAX: usize = 3 * BLOCK_BYTES;
/// A revision is held whole; this is a deletion of some five million keys at once.
const REVISION_BYTES_MAX: usize = SECTION_BYTES_MAX / 2;
/// Revisions whose hashes a piece has, and which a recorder that goes on has told again.
const HASHES_MAX: usize = 64;
/// A change is late if the recorder has not been level with the cluster for so long.
const LATE_AFTER_MS: i64 = 3000;

/// Why a stretch cannot go on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Break {
    /// Revisions cannot be had.
    Gap(String),
    /// The cluster's past is not the one that is recorded.
    Branch(String),
}

/// The rows of one revision.
#[derive(Default)]
struct Rows {
    revision: i64,
    rows: Vec<(Change, Bytes)>,
    hash: u64,
    weight_bytes: usize,
}

#[derive(Default)]
pub struct Backlog {
    /// What the target has.
    end: Position,
    /// The newest revision that has come whole.
    received: i64,
    /// The one behind it, as far as it has come.
    open: Rows,
    /// From the one behind `end` to `received`.
    waiting: VecDeque<Rows>,
    waiting_bytes: usize,
    /// The cluster's revision when the watch began.
    began_at: i64,
    /// A revision that has not come yet, and when the cluster had no newer one.
    awaited: Option<(i64, i64)>,
    /// All that happened up to this time has come.
    level_ms: Option<i64>,
    /// Another cluster was recorded last. A piece of this time or later is due, even if empty.
    resumes_at_ms: Option<i64>,
    /// This session's newest check of users and roles.
    auth: Option<AuthCheck>,
    /// That check has found a change, and no piece has been written since.
    is_auth_due: bool,
}

impl Backlog {
    /// Goes on behind `end` with a cluster that was at `revision` at this time.
    pub fn new(end: Position, revision: i64, time_ms: i64) -> Backlog {
        let received = end.revision - end.hashes.len() as i64;
        let mut backlog = Backlog { end, received, began_at: revision, ..Backlog::default() };
        backlog.cluster_was_at(revision, time_ms);
        backlog
    }

    /// Makes this stretch the most recent one again, after another that ends at `time_ms`.
    pub fn resume_after(&mut self, time_ms: i64) {
        self.resumes_at_ms = Some(time_ms + 1);
    }

    /// The newest check of users and roles, also if it is not written yet.
    pub fn auth(&self) -> Option<AuthCheck> {
        self.auth.or(self.end.auth)
    }

    /// Records a check. `unchanged_until` is a revision from before it, if the newest base has
    /// this state.
    pub fn auth_checked(&mut self, state: AuthState, unchanged_until: Option<i64>) {
        let before = self.auth();
        self.is_auth_due |= unchanged_until.is_none() && before.is_none_or(|it| it.state != state);
        let known = before.map_or(self.end.revision, |before| before.unchanged_until);
        self.auth = Some(AuthCheck { state, unchanged_until: unchanged_until.unwrap_or(known) });
    }

    pub fn end(&self) -> &Position {
        &self.end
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

    pub fn has_large_piece(&self) -> bool {
        self.waiting_bytes >= BLOCK_BYTES
    }

    pub fn is_full(&self) -> bool {
        self.waiting_bytes >= WAITING_BYTES_MAX
    }

    /// A read that was sent at this time has found this revision.
    pub fn cluster_was_at(&mut self, revision: i64, time_ms: i64) {
        self.awaited.get_or_insert((revision, time_ms));
        self.reach(self.received);
    }

    /// The watch has ended for a compaction. Another can go on if nothing new is lost.
    pub fn compacted(&mut self, revision: i64) -> Result<(), Break> {
        let known = self.received.max(self.end.revision);
        if revision > known {
            let why = format!("the cluster was compacted at {revision}, the recorder at {known}");
            return Err(Break::Gap(why));
        }
        self.open = Rows::default();
        self.reach(self.received.max(revision));
        Ok(())
    }

    /// The next event of the watch.
    pub fn event(&mut self, event: Event, now_ms: i64) -> Result<(), Break> {
        let is_deletion = event.r#type() == EventType::Delete;
        let kv = event.kv.unwrap_or_default();
        let revision = kv.mod_revision;
        if revision <= self.received {
            return Ok(());
        }
        if revision != self.open.revision {
            self.close()?;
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
        let is_level = self.level_ms.is_some_and(|level_ms| now_ms - level_ms < LATE_AFTER_MS);
        let first = self.open.rows.first().map(|(first, _)| (first.time_ms, first.is_late));
        let (time_ms, is_late) = first.unwrap_or((now_ms, revision <= self.began_at || !is_level));
        let (key, sub) = (Bytes::copy_from_slice(&kv.key), self.open.rows.len() as i64);
        let change = Change { key, revision, sub, is_deletion, lease: kv.lease, time_ms, is_late };
        self.open.revision = revision;
        self.open.hash = xxh3_64_with_seed(&row, self.open.hash);
        self.open.weight_bytes += change.weight(&row);
        self.open.rows.push((change, row));
        if self.open.weight_bytes > REVISION_BYTES_MAX {
            return Err(Break::Gap(format!("revision {revision} is too large to be recorded")));
        }
        Ok(())
    }

    /// The revision at hand is whole: a response has ended that is no fragment.
    pub fn close(&mut self) -> Result<(), Break> {
        if self.open.rows.is_empty() {
            return Ok(());
        }
        self.reach(self.open.revision);
        self.waiting_bytes += self.open.weight_bytes;
        self.waiting.push_back(std::mem::take(&mut self.open));
        self.drop_what_is_written()
    }

    /// The next piece, if there are changes, or if it would tell of `idle_ms` without any. It is
    /// given again until [`Backlog::written`] is called.
    pub fn piece(&self, idle_ms: i64) -> Option<Block> {
        let is_due = self.is_auth_due
            || self.resumes_at_ms.is_some_and(|time_ms| self.end.time_ms < time_ms);
        let is_news =
            self.level_ms.is_some_and(|level| is_due || level - self.end.time_ms >= idle_ms);
        if self.received < self.end.revision || (self.waiting.is_empty() && !is_news) {
            return None;
        }
        let (mut piece, mut end) = (Block::default(), self.end.clone());
        end.time_ms = end.time_ms.max(self.resumes_at_ms.unwrap_or_default());
        for rows in &self.waiting {
            for (change, row) in &rows.rows {
                end.time_ms = end.time_ms.max(change.time_ms);
                piece.push(Change { time_ms: end.time_ms, ..change.clone() }, row.clone());
            }
            end.revision = rows.revision;
            end.hashes.push(rows.hash as u32);
            end.weight_bytes += rows.weight_bytes as u64;
            if end.weight_bytes - self.end.weight_bytes >= BLOCK_BYTES as u64 {
                break;
            }
        }
        if end.revision == self.received {
            end.time_ms = end.time_ms.max(self.level_ms.unwrap_or_default());
        }
        end.hashes.drain(..end.hashes.len().saturating_sub(HASHES_MAX));
        end.piece += 1;
        end.auth = self.auth();
        piece.index.position = end;
        Some(piece)
    }

    /// The target has the next piece, this recorder's or another's.
    pub fn written(&mut self, end: Position) -> Result<(), Break> {
        if end.revision < self.end.revision {
            // After a long pause, this recorder has used numbers that another had removed as old.
            return Err(Break::Gap("the pieces of two recorders do not fit".to_owned()));
        }
        self.is_auth_due &= end.auth.map(|it| it.state) != self.auth.map(|it| it.state);
        self.end = end;
        self.drop_what_is_written()
    }

    fn reach(&mut self, revision: i64) {
        self.received = revision;
        if let Some((_, time_ms)) = self.awaited.take_if(|(awaited, _)| *awaited <= revision) {
            self.level_ms = Some(time_ms);
        }
    }

    fn drop_what_is_written(&mut self) -> Result<(), Break> {
        while let Some(rows) = self.waiting.front()
            && let Ok(back) = usize::try_from(self.end.revision - rows.revision)
        {
            if self.end.hashes.iter().nth_back(back).is_some_and(|hash| *hash != rows.hash as u32) {
                let why = format!("the cluster has another revision {} now", rows.revision);
                return Err(Break::Branch(why));
            }
            self.waiting_bytes -= rows.weight_bytes;
            self.waiting.pop_front();
        }
        Ok(())
    }
}
