//! One task for each connection: the HTTP/2 streams of a connection are polled by the task that
//! drives it, not by tasks of their own.
//!
//! Why: when a group commit answers many streams of a connection at once, the connection's task is
//! woken once, all answers are framed, and one write carries them. As tasks of their own each
//! stream wakes the connection, which then writes answer by answer.
//!
//! The connection and its streams wake each other all the time: what a stream has to say makes the
//! connection write. Each side is polled when it was woken and not otherwise, and a wake between
//! them costs no turn of the runtime.

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use std::cell::Cell;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// Turns of connection and streams within one poll; then other tasks get the thread.
const TURNS_PER_POLL: usize = 16;

tokio::task_local! {
    /// Set while a stream is polled. hyper gives a service no other way to reach its stream.
    static RESET: Cell<Option<BoxFuture<'static, ()>>>;
}

/// Has the stream that is being polled dropped when `signal` completes, which resets it.
pub(super) fn reset_stream_on(signal: impl Future<Output = ()> + Send + 'static) {
    RESET.with(|reset| reset.set(Some(signal.boxed())));
}

/// One HTTP/2 stream, from its request to the end of its response.
struct Task {
    stream: Pin<Box<dyn Future<Output = ()> + Send>>,
    reset: Option<BoxFuture<'static, ()>>,
}

impl Future for Task {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Task { stream, reset } = &mut *self;
        let polled = RESET.sync_scope(Cell::new(reset.take()), || {
            let polled = stream.as_mut().poll(cx);
            *reset = RESET.with(Cell::take);
            polled
        });
        match reset {
            Some(reset) if polled.is_pending() => reset.poll_unpin(cx),
            _ => polled,
        }
    }
}

/// Takes up the streams that a connection starts. Their number is bounded by the connection's
/// `max_concurrent_streams`.
#[derive(Clone, Default)]
pub(super) struct StreamExecutor(Arc<Mutex<Vec<Task>>>);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for StreamExecutor {
    fn execute(&self, stream: F) {
        self.0.lock().push(Task { stream: Box::pin(stream), reset: None });
    }
}

/// The task as its two sides know it.
#[derive(Default)]
struct Whole {
    task: AtomicWaker,
    /// It looks at its sides again before it sleeps.
    is_awake: AtomicBool,
}

/// Whether one side has something to do.
struct Side {
    is_woken: AtomicBool,
    whole: Arc<Whole>,
}

impl Side {
    /// With something to do.
    fn new(whole: &Arc<Whole>) -> Arc<Side> {
        Arc::new(Side { is_woken: AtomicBool::new(true), whole: whole.clone() })
    }

    fn take(&self) -> bool {
        self.is_woken.swap(false, Ordering::SeqCst)
    }
}

impl Wake for Side {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // IMPORTANT: in this order, as the task goes to sleep in the other one.
        if !self.is_woken.swap(true, Ordering::SeqCst)
            && !self.whole.is_awake.load(Ordering::SeqCst)
        {
            self.whole.task.wake();
        }
    }
}

/// A connection together with its streams. Dropping it drops the streams: their callers are gone.
pub(super) struct ConnTask<C> {
    connection: Pin<Box<C>>,
    started: StreamExecutor,
    streams: FuturesUnordered<Task>,
    whole: Arc<Whole>,
    of_connection: (Arc<Side>, Waker),
    of_streams: (Arc<Side>, Waker),
}

impl<C: Future> ConnTask<C> {
    /// `connection` must have been built with `executor`.
    pub(super) fn new(connection: C, executor: StreamExecutor) -> Self {
        let whole = Arc::new(Whole::default());
        let side = || {
            let side = Side::new(&whole);
            (side.clone(), Waker::from(side))
        };
        Self {
            connection: Box::pin(connection),
            started: executor,
            streams: FuturesUnordered::new(),
            of_connection: side(),
            of_streams: side(),
            whole,
        }
    }

    /// The connection, to ask it to end.
    pub(super) fn connection(&mut self) -> Pin<&mut C> {
        self.of_connection.0.is_woken.store(true, Ordering::SeqCst);
        self.connection.as_mut()
    }

    /// Polls the sides that were woken; `None` if neither was.
    fn turn(&mut self) -> Option<Poll<C::Output>> {
        let started = std::mem::take(&mut *self.started.0.lock());
        let has_news = self.of_streams.0.take() || !started.is_empty();
        if has_news {
            self.streams.extend(started);
            let mut cx = Context::from_waker(&self.of_streams.1);
            while let Poll::Ready(Some(())) = self.streams.poll_next_unpin(&mut cx) {}
        }
        if self.of_connection.0.take() {
            let mut cx = Context::from_waker(&self.of_connection.1);
            return Some(self.connection.as_mut().poll(&mut cx));
        }
        has_news.then_some(Poll::Pending)
    }
}

