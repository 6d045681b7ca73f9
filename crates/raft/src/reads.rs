//! Batches linearizable reads into ReadIndex rounds.
//!
//! On a fast network, readers that arrive during a round share the next one. On a slow one that
//! would double their latency, so rounds overlap.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// A round that got no answer is asked again, under a new context, after this long
/// (etcd v3.5.17 readIndexRetryTime).
pub const RETRY: Duration = Duration::from_millis(500);
/// The network counts as slow if the oldest round in flight, or the last one that was answered, has
/// taken this long.
const SLOW_ROUND: Duration = Duration::from_millis(4);
/// With so many rounds in flight, only a retry begins another.
const OVERLAPPING_MAX: usize = 64;
/// Rounds whose answers are still accepted. With one retry each, the rest cover a round trip of
/// 16 s.
const ROUNDS_MAX: usize = OVERLAPPING_MAX + 32;

struct Round<W> {
    context: u64,
    asked_at: Instant,
    /// The readers that arrived between the start of the previous round and that of this one.
    waiters: Vec<W>,
}

/// The rounds; `W` is whoever waits.
///
/// An answer serves the readers of its round and of all earlier ones, since they arrived before it
/// was asked for. It never serves a later reader, and no context is sent twice (etcd#20418).
pub struct Reads<W> {
    /// In flight, oldest first.
    rounds: VecDeque<Round<W>>,
    next: Vec<W>,
    /// When the round began that was answered since [`Reads::begin`] was called.
    answered_from: Option<Instant>,
    was_slow: bool,
    retried_at: Option<Instant>,
    is_retry_due: bool,
}

impl<W> Default for Reads<W> {
    fn default() -> Reads<W> {
        Reads {
            rounds: VecDeque::new(),
            next: Vec::new(),
            answered_from: None,
            was_slow: false,
            retried_at: None,
            is_retry_due: false,
        }
    }
}

impl<W> Reads<W> {
    /// Somebody waits for the next round.
    pub fn push(&mut self, waiter: W) {
        self.next.push(waiter);
    }

    /// How many wait, for the next round or for an answer.
    pub fn waiting(&self) -> usize {
        self.next.len() + self.rounds.iter().map(|round| round.waiters.len()).sum::<usize>()
    }

    /// Drops the readers whose calls have ended.
    pub(crate) fn forget(&mut self, is_gone: impl Fn(&W) -> bool) {
        self.next.retain(|waiter| !is_gone(waiter));
        self.rounds.iter_mut().for_each(|round| round.waiters.retain(|it| !is_gone(it)));
    }

    /// Begins a round if one is due: raft must then be asked under `context()`, which is never the
    /// same twice. Call it after each answer, too, since it measures how long that has taken.
    pub fn begin(
        &mut self,
        now: Instant,
        is_gone: impl Fn(&W) -> bool,
        context: impl FnOnce() -> u64,
    ) -> Option<u64> {
        let is_slow = |asked_at| now.saturating_duration_since(asked_at) >= SLOW_ROUND;
        self.was_slow = self.answered_from.take().map_or(self.was_slow, is_slow);
        let may_overlap = |oldest: &Round<W>| {
            self.rounds.len() < OVERLAPPING_MAX && (self.was_slow || is_slow(oldest.asked_at))
        };
        let is_retry = std::mem::take(&mut self.is_retry_due);
        if !is_retry && !self.rounds.front().is_none_or(may_overlap) {
            return None;
        }
        self.next.retain(|waiter| !is_gone(waiter));
        if is_retry {
            self.forget(is_gone);
            if self.waiting() == 0 {
                self.rounds.clear();
            }
        }
        if self.next.is_empty() && (!is_retry || self.rounds.is_empty()) {
            return None;
        }
        if self.rounds.len() == ROUNDS_MAX
            && let Some(oldest) = self.rounds.pop_front()
        {
            self.rounds[0].waiters.splice(..0, oldest.waiters);
        }
        let (context, waiters) = (context(), std::mem::take(&mut self.next));
        self.rounds.push_back(Round { context, asked_at: now, waiters });
        Some(context)
    }

    /// Lets another round begin if one has had no answer for [`RETRY`], at most once in that time.
    /// Whether it does.
    pub fn retry(&mut self, now: Instant) -> bool {
        let is_old = |at| now.saturating_duration_since(at) >= RETRY;
        let is_due = self.rounds.front().is_some_and(|oldest| is_old(oldest.asked_at))
            && self.retried_at.is_none_or(is_old);
        if is_due {
            (self.retried_at, self.is_retry_due) = (Some(now), true);
        }
        is_due
    }

    /// The readers that the answer to `context` serves, oldest first.
    pub fn answered(&mut self, context: u64) -> Vec<W> {
        let Some(at) = self.rounds.iter().position(|round| round.context == context) else {
            return Vec::new();
        };
        self.answered_from = Some(self.rounds[at].asked_at);
        self.rounds.drain(..=at).flat_map(|round| round.waiters).collect()
    }

