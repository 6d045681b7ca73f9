//! What the v2 API wants of the tree without the log: reads, and watchers, who are told of a change
//! before its proposer is.

use super::StoreActor;
use super::messages::AskTree;
use crate::actors::handle::tree::{Events, WATCHER_EVENTS_MAX};
use rusd_cluster::v2::{self, Event, Stats, Watch, Watchers};
use rusd_obs::metrics::metrics;
use std::sync::Arc;
use tokio::sync::mpsc;

pub(super) type TreeWatchers = Watchers<mpsc::Sender<Arc<Event>>>;

impl StoreActor {
    pub(super) fn ask_tree(&mut self, ask: AskTree) {
        // Nobody who has gone needs an answer.
        match ask {
            AskTree::Open { recursive, path, reply } => {
                let action = if recursive { "getRecursive" } else { "get" };
                metrics().tree_reads.with_label_values(&[action]).inc();
                let _ = reply.send(self.store.replica.state.cluster.tree_mut().open(&path));
            }
            AskTree::Watch { watch, reply } => {
                let _ = reply.send(self.watch_tree(watch));
            }
            AskTree::Image(reply) => {
                let _ = reply.send(self.store.replica.state.cluster.tree().image());
            }
            AskTree::Stats(reply) => {
                self.forget_tree_watchers();
                let watchers = self.tree_watchers.len() as u64;
                let stats = self.store.replica.state.cluster.tree().stats();
                let _ = reply.send(Stats { watchers, ..stats });
            }
        }
    }

    fn watch_tree(&mut self, mut watch: Watch) -> Result<Events, v2::Error> {
        metrics().tree_watch_requests.inc();
        let tree = self.store.replica.state.cluster.tree_mut();
        let (sender, events) = mpsc::channel(WATCHER_EVENTS_MAX);
        let (index, known) = (tree.index(), tree.begin(&mut watch)?);
        if let Some(event) = known {
            // There is room for one.
            let _ = sender.try_send(event);
            return Ok(Events { events, index, held: Some(sender) });
        }
        self.tree_watchers.add(watch, sender);
        self.keep_tree_changes();
        Ok(Events { events, index, held: None })
    }

    /// Brings what the last entries did to the tree into the metrics, which count from the start of
    /// the process on (etcd v3.5.17 `api/v2store/metrics.go`).
    pub(super) fn count_tree(&mut self) {
        let now = self.store.replica.state.cluster.tree().stats();
        let before = std::mem::replace(&mut self.tree_counted, now);
        if now == before {
            return;
        }
        let metrics = metrics();
        for (action, now, before) in now
            .writes()
            .into_iter()
            .zip(before.writes())
            .map(|((action, now), (_, before))| (action, now, before))
        {
            // A leader's snapshot brings the counts of another tree.
            if let Some(more) = now.checked_sub(before).filter(|more| *more > 0) {
                metrics.tree_writes.with_label_values(&[action]).inc_by(more);
            }
        }
        metrics.tree_expires.inc_by(now.expire_count.saturating_sub(before.expire_count));
    }

    /// Tells watchers what the last entries have changed.
    pub(super) fn tell_tree_watchers(&mut self) {
        if self.tree_watchers.is_empty() {
            return;
        }
        for change in self.store.replica.state.cluster.tree_mut().take_changes() {
            self.tree_watchers.tell(&change, |to, event| to.try_send(event.clone()).is_ok());
        }
        self.keep_tree_changes();
    }

    /// Has the tree, which may be another one, keep changes if anyone wants them.
    pub(super) fn keep_tree_changes(&mut self) {
        let watchers = i64::try_from(self.tree_watchers.len()).unwrap_or(i64::MAX);
        metrics().tree_watchers.set(watchers);
        self.store.replica.state.cluster.tree_mut().keep_changes(!self.tree_watchers.is_empty());
    }

    /// Forgets those whose clients have gone.
    pub(super) fn forget_tree_watchers(&mut self) {
        if !self.tree_watchers.is_empty() {
            self.tree_watchers.retain(|to| !to.is_closed());
            self.keep_tree_changes();
        }
    }
}
