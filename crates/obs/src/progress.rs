//! A bar on the error stream while something long goes on, if that is a terminal.

use std::io::{IsTerminal as _, Write as _, stderr};
use std::time::{Duration, Instant};

/// How often the bar is drawn; what takes less has none.
pub const DRAW_INTERVAL: Duration = Duration::from_millis(200);
const BAR_CELLS: u64 = 30;
/// Takes the cursor back and the line away.
const CLEAR_LINE: &str = "\r\x1b[K";

/// See the module. It is gone from the terminal when it is dropped.
pub struct Bar {
    /// `None` if nobody would see it.
    drawn_at: Option<Instant>,
    is_visible: bool,
}

impl Bar {
    pub fn new(now: Instant) -> Bar {
        Bar { drawn_at: stderr().is_terminal().then_some(now), is_visible: false }
    }

    pub fn show(&mut self, now: Instant, what: &str, done: u64, total: u64) {
        let Some(drawn_at) = &mut self.drawn_at else { return };
        if now.duration_since(*drawn_at) >= DRAW_INTERVAL {
            *drawn_at = now;
            self.is_visible = true;
            let _ = write!(stderr(), "{CLEAR_LINE}{}", line(what, done, total));
        }
    }

    /// Makes room for a line of text; the bar comes back by itself.
    pub fn clear(&mut self) {
        if std::mem::take(&mut self.is_visible) {
            let _ = write!(stderr(), "{CLEAR_LINE}");
        }
    }
}

impl Drop for Bar {
    fn drop(&mut self) {
        self.clear();
    }
}

fn line(what: &str, done: u64, total: u64) -> String {
    let of = |whole: u64| (done.min(total).saturating_mul(whole) / total.max(1)) as usize;
    let bar = "#".repeat(of(BAR_CELLS));
    format!("{what} [{bar:<cells$}] {:>3} %", of(100), cells = BAR_CELLS as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bar_is_as_long_as_what_is_done_and_never_longer() {
        assert_eq!(line("x", 0, 0), format!("x [{}]   0 %", " ".repeat(30)));
        assert_eq!(line("x", 5, 10), format!("x [{}{}]  50 %", "#".repeat(15), " ".repeat(15)));
        assert_eq!(line("x", 11, 10), format!("x [{}] 100 %", "#".repeat(30)));
    }
}
