//! The keep-alive connections to one peer URL, and the order in which requests get them.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{AcquireError, Semaphore, SemaphorePermit, oneshot};

use crate::client::Connection;

/// Requests of one priority in flight to one address, each on a connection of its own; others
/// wait. A thousand clients that renew their leases here must not dial the leader a thousand times.
const REQUESTS_MAX: usize = 64;
/// Dials to one address that go on if their caller leaves. Further ones end with their caller.
const DETACHED_DIALS_MAX: usize = 2 * REQUESTS_MAX;
/// An unused connection is closed after this long, at the next request to its address.
const IDLE_TIME: Duration = Duration::from_secs(30);

/// Which of the requests that wait for a connection to a peer gets one first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// In the order of arrival.
    Normal,
    /// After all of normal priority. These requests have a separate limit, so that a backlog of
    /// them keeps no other request from dialing.
    Low,
}

/// The pool's state for one URL.
pub(super) struct Address {
    /// Whether the last request to it got a response.
    pub has_responded: AtomicBool,
    /// By priority.
    requests: [Semaphore; 2],
    detached_dials: Arc<Semaphore>,
    connections: Mutex<Connections>,
}

/// No connection is idle while a request waits.
#[derive(Default)]
struct Connections {
    /// The one used last at the end.
    idle: Vec<(Instant, Connection)>,
    /// By priority, the oldest first. Each has at most [`REQUESTS_MAX`].
    waiting: [VecDeque<oneshot::Sender<Connection>>; 2],
}

impl Connections {
    fn take_idle(&mut self) -> Option<Connection> {
        let newest_first = std::iter::from_fn(|| self.idle.pop());
        newest_first.map(|(_, connection)| connection).find(|it| !it.sender.is_closed())
    }

    /// Gives a connection to the oldest waiting request of this priority, or returns it.
    fn offer(&mut self, mut connection: Connection, to: Priority) -> Option<Connection> {
        while let Some(request) = self.waiting[to as usize].pop_front() {
            connection = request.send(connection).err()?;
        }
        Some(connection)
    }
}

impl Address {
    pub fn new() -> Address {
        Address {
            has_responded: false.into(),
            requests: [REQUESTS_MAX; 2].map(Semaphore::new),
            detached_dials: Arc::new(Semaphore::new(DETACHED_DIALS_MAX)),
            connections: Mutex::default(),
        }
    }

