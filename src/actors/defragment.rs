//! Defragmenting: etcd's database file is written anew, without room for more, then the size that
//! is told becomes the part that is in use. Nothing waits for it but its caller.

mod schedule;

use crate::actors::checkpointer::CheckpointerHandle;
use crate::actors::node_state::NodeState;
use crate::actors::store::messages::ToStore;
use actix::Recipient;
use rusd_base::clock::{Clock, SystemClock};
use rusd_base::{pinned_path, threads};
use rusd_mvcc::Reader;
use rusd_obs::metrics::metrics;
use rusd_storage::engine::Current;
use schedule::{DefragSchedule, FileUsage};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};

/// How often the sizes are checked for an automatic run.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// What a member does about the engine's files when it is asked to.
#[derive(Clone)]
pub struct Defragmenter {
    pub engine: Current,
    pub store: Recipient<ToStore>,
    pub reader: Reader,
    /// Told that the database file is to become small.
    pub checkpointer: CheckpointerHandle,
    /// Told that the member does not serve meanwhile, with
    /// `--experimental-stop-grpc-service-on-defrag`.
    pub serving: Option<Arc<watch::Sender<bool>>>,
    /// Held while one runs.
    pub turn: Arc<tokio::sync::Mutex<()>>,
}

/// Marks one as running, for `/metrics` and the health service.
struct Running<'a>(Option<&'a watch::Sender<bool>>);

impl<'a> Running<'a> {
    fn begin(serving: Option<&'a watch::Sender<bool>>) -> Running<'a> {
        metrics().defrag_inflight.set(1);
        if let Some(serving) = serving {
            serving.send_replace(false);
        }
        Running(serving)
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        metrics().defrag_inflight.set(0);
        if let Some(serving) = self.0 {
            serving.send_replace(true);
        }
    }
}

impl Defragmenter {
    /// Goes on while reads and writes do, and to its end even if nobody waits for the answer. One
    /// at a time; the reason if it failed.
    pub async fn defragment(&self) -> Result<(), String> {
        let parts = self.clone();
        // A task of its own: it is not stopped halfway because its caller has gone.
        let running = tokio::spawn(async move {
            // Before the lock, so that an automatic run speeds up too.
            let _waiting = parts.checkpointer.inbox.lock().waiting_clients.clone();
            let turn = Arc::clone(&parts.turn);
            let _turn = turn.lock().await;
            parts.run(false).await.map_err(|error| pinned_path::resolve(&error).into_owned())
        });
        running.await.unwrap_or_else(|error| Err(error.to_string()))
    }

    /// Waits until all that is applied is in the engine's files for good.
    pub async fn sync(&self) -> Result<(), String> {
        let engine = self.engine.now();
        let synced = threads::blocking(move || engine.sync()).await;
        synced.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }

    /// Defragments whenever `schedule.rs` says so, until it is dropped. `quota` is in bytes.
    /// `is_eager` is for `--prefix-quota-auto`.
    pub(crate) async fn run_on_schedule(
        &self,
        state: &NodeState,
        quota: Option<u64>,
        is_eager: bool,
    ) {
        let mut schedule = DefragSchedule::new(is_eager);
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            // The sizes are about to change while a compaction or a requested run goes on.
            let is_compacting = state.store.compacted() < self.reader.compact_revision();
            let turn = self.turn.try_lock().ok();
            let (size, in_use) = (self.reader.size_bytes(), self.reader.size_in_use_bytes());
            let rank = state.store.members().iter().filter(|it| it.id < state.member_id.0).count();
            let usage = FileUsage { size, in_use, quota };
            let due = schedule.poll(SystemClock.now(), usage, rank as u32);
            let Some(reason) = due.filter(|_| turn.is_some() && !is_compacting) else { continue };
            tracing::info!(reason, "starting an automatic defragmentation");
            let result = self.run(true).await;
            if let Err(error) = &result {
                let error = &*pinned_path::resolve(error);
                tracing::warn!(error, "gave up an automatic defragmentation");
            }
            let label = if result.is_ok() { "finished" } else { "given_up" };
            metrics().auto_defrags.with_label_values(&[label]).inc();
            schedule.ended(SystemClock.now(), result.is_ok());
        }
    }

    async fn run(&self, is_automatic: bool) -> Result<(), String> {
        let _running = Running::begin(self.serving.as_deref().filter(|_| !is_automatic));
        let begun = SystemClock.now();
        let (size, in_use) = (self.reader.size_bytes(), self.reader.size_in_use_bytes());
        tracing::info!(
            "current-db-size-bytes" = size,
            "current-db-size-in-use-bytes" = in_use,
            "defragmenting"
        );
        let stopping = |_| "the member is stopping".to_owned();
        let written = match is_automatic {
            true => self.checkpointer.shrink_if_harmless(),
            false => self.checkpointer.shrink(),
        };
        written.await.map_err(stopping)??;
        let (done, shrunk) = oneshot::channel();
        self.store.do_send(ToStore::Shrink(done));
        shrunk.await.map_err(stopping)?;
        // The size follows from no entry of the log.
        self.sync().await?;
        let took = begun.elapsed();
        metrics().backend_defrag.observe(took.as_secs_f64());
        let (new_size, new_in_use) = (self.reader.size_bytes(), self.reader.size_in_use_bytes());
        tracing::info!(
            "current-db-size-bytes-diff" = signed_diff(new_size, size),
            "current-db-size-bytes" = new_size,
            "current-db-size-in-use-bytes-diff" = signed_diff(new_in_use, in_use),
            "current-db-size-in-use-bytes" = new_in_use,
            took = ?took,
            "finished defragmenting directory"
        );
        Ok(())
    }
}

fn signed_diff(new: u64, old: u64) -> i64 {
    i64::try_from(i128::from(new) - i128::from(old)).unwrap_or_default()
}
