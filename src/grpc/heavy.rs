//! The threads of heavy reads: finding what is in a list, and each piece of it. They are few, so
//! that puts, leases and small reads, which never come here, find a processor, and they are shared
//! fairly (`base/fair.rs`).

use crate::base::clock::{Clock as _, SystemClock};
use crate::base::fair::{FairQueue, Party};
use crate::base::light::LIGHT_CALLS;
use crate::base::threads::{self, Pool};
use parking_lot::Mutex;
use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::LazyLock;
use tokio::sync::{mpsc, oneshot};

/// Folders of a key that make its prefix: `/registry/pods/`, `/service/postgres/`.
const PREFIX_FOLDERS: usize = 2;
/// Bytes of a key in which they are looked for.
const PREFIX_BYTES_MAX: usize = 128;

/// A party that has so many jobs waiting floods, and rests after each beside light calls.
const FLOOD_JOBS: usize = 16;

type Job = Box<dyn FnOnce() + Send>;

/// Locked to add a job or to take one.
static QUEUE: LazyLock<Mutex<FairQueue<Job>>> =
    LazyLock::new(|| Mutex::new(FairQueue::new(threads::count().div_ceil(2))));
static READERS: LazyLock<Pool> =
    LazyLock::new(|| Pool::new("list-reader", QUEUE.lock().running_max()));

/// What a range or a write that begins at this key has its share with.
pub(super) fn prefix(key: &[u8]) -> &[u8] {
    let ends = (1..key.len().min(PREFIX_BYTES_MAX)).filter(|&at| key[at] == b'/');
    let end = ends.take(PREFIX_FOLDERS).last();
    end.map_or(&[], |end| &key[..=end])
}

/// Has work done in its party's turn, unless nobody waits for it by then. There is nothing if it
/// panicked.
pub(super) fn run<T: Send + 'static>(
    party: &Party,
    work: impl FnOnce() -> T + Send + 'static,
) -> oneshot::Receiver<T> {
    let (tell, told) = oneshot::channel();
    let job = move || {
        if !tell.is_closed() {
            let _ = tell.send(work());
        }
    };
    let next = {
        let mut queue = QUEUE.lock();
        queue.push(party.clone(), Box::new(job));
        queue.begin()
    };
    if next.is_some() {
        drop(READERS.run(move || work_off(next)));
    }
    told
}

fn work_off(mut next: Option<(Party, Job)>) {
    while let Some((party, job)) = next {
        // Without it a put waits two or three times as long beside large lists. They lose nothing
        // by it unless other programs want the processors as well.
        std::thread::yield_now();
        let begun = SystemClock.now();
        let _ = catch_unwind(AssertUnwindSafe(job));
        let took = SystemClock.now().duration_since(begun);
        if QUEUE.lock().waiting(&party) >= FLOOD_JOBS {
            LIGHT_CALLS.leave_room();
        }
        let mut queue = QUEUE.lock();
        queue.end(&party, took);
        next = queue.begin();
    }
}

/// Returns when this thread has served the connections that have less to send. Otherwise a small
/// call waits for one piece of each list on its thread.
pub(super) async fn give_way() {
    thread_local! {
        /// Each list under way has at most one place in it.
        static LINE: RefCell<Option<mpsc::UnboundedSender<oneshot::Sender<()>>>> =
            const { RefCell::new(None) };
    }
    let (call, called) = oneshot::channel();
    LINE.with_borrow_mut(|line| {
        line.take_if(|line| line.is_closed());
        // A task of its own calls them: a list whose client reads no further holds up nobody.
        let line = line.get_or_insert_with(|| {
            let (line, mut waiting) = mpsc::unbounded_channel::<oneshot::Sender<()>>();
            tokio::spawn(async move {
                while let Some(call) = waiting.recv().await {
                    let _ = call.send(());
                    tokio::task::yield_now().await;
                }
            });
            line
        });
        let _ = line.send(call);
    });
    let _ = called.await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes() {
        for (key, want) in [
            ("/registry/pods/default/a", "/registry/pods/"),
            ("/registry/po", "/registry/"),
            ("a/b/c/", "a/b/"),
            ("/k", ""),
            ("", ""),
        ] {
            assert_eq!(prefix(key.as_bytes()), want.as_bytes());
        }
    }

    #[test]
    fn a_panic_costs_no_thread() {
        let party = Party::default();
        let most = QUEUE.lock().running_max();
        for _ in 0..=most {
            assert!(run(&party, || panic!("on purpose")).blocking_recv().is_err());
        }
        assert_eq!(run(&party, || 7).blocking_recv(), Ok(7));
    }
}
