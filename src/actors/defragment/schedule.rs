//! Decides when a member defragments by itself. Pure: the caller passes the time and the sizes.
//!
//! DEVIATION: etcd never does, because it stops serving meanwhile.

use std::time::{Duration, Instant};

/// A run must free at least this much.
const GAIN_BYTES_MIN: u64 = 100_000_000;
/// How long more than half of the file must have been free.
const MOSTLY_FREE_FOR: Duration = Duration::from_secs(120);
/// It must also stay so if the data grows this many times as much again. Kubernetes compacts every
/// five minutes, and what one compaction frees is often refilled before the next.
const GROWTH_FACTOR: u64 = 2;
/// The file is near the quota from the first percentage on, and the data is not below the second.
const NEAR_QUOTA_PERCENT: (u64, u64) = (80, 60);
const NEAR_QUOTA_FOR: Duration = Duration::from_secs(10);
/// Members see the same sizes at the same time. So each waits for those with lower ids, allowing
/// each of them this long plus the time to write its data at this rate.
const STAGGER_MIN: Duration = Duration::from_secs(20);
const STAGGER_BYTES_PER_SECOND: u64 = 20_000_000;
/// Time from the end of a run to the next. It doubles after each failure, up to the second value.
const COOLDOWN: (Duration, Duration) = (Duration::from_secs(600), Duration::from_secs(6 * 3600));
/// An eager schedule does not wait while the file is above the first percentage of the quota, and
/// the second is free. With `--prefix-quota-auto`, a fuller file has writes refused.
const EAGER_PERCENT: (u64, u64) = (90, 5);
/// Its pause after a run that succeeded.
const EAGER_COOLDOWN: Duration = Duration::from_secs(5);

/// Sizes of the database file, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct FileUsage {
    pub size: u64,
    pub in_use: u64,
    /// `None` without a quota.
    pub quota: Option<u64>,
}

/// The state of the schedule. It is lost at a restart, which only delays the next run.
#[derive(Debug, Default)]
pub struct DefragSchedule {
    /// With the bytes in use at that time.
    mostly_free_since: Option<(Instant, u64)>,
    near_quota_since: Option<Instant>,
    /// The end of the last run, and the cooldown from then on.
    last_run: Option<(Instant, Duration)>,
    has_failed: bool,
    is_eager: bool,
}

impl DefragSchedule {
    pub fn new(is_eager: bool) -> DefragSchedule {
        DefragSchedule { is_eager, ..DefragSchedule::default() }
    }

