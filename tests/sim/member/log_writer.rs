//! The thread that writes the log while raft goes on: what gathers during a write shares the next.

/// Moments in microseconds.
#[derive(Debug, Default)]
pub struct LogWriter {
    /// When the write under way began and when it ends.
    began: u64,
    ends: u64,
    /// When the one behind it ends, if anything has gathered.
    next: Option<u64>,
}

impl LogWriter {
    fn follow(&mut self, now: u64) {
        if now >= self.ends
            && let Some(next) = self.next.take()
        {
            (self.began, self.ends) = (self.ends, next);
        }
    }

    /// When something is on disk that comes now, if its write takes so long, and none ends before
    /// `hung_until`.
    pub fn done(&mut self, now: u64, takes: u64, hung_until: u64) -> u64 {
        self.follow(now);
        if now >= self.ends {
            (self.began, self.ends) = (now, hung_until.max(now + takes));
            return self.ends;
        }
        *self.next.get_or_insert(hung_until.max(self.ends + takes))
    }

    /// When everything is on disk that came before.
    pub fn idle_from(&self) -> u64 {
        self.next.unwrap_or(self.ends)
    }

    /// Since when the disk is at work; `None` if it has nothing to do.
    pub fn busy_since(&mut self, now: u64) -> Option<u64> {
        self.follow(now);
        (now < self.ends).then_some(self.began)
    }
}
