//! The bounded queue between requests and the audit log's writer thread. Lines that do not fit, or
//! cannot be written, are dropped and counted, and a line in their place marks the gap.

use super::line;
use crate::metrics::metrics;
use parking_lot::{Condvar, Mutex};
use rusd_base::clock::{Clock as _, SystemClock};
use std::io;
use std::time::Duration;

/// Bytes of queued lines: about 20,000 usual ones. The writer may hold as many again.
const QUEUED_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Bytes after which a write ends with its current line. Files rotate between writes.
const WRITE_BYTES: usize = 64 * 1024;
/// Capacity that a buffer keeps after a burst.
const RETAINED_BYTES: usize = 256 * 1024;
/// Pause after each batch, so that under load no request has to wake the writer.
const BATCH_PAUSE: Duration = Duration::from_millis(10);
/// Interval of attempts to mark a gap while the output fails.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
struct QueueState {
    lines: Vec<u8>,
    /// The number of lines dropped after `lines`.
    dropped: u64,
    is_writing: bool,
    is_closed: bool,
}

impl QueueState {
    fn is_empty(&self) -> bool {
        self.lines.is_empty() && self.dropped == 0
    }
}

#[derive(Default)]
pub(super) struct LineQueue {
    state: Mutex<QueueState>,
    filled: Condvar,
    written: Condvar,
}

impl LineQueue {
    pub(super) fn push(&self, line: &[u8]) {
        let mut state = self.state.lock();
        // After one drop all lines are dropped until the writer returns, so there is one gap.
        if state.dropped > 0 || state.lines.len() + line.len() > QUEUED_BYTES_MAX {
            state.dropped += 1;
            metrics().audit_lines_dropped.inc();
        } else {
            state.lines.extend_from_slice(line);
        }
        self.filled.notify_one();
    }

    pub(super) fn flush(&self, timeout: Duration) {
        let is_busy = |state: &mut QueueState| state.is_writing || !state.is_empty();
        self.written.wait_while_for(&mut self.state.lock(), is_busy, timeout);
    }

    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
        self.filled.notify_one();
    }

    /// Passes lines to `write` until the queue is closed.
    pub(super) fn drain(&self, write: impl FnMut(&[u8]) -> io::Result<()>) {
        let mut writer = GapWriter { write, gap: 0, is_failing: false };
        let mut lines = Vec::new();
        while let Some(dropped) = self.take(&mut lines, writer.gap > 0) {
            writer.write_batch(&lines, dropped);
            lines.clear();
            lines.shrink_to(RETAINED_BYTES);
            self.state.lock().is_writing = false;
            self.written.notify_all();
            std::thread::sleep(BATCH_PAUSE);
        }
    }

    /// Waits for a batch, and returns the number of lines that were dropped after it.
    fn take(&self, lines: &mut Vec<u8>, has_gap: bool) -> Option<u64> {
        let mut state = self.state.lock();
        let is_idle = |state: &mut QueueState| state.is_empty() && !state.is_closed;
        if has_gap {
            self.filled.wait_while_for(&mut state, is_idle, RETRY_INTERVAL);
        } else {
            self.filled.wait_while(&mut state, is_idle);
        }
        if state.is_closed && state.is_empty() {
            return None;
        }
        state.is_writing = true;
        std::mem::swap(&mut state.lines, lines);
        Some(std::mem::take(&mut state.dropped))
    }
}

/// A writer that writes no line after a gap before it has marked the gap.
struct GapWriter<W> {
    write: W,
    /// The number of dropped lines that the output does not mention yet.
    gap: u64,
    is_failing: bool,
}

impl<W: FnMut(&[u8]) -> io::Result<()>> GapWriter<W> {
    fn write_batch(&mut self, mut lines: &[u8], dropped_after: u64) {
        while !lines.is_empty() {
            let newline = lines.iter().skip(WRITE_BYTES).position(|byte| *byte == b'\n');
            let chunk;
            (chunk, lines) = lines.split_at(newline.map_or(lines.len(), |at| WRITE_BYTES + at + 1));
            if !(self.mark_gap() && self.write(chunk)) {
                let lost = chunk.iter().filter(|byte| **byte == b'\n').count() as u64;
                metrics().audit_lines_dropped.inc_by(lost);
                self.gap += lost;
            }
        }
        self.gap += dropped_after;
        self.mark_gap();
    }

    /// Returns whether no gap is left unmarked.
    fn mark_gap(&mut self) -> bool {
        if self.gap > 0 && self.write(line::of_gap(self.gap, SystemClock.unix()).as_bytes()) {
            self.gap = 0;
        }
        self.gap == 0
    }

    fn write(&mut self, lines: &[u8]) -> bool {
        let result = (self.write)(lines);
        if let (Err(error), false) = (&result, self.is_failing) {
            tracing::warn!(%error, "failed to write the audit log; lines are dropped");
        }
        self.is_failing = result.is_err();
        result.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::{Cell, RefCell};

    #[test]
    fn audit_gap_is_marked_when_a_full_disk_has_space_again() {
        let (is_full, file) = (Cell::new(true), RefCell::new(Vec::new()));
        let write = |lines: &[u8]| match is_full.get() {
            true => Err(io::ErrorKind::StorageFull.into()),
            false => io::Write::write_all(&mut *file.borrow_mut(), lines),
        };
        let mut writer = GapWriter { write, gap: 0, is_failing: false };
        writer.write_batch(&b"lost\n".repeat(30_000), 2);
        is_full.set(false);
        writer.write_batch(b"kept\n", 0);
        let file = String::from_utf8(file.take()).unwrap();
        assert!(file.ends_with(",\"dropped\":30002}\nkept\n"), "{file}");
        assert_eq!(file.lines().count(), 2);
    }
}
