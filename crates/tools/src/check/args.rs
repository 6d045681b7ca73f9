//! The options of `rusd check`.

use crate::etcdctl_flags::{self, ConnectionArgs};
use crate::pflag::Stop;
use argh::FromArgs;
use rusd_base::release::Release;
use rusd_client::ConnectOptions;
use std::path::PathBuf;

/// Exit code of a check that could not be done.
pub const UNCHECKED: i32 = 3;

/// Check a stopped member's data directory, a snapshot file, or a running cluster. Without
/// arguments, it checks the cluster at 127.0.0.1:2379.
#[derive(FromArgs)]
#[argh(
    help_triggers("-h", "--help", "help"),
    note = "Exit codes:
  data directory   0 intact, 1 the next start repairs it, 2 damaged
  snapshot file    0 intact, 1 has no checksum, 2 damaged
  with --to        0 ready, 1 something must be done first, 2 the snapshot is damaged
  --endpoints      0 healthy, 1 needs attention soon, 2 needs attention now
  always           3 if the check could not be done"
)]
struct CheckArgs {
    /// check whether this version of etcd, such as 3.7, can start on the data
    #[argh(option, from_str_fn(release_named))]
    to: Option<Release>,
    /// the WAL directory, if it is not member/wal in the data directory
    #[argh(option)]
    wal_dir: Option<PathBuf>,
    /// a data directory or a snapshot file
    #[argh(positional)]
    path: Option<PathBuf>,
}

/// What `rusd check` is to inspect.
pub(crate) enum CheckTarget {
    Files { dir: PathBuf, wal_dir: Option<PathBuf>, to: Option<Release> },
    Cluster(ConnectOptions),
}

fn release_named(text: &str) -> Result<Release, String> {
    Release::parse(text)
}

/// Parses the arguments after `command`, which is `check` or `check-data`.
pub(crate) fn parse(
    command: &str,
    words: &[String],
    env: &[(String, String)],
) -> Result<CheckTarget, Stop> {
    let (CheckArgs { to, wal_dir, path }, connection): (_, ConnectionArgs<'_>) =
        etcdctl_flags::parse_with("check", words, env)?;
    // A script that has lost the path for `check-data` must not get the verdict of a cluster.
    let means_a_cluster = command == "check" || connection.names_a_cluster();
    match path {
        Some(dir) if !connection.has_endpoints_flag() => {
            Ok(CheckTarget::Files { dir, wal_dir, to })
        }
        None if means_a_cluster && to.is_none() && wal_dir.is_none() => {
            connection.options().map(CheckTarget::Cluster)
        }
        _ => Err(Stop::Refused(
            "Error: rusd check takes either a data dir, a snapshot file or --endpoints; --to and \
             --wal-dir need a path\nSee rusd check --help\n"
                .to_owned(),
        )),
    }
}
