//! Closes a listening socket for a time, so that the kernel refuses new connections.

use super::bind::Listener;
use super::socket::Socket;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::watch;

/// Says when a port is closed, and how to open it again. Open connections are not affected.
pub struct PortGate {
    /// Its last value stays in force once the sender is dropped.
    pub is_closed: watch::Receiver<bool>,
    /// Binds the port's address. After an error it is called again.
    pub bind: Box<dyn Fn() -> io::Result<Listener> + Send + Sync>,
}

/// A listener, which follows its [`PortGate`] if it has one.
pub(super) struct Acceptor {
    /// `None` while the port is closed.
    listener: Option<Arc<Listener>>,
    gate: Option<PortGate>,
}

impl Acceptor {
    pub(super) fn new(listener: Arc<Listener>, gate: Option<PortGate>) -> Acceptor {
        Acceptor { listener: Some(listener), gate }
    }

    /// The next connection. The gate acts only while this is polled; it may be cancelled.
    pub(super) async fn accept(&mut self) -> io::Result<(Socket, Option<SocketAddr>)> {
        loop {
            match (&self.listener, &mut self.gate) {
                (Some(listener), None) => return listener.accept().await,
                (Some(listener), Some(gate)) => tokio::select! {
                    biased;
                    () = gate.becomes(true) => self.listener = None,
                    accepted = listener.accept() => return accepted,
                },
                (None, Some(gate)) => {
                    gate.becomes(false).await;
                    self.listener = Some(Arc::new((gate.bind)()?));
                }
                (None, None) => unreachable!("only a gate closes the listener"),
            }
        }
    }
}

impl PortGate {
    async fn becomes(&mut self, is_closed: bool) {
        if self.is_closed.wait_for(|now| *now == is_closed).await.is_err() {
            std::future::pending().await
        }
    }
}
