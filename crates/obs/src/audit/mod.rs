//! The audit log: one JSON line for each write, administrative call and denied call.
//! docs/operations/audit.md describes the lines. Callers never wait for the file.

mod event;
mod line;
mod output;
mod queue;

pub use event::{AuditEvent, AuditKey, AuditResult};

use crate::log::Rotation;
use output::AuditOutput;
use queue::LineQueue;
use rusd_base::clock::{Clock as _, SystemClock};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Longest wait of a shutdown for the last lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The settings of `--audit-log` and its companions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditConfig {
    pub path: String,
    pub includes_reads: bool,
    /// Calls whose keys all have one of these prefixes are logged only if they are denied.
    pub excluded_prefixes: Vec<String>,
    pub rotation: Rotation,
}

/// An open audit log. Its writer thread ends when it is dropped.
pub struct AuditLog {
    config: AuditConfig,
    queue: Arc<LineQueue>,
}

impl AuditLog {
    /// Opens the file and starts the writer thread.
    pub fn open(config: AuditConfig) -> io::Result<AuditLog> {
        let mut output = AuditOutput::open(&config.path, &config.rotation)?;
        let queue = Arc::new(LineQueue::default());
        let drained = queue.clone();
        let thread = std::thread::Builder::new().name("audit-writer".into());
        thread.spawn(move || drained.drain(|lines| output.write(lines)))?;
        Ok(AuditLog { config, queue })
    }

    pub fn includes_reads(&self) -> bool {
        self.config.includes_reads
    }

    /// Queues the line of `event`, unless its keys are excluded.
    pub fn record(&self, event: &AuditEvent<'_>) {
        let prefixes = &self.config.excluded_prefixes;
        let is_excluded = |key: &AuditKey| prefixes.iter().any(|prefix| key.is_within(prefix));
        let knows_all_keys = !event.keys.is_empty() && event.keys_omitted == 0;
        if event.result != AuditResult::Denied
            && knows_all_keys
            && event.keys.iter().all(is_excluded)
        {
            return;
        }
        self.queue.push(line::of_event(event, SystemClock.unix()).as_bytes());
    }

    /// Blocks until the queued lines are written, for at most [`FLUSH_TIMEOUT`].
    pub fn flush(&self) {
        self.queue.flush(FLUSH_TIMEOUT);
    }
}

impl Drop for AuditLog {
    fn drop(&mut self) {
        self.queue.close();
    }
}
