//! WatchHub's watchers, and what it does with each message. It needs no runtime: a scan of the
//! history is returned to the caller.

use super::eager_progress::EagerProgress;
use super::feed::{Batch, Events, Fed, Feed};
use super::list::{self, WatcherList};
use crate::actors::handle::watch::{Ask, EVERY_WATCHER, Notice, Outlet, Request};
use crate::actors::store::handle::StoreHandle;
use rusd_base::backpressure::WatchPool;
use rusd_base::failpoint;
use rusd_mvcc::Reader;
use rusd_mvcc::watch::{Outcome, Pass, StreamId, Watchers, Written};
use rusd_obs::metrics::metrics;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

/// The watchers, and the streams that they belong to.
#[derive(Default)]
pub struct Table {
    watchers: Watchers,
    outlets: BTreeMap<StreamId, Outlet>,
    /// Number of the newest [`StoreHandle::set_feed`] sent.
    epoch: u64,
}

impl Table {
    fn send(&self, stream: StreamId, notice: Notice) {
        if let Some(outlet) = self.outlets.get(&stream) {
            outlet.send(notice);
        }
    }

    /// Ends watchers whose next revision is below `compact_revision`.
    fn end_compacted(&self, ended: Vec<(StreamId, i64)>, compact_revision: i64) {
        for (stream, id) in ended {
            self.send(stream, Notice::Compacted { id, compact_revision });
        }
    }

    /// Gives events to their watchers.
    fn deliver(&mut self, batch: Batch) {
        failpoint::hit(failpoint::WATCH_EVENTS);
        let Table { watchers, outlets, .. } = self;
        for (revision, events) in batch {
            let changes: Vec<Written> = events
                .into_iter()
                .map(|event| Written { key: event.key, delete: event.delete, kv: event.kv })
                .collect();
            watchers.events(revision, &changes, &mut |stream, delivery| {
                outlets.get(&stream).is_none_or(|outlet| outlet.offer(delivery))
            });
        }
    }
}

/// WatchHub's state. Call [`WatchState::follow_up`] after each method that changes it.
pub struct WatchState {
    table: Table,
    eager: EagerProgress,
    pub reader: Reader,
    store: StoreHandle,
    pool: Arc<WatchPool>,
    /// Whether StoreActor was asked for events; `None` if a panic has left that unknown.
    wants_events: Option<bool>,
}

impl WatchState {
    pub fn new(reader: Reader, store: StoreHandle, pool: Arc<WatchPool>) -> WatchState {
        let (table, eager) = Default::default();
        WatchState { table, eager, reader, store, pool, wants_events: Some(false) }
    }

    /// After a panic: every watcher goes on from history, at the revision that it was given last.
    pub fn recover(&mut self) {
        self.table.watchers.recover();
        self.wants_events = (self.table.epoch == 0).then_some(false);
    }

    /// Does what has become due, and gives StoreActor a `new_feed` for the first watcher. Returns
    /// the scan that unsynced watchers need next, whose result goes to [`WatchState::finish_scan`].
    pub fn follow_up(&mut self, new_feed: impl FnOnce() -> Feed) -> Option<Pass> {
        let table = &mut self.table;
        for (stream, revision) in table.watchers.take_caught_up() {
            table.send(stream, Notice::Progress { id: EVERY_WATCHER, revision });
        }
        let has_watchers = table.watchers.count() > 0;
        if self.wants_events.replace(has_watchers) != Some(has_watchers) {
            table.epoch += 1;
            if !has_watchers {
                table.watchers.idle();
            }
            self.store.set_feed(table.epoch, has_watchers.then(new_feed));
        }
        let compact_revision = self.reader.compact_revision();
        let ended = table.watchers.compacted(compact_revision);
        table.end_compacted(ended, compact_revision);
        let scan = table.watchers.start_pass(self.pool.free_bytes());
        metrics().watchers.set(table.watchers.count() as i64);
        metrics().slow_watchers.set(table.watchers.lagging() as i64);
        scan
    }

