//! What the recorder has received and the target does not have yet: revisions go in, segments come
//! out. It outlasts connections to members and outages of the target.
//!
//! Revisions that another recorder has written are compared with its hashes and dropped.

use super::environment::ClockReading;
use crate::format::{
    AuthCheck, AuthState, BLOCK_BYTES, Block, CLOCK_STEP_MS_MIN, CLOCK_STEPS_MAX, Change,
    ClockStep, FIRST_REVISION, HASHES_MAX, Lineage, Position,
};
use bytes::Bytes;
use std::collections::VecDeque;

/// While nobody writes, a segment says so after this many intervals.
const IDLE_INTERVALS: i64 = 10;
/// Hashes that are kept for a snapshot, whose revision is known only once it has been read.
const RECEIVED_HASHES_MAX: usize = 1 << 18;
/// The weight of an entry that is no revision.
const MARK_BYTES: usize = 512;

/// Why a run cannot be continued.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Break {
    /// Revisions cannot be had.
    Gap(String),
    /// The cluster's past is not the one that is recorded.
    Branch(String),
}

/// The rows of one revision.
#[derive(Default)]
pub struct RevisionRows {
    pub revision: i64,
    pub rows: Vec<(Change, Bytes)>,
    pub hash: u64,
    pub weight_bytes: usize,
    /// The steady time at which it came, unless that was late.
    pub steady_ms: Option<i64>,
}

/// A segment that is sent again and again until the target has one of its number.
pub struct PendingSegment {
    pub block: Block,
    /// It may have reached the target, so it must not change any more.
    pub is_sent: bool,
    /// The steady time up to which it has all changes, if that is known.
    complete_ms: Option<i64>,
}

enum Entry {
    Revision(RevisionRows),
    /// The next revisions come from a new connection, which may not have recognised the cluster.
    Connection {
        lineage: Lineage,
        is_recognised: bool,
    },
    /// At this reading, the wall clock has just been set by so much.
    ClockStep(ClockReading, i64),
}

pub struct Backlog {
    recorder_id: u64,
    interval_ms: i64,
    began_ms: i64,
    /// What the target has, and the steady time at which that was learned.
    end: Position,
    end_seen_ms: i64,
    pending: Option<PendingSegment>,
    queue: VecDeque<Entry>,
    queue_bytes: usize,

    /// The state before the queue's first entry: the lineage, the wall clock minus the steady one,
    /// and the times before and after clock steps that no segment has yet.
    head: Lineage,
    head_offset_ms: i64,
    unwritten_step: Option<(i64, i64)>,
    /// The state after its last entry.
    tip: Lineage,
    tip_offset_ms: i64,
    /// The clock steps so far, and the steady time of the last.
    step_count: u64,
    stepped_ms: i64,

    /// The history's elapsed time minus the steady clock.
    elapsed_offset_ms: i64,
    /// The steady time up to which all changes have come, and whether no segment has it yet.
    level_ms: Option<i64>,
    is_level_new: bool,
    /// The steady time up to which the target has all changes.
    durable_ms: Option<i64>,
    index_lead: i64,
    /// This recorder's newest check of users and roles.
    auth: Option<AuthCheck>,
    /// Reasons for a segment, even an empty one.
    is_segment_due: bool,
    is_auth_due: bool,
    is_snapshot_due: bool,
}

impl Backlog {
    /// Continues after `end`, in a history whose elapsed time is `elapsed_ms`.
    pub fn new(
        end: Position,
        elapsed_ms: i64,
        (recorder_id, interval_ms): (u64, i64),
        now: ClockReading,
    ) -> Backlog {
        let tip = Lineage { connection_id: 0, revision: end.revision, hashes: end.hashes.clone() };
        let offset_ms = now.wall_ms - now.steady_ms;
        Backlog {
            recorder_id,
            interval_ms,
            began_ms: now.steady_ms,
            end_seen_ms: now.steady_ms,
            pending: None,
            queue: VecDeque::new(),
            queue_bytes: 0,
            head: tip.clone(),
            head_offset_ms: offset_ms,
            unwritten_step: None,
            tip,
            tip_offset_ms: offset_ms,
            step_count: 0,
            stepped_ms: i64::MIN,
            elapsed_offset_ms: elapsed_ms - now.steady_ms,
            level_ms: None,
            is_level_new: false,
            durable_ms: None,
            index_lead: end.index_lead,
            auth: None,
            // A segment makes this run the most recently written one again.
            is_segment_due: end.elapsed_ms + 1 < elapsed_ms,
            is_auth_due: false,
            is_snapshot_due: false,
            end,
        }
    }

