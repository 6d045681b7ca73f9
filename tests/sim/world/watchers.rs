//! Watchers of all keys. They read their streams at uneven times, and move on when their member
//! stops serving. Each stream also has a watcher of one key, with eager progress notifications.

use super::{Event, World};
use crate::bug::Bug;
use crate::invariants::Check;
use futures_util::FutureExt as _;
use rusd::simulation::Notice;
use rusd_mvcc::watch::{Spec, StreamId};

/// Between two reads of a stream at most, in microseconds: usually, and for a slow client.
const PAUSE_MAX: u64 = 100_000;
const PAUSE_MAX_SLOW: u64 = 600_000;
/// One in so many reads is slow, and one in so many is followed by a request for progress.
const READS_PER_ODD_ONE: u64 = 5;
/// The ID of the watcher of one key, and that key.
const EAGER_ID: i64 = 1;
const EAGER_KEY: &[u8] = b"k0";

impl World {
    pub(super) fn watch(&mut self, watcher: u64) -> Check {
        let is_slow = self.chance.one_in(READS_PER_ODD_ONE);
        let pause = self.chance.between(1_000, if is_slow { PAUSE_MAX_SLOW } else { PAUSE_MAX });
        self.after(pause, Event::Watch(watcher));
        let Some((id, incarnation, mut stream)) = self.watchers.remove(&watcher) else {
            return self.attach(watcher);
        };
        if !self.is_in(id, incarnation) || !self.serves(id) {
            return Ok(());
        }
        while let Some(Some(notice)) = stream.next().now_or_never() {
            match notice {
                Notice::Events(delivery) => {
                    for item in delivery.items {
                        let events =
                            item.events.iter().map(|it| (it.mod_revision, it.key.to_vec()));
                        self.note(item.revision as u64 ^ stream.number() << 20);
                        let (watches, events) = (&mut self.checks.watches, Vec::from_iter(events));
                        if item.id != EAGER_ID {
                            watches.gets(watcher, &events)?;
                            continue;
                        }
                        for (revision, _) in events {
                            watches.key_reaches(watcher, EAGER_KEY, revision, true)?;
                        }
                    }
                }
                Notice::Progress { id: EAGER_ID, revision } => {
                    self.count("eager progress");
                    self.checks.watches.key_reaches(watcher, EAGER_KEY, revision, false)?;
                }
                Notice::Progress { revision: at, .. } => {
                    self.checks.watches.progress(watcher, at)?
                }
                Notice::Compacted { id: EAGER_ID, .. } => stream.cancel(EAGER_ID),
                Notice::Compacted { compact_revision, .. } => {
                    self.checks.watches.skip(watcher, compact_revision);
                    return Ok(());
                }
                Notice::Created { .. } | Notice::Canceled { .. } | Notice::Done => {}
            }
        }
        if self.chance.one_in(READS_PER_ODD_ONE) {
            stream.progress();
        }
        self.watchers.insert(watcher, (id, incarnation, stream));
        // For what the stream has sent to WatchHub.
        self.with(id, |_| Ok(()))
    }

    /// A watcher goes to any member that serves, and goes on from the revision that it needs next.
    fn attach(&mut self, watcher: u64) -> Check {
        let mut serving = self.serving();
        if let Some(phase) = &self.liveness {
            serving.retain(|id| *id == phase.member_of_watcher(watcher));
        }
        let Some(id) = self.any_of(&serving) else { return Ok(()) };
        self.streams += 1;
        let process = self.process(id).expect("it serves");
        let mut start = self.checks.watches.next(watcher);
        if self.bug == Some(Bug::HistorySkipped) {
            start = start.max(process.machine().revision() + 1);
        }
        self.say(|| format!("watcher {watcher} goes to {id}, from revision {start}"));
        let stream = process.open_watch_stream(StreamId(self.streams));
        stream.create(0, start, Spec::new(&[0], &[0], false, false));
        stream.create_eager(EAGER_ID, start, Spec::new(EAGER_KEY, &[], false, false));
        self.checks.watches.key_starts(watcher, start);
        self.watchers.insert(watcher, (id, self.nodes[&id].incarnation, stream));
        self.with(id, |_| Ok(()))
    }
}
