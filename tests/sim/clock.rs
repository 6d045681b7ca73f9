//! A member's clock: it stands still with a machine that is suspended, and may jump ahead.

/// What every clock shows at first, in microseconds, so that none has to go below nothing.
const FIRST: u64 = 3_600_000_000;

/// See the module.
#[derive(Debug, Default)]
pub struct Clock {
    ahead: u64,
    behind: u64,
    /// From when to when it stands still.
    still: (u64, u64),
}

impl Clock {
    /// What it shows, in microseconds. It never goes back.
    pub fn at(&self, now: u64) -> u64 {
        FIRST + now + self.ahead - self.suspended(now)
    }

    /// For how long it has stood still in all, in microseconds.
    pub fn suspended(&self, now: u64) -> u64 {
        let (from, until) = self.still;
        self.behind + now.clamp(from, until) - from
    }

    /// It stands still for a while, unless it does so already.
    pub fn stand_still(&mut self, now: u64, pause: u64) {
        let (from, until) = self.still;
        if now >= until {
            self.behind += until - from;
            self.still = (now, now + pause);
        }
    }

    /// It goes on now, if it stands still.
    pub fn resume(&mut self, now: u64) {
        self.still.1 = self.still.1.min(now);
    }

    /// It jumps.
    pub fn jump(&mut self, ahead: u64) {
        self.ahead += ahead;
    }
}
