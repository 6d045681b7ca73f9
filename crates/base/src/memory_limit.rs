//! The memory that a member may have besides its keys: for caches, and for what clients ask.

use crate::limits::{MEMTABLES_BYTES_MAX, READ_ROWS_BYTES_MAX};
use crate::{cgroup, units};

/// The smallest limit: with less there is none left for clients.
pub const LIMIT_MIN: u64 = 128 * 1024 * 1024;
/// The memory that is assumed where neither the machine nor its groups say what there is.
const AVAILABLE_UNKNOWN: u64 = 2 * 1024 * 1024 * 1024;

/// What becomes of the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parts {
    /// Bytes for rows that are read often.
    pub rows: usize,
    /// Bytes for rows on their way to the engine's tables.
    pub memtables: usize,
    /// Bytes for events that wait for their watchers.
    pub events: usize,
    /// Bytes for what clients ask.
    pub clients: u64,
}

impl Parts {
    /// Of a limit in bytes; 0 is the usual one.
    pub fn of(limit: u64) -> Parts {
        let limit = effective(limit);
        let eighth = usize::try_from(limit / 8).unwrap_or(usize::MAX);
        let rows = eighth.min(READ_ROWS_BYTES_MAX);
        let memtables = eighth.min(MEMTABLES_BYTES_MAX);
        let events = eighth / 2;
        Parts { rows, memtables, events, clients: limit - (rows + memtables + events) as u64 }
    }
}

/// The bytes that a configured limit comes to; 0 stands for the default.
pub fn effective(limit: u64) -> u64 {
    if limit == 0 { usual_limit() } else { limit.max(LIMIT_MIN) }
}

/// Parses `--memory-limit` to bytes: a [size](units::size), or a percentage of what the control
/// group or the machine has.
pub fn parse_limit(text: &str) -> Result<u64, &'static str> {
    const WANTED: &str = "want bytes, a size such as 512Mi or 1.5GB, or a percentage such as 50%";
    match units::percentage(text) {
        Some(percent) if percent > 0.0 && percent <= 100.0 => {
            Ok(part_of_available(percent / 100.0))
        }
        Some(_) => Err("a percentage must be above 0 and at most 100"),
        None => units::size(text).ok_or(WANTED),
    }
}

/// Half of what the control group or the machine has: keys, connections, the log and the kernel's
/// copies of files need the other half.
fn usual_limit() -> u64 {
    part_of_available(0.5)
}

/// A fraction of the memory that the process can use, and at least [`LIMIT_MIN`].
fn part_of_available(fraction: f64) -> u64 {
    let machine = std::fs::read_to_string("/proc/meminfo").ok().and_then(|text| {
        let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
        total.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1024)
    });
    let available = cgroup::memory_limit().into_iter().chain(machine).min();
    ((available.unwrap_or(AVAILABLE_UNKNOWN) as f64 * fraction) as u64).max(LIMIT_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1024 * 1024;

    #[test]
    fn limit_takes_units_and_percentages() {
        for (text, bytes) in [
            ("0", 0),
            ("268435456", 256 * MIB),
            ("512Mi", 512 * MIB),
            ("512 mib", 512 * MIB),
            ("1G", 1_000_000_000),
            ("1.5GB", 1_500_000_000),
            ("0.5Ti", 1 << 39),
            ("50%", usual_limit()),
            ("0.000001%", LIMIT_MIN),
        ] {
            assert_eq!(parse_limit(text), Ok(bytes), "{text}");
        }
        for text in ["", "G", "-1G", "1.2.3M", "5i", "5X", "1é", "0%", "101%", "99999999999T"] {
            assert!(parse_limit(text).is_err(), "{text}");
        }
    }

    #[test]
    fn the_parts_of_a_limit() {
        let parts = |cache: usize, events: usize, clients| {
            let cache = cache << 20;
            Parts { rows: cache, memtables: cache, events: events << 20, clients: clients * MIB }
        };
        assert_eq!(Parts::of(1), parts(16, 8, 88));
        assert_eq!(Parts::of(256 * MIB), parts(32, 16, 176));
        assert_eq!(Parts::of(1 << 30), parts(64, 64, 832));
        assert!(Parts::of(0).clients >= 88 * MIB);
    }
}