    pub fn end(&self) -> &Position {
        &self.end
    }

    /// The steady time at which the target was last known to end at [`Backlog::end`].
    pub fn end_seen_ms(&self) -> i64 {
        self.end_seen_ms
    }

    pub fn is_own(&self, position: &Position) -> bool {
        position.recorder_id == self.recorder_id
    }

    /// The past up to the newest revision that has come whole.
    pub fn tip(&self) -> &Lineage {
        &self.tip
    }

    pub fn bytes(&self) -> usize {
        self.queue_bytes
    }

    pub fn elapsed_ms(&self, now: ClockReading) -> i64 {
        now.steady_ms + self.elapsed_offset_ms
    }

    pub fn durable_ms(&self) -> Option<i64> {
        self.level_ms.filter(|_| self.queue.is_empty()).max(self.durable_ms)
    }

    /// The steps of this recorder's clock so far.
    pub fn step_count(&self) -> u64 {
        self.step_count
    }

    pub fn index_lead(&self) -> i64 {
        self.index_lead.max(self.end.index_lead)
    }

    /// Whether the next segment should not wait for its interval.
    pub fn is_urgent(&self) -> bool {
        self.queue_bytes >= BLOCK_BYTES || self.is_snapshot_due && self.level_ms.is_some()
    }

    /// Whether a snapshot should wait, because a segment is due that its manifest must follow.
    pub fn delays_snapshot(&self) -> bool {
        let calls_for_one = |it: &PendingSegment| it.block.index.position.calls_for_snapshot();
        self.is_snapshot_due || self.pending.as_ref().is_some_and(calls_for_one)
    }

    /// The newest check of users and roles, also if it is not written yet.
    pub fn auth(&self) -> Option<AuthCheck> {
        self.auth.or(self.end.auth)
    }

    /// Records a check. `unchanged_until` is a revision from before it, if the newest snapshot has
    /// this state.
    pub fn auth_checked(&mut self, state: AuthState, unchanged_until: Option<i64>) {
        let before = self.auth();
        self.is_auth_due |= unchanged_until.is_none() && before.is_none_or(|it| it.state != state);
        let known = before.map_or(self.end.revision, |before| before.unchanged_until);
        self.auth = Some(AuthCheck { state, unchanged_until: unchanged_until.unwrap_or(known) });
    }

    pub fn raise_index_lead(&mut self, index_lead: i64) {
        self.index_lead = self.index_lead.max(index_lead);
    }

    /// Notices a step of the wall clock. Every reading that dates a change must come here first.
    pub fn observe_clock(&mut self, now: ClockReading) {
        let by_ms = now.wall_ms - now.steady_ms - self.tip_offset_ms;
        if by_ms.abs() >= CLOCK_STEP_MS_MIN {
            self.tip_offset_ms += by_ms;
            self.step_count += 1;
            // The time before the step counts as recorded only with a level after it.
            (self.stepped_ms, self.level_ms, self.is_level_new) = (now.steady_ms, None, false);
            self.push(Entry::ClockStep(now, by_ms));
        }
    }

    /// All changes up to this steady time have come.
    pub fn level_at(&mut self, steady_ms: i64) {
        if steady_ms >= self.stepped_ms {
            (self.level_ms, self.is_level_new) = (Some(steady_ms), true);
        }
    }

    /// A connection has reached the tip, or has skipped to a later revision that the target has.
    pub fn push_connection(&mut self, lineage: Lineage, is_recognised: bool) {
        let is_recognised = is_recognised || lineage.revision == FIRST_REVISION;
        self.tip = lineage.clone();
        self.push(Entry::Connection { lineage, is_recognised });
    }

    /// Adds the revision after the tip.
    pub fn push_revision(&mut self, rows: RevisionRows) -> Result<(), Break> {
        assert_eq!(rows.revision, self.tip.revision + 1, "revisions come in order");
        self.check_against_end(&rows)?;
        self.tip.push(rows.hash as u32, RECEIVED_HASHES_MAX);
        self.push(Entry::Revision(rows));
        Ok(())
    }

