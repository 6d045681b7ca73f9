//! Lines on their way to an output that may stand still: a pipe that nobody reads, a disk that
//! hangs. Whoever logs never waits for it; a thread writes.

use super::Note;
use super::sink::Sink;
use crate::metrics::metrics;
use parking_lot::{Condvar, Mutex};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Bytes of lines that wait for one output. Further ones are dropped and counted. It holds what a
/// member says in minutes, at level debug in a second or so.
const WAITING_BYTES_MAX: usize = 1024 * 1024;
/// Room for lines that is kept between two writes.
const KEPT_BYTES: usize = 64 * 1024;

#[derive(Default)]
struct Waiting {
    /// Whole lines, one behind the other.
    lines: Vec<u8>,
    /// How many were dropped behind them.
    dropped: u64,
    /// Whether the thread is about to write some.
    writing: bool,
    /// Whether there will be no more.
    closed: bool,
}

impl Waiting {
    fn is_idle(&self) -> bool {
        self.lines.is_empty() && self.dropped == 0 && !self.writing
    }
}

#[derive(Default)]
struct Shared {
    waiting: Mutex<Waiting>,
    /// There is something to write.
    filled: Condvar,
    /// Everything is written.
    idle: Condvar,
}

/// An output and the lines that wait for it.
pub(super) struct Outlet {
    shared: Arc<Shared>,
    /// Without a thread the lines are written by those who log.
    direct: Option<Arc<Sink>>,
}

impl Outlet {
    /// Starts its thread. Where the system has none to give, lines are written at once.
    pub(super) fn new(sink: Sink) -> Outlet {
        let (shared, sink) = (Arc::new(Shared::default()), Arc::new(sink));
        let (theirs, output) = (shared.clone(), sink.clone());
        let thread = std::thread::Builder::new().name("log-writer".into());
        let started = thread.spawn(move || theirs.pass_on(&output));
        Outlet { shared, direct: started.is_err().then_some(sink) }
    }

    /// Hands over a line with its newline.
    pub(super) fn write(&self, line: &[u8]) {
        if let Some(sink) = &self.direct {
            return sink.write(line);
        }
        let mut waiting = self.shared.waiting.lock();
        // Once one is dropped, none that comes later may go before the line which tells of it.
        if waiting.dropped > 0 || waiting.lines.len() + line.len() > WAITING_BYTES_MAX {
            waiting.dropped += 1;
            metrics().log_lines_dropped.inc();
            return;
        }
        waiting.lines.extend_from_slice(line);
        self.shared.filled.notify_one();
    }

    /// Waits until everything is written, or until then.
    pub(super) fn flush(&self, until: Instant) {
        let mut waiting = self.shared.waiting.lock();
        while !waiting.is_idle() {
            if self.shared.idle.wait_until(&mut waiting, until).timed_out() {
                return;
            }
        }
    }
}

impl Drop for Outlet {
    fn drop(&mut self) {
        self.shared.waiting.lock().closed = true;
        self.shared.filled.notify_one();
    }
}

impl Shared {
    /// Writes what comes, until the outlet is gone.
    fn pass_on(&self, sink: &Sink) {
        let mut lines = Vec::new();
        loop {
            let dropped = {
                let mut waiting = self.waiting.lock();
                waiting.writing = false;
                while waiting.is_idle() {
                    self.idle.notify_all();
                    if waiting.closed {
                        return;
                    }
                    self.filled.wait(&mut waiting);
                }
                waiting.writing = true;
                std::mem::swap(&mut waiting.lines, &mut lines);
                std::mem::take(&mut waiting.dropped)
            };
            lines.split_inclusive(|byte| *byte == b'\n').for_each(|line| sink.write(line));
            lines.clear();
            lines.shrink_to(KEPT_BYTES);
            if dropped > 0 {
                let note = Note::warn("dropped log lines, since nobody took them");
                sink.write(note.field("dropped", dropped.into()).line().as_bytes());
            }
        }
    }
}

/// Has all of them write what waits, for so long at most in all.
pub(super) fn flush(outlets: &[Outlet], begun: Instant, patience: Duration) {
    outlets.iter().for_each(|outlet| outlet.flush(begun + patience));
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_base::clock::{Clock as _, SystemClock};
    use std::io::Read as _;

    /// An outlet into a pipe, and its other end.
    fn piped() -> (Outlet, std::io::PipeReader) {
        let (reader, writer) = std::io::pipe().unwrap();
        let path = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&writer));
        (Outlet::new(super::super::sink::open(&path, None).unwrap()), reader)
    }

    #[test]
    fn who_logs_never_waits_and_is_told_what_was_dropped() {
        let (outlet, mut reader) = piped();
        let line = [&[b'x'; 999][..], b"\n"].concat();
        let begun = SystemClock.now();
        for _ in 0..5000 {
            outlet.write(&line);
        }
        outlet.flush(begun + Duration::from_millis(100));
        // Who waited for the pipe would wait for ever.
        assert!(begun.elapsed() < Duration::from_secs(20), "{:?}", begun.elapsed());
        let read = std::thread::spawn(move || {
            let mut text = String::new();
            reader.read_to_string(&mut text).unwrap();
            text
        });
        outlet.flush(SystemClock.now() + Duration::from_secs(20));
        outlet.write(b"afterwards\n");
        drop(outlet);
        let text = read.join().unwrap();
        let mut lines: Vec<&str> = text.lines().collect();
        let last = lines.pop();
        let (whole, told): (Vec<&str>, Vec<&str>) =
            lines.iter().partition(|line| line.len() == 999);
        // More than one line tells of it if the thread took some in between.
        let dropped = told.iter().map(|told| {
            let told: serde_json::Value = serde_json::from_str(told).unwrap();
            told["dropped"].as_u64().unwrap() as usize
        });
        assert_eq!(dropped.sum::<usize>(), 5000 - whole.len());
        assert!(whole.len() >= WAITING_BYTES_MAX / line.len() && !told.is_empty());
        assert_eq!(last, Some("afterwards"));
    }

    #[test]
    fn what_was_said_before_the_end_still_comes() {
        let (outlet, mut reader) = piped();
        outlet.write(b"last words\n");
        flush(&[outlet], SystemClock.now(), Duration::from_secs(20));
        let mut text = String::new();
        reader.read_to_string(&mut text).unwrap();
        assert_eq!(text, "last words\n");
    }
}
