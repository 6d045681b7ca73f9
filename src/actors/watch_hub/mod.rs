//! WatchHub owns the watchers, and hands the store's events to their streams. It never waits: the
//! watchers of a slow client become unsynced, and catch up from history. StoreActor makes events
//! only while there are watchers, and reports after which revision they begin, so none is missed.
//!
//! This file runs [`WatchState`] on actix. That state outlives a panic of the actor.

pub(crate) mod eager_progress;
pub(crate) mod feed;
pub(crate) mod handle;
pub(crate) mod list;
pub(crate) mod state;
#[cfg(test)]
pub(crate) mod tests;

pub use handle::WatchHandle;
pub use list::WatcherList;
pub use state::Table;
pub(crate) use state::WatchState;

use self::feed::{Fed, Feed};
use self::handle::{CreateEager, ListWatchers};
use crate::actors::handle::watch::Request;
use crate::actors::rt::{self, Handles, Life, Restartable, Supervised};
use actix::{Addr, Message};
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::pacer::BulkPacer;
use rusd_base::threads::Pool;
use rusd_mvcc::backend::BackendError;
use rusd_mvcc::watch::{Outcome, Pass};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

/// Before a scan that has failed is repeated.
const SCAN_RETRY: Duration = Duration::from_millis(100);
/// Scans that the scan thread holds at once. Dropped events or a panic make a running scan
/// obsolete without ending it, so on a slow disk its successors would pile up.
const RUNNING_SCANS_MAX: usize = 1;

/// What a scan of the history has read, or why it has failed.
#[derive(Message)]
#[rtype(result = "()")]
struct ScanResult(Result<Outcome, String>);

/// See the module.
pub struct WatchHub {
    state: WatchState,
    /// Spaces the scans, together with other bulk reads.
    pacer: Arc<BulkPacer>,
    /// The one thread that runs the scans. Connections free the events that it allocates, and
    /// mimalloc reclaims up to 100 such blocks late, however large, for each thread that scans.
    scan_thread: Pool,
    /// Scans that were given to that thread, and whose result has not arrived.
    running_scans: usize,
    /// The scan that waits for that thread. A newer one makes it obsolete, and replaces it.
    next_scan: Option<Pass>,
    /// A timer runs for progress notifications that were held back.
    has_progress_timer: bool,
}

pub type WatchHubAddr = Addr<Supervised<WatchHub>>;

impl WatchHub {
    pub(crate) fn from_state(state: WatchState, pacer: Arc<BulkPacer>) -> WatchHub {
        WatchHub {
            state,
            pacer,
            scan_thread: Pool::new("watch-scan", 1),
            running_scans: 0,
            next_scan: None,
            has_progress_timer: false,
        }
    }

    /// Does what has become due.
    fn follow_up(&mut self, life: &mut Life<'_, Self>) {
        if let Some(scan) = self.state.follow_up(|| Feed::new(life.address().recipient())) {
            self.next_scan = Some(scan);
        }
        self.start_next_scan(life);
        if let Some(due) = self.state.notify_progress(|| SystemClock.now())
            && !std::mem::replace(&mut self.has_progress_timer, true)
        {
            life.later(due.saturating_duration_since(SystemClock.now()), |hub, life| {
                hub.has_progress_timer = false;
                hub.follow_up(life);
            });
        }
    }

    /// Runs the waiting scan on the scan thread, if that is free. A scan may wait for the disk.
    fn start_next_scan(&mut self, life: &Life<'_, Self>) {
        let is_free = self.running_scans < RUNNING_SCANS_MAX;
        let Some(scan) = self.next_scan.take_if(|_| is_free) else { return };
        let (reader, hub) = (self.state.reader.clone(), life.address());
        drop(self.scan_thread.run(move || {
            hub.do_send(ScanResult(match catch_unwind(AssertUnwindSafe(|| scan.read(&reader))) {
                Ok(outcome) => outcome.map_err(|BackendError(reason)| reason),
                Err(panic) => Err(rt::panic_text(panic.as_ref())),
            }));
        }));
        self.running_scans += 1;
    }
}

impl Restartable for WatchHub {
    const NAME: &'static str = "WatchHub";

    fn inherit(&mut self, panicked: WatchHub) {
        self.state = panicked.state;
        self.scan_thread = panicked.scan_thread;
        self.running_scans = panicked.running_scans;
        self.state.recover();
    }

    fn started(&mut self, life: &mut Life<'_, Self>) {
        self.follow_up(life);
    }
}

impl Handles<Request> for WatchHub {
    fn handle(&mut self, request: Request, life: &mut Life<'_, Self>) {
        self.state.request(request, false, SystemClock.now());
        self.follow_up(life);
    }
}

impl Handles<CreateEager> for WatchHub {
    fn handle(&mut self, CreateEager(request): CreateEager, life: &mut Life<'_, Self>) {
        self.state.request(request, true, SystemClock.now());
        self.follow_up(life);
    }
}

impl Handles<Fed> for WatchHub {
    fn handle(&mut self, fed: Fed, life: &mut Life<'_, Self>) {
        self.state.feed(fed);
        self.follow_up(life);
    }
}

impl Handles<ListWatchers> for WatchHub {
    fn handle(&mut self, ListWatchers { limit, reply }: ListWatchers, _: &mut Life<'_, Self>) {
        if !reply.is_closed() {
            let _ = reply.send(self.state.list(limit));
        }
    }
}

impl Handles<ScanResult> for WatchHub {
    fn handle(&mut self, ScanResult(result): ScanResult, life: &mut Life<'_, Self>) {
        self.running_scans -= 1;
        let pause = match &result {
            Ok(outcome) if outcome.is_piece => self.pacer.after_chunk(SystemClock.now()),
            Ok(_) => None,
            Err(error) => {
                tracing::error!(error, "failed to read history for watchers");
                Some(SCAN_RETRY)
            }
        };
        let finish = |hub: &mut WatchHub, life: &mut Life<'_, Self>| {
            hub.state.finish_scan(result.ok());
            hub.follow_up(life);
        };
        match pause {
            Some(pause) => life.later(pause, finish),
            None => finish(self, life),
        }
    }
}
