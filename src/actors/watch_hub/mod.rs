//! WatchHub: hands the store's events to watch streams. It waits for nobody: a stream whose client
//! is slow costs its watchers their place at the head, and history brings them back. StoreActor
//! makes events only while there are watchers: for the first one the hub asks for them, and the
//! answer says after which revision they begin, so that nothing falls between.
//!
//! The table of watchers outlives a panic of the hub: the next life recovers it, and every stream
//! goes on from what it was given.

pub(crate) mod feed;
mod list;
#[cfg(test)]
pub(crate) mod tests;

pub use list::WatcherList;

use self::feed::{Batch, Events, Fed, Feed};
use crate::actors::handle::watch::{Ask, EVERY_WATCHER, Notice, Outlet, Request, Tell, Watching};
use crate::actors::rt::{self, Handles, Life, Restartable, Supervised};
use crate::actors::store::StoreHandle;
use actix::{Addr, Message, Recipient};
use rusd_base::backpressure::WatchPool;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::failpoint;
use rusd_base::pacer::BulkPacer;
use rusd_base::threads;
use rusd_mvcc::Reader;
use rusd_mvcc::backend::BackendError;
use rusd_mvcc::watch::{Outcome, Pass, StreamId, Watchers, Written};
use rusd_obs::metrics::metrics;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;

/// A pass that failed is tried again after this long.
const PASS_RETRY: Duration = Duration::from_millis(100);

#[derive(Message)]
#[rtype(result = "()")]
struct PassRead(Result<Outcome, String>);

/// Requests up to `limit` watchers. The statistics service sends one at a time.
#[derive(Message)]
#[rtype(result = "()")]
struct ListWatchers {
    limit: usize,
    reply: oneshot::Sender<WatcherList>,
}

/// Opens watch streams; hides the hub's address.
#[derive(Clone)]
pub struct WatchHandle {
    tell: Tell,
    lister: Recipient<ListWatchers>,
    streams: Arc<AtomicU64>,
    pool: Arc<WatchPool>,
}

impl WatchHandle {
    pub fn new(hub: WatchHubAddr, pool: Arc<WatchPool>) -> WatchHandle {
        let lister = hub.clone().recipient();
        let tell = Arc::new(move |request| hub.do_send(request));
        WatchHandle { tell, lister, streams: Arc::default(), pool }
    }

    /// The way for asks, for a node that is none.
    #[cfg(test)]
    pub(crate) fn tell(&self) -> Tell {
        self.tell.clone()
    }

    /// The `limit` watchers that are furthest behind; none if the hub is restarted meanwhile.
    pub async fn list(&self, limit: usize) -> WatcherList {
        let (reply, list) = oneshot::channel();
        self.lister.do_send(ListWatchers { limit, reply });
        list.await.unwrap_or_default()
    }

    pub fn open(&self) -> Watching {
        let number = self.streams.fetch_add(1, Ordering::Relaxed);
        Watching::open(StreamId(number), self.tell.clone(), self.pool.clone())
    }
}

/// What outlives a panic of the hub.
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

pub struct WatchHub {
    table: Table,
    reader: Reader,
    store: StoreHandle,
    pool: Arc<WatchPool>,
    pacer: Arc<BulkPacer>,
    /// Whether events are told, or about to be; `None` if only an earlier life knew.
    watches: Option<bool>,
}

/// How others reach it.
pub type WatchHubAddr = Addr<Supervised<WatchHub>>;

impl WatchHub {
    /// A hub without watchers.
    pub(crate) fn empty(
        reader: Reader,
        store: StoreHandle,
        pool: Arc<WatchPool>,
        pacer: Arc<BulkPacer>,
    ) -> WatchHub {
        WatchHub { table: Table::default(), reader, store, pool, pacer, watches: Some(false) }
    }

