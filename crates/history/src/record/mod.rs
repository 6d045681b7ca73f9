//! `rusd history record`: follows a cluster, and writes its changes and snapshots to a target.
//!
//! Events pass from `session` through `receiver` into the `backlog`, from which `writer` makes
//! segments. `maintenance` takes snapshots and prunes, and `recorder` runs all of them. A restart
//! needs nothing but the target.

pub(crate) mod backlog;
pub(crate) mod environment;
pub(crate) mod maintenance;
pub(crate) mod metrics;
pub(crate) mod receiver;
pub(crate) mod recorder;
pub(crate) mod recording;
pub(crate) mod rules;
mod scratch;
mod session;
mod snapshot_source;
mod writer;

use super::archive::Archive;
use super::member::{Access, Member, block_on};
use super::target::scratch_file;
use super::time_spec::millis;
use super::{Error, Result};
use environment::SystemEnvironment;
use metrics::RecorderMetrics;
use recorder::Recorder;
use recording::{Context, Settings};
use rules::Retention;
use rusd_pb::etcdserverpb::StatusResponse;
use std::fs::File;
use std::path::Path;
use std::time::Duration;

/// See [`Retention::grace_ms`]. Nothing is removed for as long after a jump of the clock, either.
const GRACE_MS: i64 = 3_600_000;
/// How often the whole target is surveyed, which in a bucket costs some requests.
const SURVEY_INTERVAL_MS: i64 = 300_000;
/// The changes that are kept in memory while the target is away. Beyond this the watch is not read,
/// and a compaction causes a gap.
const OUTAGE_BYTES_MAX: usize = 256 << 20;

#[derive(Clone, Debug)]
pub struct Options {
    pub access: Access,
    /// Every restore point so far back stays.
    pub keep: Duration,
    pub snapshot_every: Duration,
    /// Between two segments, at most an hour; `None` for what suits the target.
    pub interval: Option<Duration>,
}

/// Records until `stop` resolves; `ready` is called once a revision can be restored. Failures of
/// the cluster and of the target are logged and waited out. Fails for unusable TLS files, for an
/// error of the local file system before the first snapshot, if the target changes its format, and
/// if the last changes could not be written at the stop.
pub fn run(
    archive: &Archive,
    options: &Options,
    ready: &dyn Fn(),
    stop: impl Future<Output = ()>,
) -> Result<()> {
    run_with_metrics(archive, options, &RecorderMetrics::default(), ready, stop)
}

pub(crate) fn run_with_metrics(
    archive: &Archive,
    options: &Options,
    metrics: &RecorderMetrics,
    ready: &dyn Fn(),
    stop: impl Future<Output = ()>,
) -> Result<()> {
    options.access.dialer().map_err(Error::at("TLS"))?;
    if options.access.endpoints.is_empty() {
        return Err(Error::Refused("there is no endpoint to record".to_owned()));
    }
    if !archive.is_writable() {
        return Err(Error::Refused("an encrypted history needs recipients".to_owned()));
    }
    let scratch = archive.habits().scratch;
    let name = format!("{}, the directory for temporary snapshots", scratch.display());
    scratch_file(&scratch).map_err(Error::at(name))?;
    let settings = &Settings {
        endpoints: options.access.endpoints.clone(),
        retention: Retention { keep_ms: millis(options.keep), grace_ms: GRACE_MS },
        snapshot_every_ms: millis(options.snapshot_every),
        interval: options.interval.unwrap_or(archive.habits().interval),
        survey_interval_ms: SURVEY_INTERVAL_MS,
        outage_bytes_max: OUTAGE_BYTES_MAX,
    };
    let context = Context { env: &SystemEnvironment(&options.access), archive, settings, metrics };
    block_on(Recorder::new(&context, ready).run(stop))
}

/// Downloads a member's snapshot to a file without a name in `scratch`, and verifies its digest.
/// Also returns the member's status from just before.
pub fn download_snapshot(
    access: &Access,
    endpoint: &str,
    scratch: &Path,
) -> Result<(File, StatusResponse)> {
    download_snapshot_with_progress(access, endpoint, scratch, |_, _| {})
}

/// As [`download_snapshot`]. `progress` gets the bytes so far and in all.
pub fn download_snapshot_with_progress(
    access: &Access,
    endpoint: &str,
    scratch: &Path,
    progress: impl FnMut(u64, u64),
) -> Result<(File, StatusResponse)> {
    block_on(async {
        let (member, status) = Member::connect(access, endpoint).await?;
        let file = scratch_file(scratch).map_err(Error::at(scratch.display()))?;
        let env = &SystemEnvironment(access);
        Ok((snapshot_source::download(env, &member, (file, scratch), progress).await?.0, status))
    })
}
