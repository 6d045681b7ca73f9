//! Ends a connection whose other side no longer acknowledges what is sent.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

/// An extension of a response that has [`WriteOn`](crate::http1::WriteOn): the connection fails
/// once sent bytes have gone unacknowledged for this long, or the client's receive window has been
/// closed for as long. Without it, writes to a dead link succeed until the send buffer is full.
///
/// It is Linux's `TCP_USER_TIMEOUT`, and has no effect on other systems or on Unix sockets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AckTimeout(pub Duration);

impl AckTimeout {
    /// Sets the option on an accepted socket.
    #[cfg(target_os = "linux")]
    pub(crate) fn set_on(self, socket: &impl AsFd) -> io::Result<()> {
        // The kernel takes milliseconds in a signed integer.
        const TIMEOUT_MAX: Duration = Duration::from_millis(i32::MAX as u64);
        let socket = socket2::SockRef::from(socket);
        if socket.local_addr()?.is_unix() {
            return Ok(());
        }
        socket.set_tcp_user_timeout(Some(self.0.min(TIMEOUT_MAX)))
    }

    #[cfg(not(target_os = "linux"))]
    pub(crate) fn set_on(self, _: &impl AsFd) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests;
