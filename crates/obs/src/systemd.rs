//! Notifies systemd of the process's state, as `sd_notify` does.

use std::ffi::{OsStr, OsString};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Names the socket on which systemd waits for a unit of `Type=notify`.
const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";
/// Longest wait for a service manager that does not read its socket.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a start's timeout is extended, and by how much.
const EXTEND_INTERVAL: Duration = Duration::from_secs(5);
const EXTENSION: Duration = Duration::from_secs(30);
/// Intervals without work after which the extensions pause. A start that only waits, as for a
/// quorum, then times out after 90 seconds, which is systemd's default.
const IDLE_INTERVALS_MAX: u32 = 12;
/// The least I/O, or the least CPU time in ticks of 10 ms, that counts as work in one interval.
const WORK_BYTES_MIN: u64 = 1 << 20;
const WORK_TICKS_MIN: u64 = 50;

/// Set once the start is over. After that an extension would apply to another timeout.
static HAS_STARTED: AtomicBool = AtomicBool::new(false);

/// Set while the start waits on purpose, which a restart would not shorten.
static IS_WAITING: AtomicBool = AtomicBool::new(false);

/// Shows why the process waits in `systemctl status`, and extends the start's timeout meanwhile.
pub fn set_waiting(reason: Option<&str>) {
    IS_WAITING.store(reason.is_some(), Ordering::Relaxed);
    if let Some(name) = socket_name() {
        // A line end would begin another notification. `notify` reports a broken socket.
        let _ = send(&name, &format!("STATUS={}", reason.unwrap_or_default().replace('\n', " ")));
    }
}

/// Sends a state such as `READY=1`, if the process runs under systemd. A failure is only logged.
/// The first call ends [`extend_start_timeout`].
pub fn notify(state: &str) {
    HAS_STARTED.store(true, Ordering::Relaxed);
    match socket_name().map(|name| send(&name, state)) {
        None => {}
        Some(Ok(())) => tracing::info!(state, "told the service manager"),
        Some(Err(error)) => tracing::error!(state, %error, "failed to tell the service manager"),
    }
}

/// Keeps systemd's start timeout from expiring while the process is working, however long it takes
/// to import, replay or receive a large store.
pub fn extend_start_timeout() {
    let Some(name) = socket_name() else { return };
    let extend = move || {
        let (mut before, mut idle_intervals) = (Usage::now(), 0);
        loop {
            std::thread::sleep(EXTEND_INTERVAL);
            if HAS_STARTED.load(Ordering::Relaxed) {
                return;
            }
            let now = Usage::now();
            idle_intervals = if now.has_worked_since(&before) { 0 } else { idle_intervals + 1 };
            before = now;
            if idle_intervals <= IDLE_INTERVALS_MAX || IS_WAITING.load(Ordering::Relaxed) {
                // `notify` reports a socket that does not work.
                let _ = send(&name, &format!("EXTEND_TIMEOUT_USEC={}", EXTENSION.as_micros()));
            }
        }
    };
    if let Err(error) = std::thread::Builder::new().name("rusd-starting".into()).spawn(extend) {
        tracing::warn!(%error, "cannot extend the service manager's start timeout");
    }
}

fn socket_name() -> Option<OsString> {
    std::env::var_os(NOTIFY_SOCKET).filter(|name| !name.is_empty())
}

fn send(name: &OsStr, state: &str) -> std::io::Result<()> {
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(name),
    }?;
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(NOTIFY_TIMEOUT))?;
    socket.send_to_addr(state.as_bytes(), &address).map(drop)
}

/// The I/O and CPU time of this process so far. What `/proc` does not show counts as zero.
struct Usage {
    bytes: u64,
    ticks: u64,
}

impl Usage {
    fn now() -> Usage {
        let read = |path| std::fs::read_to_string(path).unwrap_or_default();
        let (io, stat) = (read("/proc/self/io"), read("/proc/self/stat"));
        let counters = io.lines().filter_map(|line| line.split_once(": "));
        let bytes = counters.filter(|(name, _)| ["rchar", "wchar", "read_bytes"].contains(name));
        // utime and stime are the 12th and 13th fields after the program's name.
        let ticks = stat.rsplit(')').next().unwrap_or_default().split_whitespace().skip(11).take(2);
        Usage {
            bytes: bytes.filter_map(|(_, value)| value.parse::<u64>().ok()).sum(),
            ticks: ticks.filter_map(|value| value.parse::<u64>().ok()).sum(),
        }
    }

    fn has_worked_since(&self, before: &Usage) -> bool {
        self.bytes >= before.bytes + WORK_BYTES_MIN || self.ticks >= before.ticks + WORK_TICKS_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_counts_writes_as_work() {
        let before = Usage::now();
        assert!(!before.has_worked_since(&before));
        std::fs::write("/dev/null", vec![0; WORK_BYTES_MIN as usize]).unwrap();
        assert!(Usage::now().has_worked_since(&before));
    }
}
