//! Threads for work that could keep all processors busy, and for work that blocks: how many there
//! may be, and what is done when the system has no more to give.

use crate::cgroup;
use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, LazyLock};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

/// Kinds of such threads: those of the runtime, of connections, of passwords and of long lists.
const KINDS: u64 = 4;
/// Threads that a member has besides, on machines of any size.
const OTHERS: u64 = 40;
/// Threads for work that blocks: most of it waits for a disk or for a client. tokio's own bound.
const BLOCKING_MAX: usize = 512;

/// As many as the group of the process may use processors, whatever the machine has; fewer if the
/// process may not have so many threads.
pub fn count() -> usize {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let limits =
        [getrlimit(Resource::Nproc).current, cgroup::limit("pids", "pids.max", "pids.max")];
    within(processors, limits.into_iter().flatten().min())
}

fn within(processors: usize, threads_max: Option<u64>) -> usize {
    let room = threads_max.map_or(u64::MAX, |max| max.saturating_sub(OTHERS) / KINDS);
    processors.min(usize::try_from(room).unwrap_or(usize::MAX)).max(1)
}

/// Starts up to `wanted` threads of a kind. If the system has no more to give, those that there are
/// do the work; the error is that of the first.
pub fn start<T>(
    wanted: usize,
    start: impl FnMut(usize) -> std::io::Result<T>,
) -> std::io::Result<Vec<T>> {
    let mut started = Vec::new();
    for thread in (0..wanted.max(1)).map(start) {
        match thread {
            Ok(thread) => started.push(thread),
            Err(error) if started.is_empty() => return Err(error),
            Err(error) => {
                let started = started.len();
                tracing::warn!(%error, wanted, started, "going on with fewer threads");
                break;
            }
        }
    }
    Ok(started)
}

/// Threads for work that blocks. They are started when they are needed and end when nobody needs
/// them any more. If the system has none to give, the work is done by who asks: one call is slower,
/// and none is lost.
#[derive(Debug)]
pub struct Pool(Option<Runtime>);

impl Drop for Pool {
    /// Does not wait for running work: the caller may be a task, or one of these threads.
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Work that is done by one or the other.
type Work = Arc<Mutex<Option<Box<dyn FnOnce() + Send>>>>;

/// A panic leaves who waits without an answer, and ends nobody.
fn work_off(work: &Work) {
    let work = work.lock().take();
    let _ = work.map(|work| catch_unwind(AssertUnwindSafe(work)));
}

impl Pool {
    /// With so many threads at most, at least one.
    pub fn new(name: &str, threads_max: usize) -> Pool {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.max_blocking_threads(threads_max.max(1)).thread_name(name).build();
        Pool(Some(runtime.expect("a runtime without drivers needs nothing of the system")))
    }

    /// Has work done. What comes of it need not be waited for; there is nothing if it panicked.
    pub fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (tell, told) = oneshot::channel();
        // Who does not wait wants no answer.
        let work = move || drop(tell.send(work()));
        let work: Work = Arc::new(Mutex::new(Some(Box::new(work))));
        let theirs = work.clone();
        // The library panics if it has no thread and gets none.
        let runtime = self.0.as_ref().expect("the runtime is taken only by drop");
        let spawn = || drop(runtime.spawn_blocking(move || work_off(&theirs)));
        if catch_unwind(AssertUnwindSafe(spawn)).is_err() {
            work_off(&work);
        }
        told
    }
}

/// Has work done that may block, on threads that all share.
pub fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> oneshot::Receiver<T> {
    static POOL: LazyLock<Pool> = LazyLock::new(|| Pool::new("blocking", BLOCKING_MAX));
    POOL.run(work)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_is_done_once_and_a_panic_is_no_answer() {
        assert_eq!(blocking(|| 7).blocking_recv(), Ok(7));
        assert!(blocking(|| panic!("on purpose")).blocking_recv().is_err());
        let (tell, told) = std::sync::mpsc::channel();
        drop(blocking(move || tell.send(()).unwrap()));
        assert_eq!(told.iter().count(), 1);
    }

    #[test]
    fn threads_fit_into_what_the_process_may_have() {
        for (processors, threads_max, want) in
            [(64, None, 64), (64, Some(100), 15), (2, Some(100), 2), (64, Some(20), 1)]
        {
            assert_eq!(within(processors, threads_max), want);
        }
    }

    #[test]
    fn who_cannot_start_all_goes_on_with_fewer() {
        let up_to = |most: usize| {
            start(5, |number| {
                if number < most { Ok(number) } else { Err(std::io::ErrorKind::WouldBlock.into()) }
            })
        };
        assert_eq!(up_to(9).unwrap().len(), 5);
        assert_eq!(up_to(2).unwrap(), [0, 1]);
        assert!(up_to(0).is_err());
    }
}