    /// What every message may have made due.
    fn follow_up(&mut self, life: &mut Life<'_, Self>) {
        let table = &mut self.table;
        for (stream, revision) in table.watchers.take_caught_up() {
            table.send(stream, Notice::Progress { id: EVERY_WATCHER, revision });
        }
        let wanted = table.watchers.count() > 0;
        if self.watches != Some(wanted) {
            self.watches = Some(wanted);
            table.epoch += 1;
            if !wanted {
                table.watchers.idle();
            }
            let hub = wanted.then(|| Feed::new(life.address().recipient()));
            self.store.set_feed(table.epoch, hub);
        }
        let compact_revision = self.reader.compact_revision();
        let ended = table.watchers.compacted(compact_revision);
        tell_ended(table, ended, compact_revision);
        if let Some(pass) = table.watchers.start_pass(self.pool.free_bytes()) {
            read(pass, self.reader.clone(), life.address());
        }
        metrics().watchers.set(table.watchers.count() as i64);
        metrics().slow_watchers.set(table.watchers.lagging() as i64);
    }

    /// Delivers what a pass over the history has read.
    fn finish_pass(&mut self, outcome: Outcome, life: &mut Life<'_, Self>) {
        {
            let table = &mut self.table;
            let compact_revision = outcome.compacted();
            let outlets = &table.outlets;
            let ended = table.watchers.finish_pass(outcome, &mut |stream, delivery| {
                outlets.get(&stream).is_none_or(|outlet| outlet.offer(delivery))
            });
            tell_ended(table, ended, compact_revision);
        }
        self.follow_up(life);
    }

    fn feed(&mut self, fed: Fed) {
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

    fn answer(&mut self, stream: StreamId, ask: Ask) {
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
                Notice::Created { id, revision }
            }
            Ask::Cancel(id) if watchers.cancel(stream, id) => {
                Notice::Canceled { id, revision: self.reader.revision() }
            }
            Ask::Cancel(_) => Notice::Done,
            Ask::Progress => {
                let revision = watchers.progress(stream);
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

fn tell_ended(table: &Table, ended: Vec<(StreamId, i64)>, compact_revision: i64) {
    for (stream, id) in ended {
        table.send(stream, Notice::Compacted { id, compact_revision });
    }
}

/// Reads on a thread that may wait for the disk, and tells the hub.
fn read(pass: Pass, reader: Reader, hub: WatchHubAddr) {
    drop(threads::blocking(move || {
        let outcome = match catch_unwind(AssertUnwindSafe(|| pass.read(&reader))) {
            Ok(Ok(outcome)) => Ok(outcome),
            Ok(Err(BackendError(reason))) => Err(reason),
            Err(panic) => Err(rt::panic_text(panic.as_ref())),
        };
        hub.do_send(PassRead(outcome));
    }));
}

impl Restartable for WatchHub {
    const NAME: &'static str = "WatchHub";

    fn inherit(&mut self, panicked: WatchHub) {
        self.table = panicked.table;
        self.table.watchers.recover();
        self.watches = (self.table.epoch == 0).then_some(false);
    }

    fn started(&mut self, life: &mut Life<'_, Self>) {
        self.follow_up(life);
    }
}

impl Handles<Request> for WatchHub {
    fn handle(&mut self, Request { stream, ask }: Request, life: &mut Life<'_, Self>) {
        self.answer(stream, ask);
        self.follow_up(life);
    }
}

impl Handles<ListWatchers> for WatchHub {
    fn handle(&mut self, ListWatchers { limit, reply }: ListWatchers, _: &mut Life<'_, Self>) {
        if !reply.is_closed() {
            let Table { watchers, outlets, .. } = &self.table;
            let _ = reply.send(list::list(watchers, outlets, self.reader.revision(), limit));
        }
    }
}

impl Handles<Fed> for WatchHub {
    fn handle(&mut self, fed: Fed, life: &mut Life<'_, Self>) {
        self.feed(fed);
        self.follow_up(life);
    }
}

impl Handles<PassRead> for WatchHub {
    fn handle(&mut self, PassRead(outcome): PassRead, life: &mut Life<'_, Self>) {
        let outcome = match outcome {
            Ok(outcome) => outcome,
            Err(error) => {
                tracing::error!(error, "failed to read history for watchers");
                life.later(PASS_RETRY, |hub, life| {
                    hub.table.watchers.pass_failed();
                    hub.follow_up(life);
                });
                return;
            }
        };
        match outcome.is_piece.then(|| self.pacer.after_chunk(SystemClock.now())).flatten() {
            Some(pause) => {
                life.later(pause, |hub, life| hub.finish_pass(outcome, life));
            }
            None => self.finish_pass(outcome, life),
        }
    }
}
