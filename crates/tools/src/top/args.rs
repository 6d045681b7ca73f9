//! The options of `rusd top`.

use super::query::{DrillDown, TableQuery};
use super::rates::SortKey;
use super::views::View;
use crate::display::{printable, unescape};
use crate::etcdctl_flags;
use crate::pflag::Stop;
use argh::FromArgs;
use rusd_client::ConnectOptions;
use std::time::Duration;

/// Shortest interval. A member copies its tables for each poll.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
const INTERVAL_MAX: Duration = Duration::from_secs(3600);

/// Show which clients and keys load a cluster of rusd.
#[derive(FromArgs)]
#[argh(
    help_triggers("-h", "--help", "help"),
    note = "It finds all members through the endpoints, and adds up their numbers. It needs the root
role if authentication is enabled."
)]
struct TopArgs {
    /// measure for one interval, print and exit
    #[argh(switch)]
    once: bool,
    /// prefixes, clients, keys, watchers, leases, slow, deletions, members or quotas (default:
    /// prefixes; all with --once)
    #[argh(option, from_str_fn(view))]
    view: Option<View>,
    /// order of prefixes and clients: time (default), calls, in, out, p99, errors, throttled or
    /// created
    #[argh(option, from_str_fn(sort_key), default = "SortKey::Time")]
    sort: SortKey,
    /// show counts since each member's start instead of rates
    #[argh(switch)]
    totals: bool,
    /// show only rows with a key or name that contains this
    #[argh(option, default = "String::new()")]
    filter: String,
    /// show the clients of this row of the prefixes view
    #[argh(option)]
    prefix: Option<String>,
    /// show the prefixes of this row of the clients view
    #[argh(option)]
    client: Option<String>,
    /// time over which rates are measured (default 1s)
    #[argh(option, from_str_fn(interval), default = "Duration::from_secs(1)")]
    interval: Duration,
    /// rows of each view with --once (default 10; 0 for all)
    #[argh(option, default = "10")]
    limit: usize,
    /// simple or json, which implies --once; -w for short
    #[argh(option, default = "\"simple\".to_owned()")]
    write_out: String,
}

/// The cluster that `rusd top` polls, and what it shows.
#[derive(Debug)]
pub struct TopOptions {
    pub(super) connection: ConnectOptions,
    pub(super) is_once: bool,
    pub(super) is_json: bool,
    pub(super) view: Option<View>,
    pub(super) query: TableQuery,
    pub(super) interval: Duration,
    /// Rows of each printed table.
    pub(super) limit: usize,
}

/// Parses the arguments after `top`.
pub(crate) fn parse(words: &[String], env: &[(String, String)]) -> Result<TopOptions, Stop> {
    let (args, connection) = etcdctl_flags::parse_with("top", words, env)?;
    let TopArgs { once, view, sort, totals, filter, prefix, client, interval, limit, write_out } =
        args;
    let shown = |name: String| printable(&unescape(&name));
    let (view, drill_down) = match (view, prefix.map(shown), client.map(shown)) {
        (view, None, None) => (view, None),
        (None | Some(View::Clients), Some(prefix), None) => {
            (Some(View::Clients), Some(DrillDown::Prefix(prefix)))
        }
        (None | Some(View::Prefixes), None, Some(client)) => {
            (Some(View::Prefixes), Some(DrillDown::Client(client)))
        }
        _ => {
            let error = "Error: --prefix and --client each choose a view; try --filter\n";
            return Err(Stop::Refused(error.to_owned()));
        }
    };
    if !["simple", "json"].contains(&write_out.as_str()) {
        let error = format!("Error: --write-out is simple or json, not {write_out:?}\n");
        return Err(Stop::Refused(error));
    }
    let is_json = write_out == "json";
    Ok(TopOptions {
        connection: connection.options()?,
        is_once: once || is_json,
        is_json,
        view,
        query: TableQuery { sort, shows_totals: totals, filter, drill_down },
        interval,
        limit: if limit == 0 { usize::MAX } else { limit },
    })
}

fn view(word: &str) -> Result<View, String> {
    one_of(word, &View::ALL, View::name)
}

fn sort_key(word: &str) -> Result<SortKey, String> {
    one_of(word, &SortKey::ALL, SortKey::name)
}

fn one_of<T: Copy>(word: &str, all: &[T], name: fn(T) -> &'static str) -> Result<T, String> {
    let names = Vec::from_iter(all.iter().copied().map(name));
    let found = all.iter().copied().find(|choice| name(*choice) == word);
    found.ok_or_else(|| format!("expected one of {}", names.join(", ")))
}

fn interval(word: &str) -> Result<Duration, String> {
    let interval = rusd_base::govalue::duration(word).ok().and_then(|nanos| nanos.try_into().ok());
    interval
        .map(Duration::from_nanos)
        .filter(|interval| (INTERVAL_MIN..=INTERVAL_MAX).contains(interval))
        .ok_or_else(|| format!("expected a duration from {INTERVAL_MIN:?} to {INTERVAL_MAX:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<TopOptions, Stop> {
        parse(&Vec::from_iter(line.split_whitespace().map(str::to_owned)), &[])
    }

    #[test]
    fn json_implies_once() {
        let options = parsed("-w json --view=slow --interval 500ms --limit=0").unwrap();
        assert!(options.is_once && options.limit == usize::MAX);
        assert_eq!((options.view, options.interval.as_millis()), (Some(View::Slow), 500));
        assert!(!parsed("").unwrap().is_once);
    }

    #[test]
    fn invalid_options_name_the_valid_ones() {
        for (line, hint) in [
            ("--view=pods", "prefixes, clients"),
            ("--sort=size", "time, calls"),
            ("--interval=0s", "from 100ms"),
            ("--interval=-1s", "from 100ms"),
            ("--write-out=table", "simple or json"),
        ] {
            assert!(matches!(parsed(line), Err(Stop::Refused(it)) if it.contains(hint)), "{line}");
        }
    }
}
