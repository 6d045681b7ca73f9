//! Watchers, who move on when their member goes.

use super::{Event, World};
use crate::bug::Bug;
use crate::invariants::Check;
use rusd_mvcc::watch::{Delivery, Event as Change, StreamId};
use std::sync::Arc;

impl World {
    pub(super) fn told(&mut self, told: Vec<(StreamId, Delivery)>) -> Check {
        for (stream, delivery) in told {
            let Some(watcher) = self.watcher_of(stream) else { continue };
            for item in delivery.items {
                let seen = |event: &Arc<Change>| (event.mod_revision, event.key.to_vec());
                let seen: Vec<_> = item.events.iter().map(seen).collect();
                self.note(seen.len() as u64 ^ stream.0 << 20);
                self.checks.watches.gets(watcher, &seen)?;
            }
        }
        Ok(())
    }

    pub(super) fn watcher_of(&self, stream: StreamId) -> Option<u64> {
        let mut attached = self.watchers.iter();
        attached.find(|(_, at)| at.2 == stream).map(|(watcher, _)| *watcher)
    }

    /// Whoever watches at a member looks for another.
    pub(super) fn lose_watchers(&mut self, id: u64) {
        let there = self.watchers.iter().filter(|(_, at)| at.0 == id);
        let there: Vec<u64> = there.map(|(watcher, _)| *watcher).collect();
        for watcher in there {
            self.detach(watcher);
            let pause = self.chance.between(1_000, 500_000);
            self.after(pause, Event::Watch(watcher));
        }
    }

    fn detach(&mut self, watcher: u64) {
        if let Some((id, incarnation, stream)) = self.watchers.remove(&watcher)
            && let Some(node) = self.nodes.get_mut(&id)
            && node.incarnation == incarnation
            && let Some(life) = node.life.as_mut()
        {
            life.unwatch(stream);
        }
    }

    /// A watcher goes to some member that lives, from where it is.
    pub(super) fn attach(&mut self, watcher: u64) {
        self.detach(watcher);
        let up: Vec<u64> = self.serving();
        if up.is_empty() {
            self.after(200_000, Event::Watch(watcher));
            return;
        }
        let id = up[self.chance.below(up.len() as u64) as usize];
        self.streams += 1;
        let stream = StreamId(self.streams);
        let mut start = self.checks.watches.next(watcher);
        if self.bug == Some(Bug::HistorySkipped) {
            let node = &self.nodes[&id];
            start = start.max(node.life.as_ref().map_or(0, |life| life.revision() + 1));
        }
        self.say(|| format!("watcher {watcher} goes to {id}, from revision {start}"));
        self.watchers.insert(watcher, (id, self.nodes[&id].incarnation, stream));
        let _ = self.with(id, |life, env| {
            life.watch(stream, start, env);
            Ok(())
        });
    }
}
