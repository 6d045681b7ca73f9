//! The threads that serve connections: each has a runtime of its own and keeps its connections.
//!
//! Why not the tasks of one work-stealing runtime: each event there wakes a second worker to look
//! for more, which for a lone client is half of the context switches of a request. A connection is
//! one task (see `conn_task`), so there is nothing within it to share out.

use rusd_base::threads;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// A timer that always runs on each thread. The runtime writes to its own wake-up file for each
/// new timer that ends before all others: with this one there, the timeout of a request is none.
const STANDING_TIMER: Duration = Duration::from_secs(1);
/// Tasks that get their turn before the sockets are looked at again. With the runtime's 61 a put
/// waits for twice as long behind those who are sent long lists.
const TURNS_BETWEEN_EVENTS: u32 = 8;
/// The last thread is so many connections behind the others: while there are few, one processor
/// stays for the actors and for clients on the same machine. With an edge at work on each, a client
/// that an event wakes displaces one, and the events for the others wait.
const LAST_THREAD_LAG: usize = 16;

struct Thread {
    runtime: Handle,
    connections: Arc<AtomicUsize>,
    /// Dropped with the pool: the thread ends.
    _stop: oneshot::Sender<()>,
}

/// A number of threads that stays; they end when the pool is dropped.
pub struct EdgeThreads(Vec<Thread>);

impl std::fmt::Debug for EdgeThreads {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("EdgeThreads").field(&self.0.len()).finish()
    }
}

/// A connection's place on a thread, counted until it is dropped.
pub(super) struct ThreadPlace {
    pub(super) runtime: Handle,
    connections: Arc<AtomicUsize>,
}

impl Drop for ThreadPlace {
    fn drop(&mut self) {
        self.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

impl EdgeThreads {
    /// Starts up to `count` threads, at least one.
    pub fn start(count: usize) -> io::Result<Self> {
        threads::start(count, Thread::start).map(Self)
    }

    /// A place on the thread that has the fewest connections; see [`LAST_THREAD_LAG`].
    pub(super) fn place(&self) -> Option<ThreadPlace> {
        let lag = |number: usize| if number + 1 == self.0.len() { LAST_THREAD_LAG } else { 0 };
        let (_, thread) = (self.0.iter().enumerate())
            .min_by_key(|(number, it)| it.connections.load(Ordering::Relaxed) + lag(*number))?;
        thread.connections.fetch_add(1, Ordering::Relaxed);
        let Thread { runtime, connections, .. } = thread;
        Some(ThreadPlace { runtime: runtime.clone(), connections: connections.clone() })
    }
}

impl Thread {
    fn start(number: usize) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .event_interval(TURNS_BETWEEN_EVENTS)
            .enable_all()
            .build()?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel::<()>();
        std::thread::Builder::new().name(format!("edge-{number}")).spawn(move || {
            runtime.block_on(async {
                let mut standing = tokio::time::interval(STANDING_TIMER);
                tokio::select! {
                    // The sender is never used, only dropped.
                    _ = stopped => {}
                    () = async { loop { standing.tick().await; } } => {}
                }
            });
            // Reads on blocking threads may outlast the stop; nobody waits for them.
            runtime.shutdown_background();
        })?;
        Ok(Self { runtime: handle, connections: Arc::default(), _stop: stop })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_go_to_the_emptiest_thread_but_late_to_the_last_and_come_back() {
        let threads = EdgeThreads::start(3).unwrap();
        let counts = || -> Vec<usize> {
            threads.0.iter().map(|t| t.connections.load(Ordering::Relaxed)).collect()
        };
        let take = |count| (0..count).map(|_| threads.place()).collect::<Vec<_>>();
        let mut few = take(2 * LAST_THREAD_LAG);
        assert_eq!(counts(), [LAST_THREAD_LAG, LAST_THREAD_LAG, 0]);
        few.pop();
        let more = take(1 + 3 * 5);
        assert_eq!(counts(), [LAST_THREAD_LAG + 5, LAST_THREAD_LAG + 5, 5]);
        drop((few, more));
        assert_eq!(counts(), [0, 0, 0]);
    }

    #[test]
    fn threads_run_what_they_get_and_end_with_the_pool() {
        let threads = EdgeThreads::start(1).unwrap();
        let place = threads.place().unwrap();
        let (reply, answer) = oneshot::channel();
        place.runtime.spawn(async move {
            let _ = reply.send(std::thread::current().name().map(str::to_owned));
        });
        assert_eq!(answer.blocking_recv().unwrap().as_deref(), Some("edge-0"));
        let (held, gone) = oneshot::channel::<()>();
        place.runtime.spawn(async move {
            let _held = held;
            std::future::pending::<()>().await;
        });
        drop(threads);
        assert!(gone.blocking_recv().is_err());
    }
}