    /// Sends the eager progress notifications that are due. Call it after
    /// [`WatchState::follow_up`], and again at the time that it returns.
    pub fn notify_progress(&mut self, now: impl FnOnce() -> Instant) -> Option<Instant> {
        let Table { watchers, outlets, .. } = &self.table;
        let head = watchers.head().filter(|_| !self.eager.is_idle())?;
        self.eager.run_round(head, now(), |stream, ids| {
            let outlet = outlets.get(&stream).filter(|outlet| !outlet.has_queued_progress());
            let Some(outlet) = outlet else { return false };
            for &id in ids {
                if let Some(revision) = watchers.new_progress_of(stream, id) {
                    outlet.send(Notice::Progress { id, revision });
                }
            }
            true
        })
    }

    /// Delivers what a scan has read. `None`: it has failed, and is to be repeated.
    pub fn finish_scan(&mut self, outcome: Option<Outcome>) {
        let Table { watchers, outlets, .. } = &mut self.table;
        let Some(outcome) = outcome else { return watchers.pass_failed() };
        let compact_revision = outcome.compacted();
        let ended = watchers.finish_pass(outcome, &mut |stream, delivery| {
            outlets.get(&stream).is_none_or(|outlet| outlet.offer(delivery))
        });
        self.table.end_compacted(ended, compact_revision);
    }

    pub fn list(&self, limit: usize) -> WatcherList {
        list::list(&self.table.watchers, &self.table.outlets, self.reader.revision(), limit)
    }

    /// Handles a message of StoreActor.
    pub fn feed(&mut self, fed: Fed) {
        let table = &mut self.table;
        match fed {
            Fed::Live { epoch, revision } if epoch == table.epoch => table.watchers.live(revision),
            Fed::Live { .. } => {}
            Fed::Skipped(skipped) => {
                if let Some(revision) = skipped.take()
                    && table.watchers.head().is_some()
                {
                    table.watchers.recover();
                    table.watchers.live(revision);
                }
            }
            Fed::Events(Events { batch, .. }) => table.deliver(batch),
        }
    }

    /// Handles a request of a stream. With `is_eager`, a watcher that it creates gets eager
    /// progress notifications.
    pub fn request(&mut self, Request { stream, ask }: Request, is_eager: bool, now: Instant) {
        let table = &mut self.table;
        let watchers = &mut table.watchers;
        let notice = match ask {
            Ask::Open(outlet) => {
                watchers.open(stream);
                table.outlets.insert(stream, outlet);
                return;
            }
            Ask::SetClient(client) => {
                table.outlets.entry(stream).and_modify(|outlet| outlet.client = client);
                return;
            }
            Ask::Close => {
                watchers.close(stream);
                self.eager.remove_stream(stream);
                table.outlets.remove(&stream);
                return;
            }
            Ask::Drained => return watchers.drained(stream),
            Ask::Create { id, start, spec } => {
                let revision = self.reader.revision();
                // A negative start that is not compacted is from now too: etcd looks for it above
                // all revisions (v3.5.17 `server/mvcc/watchable_store.go` syncWatchers).
                let from_now = start == 0 || start < 0 && start >= self.reader.compact_revision();
                let id = spec.and_then(|spec| match from_now {
                    true => watchers.create_from_now(stream, id, spec, revision),
                    false => watchers.create_at(stream, id, spec, start, revision),
                });
                if let (Ok(id), true) = (id, is_eager) {
                    self.eager.add_watcher(stream, id);
                }
                Notice::Created { id, revision }
            }
            Ask::Cancel(id) if watchers.cancel(stream, id) => {
                self.eager.remove_watcher(stream, id);
                Notice::Canceled { id, revision: self.reader.revision() }
            }
            Ask::Cancel(_) => Notice::Done,
            Ask::Progress => {
                let revision = watchers.progress(stream);
                self.eager.requested(stream, watchers.head().unwrap_or_default(), now);
                table.send(stream, Notice::Done);
                let Some(revision) = revision else { return };
                Notice::Progress { id: EVERY_WATCHER, revision }
            }
            Ask::ProgressOf(id) => {
                let Some(revision) = watchers.progress_of(stream, id) else { return };
                Notice::Progress { id, revision }
            }
        };
        table.send(stream, notice);
    }
}
