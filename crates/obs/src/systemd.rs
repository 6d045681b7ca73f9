//! Notifies systemd of the process's state, as `sd_notify` does.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

/// Names the socket on which systemd waits for a unit of `Type=notify`.
const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";
/// Longest wait for a service manager that does not read its socket.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends a state such as `READY=1`, if the process runs under systemd. A failure is only logged.
pub fn notify(state: &str) {
    let Some(name) = std::env::var_os(NOTIFY_SOCKET).filter(|name| !name.is_empty()) else {
        return;
    };
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(&name),
    };
    let sent = address.and_then(|address| {
        let socket = UnixDatagram::unbound()?;
        socket.set_write_timeout(Some(NOTIFY_TIMEOUT))?;
        socket.send_to_addr(state.as_bytes(), &address)
    });
    match sent {
        Ok(_) => tracing::info!(state, "told the service manager"),
        Err(error) => tracing::error!(state, %error, "failed to tell the service manager"),
    }
}
