//! The options of `rusd cluster`.

use super::etcd_release::AllowedRelease;
use crate::etcdctl_flags;
use crate::pflag::Stop;
use argh::FromArgs;
use rusd_client::ConnectOptions;
use std::path::PathBuf;
use std::time::Duration;

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(120);

/// Steps of a deployment, for a cluster of rusd or etcd. Each retries until its timeout, is safe to
/// repeat, and exits with 0 or 1.
#[derive(FromArgs)]
#[argh(help_triggers("-h", "--help", "help"))]
struct ClusterArgs {
    #[argh(subcommand)]
    action: ActionArgs,
}

#[derive(FromArgs)]
#[argh(subcommand)]
enum ActionArgs {
    Ready(ReadyArgs),
    Shrink(ShrinkArgs),
    EnableAuth(EnableAuthArgs),
}

/// Wait until every voter serves linearizable reads at its own client URL.
#[derive(FromArgs)]
#[argh(subcommand, name = "ready", help_triggers("-h", "--help", "help"))]
struct ReadyArgs {
    /// comma-separated names: wait only for these, and until none is a learner. Names that are not
    /// in the cluster are ignored
    #[argh(option, from_str_fn(names))]
    members: Option<MemberNames>,
    /// fail if one of them is etcd, not rusd, and runs another release than this, such as 3.5.21.
    /// With "none", all must be rusd
    #[argh(option)]
    etcd_release: Option<AllowedRelease>,
    /// time after which it fails (default 2m)
    #[argh(option, from_str_fn(timeout), default = "TIMEOUT_DEFAULT")]
    timeout: Duration,
}

/// Remove all members but the named ones, without losing the quorum.
#[derive(FromArgs)]
#[argh(subcommand, name = "shrink", help_triggers("-h", "--help", "help"))]
struct ShrinkArgs {
    /// comma-separated names of the members that stay
    #[argh(option, from_str_fn(names))]
    keep: MemberNames,
    /// time after which it fails (default 2m)
    #[argh(option, from_str_fn(timeout), default = "TIMEOUT_DEFAULT")]
    timeout: Duration,
}

/// Create the user root and enable authentication. If it is enabled, verify the password.
#[derive(FromArgs)]
#[argh(subcommand, name = "enable-auth", help_triggers("-h", "--help", "help"))]
struct EnableAuthArgs {
    /// file with root's password; line ends after it are ignored
    #[argh(option)]
    root_password_file: PathBuf,
    /// time after which it fails (default 2m)
    #[argh(option, from_str_fn(timeout), default = "TIMEOUT_DEFAULT")]
    timeout: Duration,
}

/// An alias, because argh takes a field of type `Vec` for a repeated flag.
type MemberNames = Vec<String>;

/// The cluster that `rusd cluster` calls, and what it does there.
#[derive(Debug)]
pub struct ClusterOptions {
    pub(super) connection: ConnectOptions,
    pub(super) timeout: Duration,
    pub(super) action: ClusterAction,
}

#[derive(Debug)]
pub(super) enum ClusterAction {
    Ready { names: Option<MemberNames>, release: Option<AllowedRelease> },
    Shrink { keep: MemberNames },
    EnableAuth { password_file: PathBuf },
}

/// Parses the arguments after `cluster`.
pub(crate) fn parse(words: &[String], env: &[(String, String)]) -> Result<ClusterOptions, Stop> {
    let (ClusterArgs { action }, connection) = etcdctl_flags::parse_with("cluster", words, env)?;
    let (timeout, action) = match action {
        ActionArgs::Ready(args) => {
            (args.timeout, ClusterAction::Ready { names: args.members, release: args.etcd_release })
        }
        ActionArgs::Shrink(args) => (args.timeout, ClusterAction::Shrink { keep: args.keep }),
        ActionArgs::EnableAuth(args) => {
            (args.timeout, ClusterAction::EnableAuth { password_file: args.root_password_file })
        }
    };
    Ok(ClusterOptions { connection: connection.options()?, timeout, action })
}

/// Rejects an empty name, which is usually an unset variable and would get a member removed.
fn names(list: &str) -> Result<MemberNames, String> {
    let names = Vec::from_iter(list.split(',').map(|name| name.trim().to_owned()));
    if names.iter().any(String::is_empty) {
        return Err("a member name is empty".to_owned());
    }
    Ok(names)
}

fn timeout(word: &str) -> Result<Duration, String> {
    match rusd_base::govalue::duration(word) {
        Ok(nanos @ 1..) => Ok(Duration::from_nanos(nanos.unsigned_abs())),
        _ => Err("expected a duration above zero, such as 90s".to_owned()),
    }
}