impl<C: Future> Future for ConnTask<C> {
    type Output = C::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<C::Output> {
        let this = &mut *self;
        this.whole.task.register(cx.waker());
        this.whole.is_awake.store(true, Ordering::SeqCst);
        for _ in 0..TURNS_PER_POLL {
            match this.turn() {
                Some(Poll::Ready(end)) => return Poll::Ready(end),
                Some(Poll::Pending) => {}
                None => {
                    this.whole.is_awake.store(false, Ordering::SeqCst);
                    let woken = |side: &Side| side.is_woken.load(Ordering::SeqCst);
                    if woken(&this.of_connection.0) || woken(&this.of_streams.0) {
                        cx.waker().wake_by_ref();
                    }
                    return Poll::Pending;
                }
            }
        }
        this.whole.is_awake.store(false, Ordering::SeqCst);
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::rt::Executor as _;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Waker;

    /// Ends after `polls` polls, waking itself each time.
    struct Turns(usize);

    impl Future for Turns {
        type Output = &'static str;

        fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<&'static str> {
            if self.0 == 0 {
                return Poll::Ready("end");
            }
            self.0 -= 1;
            cx.waker().wake_by_ref();
            Poll::Pending
        }
    }

    #[test]
    fn streams_run_within_the_connections_polls() {
        let executor = StreamExecutor::default();
        let done = Arc::new(AtomicUsize::new(0));
        for _ in 0..10 {
            let done = done.clone();
            executor.execute(async move {
                done.fetch_add(1, Ordering::Relaxed);
            });
        }
        let mut task = ConnTask::new(Turns(TURNS_PER_POLL), executor);
        let mut cx = Context::from_waker(Waker::noop());
        assert!(Pin::new(&mut task).poll(&mut cx).is_pending());
        assert_eq!(done.load(Ordering::Relaxed), 10);
    }

    /// Notes its polls; a stream that says something wakes the connection.
    struct Noted {
        polls: Arc<AtomicUsize>,
        wakes: Option<Arc<Mutex<Option<Waker>>>>,
        waker: Arc<Mutex<Option<Waker>>>,
    }

    impl Future for Noted {
        type Output = ();

        fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
            self.polls.fetch_add(1, Ordering::Relaxed);
            *self.waker.lock() = Some(cx.waker().clone());
            if let Some(Some(other)) = self.wakes.as_ref().map(|other| other.lock().take()) {
                other.wake();
            }
            Poll::Pending
        }
    }

    #[test]
    fn a_side_is_polled_when_it_was_woken() {
        let polls = || Arc::new(AtomicUsize::new(0));
        let (of_connection, of_stream, of_task) = (polls(), polls(), polls());
        let (connection, stream) = (Arc::new(Mutex::new(None)), Arc::new(Mutex::new(None)));
        let executor = StreamExecutor::default();
        executor.execute(Noted {
            polls: of_stream.clone(),
            wakes: Some(connection.clone()),
            waker: stream.clone(),
        });
        let noted = Noted { polls: of_connection.clone(), wakes: None, waker: connection.clone() };
        let mut task = ConnTask::new(noted, executor);
        struct Count(Arc<AtomicUsize>);
        impl Wake for Count {
            fn wake(self: Arc<Self>) {
                self.0.fetch_add(1, Ordering::Relaxed);
            }
        }
        let waker = Waker::from(Arc::new(Count(of_task.clone())));
        let mut cx = Context::from_waker(&waker);
        let seen =
            || [&of_connection, &of_stream, &of_task].map(|count| count.swap(0, Ordering::Relaxed));
        assert!(Pin::new(&mut task).poll(&mut cx).is_pending());
        assert_eq!(seen(), [1, 1, 0]);
        stream.lock().take().unwrap().wake();
        assert_eq!(seen(), [0, 0, 1]);
        assert!(Pin::new(&mut task).poll(&mut cx).is_pending());
        assert_eq!(seen(), [1, 1, 0], "its news make the connection write, in the same turn");
        connection.lock().take().unwrap().wake();
        assert!(Pin::new(&mut task).poll(&mut cx).is_pending());
        assert_eq!(seen(), [1, 0, 1], "the stream had nothing to say");
        task.connection();
        assert!(Pin::new(&mut task).poll(&mut cx).is_pending());
        assert_eq!(seen(), [1, 0, 0], "asked to end");
    }

    #[test]
    fn the_end_of_the_connection_drops_its_streams() {
        let executor = StreamExecutor::default();
        let held = Arc::new(());
        let stream = held.clone();
        executor.execute(async move {
            let _stream = stream;
            std::future::pending::<()>().await;
        });
        let mut task = ConnTask::new(Turns(TURNS_PER_POLL), executor);
        let mut cx = Context::from_waker(Waker::noop());
        assert!(Pin::new(&mut task).poll(&mut cx).is_pending());
        assert_eq!(Arc::strong_count(&held), 2);
        assert_eq!(Pin::new(&mut task).poll(&mut cx), Poll::Ready("end"));
        drop(task);
        assert_eq!(Arc::strong_count(&held), 1);
    }
}
