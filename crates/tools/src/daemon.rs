//! The process setup that `gateway` and `grpc-proxy` share.

use rusd_base::{file_limit, signals, threads};
use rusd_obs::log::{self, LogConfig, Note};

/// Opens the log, writes `running` to it, and runs `work` on a multi-threaded runtime. Returns only
/// if `work` does, or if the setup fails.
pub fn run(
    log: LogConfig,
    running: &Note,
    work: impl Future<Output = Result<(), String>>,
) -> Result<(), String> {
    log::init(&log)?;
    log::write_note(running, &log);
    file_limit::raise_limit();
    signals::ignore_unused().map_err(|error| error.to_string())?;
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(threads::count()).enable_all().build();
    runtime.map_err(|error| error.to_string())?.block_on(work)
}