    /// The segment to write, if there are changes or something else to record. `is_last` asks for
    /// one that brings the times up to date. It is returned again until [`Backlog::written`].
    pub fn segment(&mut self, now: ClockReading, is_last: bool) -> Option<&mut PendingSegment> {
        self.observe_clock(now);
        if self.pending.is_none() && self.has_news(now, is_last) {
            self.pending = Some(self.build(now));
        }
        self.pending.as_mut()
    }

    /// The target has the next segment, this recorder's or another's.
    pub fn written(&mut self, end: Position, now: ClockReading) -> Result<(), Break> {
        let pending = self.pending.take().expect("a segment was being written");
        if end.revision < self.end.revision || end.cluster_id != self.end.cluster_id {
            // After a long pause, this recorder has used numbers that another had removed as old.
            return Err(Break::Gap("the segments of two recorders do not fit".to_owned()));
        }
        if self.is_own(&end) {
            self.durable_ms = pending.complete_ms.max(self.durable_ms);
        } else {
            self.is_snapshot_due |= pending.block.index.position.calls_for_snapshot();
            // The other recorder may just have started, and then lacks the time of an outage.
            // Without this bound, its snapshots would suddenly be older by that time.
            if end.elapsed_ms > 0 {
                let most = end.elapsed_ms + self.interval_ms * IDLE_INTERVALS;
                self.elapsed_offset_ms =
                    self.elapsed_ms(now).clamp(end.elapsed_ms, most) - now.steady_ms;
            }
        }
        self.is_auth_due &= end.auth.map(|it| it.state) != self.auth.map(|it| it.state);
        (self.end, self.end_seen_ms, self.is_segment_due) = (end, now.steady_ms, false);
        for entry in &self.queue {
            match entry {
                Entry::Revision(rows) if rows.revision > self.end.revision => break,
                Entry::Revision(rows) => self.check_against_end(rows)?,
                _ => {}
            }
        }
        self.advance_head();
        Ok(())
    }

    fn check_against_end(&self, rows: &RevisionRows) -> Result<(), Break> {
        let back = usize::try_from(self.end.revision - rows.revision).ok();
        match back.and_then(|back| self.end.hashes.iter().nth_back(back)) {
            Some(hash) if *hash != rows.hash as u32 => Err(Break::other_revision(rows.revision)),
            _ => Ok(()),
        }
    }

    fn push(&mut self, entry: Entry) {
        self.queue_bytes += entry.weight_bytes();
        self.queue.push_back(entry);
        self.advance_head();
    }

    /// Takes entries from the queue until a revision is first that the target lacks.
    fn advance_head(&mut self) {
        while let Some(entry) = self.queue.pop_front() {
            let bytes = entry.weight_bytes();
            match entry {
                Entry::Revision(rows) if rows.revision > self.end.revision => {
                    return self.queue.push_front(Entry::Revision(rows));
                }
                Entry::Revision(rows) => {
                    // Readers could not link that recorder's changes to a snapshot of this one's.
                    self.is_snapshot_due |= !self.is_own(&self.end)
                        && self.head.hashes.is_empty()
                        && self.head.revision != FIRST_REVISION;
                    self.head.push(rows.hash as u32, HASHES_MAX);
                }
                Entry::Connection { lineage, is_recognised } => {
                    self.head = lineage;
                    self.is_snapshot_due |= !is_recognised;
                }
                Entry::ClockStep(now, by_ms) => {
                    let from_ms = self.unwritten_step.map_or(now.wall_ms - by_ms, |step| step.0);
                    self.unwritten_step = Some((from_ms, now.wall_ms));
                    self.head_offset_ms += by_ms;
                }
            }
            self.queue_bytes -= bytes;
        }
    }

    fn has_news(&self, now: ClockReading, is_last: bool) -> bool {
        if self.tip.revision < self.end.revision {
            return false;
        }
        if !self.queue.is_empty() {
            return true;
        }
        let Some(level_ms) = self.level_ms else { return false };
        let idle_ms = self.interval_ms * IDLE_INTERVALS;
        // Sooner after a start, so that a recorder that is killed often still adds up its time.
        let young_ms = ((now.steady_ms - self.began_ms) / 2).clamp(self.interval_ms, idle_ms);
        let is_stale = level_ms + self.tip_offset_ms - self.end.time_ms >= idle_ms
            || self.elapsed_ms(now) - self.end.elapsed_ms >= young_ms;
        let is_due = is_last || self.is_segment_due || self.unwritten_step.is_some();
        self.is_auth_due || self.is_snapshot_due || self.is_level_new && (is_due || is_stale)
    }

