//! Writes the backlog to the target as segments, whether or not a member is connected.

use super::backlog::Break;
use super::environment::{Environment, RecordedMember};
use super::metrics::Operation;
use super::recording::{Recording, StopReason};
use crate::archive::Archive;
use crate::format::Block;
use crate::{Error, if_intact};
use futures_util::{StreamExt as _, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

/// First and longest pause after a write has failed.
const WRITE_PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(15));
/// How long a segment waits for what the member has to say about it.
const QUERY_TIMEOUT: Duration = Duration::from_millis(300);
/// Leases that are queried at a time, and that wait to be queried with a later segment.
const LEASE_QUERIES_MAX: usize = 32;
const LEASES_OWED_MAX: usize = 100_000;

type Result<T> = std::result::Result<T, StopReason>;

/// Fails only if the backlog does not fit the target any more.
#[derive(Default)]
pub struct SegmentWriter {
    /// The TTLs of the last segment's leases. No more are kept, since an ID may be granted again.
    known_leases: BTreeMap<i64, i64>,
    owed_leases: BTreeSet<i64>,
}

impl SegmentWriter {
    pub async fn run<E: Environment>(&mut self, on: &Recording<'_, E>) -> Result<Infallible> {
        let mut ticks = interval(on.context.settings.interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                _ = ticks.tick() => {}
                () = on.segment_urgent.notified() => {
                    if !on.backlog.borrow().is_urgent() {
                        continue;
                    }
                }
            }
            // A segment that another recorder has overtaken is followed by the next at once.
            while self.write_next(on, false).await? == Some(false) {}
        }
    }

    /// Writes all that has come, however long that takes: the cluster may never send it again.
    pub async fn flush<E: Environment>(&mut self, on: &Recording<'_, E>) -> Result<()> {
        while self.write_next(on, true).await?.is_some() {}
        Ok(())
    }

    /// `None` if no segment is due. Otherwise whether the target now has this recorder's.
    async fn write_next<E: Environment>(
        &mut self,
        on: &Recording<'_, E>,
        is_last: bool,
    ) -> Result<Option<bool>> {
        let now = on.now();
        let pending =
            on.backlog.borrow_mut().segment(now, is_last).map(|it| (it.block.clone(), it.is_sent));
        let Some((mut segment, is_sent)) = pending else { return Ok(None) };
        if !is_sent {
            on.in_a_hurry(self.annotate(on, &mut segment)).await;
            let now = on.now();
            if let Some(pending) = on.backlog.borrow_mut().segment(now, is_last) {
                (pending.block, pending.is_sent) = (segment.clone(), true);
            }
        }
        on.writing_since_ms.set(Some(now.steady_ms));
        let mut pause = WRITE_PAUSE.0;
        let end = loop {
            let (run, segment, context) = (on.run, segment.clone(), on.context);
            let (end, seen_ms) =
                (on.backlog.borrow().end().clone(), on.backlog.borrow().end_seen_ms());
            // After so long, another recorder may have removed the run, and used its number again.
            let may_be_removed =
                on.now().steady_ms - seen_ms >= context.settings.retention.grace_ms / 2;
            let append = move |archive: &Archive| {
                if may_be_removed && if_intact(archive.position(run, end.segment))? != Some(end) {
                    return Ok(None);
                }
                archive.append(run, segment).map(Some)
            };
            match context.with_archive(append).await {
                Ok(Some(end)) => break end,
                Ok(None) => {
                    return Err(StopReason::Superseded("the last segment has been removed"));
                }
                Err(error @ Error::Damaged { .. }) => {
                    return Err(StopReason::Broken(Break::Gap(error.to_string())));
                }
                Err(error) => tracing::warn!(%error, ?pause, "failed to write changes; they wait"),
            }
            context.metrics.count_error(Operation::Write);
            sleep(pause).await;
            pause = (pause * 2).min(WRITE_PAUSE.1);
        };
        on.writing_since_ms.set(None);
        let (is_own, now) = (on.backlog.borrow().is_own(&end), on.now());
        on.backlog.borrow_mut().written(end, now).map_err(StopReason::Broken)?;
        on.segment_written.notify_one();
        on.publish();
        Ok(Some(is_own))
    }

    /// Adds what only the member knows, as far as that responds in time.
    async fn annotate<E: Environment>(&mut self, on: &Recording<'_, E>, segment: &mut Block) {
        let (connection, index) = (on.connection.borrow().clone(), &mut segment.index);
        let member = &connection.member;
        if let Some(first) = index.changes.first().filter(|_| connection.may_lose_deletions)
            && let Ok(Ok(true)) =
                timeout(QUERY_TIMEOUT, member.is_compacted(first.revision - 1)).await
        {
            let revision = index.position.revision;
            tracing::warn!(revision, "a compaction may have hidden a deletion; a snapshot follows");
            index.position.snapshot_due_after = index.position.segment;
        }
        for id in index.changes.iter().map(|change| change.lease).filter(|id| *id != 0) {
            if let Some(seconds) = self.known_leases.get(&id) {
                index.leases.insert(id, *seconds);
            } else if self.owed_leases.len() < LEASES_OWED_MAX {
                self.owed_leases.insert(id);
            }
        }
        let queries =
            stream::iter(&self.owed_leases).map(async |id| (*id, member.granted_ttl(*id).await));
        let responses =
            queries.buffer_unordered(LEASE_QUERIES_MAX).take_until(sleep(QUERY_TIMEOUT));
        for (id, response) in responses.collect::<Vec<_>>().await {
            if let Ok(seconds) = response {
                self.owed_leases.remove(&id);
                index.leases.insert(id, seconds);
            }
        }
        self.known_leases.clone_from(&index.leases);
    }
}
