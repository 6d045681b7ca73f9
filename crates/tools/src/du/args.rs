//! The options of `rusd du`.

use super::source::StoreSource;
use crate::etcdctl_flags;
use crate::pflag::Stop;
use argh::FromArgs;
use std::path::PathBuf;

/// The deepest tree. It bounds the recursion, whatever the keys are.
const DEPTH_MAX: usize = 32;

/// Show what fills the store of any etcd, by key prefix.
#[derive(FromArgs)]
#[argh(
    help_triggers("-h", "--help", "help"),
    note = "Without a path it downloads a snapshot from the first endpoint that answers. That needs
the root role, and space in $TMPDIR or /var/tmp."
)]
struct DuArgs {
    /// levels of prefixes to show (default 3; 8 in the HTML page)
    #[argh(option)]
    depth: Option<usize>,
    /// count only the keys that begin with this
    #[argh(option, default = "String::new()")]
    prefix: String,
    /// also write a self-contained page with a treemap to this file
    #[argh(option)]
    html: Option<PathBuf>,
    /// simple or json; -w for short
    #[argh(option, default = "\"simple\".to_owned()")]
    write_out: String,
    /// a snapshot file, or the data directory of a stopped member
    #[argh(positional)]
    path: Option<PathBuf>,
}

/// What `rusd du` is to read and to print.
#[derive(Debug)]
pub struct DuOptions {
    pub(super) source: StoreSource,
    pub(super) depth: Option<usize>,
    pub(super) prefix: String,
    pub(super) html: Option<PathBuf>,
    pub(super) is_json: bool,
}

/// Parses the arguments after `du`.
pub(crate) fn parse(words: &[String], env: &[(String, String)]) -> Result<DuOptions, Stop> {
    let (DuArgs { depth, prefix, html, write_out, path }, connection) =
        etcdctl_flags::parse_with("du", words, env)?;
    let reject = |why: &str| Err(Stop::Refused(format!("Error: {why}\n")));
    if depth.is_some_and(|depth| depth > DEPTH_MAX) {
        return reject(&format!("--depth is at most {DEPTH_MAX}"));
    }
    if !["simple", "json"].contains(&write_out.as_str()) {
        return reject(&format!("--write-out is simple or json, not {write_out:?}"));
    }
    if prefix.contains(char::REPLACEMENT_CHARACTER) {
        return reject("--prefix is not UTF-8");
    }
    // A slip such as `--html backup.db` must not overwrite a snapshot.
    let is_page = |path: &PathBuf| path.extension().is_some_and(|it| it == "html" || it == "htm");
    if html.as_ref().is_some_and(|path| path.is_file() && !is_page(path)) {
        return reject("--html names an existing file that does not end in .html");
    }
    let source = match path {
        Some(_) if connection.has_endpoints_flag() => {
            return reject("give either a path or --endpoints");
        }
        Some(path) => StoreSource::Path(path),
        None => StoreSource::Cluster(connection.options()?),
    };
    Ok(DuOptions { source, depth, prefix, html, is_json: write_out == "json" })
}
