//! A watcher sees each change once and in order, whatever happens to the member that serves it.

use super::Check;
use std::collections::BTreeMap;

/// Revision and key.
type Seen = (i64, Vec<u8>);

#[derive(Default)]
pub struct Watches {
    history: Vec<Seen>,
    /// By watcher: how much of the history it has seen.
    seen: BTreeMap<u64, usize>,
    /// By stream: the newest revision that its watcher of one key was told.
    key_told: BTreeMap<u64, i64>,
    pub count: usize,
}

impl Watches {
    /// The first time that a change is applied.
    pub fn changed(&mut self, revision: i64, key: Vec<u8>) {
        self.history.push((revision, key));
    }

    fn seen(&self, watcher: u64) -> usize {
        self.seen.get(&watcher).copied().unwrap_or(0)
    }

    /// The revision from which a watcher goes on.
    pub fn next(&self, watcher: u64) -> i64 {
        match self.seen(watcher).checked_sub(1) {
            Some(last) => self.history[last].0 + 1,
            // What lies before the first change may be compacted.
            None => self.history.first().map_or(1, |first| first.0),
        }
    }

    /// What is below a revision is compacted: the watcher gives it up.
    pub fn skip(&mut self, watcher: u64, revision: i64) {
        let seen = self.history.partition_point(|(at, _)| *at < revision);
        self.seen.insert(watcher, seen.max(self.seen(watcher)));
    }

    /// A watcher gets changes.
    pub fn gets(&mut self, watcher: u64, events: &[Seen]) -> Check {
        let (seen, count) = (self.seen(watcher), events.len());
        let expected = self.history.get(seen..seen + count);
        ensure!(expected == Some(events), "watcher {watcher} gets {events:?}, not {expected:?}");
        self.seen.insert(watcher, seen + count);
        self.count += count;
        // Whole revisions only: it would go on behind them.
        events.last().map_or(Ok(()), |(revision, _)| self.progress(watcher, *revision))
    }

    /// A watcher is told that it has all changes up to `revision`.
    pub fn progress(&self, watcher: u64, revision: i64) -> Check {
        let next = self.history.get(self.seen(watcher)).map_or(i64::MAX, |(next, _)| *next);
        ensure!(next > revision, "watcher {watcher} reaches {revision} without all of {next}");
        Ok(())
    }

    /// A stream gets a watcher of one key, from revision `start`.
    pub fn key_starts(&mut self, stream: u64, start: i64) {
        self.key_told.insert(stream, start - 1);
    }

    /// That watcher gets an event, or else an eager progress notification. Neither repeats a
    /// revision, or passes over an event.
    pub fn key_reaches(&mut self, stream: u64, key: &[u8], revision: i64, is_event: bool) -> Check {
        let told = self.key_told.insert(stream, revision).unwrap_or_default();
        ensure!(revision > told, "watcher of a key is told {revision} after {told}");
        let later = &self.history[self.history.partition_point(|(at, _)| *at <= told)..];
        let next = later.iter().take_while(|(at, _)| *at <= revision).find(|(_, it)| it == key);
        let next = next.map(|(at, _)| *at);
        ensure!(next == is_event.then_some(revision), "watcher of a key at {revision}: {next:?}");
        Ok(())
    }

    /// At the end: everybody has seen everything.
    pub fn end(&self, watchers: u64) -> Check {
        (0..watchers).try_for_each(|watcher| self.progress(watcher, i64::MAX - 1))
    }
}