    /// Waits until fewer than [`REQUESTS_MAX`] requests of this priority are in flight.
    pub async fn admit(&self, priority: Priority) -> Result<SemaphorePermit<'_>, AcquireError> {
        self.requests[priority as usize].acquire().await
    }

    /// An idle connection.
    pub fn take(&self) -> Option<Connection> {
        self.connections.lock().take_idle()
    }

    /// Returns a connection that `dial` makes, or one that becomes idle before. A request of low
    /// priority gives its first dial to a waiting one of normal priority, and dials once more.
    pub async fn connect<F>(
        self: &Arc<Self>,
        priority: Priority,
        dial: impl Fn() -> F,
    ) -> io::Result<Connection>
    where
        F: Future<Output = io::Result<Connection>> + Send + 'static,
    {
        let (sender, offered) = oneshot::channel();
        {
            let mut connections = self.connections.lock();
            if let Some(connection) = connections.take_idle() {
                return Ok(connection);
            }
            let waiting = &mut connections.waiting[priority as usize];
            waiting.retain(|request| !request.is_closed());
            waiting.push_back(sender);
        }
        let dialed = async {
            let connection = self.dial_detached(dial()).await?;
            let own = match priority {
                Priority::Normal => Some(connection),
                Priority::Low => self.connections.lock().offer(connection, Priority::Normal),
            };
            match own {
                Some(connection) => Ok(connection),
                None => self.dial_detached(dial()).await,
            }
        };
        tokio::select! {
            biased;
            Ok(connection) = offered => Ok(connection),
            result = dialed => result,
        }
    }

    /// Awaits a dial. One that is no longer awaited goes on, and its connection is kept, as in Go's
    /// `http.Transport`. A dial takes several round trips: callers with a deadline of one or two
    /// would never finish any.
    async fn dial_detached(
        self: &Arc<Self>,
        dial: impl Future<Output = io::Result<Connection>> + Send + 'static,
    ) -> io::Result<Connection> {
        let Ok(permit) = self.detached_dials.clone().try_acquire_owned() else {
            return dial.await;
        };
        let ((sender, receiver), address) = (oneshot::channel(), self.clone());
        tokio::spawn(async move {
            if let Err(Ok(connection)) = sender.send(dial.await) {
                address.keep(connection);
            }
            drop(permit);
        });
        receiver.await.map_err(io::Error::other)?
    }

    /// Gives an unused connection to the next request, whether that waits or has yet to come.
    pub fn keep(&self, connection: Connection) {
        self.sweep();
        let mut connections = self.connections.lock();
        let unused = connections.offer(connection, Priority::Normal);
        let unused = unused.and_then(|connection| connections.offer(connection, Priority::Low));
        connections.idle.extend(unused.map(|connection| (Instant::now(), connection)));
    }

    /// Closes connections that were not used for long. Whether there are others.
    pub fn sweep(&self) -> bool {
        let idle = &mut self.connections.lock().idle;
        idle.retain(|(since, _)| since.elapsed() < IDLE_TIME);
        !idle.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::Priority::{Low, Normal};
    use super::*;
    use crate::client::dial_keep_alive;
    use crate::tests::{plain, tcp};
    use futures_util::FutureExt as _;
    use std::future::pending;
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    const WAIT: Duration = Duration::from_secs(30);

    /// A server that only listens. Dials to it end when the test says so.
    struct Peer {
        listener: TcpListener,
        dials_to_finish: Arc<Semaphore>,
    }

    impl Peer {
        async fn new() -> Peer {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            Peer { listener, dials_to_finish: Arc::new(Semaphore::new(0)) }
        }

        fn dial(&self) -> impl Future<Output = io::Result<Connection>> + use<> {
            let (url, gate) =
                (tcp(self.listener.local_addr().unwrap()), self.dials_to_finish.clone());
            async move {
                gate.acquire().await.unwrap().forget();
                dial_keep_alive(&plain(), &url, WAIT).await
            }
        }

        fn finish_one_dial(&self) {
            self.dials_to_finish.add_permits(1);
        }
    }

    #[tokio::test]
    async fn a_cancelled_callers_dial_serves_the_next_caller() {
        let (peer, address) = (Peer::new().await, Arc::new(Address::new()));
        assert!(address.connect(Normal, || peer.dial()).now_or_never().is_none());

        let mut next = Box::pin(address.connect(Normal, pending));
        assert!(next.as_mut().now_or_never().is_none());
        peer.finish_one_dial();
        timeout(WAIT, next).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn dials_beyond_the_bound_end_with_their_callers() {
        let (address, running) = (Arc::new(Address::new()), Arc::new(()));
        let dial = || {
            let running = running.clone();
            async move {
                let _running = running;
                pending().await
            }
        };
        for _ in 0..2 * DETACHED_DIALS_MAX {
            assert!(address.connect(Normal, dial).now_or_never().is_none());
        }
        assert_eq!(Arc::strong_count(&running) - 1, DETACHED_DIALS_MAX);
        assert_eq!(address.connections.lock().waiting[Normal as usize].len(), 1);
        let refuse = || async { Err(io::ErrorKind::ConnectionRefused.into()) };
        let refused = address.connect(Normal, refuse).await;
        assert_eq!(refused.err().unwrap().kind(), io::ErrorKind::ConnectionRefused);
    }

    #[tokio::test]
    async fn an_unused_connection_goes_by_priority_and_then_by_arrival() {
        let (peer, address) = (Peer::new().await, Arc::new(Address::new()));
        let mut requests =
            [Low, Normal, Low, Normal].map(|it| Box::pin(address.connect(it, pending)));
        assert!(requests.iter_mut().all(|request| request.now_or_never().is_none()));
        peer.finish_one_dial();
        let mut connection = peer.dial().await.unwrap();
        for next in [1, 3, 0, 2] {
            address.keep(connection);
            connection = requests[next].as_mut().now_or_never().expect("it is next").unwrap();
        }
        address.keep(connection);
        assert!(address.take().is_some());
    }

    #[tokio::test]
    async fn a_request_of_low_priority_gives_away_its_first_dial_only() {
        let (peer, address) = (Peer::new().await, Arc::new(Address::new()));
        let mut low = Box::pin(address.connect(Low, || peer.dial()));
        let [mut first, mut second] = [(); 2].map(|()| Box::pin(address.connect(Normal, pending)));
        assert!(low.as_mut().now_or_never().is_none());
        assert!(first.as_mut().now_or_never().is_none());
        assert!(second.as_mut().now_or_never().is_none());

        peer.finish_one_dial();
        tokio::select! {
            _ = &mut low => panic!("it kept its first dial"),
            connection = timeout(WAIT, first) => connection.unwrap().unwrap(),
        };
        peer.finish_one_dial();
        timeout(WAIT, low).await.unwrap().unwrap();
        assert!(second.now_or_never().is_none());
    }
}
