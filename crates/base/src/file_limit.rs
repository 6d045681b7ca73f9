//! How many files this process may have open, and who gets how many: clients never take those that
//! the engine and the log need.

use rustix::process::{Resource, getrlimit, setrlimit};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

/// Files of the engine's tables that stay open when nobody reads them.
pub const TABLES_OPEN_MAX: usize = 32;
/// Other files of ours: the log, the database file, threads, merges of tables.
const OTHERS: u64 = 200;
/// What the system says when there are no more, for this process or for all.
const TOO_MANY_FILES: [i32; 2] = [24, 23];

/// Whether a call has failed for lack of files.
static RAN_OUT: AtomicBool = AtomicBool::new(false);

/// Raises the limit as far as the system lets us, as Go does when a program starts. Shells and
/// systemd give a soft limit of 1,024.
pub fn raise_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        limit.current = limit.maximum;
        // What there is must do.
        let _ = setrlimit(Resource::Nofile, limit);
    }
}

/// How many there may be.
pub fn limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

fn connections_of(limit: u64) -> u64 {
    limit.saturating_sub(TABLES_OPEN_MAX as u64 + OTHERS).max(limit / 2)
}

/// Connections that may be open at once.
pub fn for_connections() -> usize {
    usize::try_from(connections_of(limit())).unwrap_or(usize::MAX)
}

/// Whether this error says that there are no more files. It is remembered.
pub fn are_out(error: &io::Error) -> bool {
    let out = error.raw_os_error().is_some_and(|code| TOO_MANY_FILES.contains(&code));
    if out {
        RAN_OUT.store(true, Ordering::Relaxed);
    }
    out
}

/// Whether there were none left at some time, or are none now: what fails then need not be damaged.
pub fn have_run_out() -> bool {
    RAN_OUT.load(Ordering::Relaxed)
        || std::fs::File::open("/dev/null").is_err_and(|error| are_out(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enough_is_kept_back() {
        for (limit, connections) in
            [(64, 32), (1024, 792), (4096, 3864), (u64::MAX, u64::MAX - 232)]
        {
            assert_eq!(connections_of(limit), connections);
        }
    }

    #[test]
    fn the_limit_is_raised() {
        raise_limit();
        let limit = getrlimit(Resource::Nofile);
        assert_eq!(limit.current, limit.maximum);
    }
}
