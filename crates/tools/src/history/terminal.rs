//! The streams of a command: results go to stdout, notes and progress to stderr.

use rusd_base::clock::{Clock, SystemClock};
use rusd_history::Console;
use rusd_obs::progress::Bar;
use std::io::{self, IsTerminal as _, Write, stderr, stdout};
use std::time::{Duration, Instant};

/// How often progress is reported where no bar is seen, as in a pod's log.
const PROGRESS_LINE_INTERVAL: Duration = Duration::from_secs(5);

/// Shows progress only if stderr is a terminal.
pub(crate) struct Terminal(pub(crate) Bar);

/// Also shows progress elsewhere, as lines.
pub(super) struct ProgressLines {
    terminal: Terminal,
    /// When the next line is due; `None` on a terminal.
    due: Option<Instant>,
}

impl Write for Terminal {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.clear();
        stdout().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        stdout().flush()
    }
}

impl Console for Terminal {
    fn note(&mut self, text: &str) {
        self.0.clear();
        let _ = writeln!(stderr(), "{text}");
    }

    fn progress(&mut self, what: &str, done: u64, total: u64) {
        self.0.show(SystemClock.now(), what, done, total);
    }
}

impl ProgressLines {
    pub fn new() -> ProgressLines {
        let now = SystemClock.now();
        let due = (!stderr().is_terminal()).then_some(now + PROGRESS_LINE_INTERVAL);
        ProgressLines { terminal: Terminal(Bar::new(now)), due }
    }
}

impl Write for ProgressLines {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.terminal.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.terminal.flush()
    }
}

impl Console for ProgressLines {
    fn note(&mut self, text: &str) {
        self.terminal.note(text);
    }

    fn progress(&mut self, what: &str, done: u64, total: u64) {
        let Some(due) = self.due else { return self.terminal.progress(what, done, total) };
        let now = SystemClock.now();
        if now >= due {
            self.due = Some(now + PROGRESS_LINE_INTERVAL);
            self.note(&format!("{what}: {} %", done.saturating_mul(100) / total.max(1)));
        }
    }
}