    /// Ends all rounds, which acknowledgements of an older leadership might answer. Returns the
    /// readers of the oldest, who are to be told so; `None` if there was no round.
    ///
    /// The other readers wait for the next round. etcd has only one round in flight, and fails only
    /// that (v3.5.17 linearizableReadLoop). Not every client retries that error.
    pub fn fail(&mut self) -> Option<Vec<W>> {
        let oldest = self.rounds.pop_front()?;
        self.next.splice(..0, self.rounds.drain(..).flat_map(|round| round.waiters));
        Some(oldest.waiters)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_comes_during_a_round_shares_the_next() {
        let (mut reads, now) = (Reads::default(), Instant::now());
        assert_eq!(reads.begin(now, |_| false, || panic!("nobody waits")), None);
        reads.push('a');
        reads.push('b');
        assert_eq!(reads.begin(now, |waiter| *waiter == 'b', || 1), Some(1));
        reads.push('c');
        assert_eq!(reads.begin(now, |_| false, || panic!("one at a time")), None);
        assert!(reads.answered(9).is_empty());
        assert_eq!(reads.answered(1), ['a']);
        assert_eq!(reads.begin(now, |_| false, || 2), Some(2));
        assert_eq!(reads.fail(), Some(vec!['c']));
        assert_eq!((reads.fail(), reads.waiting()), (None, 0));
    }

    #[test]
    fn a_late_answer_serves_only_readers_from_before_its_round() {
        let (mut reads, now) = (Reads::default(), Instant::now());
        reads.push('a');
        reads.begin(now, |_| false, || 1);
        reads.push('b');
        assert!(!reads.retry(now + RETRY - Duration::from_millis(1)));
        assert!(reads.retry(now + RETRY));
        assert_eq!(reads.begin(now + RETRY, |_| false, || 2), Some(2));
        assert_eq!(reads.answered(1), ['a']);
        assert!(reads.answered(1).is_empty());
        assert_eq!(reads.answered(2), ['b']);
    }

    #[test]
    fn lost_rounds_are_bounded_and_lose_no_reader() {
        let (mut reads, mut now) = (Reads::default(), Instant::now());
        for context in 0..100 {
            reads.push(context);
            assert_eq!(reads.begin(now, |_| false, || context), Some(context));
            now += RETRY;
            assert!(reads.retry(now));
        }
        assert_eq!((reads.rounds.len(), reads.waiting()), (ROUNDS_MAX, 100));
        assert!(reads.answered(0).is_empty());
        assert_eq!(reads.answered(90), Vec::from_iter(0..=90));
        assert_eq!(reads.begin(now, |reader| *reader == 95, || 100), Some(100));
        assert_eq!(reads.answered(100), [91, 92, 93, 94, 96, 97, 98, 99]);
    }

    #[test]
    fn rounds_overlap_on_a_slow_network_until_it_is_fast_again() {
        let (mut reads, start) = (Reads::default(), Instant::now());
        let read = |reads: &mut Reads<u64>, id, millis| {
            reads.push(id);
            reads.begin(start + Duration::from_millis(millis), |_| false, || id)
        };
        assert_eq!(read(&mut reads, 1, 0), Some(1));
        assert_eq!(read(&mut reads, 2, 20), Some(2), "the first is still on its way");
        assert_eq!(reads.answered(1), [1]);
        assert_eq!(read(&mut reads, 3, 30), Some(3));
        assert_eq!(reads.answered(3), [2, 3]);
        assert_eq!([4, 5].map(|id| read(&mut reads, id, 60)), [Some(4), Some(5)]);
        assert_eq!(reads.answered(5), [4, 5]);
        assert_eq!([6, 7].map(|id| read(&mut reads, id, 61)), [Some(6), None]);
    }

    #[test]
    fn leader_change_fails_only_the_oldest_round() {
        let (mut reads, start) = (Reads::default(), Instant::now());
        for id in 1..=3 {
            reads.push(id);
            assert!(reads.begin(start + SLOW_ROUND * id, |_| false, || id.into()).is_some());
        }
        reads.push(4);
        assert_eq!(reads.fail(), Some(vec![1]));
        assert!(reads.answered(3).is_empty(), "the former leader may have answered");
        assert_eq!((reads.fail(), reads.waiting()), (None, 3));
        assert_eq!(reads.begin(start + RETRY, |_| false, || 5), Some(5));
        assert_eq!(reads.answered(5), [2, 3, 4]);
    }

    #[test]
    fn overlapping_rounds_are_bounded() {
        let (mut reads, start) = (Reads::default(), Instant::now());
        let begun = (0..200).filter_map(|id| {
            reads.push(id);
            reads.begin(start + SLOW_ROUND * id, |_| false, || id.into())
        });
        assert_eq!(begun.count(), OVERLAPPING_MAX);
        let now = start + SLOW_ROUND * 200;
        assert!(reads.retry(now) && !reads.retry(now));
        assert_eq!(reads.begin(now, |_| false, || 200), Some(200));
        assert_eq!(reads.answered(200), Vec::from_iter(0..200));
    }
}
