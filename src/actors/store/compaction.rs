//! Paces a compaction. In each step another thread scans rows, since that may wait for the disk.
//! StoreActor then removes those that are obsolete, and pauses.

use super::io::StoreIo;
use rusd_base::clock::Clock;
use rusd_base::pacer::FOREGROUND_WINDOW;
use rusd_mvcc::backend::BackendError;
use rusd_mvcc::{CompactProgress, ScanResult};
use rusd_obs::log::known;
use rusd_obs::metrics::metrics;
use rusd_state::apply::Machine;
use std::time::{Duration, Instant};

/// How often a compaction checks whether the checkpointer has caught up with it.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Longest wait of a compaction for the saved index. The checkpointer may be busy for much longer.
const INDEX_WAIT_MAX: Duration = Duration::from_secs(2);
/// A batch is done in steps of no more rows, since writes wait for a processor meanwhile. The
/// pauses between them are no longer than this, and are taken from the one after the batch.
const STEP_ROWS_MAX: usize = 256;
const STEP_PAUSE_MAX: Duration = Duration::from_millis(2);
/// Pauses up to etcd's default are for the sake of writes, and are left out while there are none,
/// or while a client waits for the compaction. A longer one is the operator's wish.
const OPTIONAL_PAUSE_MAX: Duration = Duration::from_millis(10);

/// Rows of the step with this number, from 0, and the pause after it.
fn step(number: usize, batch_rows: usize, batch_pause: Duration) -> (usize, Duration) {
    let steps = u32::try_from(batch_rows.div_ceil(STEP_ROWS_MAX)).unwrap_or(u32::MAX).max(1);
    let short = (batch_pause / steps).min(STEP_PAUSE_MAX);
    match batch_rows - number % steps as usize * STEP_ROWS_MAX {
        left @ ..=STEP_ROWS_MAX => (left, batch_pause - short * (steps - 1)),
        _ => (STEP_ROWS_MAX, short),
    }
}

#[derive(Default)]
pub struct Compaction {
    batch_rows: usize,
    batch_pause: Duration,
    /// When entries were last applied.
    pub(super) applied_at: Option<Instant>,
    /// Whether a physical compaction is among those that are scheduled.
    pub(super) is_awaited: bool,
    /// The steps that the running compaction has finished.
    steps: usize,
    /// When it began, and when its current step did.
    began: Option<Instant>,
    step_began: Option<Instant>,
    /// Since when it has waited for the saved index.
    index_awaited_since: Option<Instant>,
}

impl Compaction {
    /// With `--compaction-batch-limit` and `--compaction-sleep-interval`.
    pub fn new(batch_rows: usize, batch_pause: Duration, now: Instant) -> Compaction {
        Compaction { batch_rows, batch_pause, applied_at: Some(now), ..Compaction::default() }
    }

    /// Starts the next scan, if a compaction is scheduled and may go on.
    pub(super) fn begin_step<F>(
        &mut self,
        store: &mut Machine,
        now: Instant,
        io: &mut impl StoreIo<F>,
    ) {
        // A restart stays fast if the saved index reaches the compaction's revision first.
        let needs_index = store.reader().needs_index_part_before_compaction();
        self.index_awaited_since = needs_index.then(|| self.index_awaited_since.unwrap_or(now));
        if self.index_awaited_since.is_some_and(|since| now - since < INDEX_WAIT_MAX)
            || !store.may_remove()
        {
            return io.schedule_compaction(POLL_INTERVAL);
        }
        let (rows, _) = step(self.steps, self.batch_rows, self.batch_pause);
        let (removed, scan) = (store.take_removed(), store.next_scan(rows));
        if scan.is_some() {
            self.step_began = Some(now);
        }
        io.scan(removed, scan);
    }

    /// Removes the rows that a scan has found, and schedules the next step.
    pub(super) fn finish_step<F>(
        &mut self,
        store: &mut Machine,
        scanned: ScanResult,
        clock: &dyn Clock,
        io: &mut impl StoreIo<F>,
    ) -> Result<(), BackendError> {
        let (revision, progress) = (scanned.revision(), store.compacted(scanned)?);
        let (now, steps) = (clock.now(), std::mem::take(&mut self.steps));
        let step_began = self.step_began.unwrap_or(now);
        let began = self.began.take().unwrap_or(step_began);
        if progress == CompactProgress::Void {
            // The store was replaced during the scan.
            return Ok(());
        }
        metrics().db_compaction_pause.observe((now - step_began).as_millis() as f64);
        if progress == CompactProgress::More {
            (self.steps, self.began) = (steps + 1, Some(began));
            let (_, pause) = step(steps, self.batch_rows, self.batch_pause);
            let is_idle = self.applied_at.is_none_or(|at| step_began >= at + FOREGROUND_WINDOW);
            let skips_pause =
                (is_idle || self.is_awaited) && self.batch_pause <= OPTIONAL_PAUSE_MAX;
            io.schedule_compaction(if skips_pause { Duration::ZERO } else { pause });
            return Ok(());
        }
        self.is_awaited = false;
        io.scan(store.take_removed(), None);
        let took = now - began;
        metrics().db_compaction_total.observe(took.as_millis() as f64);
        metrics().db_compaction_last.set(i64::try_from(clock.unix().as_secs()).unwrap_or(i64::MAX));
        tracing::info!("compact-revision" = revision, ?took, "{}", known::COMPACTED);
        // One that was interrupted leaves no hash (etcd v3.5.17 `mvcc/hash.go` Store).
        if let Some(hash) = store.reader().hashes().iter().find(|hash| hash.revision == revision) {
            let (hash, before) = (hash.hash, hash.compact_revision);
            tracing::info!(hash, revision, "compact-revision" = before, "storing new hash");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_add_up_to_the_batch_and_its_pause() {
        let ms = Duration::from_millis;
        let steps = [0, 1, 2, 3].map(|number| step(number, 600, ms(100)));
        assert_eq!(steps, [(256, ms(2)), (256, ms(2)), (88, ms(96)), (256, ms(2))]);
        assert_eq!(step(7, 10, ms(100)), (10, ms(100)));
        assert_eq!(step(7, 0, ms(0)), (0, ms(0)));
        assert_eq!(step(7, usize::MAX, ms(1)), (256, ms(0)));
    }
}
