//! Wakes from other threads, gathered. When a batch of entries is applied, StoreActor answers calls
//! on a hundred connections, and WatchHub has news for as many; for each task that another thread
//! wakes tokio writes to the wake-up file of the task's thread. Here the first of them wakes the
//! thread, and those that come until it looks join it.

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// The tasks of one thread that others have woken.
#[derive(Default)]
pub(super) struct Wakes {
    woken: Mutex<Vec<Arc<Passing>>>,
    passer: AtomicWaker,
}

thread_local! {
    /// Address of this thread's [`Wakes`], 0 if it has none.
    static HERE: Cell<usize> = const { Cell::new(0) };
}

impl Wakes {
    fn address(self: &Arc<Self>) -> usize {
        Arc::as_ptr(self).addr()
    }

    /// Wakes, on this thread, what others have woken; for ever.
    pub(super) async fn pass_on(self: Arc<Self>) {
        HERE.set(self.address());
        let mut taken = Vec::new();
        poll_fn(|cx| {
            // IMPORTANT: before the look, so that what comes after it wakes this again.
            self.passer.register(cx.waker());
            std::mem::swap(&mut taken, &mut *self.woken.lock());
            for passing in taken.drain(..) {
                passing.is_woken.store(false, Ordering::Release);
                passing.task.wake_by_ref();
            }
            Poll::Pending
        })
        .await
    }
}

/// A task's waker for other threads.
struct Passing {
    task: Waker,
    wakes: Arc<Wakes>,
    is_woken: AtomicBool,
}

impl Wake for Passing {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if HERE.get() == self.wakes.address() {
            return self.task.wake_by_ref();
        }
        if self.is_woken.swap(true, Ordering::AcqRel) {
            return;
        }
        let mut woken = self.wakes.woken.lock();
        woken.push(self.clone());
        if woken.len() == 1 {
            drop(woken);
            self.wakes.passer.wake();
        }
    }
}

/// Runs a future on the thread of these [`Wakes`]; others wake it by them.
pub(super) async fn gather<F: Future>(wakes: Arc<Wakes>, future: F) -> F::Output {
    let mut future = pin!(future);
    // The task's own waker, and the one that stands for it.
    let mut wakers: Option<(Waker, Waker)> = None;
    poll_fn(|cx| {
        let known = wakers.take().filter(|(task, _)| task.will_wake(cx.waker()));
        let (_, passing) = wakers.insert(known.unwrap_or_else(|| {
            let (task, wakes) = (cx.waker().clone(), wakes.clone());
            let passing = Passing { task: task.clone(), wakes, is_woken: AtomicBool::new(false) };
            (task, Waker::from(Arc::new(passing)))
        }));
        future.as_mut().poll(&mut Context::from_waker(passing))
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicUsize;
    use tokio::sync::mpsc;

    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn wakes_from_other_threads_wake_the_thread_once() {
        let wakes = Arc::new(Wakes::default());
        let thread = Arc::new(Count(AtomicUsize::new(0)));
        let tasks: Vec<Arc<Count>> =
            (0..10).map(|_| Arc::new(Count(AtomicUsize::new(0)))).collect();
        let stand_ins: Vec<Waker> = tasks
            .iter()
            .map(|task| {
                let (task, wakes) = (task.clone().into(), wakes.clone());
                Waker::from(Arc::new(Passing { task, wakes, is_woken: AtomicBool::new(false) }))
            })
            .collect();
        let woken = |tasks: &[Arc<Count>]| -> Vec<usize> {
            tasks.iter().map(|task| task.0.load(Ordering::Relaxed)).collect()
        };
        let mut passer = Box::pin(wakes.clone().pass_on());
        let waker = Waker::from(thread.clone());
        let mut cx = Context::from_waker(&waker);
        assert!(passer.as_mut().poll(&mut cx).is_pending());
        for round in 1..=2 {
            std::thread::scope(|scope| {
                scope.spawn(|| stand_ins.iter().chain(&stand_ins).for_each(Waker::wake_by_ref));
            });
            assert_eq!(thread.0.load(Ordering::Relaxed), round);
            assert_eq!(woken(&tasks), [round - 1; 10], "not before the thread has looked");
            assert!(passer.as_mut().poll(&mut cx).is_pending());
            assert_eq!(woken(&tasks), [round; 10]);
        }
        stand_ins[0].wake_by_ref();
        assert_eq!(woken(&tasks)[0], 3, "on the thread itself nothing is in between");
        assert_eq!(thread.0.load(Ordering::Relaxed), 2);
    }

    #[test]
    fn nothing_is_lost_between_threads() {
        const MESSAGES: usize = 20_000;
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let wakes = Arc::new(Wakes::default());
        runtime.spawn(wakes.clone().pass_on());
        let mut tasks = Vec::new();
        let mut senders = Vec::new();
        for _ in 0..8 {
            let (sender, mut receiver) = mpsc::unbounded_channel::<()>();
            senders.push(sender);
            tasks.push(runtime.spawn(gather(wakes.clone(), async move {
                let mut got = 0;
                while receiver.recv().await.is_some() {
                    got += 1;
                }
                got
            })));
        }
        let sending = std::thread::spawn(move || {
            for number in 0..MESSAGES {
                senders[number % senders.len()].send(()).unwrap();
                if number % 64 == 0 {
                    std::thread::yield_now();
                }
            }
        });
        let all = async {
            let mut sum = 0;
            for task in tasks {
                sum += task.await.unwrap();
            }
            sum
        };
        assert_eq!(runtime.block_on(all), MESSAGES);
        sending.join().unwrap();
    }
}
