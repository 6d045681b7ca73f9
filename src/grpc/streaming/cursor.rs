//! The cursor of a streamed range, which its reads share with the timer of admission control.
//!
//! The timer refreshes the cursor even while the client is stalled, so that it pins no old storage.
//! Both may wait for the disk, so each takes the cursor out of its slot and holds no lock.

use crate::grpc::admission::Permit;
use crate::grpc::status;
use parking_lot::Mutex;
use rusd_mvcc::backend::{BackendError, PinUsage};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;
use tonic::Status;

pub struct CursorSlot<C> {
    /// `None` while a read or the timer has the cursor.
    cursor: Mutex<Option<C>>,
    returned: Notify,
    refresh: fn(&mut C) -> PinUsage,
    /// Set by the timer. If a read has the cursor then, the read refreshes it.
    is_refresh_due: AtomicBool,
    /// The result of the last refresh.
    usage: Mutex<PinUsage>,
    permit: Permit,
}

impl<C: Send + 'static> CursorSlot<C> {
    /// Registers `cursor` with the timer, which resets the response if it pins too much.
    pub fn new(cursor: C, refresh: fn(&mut C) -> PinUsage, permit: &Permit) -> Arc<Self> {
        let (returned, is_refresh_due, usage) = Default::default();
        let (cursor, permit) = (Mutex::new(Some(cursor)), permit.clone());
        let slot = Arc::new(Self { cursor, returned, refresh, is_refresh_due, usage, permit });
        let weak = Arc::downgrade(&slot);
        slot.permit.limit_pins(Arc::new(move || {
            let Some(slot) = weak.upgrade() else { return PinUsage::default() };
            slot.is_refresh_due.store(true, Ordering::Relaxed);
            slot.with_cursor(|_| ());
            *slot.usage.lock()
        }));
        slot
    }

    /// Queues `read`, which scans about `bytes`, for a worker. It starts without being polled.
    pub fn read<T: Send + 'static>(
        self: Arc<Self>,
        bytes: u64,
        read: impl Fn(&mut C) -> Result<T, BackendError> + Copy + Send + 'static,
    ) -> impl Future<Output = Result<T, Status>> + Send {
        let queue = move |slot: &Arc<Self>| {
            let owned = slot.clone();
            slot.permit.run(bytes, move || owned.with_cursor(read))
        };
        let mut job = queue(&self);
        async move {
            loop {
                if let Some(result) = job.await? {
                    return result.map_err(|error| status::unreadable(&error));
                }
                // The timer had the cursor.
                self.returned.notified().await;
                job = queue(&self);
            }
        }
    }

    /// Runs `work` and a refresh that is due; `None` if the cursor is in use.
    fn with_cursor<T>(&self, work: impl FnOnce(&mut C) -> T) -> Option<T> {
        let mut cursor = self.cursor.lock().take()?;
        // The cursor returns even after a panic, or the next read would wait forever.
        let result = catch_unwind(AssertUnwindSafe(|| {
            let result = work(&mut cursor);
            if self.is_refresh_due.swap(false, Ordering::Relaxed) {
                let usage = (self.refresh)(&mut cursor);
                *self.usage.lock() = usage;
            }
            result
        }));
        *self.cursor.lock() = Some(cursor);
        self.returned.notify_one();
        Some(result.unwrap_or_else(|panic| resume_unwind(panic)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::{admission::Flow, testing::admission};
    use std::sync::mpsc;
    use std::time::Duration;
    use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

    /// A cursor on a disk that hangs: each operation reports its name, and waits for a message.
    struct SlowCursor(UnboundedSender<&'static str>, mpsc::Receiver<()>);

    impl SlowCursor {
        fn run(&mut self, name: &'static str) -> PinUsage {
            let _ = (self.0.send(name), self.1.recv());
            PinUsage::default()
        }
    }

    #[tokio::test]
    async fn cursor_in_use_blocks_neither_the_timer_nor_a_worker() {
        let admission = admission();
        let permit = admission.admit_snapshot(Flow::default()).await.unwrap();
        let ((report, mut begun), (finish, finished)) = (unbounded_channel(), mpsc::channel());
        let slot = CursorSlot::new(SlowCursor(report, finished), |c| c.run("refresh"), &permit);
        let steps = async {
            assert_eq!(begun.recv().await, Some("refresh"));
            let read = tokio::spawn(slot.clone().read(1, |cursor| Ok(cursor.run("read"))));
            permit.run(1, || ()).await.expect("the worker is free during the refresh");
            finish.send(()).unwrap();
            while begun.recv().await != Some("read") {
                finish.send(()).unwrap();
            }

            // During the read, the timer goes on measuring other responses.
            let other = admission.admit_snapshot(Flow::default()).await.unwrap();
            let (report, mut ticks) = unbounded_channel();
            let _other =
                CursorSlot::new(SlowCursor(report, mpsc::channel().1), |c| c.run(""), &other);
            let _ = (ticks.recv().await, ticks.recv().await);

            // The read makes up for the refresh that the timer left to it.
            finish.send(()).unwrap();
            assert_eq!(begun.recv().await, Some("refresh"));
            assert!(!read.is_finished());
            drop(finish);
            read.await.unwrap().unwrap();
        };
        tokio::time::timeout(Duration::from_secs(20), steps).await.expect("something was blocked");
    }
}
