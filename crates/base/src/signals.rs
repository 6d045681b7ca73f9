//! Ignores the signals that a Go program ignores.

use signal_hook::consts::{SIGALRM, SIGIO, SIGPROF, SIGUSR1, SIGUSR2, SIGVTALRM, SIGXCPU, SIGXFSZ};
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// Signals whose default action would end the process, and which Go's runtime ignores unless a
/// program asks for them: scripts and supervisors send them to an etcd without harm (Go
/// `runtime/sigtab_linux_generic.go`).
const IGNORED: [i32; 9] =
    [SIGUSR1, SIGUSR2, SIGALRM, SIGVTALRM, SIGPROF, SIGXCPU, SIGXFSZ, SIGIO, SIGPWR];
/// The same for the real-time signals, the first of which belong to the C library.
const IGNORED_REAL_TIME: std::ops::RangeInclusive<i32> = 35..=64;
/// Power is about to fail, says an init; the library has no name for it.
const SIGPWR: i32 = 30;

/// Keeps the signals that mean nothing to etcd from terminating the process.
pub fn ignore_unused() -> io::Result<()> {
    // signal-hook cannot ignore a signal, so each sets a flag that nothing reads.
    let unread = Arc::<AtomicBool>::default();
    let mut ignored = IGNORED.into_iter().chain(IGNORED_REAL_TIME);
    ignored.try_for_each(|signal| signal_hook::flag::register(signal, unread.clone()).map(drop))
}
