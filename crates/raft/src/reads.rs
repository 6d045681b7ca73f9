//! Batches linearizable reads into ReadIndex rounds. Readers that arrive during a round share the
//! next one.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// A round that got no answer is asked again, under a new context, after this long
/// (etcd v3.5.17 readIndexRetryTime).
pub const RETRY: Duration = Duration::from_millis(500);
/// Overdue rounds whose answers are still accepted. They cover a round trip of 16 s.
const OVERDUE_MAX: usize = 32;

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
    /// Oldest first. On a slow link their answers are still on the way.
    overdue: VecDeque<Round<W>>,
    round: Option<Round<W>>,
    next: Vec<W>,
}

impl<W> Default for Reads<W> {
    fn default() -> Reads<W> {
        Reads { overdue: VecDeque::new(), round: None, next: Vec::new() }
    }
}

impl<W> Reads<W> {
    /// Somebody waits for the next round.
    pub fn push(&mut self, waiter: W) {
        self.next.push(waiter);
    }

    /// How many wait for the next round or in an overdue one.
    pub fn waiting(&self) -> usize {
        self.next.len() + self.overdue.iter().map(|round| round.waiters.len()).sum::<usize>()
    }

    /// Begins a round if somebody waits and none is in flight: raft must then be asked under
    /// `context()`, which is never the same twice.
    pub fn begin(
        &mut self,
        now: Instant,
        is_gone: impl Fn(&W) -> bool,
        context: impl FnOnce() -> u64,
    ) -> Option<u64> {
        if self.round.is_some() {
            return None;
        }
        let overdue = self.overdue.iter_mut().map(|round| &mut round.waiters);
        for waiters in overdue.chain([&mut self.next]) {
            waiters.retain(|waiter| !is_gone(waiter));
        }
        if self.waiting() == 0 {
            self.overdue.clear();
            return None;
        }
        let context = context();
        let waiters = std::mem::take(&mut self.next);
        self.round = Some(Round { context, asked_at: now, waiters });
        Some(context)
    }

    /// Lets another round begin if the one in flight is older than [`RETRY`]. Whether it was.
    pub fn retry(&mut self, now: Instant) -> bool {
        let old = |round: &mut Round<W>| now.duration_since(round.asked_at) >= RETRY;
        let Some(round) = self.round.take_if(old) else { return false };
        self.overdue.push_back(round);
        if self.overdue.len() > OVERDUE_MAX
            && let Some(oldest) = self.overdue.pop_front()
        {
            self.overdue[0].waiters.splice(..0, oldest.waiters);
        }
        true
    }

    /// The readers that the answer to `context` serves, oldest first.
    pub fn answered(&mut self, context: u64) -> Vec<W> {
        let is_answered = |round: &Round<W>| round.context == context;
        if self.round.as_ref().is_some_and(is_answered) {
            return self.fail().unwrap_or_default();
        }
        let count = self.overdue.iter().position(is_answered).map_or(0, |at| at + 1);
        self.overdue.drain(..count).flat_map(|round| round.waiters).collect()
    }

    /// Ends all rounds, which acknowledgements of an older leadership might answer. Returns their
    /// readers, who are to be told so; `None` if there was no round.
    pub fn fail(&mut self) -> Option<Vec<W>> {
        let rounds = self.overdue.drain(..).chain(self.round.take());
        rounds.map(|round| round.waiters).reduce(|mut all, later| {
            all.extend(later);
            all
        })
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
        assert_eq!((reads.overdue.len(), reads.waiting()), (OVERDUE_MAX, 100));
        assert!(reads.answered(0).is_empty());
        assert_eq!(reads.answered(90), Vec::from_iter(0..=90));
        assert_eq!(reads.begin(now, |reader| *reader == 95, || 100), Some(100));
        assert_eq!(reads.answered(100), [91, 92, 93, 94, 96, 97, 98, 99]);
    }
}
