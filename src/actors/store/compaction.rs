//! Compaction, a step at a time, after its entry has marked the revision: a thread of the blocking
//! pool looks at rows, which may have to wait for the engine's disk; this actor takes out what it
//! has found, and pauses. The wait is not for the rows alone: fjall syncs a new list of its tables
//! under the lock that a scan needs.

use super::StoreActor;
use crate::actors::rt;
use actix::{AsyncContext, Context, Handler, Message};
use rusd_base::failpoint;
use rusd_base::pacer::FOREGROUND_WINDOW;
use rusd_base::threads;
use rusd_mvcc::backend::BackendError;
use rusd_mvcc::{CompactProgress, CutOff, Looked};
use std::time::{Duration, Instant};

/// How often a compaction looks whether etcd's database file has given up what was taken out.
const FILE_LOOK_INTERVAL: Duration = Duration::from_millis(10);
/// Longest wait of a compaction for the saved index. The checkpointer may be busy for much longer.
const INDEX_WAIT_MAX: Duration = Duration::from_secs(2);
/// A batch is done in steps of no more rows, since writes wait for a processor meanwhile. The
/// pauses between them are no longer than this, and are taken from the one behind the batch.
const STEP_ROWS_MAX: usize = 256;
const STEP_PAUSE_MAX: Duration = Duration::from_millis(2);
/// Pauses up to etcd's default are for the sake of writes, and are left out while there are none.
/// A longer one is the operator's wish.
const OPTIONAL_PAUSE_MAX: Duration = Duration::from_millis(10);

/// Rows of the step with this number, from 0, and the pause behind it.
fn step(number: usize, batch_rows: usize, batch_pause: Duration) -> (usize, Duration) {
    let steps = u32::try_from(batch_rows.div_ceil(STEP_ROWS_MAX)).unwrap_or(u32::MAX).max(1);
    let short = (batch_pause / steps).min(STEP_PAUSE_MAX);
    match batch_rows - number % steps as usize * STEP_ROWS_MAX {
        left @ ..=STEP_ROWS_MAX => (left, batch_pause - short * (steps - 1)),
        _ => (STEP_ROWS_MAX, short),
    }
}

/// What this actor tells itself.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) enum Compaction {
    /// To begin a step, if there is something to compact.
    Step,
    /// What a look that began then has found to do.
    Looked(Instant, Looked),
}

impl StoreActor {
    /// A compaction that a stop interrupted goes on.
    pub(super) fn resume_compacting(&self, ctx: &mut Context<Self>) {
        if let Some(revision) = self.store.replica.state.machine.compaction_pending() {
            tracing::info!("scheduled-compact-revision" = revision, "resume scheduled compaction");
        }
        ctx.notify(Compaction::Step);
    }

    fn step_at_hand(&self) -> (usize, Duration) {
        step(self.compact_steps, self.pace.compact_rows, self.pace.compact_pause)
    }

    /// Whether a compaction is to wait until the checkpointer has brought the saved index up to
    /// its revision, so that a restart stays fast.
    fn waits_for_index(&mut self) -> bool {
        if !self.store.replica.state.machine.reader().needs_index_part_before_compaction() {
            self.index_awaited_since = None;
            return false;
        }
        let now = self.pace.clock.now();
        now - *self.index_awaited_since.get_or_insert(now) < INDEX_WAIT_MAX
    }

    /// Has a thread look at the next rows. It drops on the way what the last step has cut off.
    fn compact_step(&mut self, ctx: &mut Context<Self>) {
        failpoint::hit(failpoint::COMPACT_STEP);
        if !self.store.replica.has_store() {
            return;
        }
        let (rows, _) = self.step_at_hand();
        let waits_for_index = self.waits_for_index();
        let machine = &mut self.store.replica.state.machine;
        if waits_for_index || !machine.may_remove() {
            ctx.notify_later(Compaction::Step, FILE_LOOK_INTERVAL);
            return;
        }
        let cut_off = machine.take_cut_off();
        let Some(look) = machine.compaction_look(rows) else {
            self.publish_compacted();
            drop_elsewhere(cut_off);
            return;
        };
        let (begin, to) = (self.pace.clock.now(), ctx.address());
        drop(threads::blocking(move || {
            rt::or_abort("StoreActor", || {
                drop(cut_off);
                to.do_send(Compaction::Looked(begin, look.run()));
            });
        }));
    }

    fn compacted(&mut self, begin: Instant, looked: Looked, ctx: &mut Context<Self>) {
        let revision = looked.revision();
        let progress = match self.store.replica.state.machine.compacted(looked) {
            Ok(progress) => progress,
            Err(error) => {
                return self.give_up(BackendError(format!("failed to compact: {}", error.0)), ctx);
            }
        };
        self.timings.compacted(revision, begin, progress);
        let (_, pause) = self.step_at_hand();
        self.compact_steps =
            if progress == CompactProgress::More { self.compact_steps + 1 } else { 0 };
        let is_idle = begin >= self.applied_at + FOREGROUND_WINDOW;
        match progress {
            CompactProgress::More if is_idle && self.pace.compact_pause <= OPTIONAL_PAUSE_MAX => {
                ctx.notify(Compaction::Step);
            }
            CompactProgress::More => {
                ctx.notify_later(Compaction::Step, pause);
            }
            CompactProgress::Done => {
                drop_elsewhere(self.store.replica.state.machine.take_cut_off());
                self.log_hash(revision);
            }
            CompactProgress::Void => {}
        }
        self.publish_compacted();
    }

    /// A compaction has left a hash, unless it was interrupted
    /// (etcd v3.5.17 `mvcc/hash.go` Store).
    fn log_hash(&self, revision: i64) {
        let hashes = self.store.replica.state.machine.reader().hashes();
        if let Some(hash) = hashes.iter().find(|hash| hash.revision == revision) {
            tracing::info!(
                hash = hash.hash,
                revision,
                "compact-revision" = hash.compact_revision,
                "storing new hash"
            );
        }
    }

    fn publish_compacted(&self) {
        self.store
            .links
            .state
            .publish_compacted(self.store.replica.state.machine.finished_compact_revision());
    }
}

/// A key's history may be long.
fn drop_elsewhere(cut_off: CutOff) {
    if !cut_off.is_empty() {
        drop(threads::blocking(move || drop(cut_off)));
    }
}

impl Handler<Compaction> for StoreActor {
    type Result = ();

    fn handle(&mut self, told: Compaction, ctx: &mut Self::Context) {
        rt::or_abort("StoreActor", || match told {
            Compaction::Step => self.compact_step(ctx),
            Compaction::Looked(begin, looked) => self.compacted(begin, looked, ctx),
        });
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
