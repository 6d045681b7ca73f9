//! Serves the reads and watches of the v2 API, which do not go through the log.

use super::messages::AskTree;
use crate::actors::handle::tree::{Events, WATCHER_EVENTS_MAX};
use rusd_cluster::v2::{self, Event, Stats, Watch, Watchers};
use rusd_obs::metrics::metrics;
use std::sync::Arc;
use tokio::sync::mpsc;

#[derive(Default)]
pub(super) struct TreeService {
    watchers: Watchers<mpsc::Sender<Arc<Event>>>,
    /// The tree's counts, as far as the metrics have them.
    counted: Stats,
}

impl TreeService {
    pub(super) fn serve(&mut self, ask: AskTree, tree: &mut v2::Store) {
        // Nobody who has gone needs an answer.
        match ask {
            AskTree::Open { recursive, path, reply } => {
                let action = if recursive { "getRecursive" } else { "get" };
                metrics().tree_reads.with_label_values(&[action]).inc();
                let _ = reply.send(tree.open(&path));
            }
            AskTree::Watch { watch, reply } => _ = reply.send(self.watch(watch, tree)),
            AskTree::Image(reply) => _ = reply.send(tree.image()),
            AskTree::Stats(reply) => {
                self.sweep(tree);
                let watchers = self.watchers.len() as u64;
                let stats = tree.stats();
                let _ = reply.send(Stats { watchers, ..stats });
            }
        }
    }

    fn watch(&mut self, mut watch: Watch, tree: &mut v2::Store) -> Result<Events, v2::Error> {
        metrics().tree_watch_requests.inc();
        let (sender, events) = mpsc::channel(WATCHER_EVENTS_MAX);
        let (index, known) = (tree.index(), tree.begin(&mut watch)?);
        if let Some(event) = known {
            // There is room for one.
            let _ = sender.try_send(event);
            return Ok(Events { events, index, held: Some(sender) });
        }
        self.watchers.add(watch, sender);
        self.keep_changes(tree);
        Ok(Events { events, index, held: None })
    }

    /// Brings what the last entries did to the tree into the metrics, which count from the start of
    /// the process on (etcd v3.5.17 `api/v2store/metrics.go`).
    pub(super) fn count(&mut self, tree: &mut v2::Store) {
        let now = tree.stats();
        let before = std::mem::replace(&mut self.counted, now);
        if now == before {
            return;
        }
        let metrics = metrics();
        for ((action, now), (_, before)) in now.writes().into_iter().zip(before.writes()) {
            // A leader's snapshot brings the counts of another tree.
            if let Some(more) = now.checked_sub(before).filter(|more| *more > 0) {
                metrics.tree_writes.with_label_values(&[action]).inc_by(more);
            }
        }
        metrics.tree_expires.inc_by(now.expire_count.saturating_sub(before.expire_count));
    }

    /// Tells watchers what the last entries have changed.
    pub(super) fn notify(&mut self, tree: &mut v2::Store) {
        if self.watchers.is_empty() {
            return;
        }
        for change in tree.take_changes() {
            self.watchers.tell(&change, |to, event| to.try_send(event.clone()).is_ok());
        }
        self.keep_changes(tree);
    }

    /// Has the tree, which may be another one, keep changes if anyone wants them.
    pub(super) fn keep_changes(&mut self, tree: &mut v2::Store) {
        let watchers = i64::try_from(self.watchers.len()).unwrap_or(i64::MAX);
        metrics().tree_watchers.set(watchers);
        tree.keep_changes(!self.watchers.is_empty());
    }

    /// Forgets those whose clients have gone.
    pub(super) fn sweep(&mut self, tree: &mut v2::Store) {
        if !self.watchers.is_empty() {
            self.watchers.retain(|to| !to.is_closed());
            self.keep_changes(tree);
        }
    }
}
