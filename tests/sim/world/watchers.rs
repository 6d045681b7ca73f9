//! Watchers of all keys. They read their streams at uneven times, and move on when their member
//! stops serving.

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
                        self.checks.watches.gets(watcher, &Vec::from_iter(events))?;
                    }
                }
                Notice::Progress { revision: at, .. } => {
                    self.checks.watches.progress(watcher, at)?
                }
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
        self.watchers.insert(watcher, (id, self.nodes[&id].incarnation, stream));
        self.with(id, |_| Ok(()))
    }
}
