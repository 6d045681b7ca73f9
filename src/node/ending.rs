//! How the process begins and ends for those who supervise it: what the service manager is told,
//! and that the signal which stops a member ends it, in time.

use parking_lot::Mutex;
use rusd_base::clock::{Clock, SystemClock};
use rusd_base::signals;
use rusd_obs::{log, systemd};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use std::io;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Of the time that a stop may take, what is kept for its last steps.
const LAST_STEPS: Duration = Duration::from_millis(100);
/// Longest wait for systemd to take the notification that the member is stopping.
const STOPPING_TIMEOUT: Duration = Duration::from_millis(100);
/// What a signal finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Nobody was served yet: there is nothing to finish, and it may hang anywhere.
    Starting,
    /// A stop has connections, leadership and actors to finish with.
    Serving,
    /// The files are written up, which takes as long as the disk needs.
    Saving,
}

/// The signals that stop a member, from the first moment on. Whatever the member does meanwhile, a
/// thread of its own ends the process when the time for the stop is over.
#[derive(Clone)]
pub struct Stop {
    /// The signal and when it came.
    asked: watch::Receiver<Option<(i32, Instant)>>,
    phase: Arc<Mutex<Phase>>,
    limit: Duration,
}

impl Stop {
    /// Takes the signals; a stop may take as long as `limit`.
    pub fn watch(limit: Duration) -> io::Result<Stop> {
        signals::ignore_unused()?;
        let mut signals = Signals::new([SIGTERM, SIGINT])?;
        let (ask, asked) = watch::channel(None);
        // Decides between a signal and a member that has just become ready.
        let phase = Arc::new(Mutex::new(Phase::Starting));
        let seen = phase.clone();
        let wait = move || {
            let Some(signal) = signals.forever().next() else { return };
            let at = SystemClock.now();
            let name = if signal == SIGINT { "interrupt" } else { "terminated" };
            tracing::info!(signal = name, "received signal; shutting down");
            tell_of_stopping();
            {
                let phase = seen.lock();
                if *phase == Phase::Starting {
                    end_by(signal);
                }
                ask.send_replace(Some((signal, at)));
            }
            std::thread::sleep(limit.saturating_sub(SystemClock.now() - at));
            if *seen.lock() != Phase::Saving {
                tracing::warn!(?limit, "the stop takes too long; the WAL has the rest");
                end_by(signal);
            }
        };
        std::thread::Builder::new().name("rusd-signals".into()).spawn(wait)?;
        Ok(Stop { asked, phase, limit })
    }

    /// The client ports are served from now on, so a signal leads to an orderly stop.
    pub fn serving(&self) {
        *self.phase.lock() = Phase::Serving;
    }

    /// Resolves when the process is asked to end.
    pub async fn asked(&self) {
        // Its sender lives as long as the process waits for signals.
        let _ = self.asked.clone().wait_for(Option::is_some).await;
    }

    /// How long actors may take to stop.
    pub fn left(&self) -> Duration {
        let since = self.asked.borrow().map(|(_, at)| SystemClock.now() - at).unwrap_or_default();
        self.limit.saturating_sub(since + LAST_STEPS)
    }

    /// From now on nothing can hang but the disk, and the time limit is over.
    pub fn saving(&self) {
        *self.phase.lock() = Phase::Saving;
    }

    /// Ends the process as etcd does: by the signal that stopped it.
    pub fn end(&self) -> ! {
        let asked = *self.asked.borrow();
        match asked {
            Some((signal, _)) => end_by(signal),
            None => log::exit(0),
        }
    }
}

/// Tells the service manager on a thread of its own, and goes on even if that one does not listen.
fn tell_of_stopping() {
    let (done, told) = mpsc::channel();
    let spawned = std::thread::Builder::new().name("rusd-stopping".into()).spawn(move || {
        systemd::notify("STOPPING=1");
        let _ = done.send(());
    });
    if spawned.is_ok() {
        let _ = told.recv_timeout(STOPPING_TIMEOUT);
    }
}

fn end_by(signal: i32) -> ! {
    log::flush();
    // The kernel does not let a signal's default action end the first process of a container. For
    // `learning` see build.rs.
    if std::process::id() != 1 && !cfg!(learning) {
        let _ = signal_hook::low_level::emulate_default_handler(signal);
    }
    std::process::exit(0);
}