    /// Takes the revisions at the start of the queue. They stay there until they are written.
    fn build(&mut self, now: ClockReading) -> PendingSegment {
        let (mut block, mut end) = (Block::default(), self.end.clone());
        end.segment += 1;
        if let Some((from_ms, to_ms)) = self.take_step(now) {
            end.clock_steps.drain(..end.clock_steps.len().saturating_sub(CLOCK_STEPS_MAX - 1));
            let (segment, revision) = (end.segment, end.revision);
            end.clock_steps.push(ClockStep { segment, revision, from_ms, to_ms });
            end.time_ms = to_ms;
        }
        let (mut lineage, mut complete_ms) = (self.head.up_to(end.revision), None);
        let mut taken = 0;
        while let Some(Entry::Revision(rows)) = self.queue.get(taken)
            && end.weight_bytes - self.end.weight_bytes < BLOCK_BYTES as u64
        {
            for (change, row) in &rows.rows {
                // Another recorder may have written an earlier revision much later.
                let is_late = change.is_late || end.time_ms - change.time_ms >= CLOCK_STEP_MS_MIN;
                end.time_ms = end.time_ms.max(change.time_ms);
                block.push(Change { time_ms: end.time_ms, is_late, ..change.clone() }, row.clone());
            }
            lineage.push(rows.hash as u32, usize::MAX);
            (end.revision, complete_ms) = (rows.revision, rows.steady_ms.or(complete_ms));
            end.weight_bytes += rows.weight_bytes as u64;
            taken += 1;
        }
        if let Some(level_ms) = self.level_ms.filter(|_| taken == self.queue.len()) {
            end.time_ms = end.time_ms.max(level_ms + self.head_offset_ms);
            (complete_ms, self.is_level_new) = (complete_ms.max(Some(level_ms)), false);
        }
        if std::mem::take(&mut self.is_snapshot_due) {
            end.snapshot_due_after = end.segment;
        }
        end.hashes = lineage.up_to(end.revision).hashes;
        end.hash_count = end.hashes.len() as u32;
        end.elapsed_ms = end.elapsed_ms.max(self.elapsed_ms(now));
        (end.recorder_id, end.auth, end.index_lead) =
            (self.recorder_id, self.auth(), self.index_lead());
        block.index.lineage = (taken > 0).then_some(lineage);
        block.index.position = end;
        PendingSegment { block, is_sent: false, complete_ms }
    }

    /// The times before and after a step that the next segment must record.
    fn take_step(&mut self, now: ClockReading) -> Option<(i64, i64)> {
        let (step, end_ms) = (self.unwritten_step.take(), self.end.time_ms);
        if self.is_own(&self.end) {
            return step.map(|(from_ms, to_ms)| (from_ms.max(end_ms), to_ms));
        }
        // The other recorder, or this one before its restart, had a clock that is ahead of this.
        if end_ms - (self.end_seen_ms + self.head_offset_ms) >= CLOCK_STEP_MS_MIN {
            let level_ms = self.level_ms.unwrap_or(now.steady_ms) + self.head_offset_ms;
            let first_ms = match self.queue.front() {
                Some(Entry::Revision(rows)) => rows.rows.first().map(|(it, _)| it.time_ms),
                _ => None,
            };
            return Some((end_ms, first_ms.unwrap_or(level_ms)));
        }
        // Unless a recorder with the same clock has recorded this step already.
        step.filter(|(_, to_ms)| to_ms - end_ms >= CLOCK_STEP_MS_MIN).map(|step| (end_ms, step.1))
    }
}

impl Break {
    pub fn into_text(self) -> String {
        let (Break::Gap(text) | Break::Branch(text)) = self;
        text
    }

    pub fn other_revision(revision: i64) -> Break {
        Break::Branch(format!("the cluster has another revision {revision} now"))
    }
}

impl Entry {
    fn weight_bytes(&self) -> usize {
        match self {
            Entry::Revision(rows) => size_of::<Entry>() + rows.weight_bytes,
            _ => MARK_BYTES,
        }
    }
}