    /// Returns why a run is due, if one is. `rank` is the number of members with a lower id.
    pub fn poll(&mut self, now: Instant, usage: FileUsage, rank: u32) -> Option<&'static str> {
        let FileUsage { size, in_use, quota } = usage;
        let is_cooling = self.last_run.is_some_and(|(ended, cooldown)| now < ended + cooldown);
        let free = size.saturating_sub(in_use);
        let is_nearly_full = quota.map(|quota| quota / 100).is_some_and(|percent| {
            size >= percent * EAGER_PERCENT.0 && free >= percent * EAGER_PERCENT.1
        });
        let has_rested = self.last_run.is_none_or(|(ended, _)| now >= ended + EAGER_COOLDOWN);
        if self.is_eager && is_nearly_full && has_rested && !(self.has_failed && is_cooling) {
            return Some("the file is nearly full");
        }
        let may_run = free >= GAIN_BYTES_MIN && !is_cooling;
        let is_near_quota = quota.map(|quota| quota / 100).is_some_and(|percent| {
            size >= percent * NEAR_QUOTA_PERCENT.0 && in_use < percent * NEAR_QUOTA_PERCENT.1
        });
        let stagger = (STAGGER_MIN + Duration::from_secs(in_use / STAGGER_BYTES_PER_SECOND)) * rank;
        let since = &mut self.near_quota_since;
        *since = (may_run && is_near_quota).then(|| since.unwrap_or(now));
        if since.is_some_and(|since| now - since >= NEAR_QUOTA_FOR + stagger) {
            return Some("the file is near the quota");
        }
        let since = &mut self.mostly_free_since;
        *since = (may_run && free > in_use).then(|| since.unwrap_or((now, in_use)));
        let (_, in_use_then) = since.filter(|(at, _)| now - *at >= MOSTLY_FREE_FOR + stagger)?;
        if in_use + GROWTH_FACTOR * in_use.saturating_sub(in_use_then) >= size.div_ceil(2) {
            *since = None;
            return None;
        }
        Some("more than half of the file is free")
    }

    /// Starts the cooldown after a run.
    pub fn ended(&mut self, now: Instant, succeeded: bool) {
        let cooldown = match self.last_run {
            Some((_, before)) if !succeeded => (before * 2).min(COOLDOWN.1),
            _ => COOLDOWN.0,
        };
        let (last_run, has_failed) = (Some((now, cooldown)), !succeeded);
        *self = DefragSchedule { last_run, has_failed, ..DefragSchedule::new(self.is_eager) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;

    fn usage(size: u64, in_use: u64, quota: Option<u64>) -> FileUsage {
        FileUsage { size: size * MB, in_use: in_use * MB, quota: quota.map(|quota| quota * MB) }
    }

    /// The first second from `start` on at which a run is due, within a day.
    fn due(
        schedule: &mut DefragSchedule,
        start: Instant,
        rank: u32,
        usage: impl Fn(u64) -> FileUsage,
    ) -> Option<u64> {
        let at = |second| start + Duration::from_secs(second);
        (0..86_400).find(|second| schedule.poll(at(*second), usage(*second), rank).is_some())
    }

    #[test]
    fn defrag_is_due_for_a_mostly_free_file_or_near_the_quota() {
        for (usage, want) in [
            (usage(1000, 499, Some(4000)), Some(120)),
            (usage(1000, 499, None), Some(120)),
            (usage(1000, 500, Some(4000)), None),
            (usage(100, 1, Some(100)), None),
            (usage(1600, 1199, Some(2000)), Some(10)),
            (usage(1599, 1199, Some(2000)), None),
            (usage(2000, 1200, Some(2000)), None),
        ] {
            let due = due(&mut DefragSchedule::default(), Instant::now(), 0, |_| usage);
            assert_eq!(due, want, "{usage:?}");
        }
    }

    #[test]
    fn defrag_is_not_due_for_space_that_is_refilled_between_compactions() {
        let sawtooth = |second| usage(1000, 100 + second % 300 * 3, Some(4000));
        assert_eq!(due(&mut DefragSchedule::default(), Instant::now(), 0, sawtooth), None);
    }

    #[test]
    fn an_eager_schedule_keeps_a_small_file_below_the_quota() {
        let (mut schedule, start) = (DefragSchedule::new(true), Instant::now());
        for (size, in_use, want) in [(89, 10, None), (92, 88, None), (90, 85, Some(0))] {
            assert_eq!(due(&mut schedule, start, 2, |_| usage(size, in_use, Some(100))), want);
        }
        let due = [true, false].map(|succeeded| {
            schedule.ended(start, succeeded);
            due(&mut schedule, start, 2, |_| usage(95, 50, Some(100)))
        });
        assert_eq!(due, [Some(5), Some(1200)]);
    }

    #[test]
    fn members_defragment_one_after_the_other() {
        let start = Instant::now();
        let due = |rank| due(&mut <_>::default(), start, rank, |_| usage(3000, 1000, None));
        assert_eq!([0, 1, 2].map(due), [120, 190, 260].map(Some));
    }

    #[test]
    fn the_cooldown_doubles_after_each_failure() {
        let (mut schedule, start) = (DefragSchedule::default(), Instant::now());
        let due = [true, false, false, true].map(|succeeded| {
            schedule.ended(start, succeeded);
            due(&mut schedule, start, 0, |_| usage(2000, 100, Some(2000)))
        });
        assert_eq!(due, [610, 1210, 2410, 610].map(Some));
    }
}
