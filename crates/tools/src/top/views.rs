//! The views: each adds up one section of all members' responses into a table.

use super::member::{MemberReport, MemberStatus};
use super::query::{DrillDown, TableQuery};
use super::rates::{CounterRow, SortKey, UsageRates, row_pairs, seconds_between};
use super::table::{Cell, ColumnSpec, Table};
use super::{members_view, quotas_view};
use rusd_pb::rusdpb::stats_request::Section;
use rusd_pb::rusdpb::{self as stats, StatsResponse};
use serde_json::json;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::hash::Hash;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum View {
    Prefixes,
    Clients,
    Keys,
    Watchers,
    Leases,
    Slow,
    Deletions,
    Members,
    Quotas,
}

impl View {
    pub const ALL: [View; 9] = {
        use View::*;
        [Prefixes, Clients, Keys, Watchers, Leases, Slow, Deletions, Members, Quotas]
    };

    pub fn name(self) -> &'static str {
        match self {
            View::Prefixes => "prefixes",
            View::Clients => "clients",
            View::Keys => "keys",
            View::Watchers => "watchers",
            View::Leases => "leases",
            View::Slow => "slow",
            View::Deletions => "deletions",
            View::Members => "members",
            View::Quotas => "quotas",
        }
    }

    /// The section that it needs. The members' totals are in every response, and the quotas are
    /// in their metrics.
    pub fn section(self) -> Option<Section> {
        Some(match self {
            View::Prefixes => Section::Prefixes,
            View::Clients => Section::Clients,
            View::Keys => Section::HotKeys,
            View::Watchers => Section::Watchers,
            View::Leases => Section::Leases,
            View::Slow => Section::SlowRequests,
            View::Deletions => Section::Deletions,
            View::Members | View::Quotas => return None,
        })
    }

    /// Whether its rows are counters with unique names, which have both rates and totals.
    pub fn has_counters(self) -> bool {
        matches!(self, View::Prefixes | View::Clients | View::Keys)
    }

    pub fn table(self, members: &[MemberStatus], query: &TableQuery) -> Table {
        let mut table = match self {
            View::Prefixes | View::Clients => match &query.drill_down {
                Some(drill_down) => client_prefixes(members, query, drill_down),
                None if self == View::Prefixes => prefixes(members, query),
                None => clients(members, query),
            },
            View::Keys => hot_keys(members, query),
            View::Watchers => watchers(members),
            View::Leases => lease_holders(members),
            View::Slow => slow_requests(members),
            View::Deletions => deletions(members),
            View::Members => members_view::table(members),
            View::Quotas => quotas_view::table(members),
        };
        if query.shows_totals && self.has_counters() {
            table.label_as_totals();
        }
        if !query.filter.is_empty() {
            table.filter(&query.filter);
        }
        table
    }
}

/// Adds up the rows of all members that have the same `name`, in no order. `add` gets a row's
/// state before and after an interval, and the seconds by which to divide its growth.
fn merge<'a, R: CounterRow + 'a, Name: Hash + Eq, Sum: Default>(
    members: &'a [MemberStatus],
    query: &TableQuery,
    name: fn(&'a R) -> Name,
    add: impl Fn(&mut Sum, Option<&'a R>, &'a R, f64),
) -> Vec<(Name, Sum)> {
    let mut sums = HashMap::new();
    for (before, after) in members.iter().filter_map(MemberStatus::interval) {
        let (rows, seconds) = match query.shows_totals {
            true => (R::table(after).iter().map(|row| (None, row)).collect(), 1.0),
            false => (row_pairs(before, after), seconds_between(before, after)),
        };
        for (earlier, row) in rows {
            add(sums.entry(name(row)).or_default(), earlier, row, seconds);
        }
    }
    sums.into_iter().collect()
}

/// A note on the rows that the members' full tables dropped in the time that is shown.
fn evictions(
    members: &[MemberStatus],
    query: &TableQuery,
    counter: fn(&MemberReport) -> u64,
) -> String {
    let intervals = members.iter().filter_map(MemberStatus::interval);
    let base = |before| if query.shows_totals { 0 } else { counter(before) };
    let counts = intervals.map(|(before, after)| counter(after).saturating_sub(base(before)));
    match counts.fold(0, u64::saturating_add) {
        0 => String::new(),
        count => format!("; {count} light rows were evicted"),
    }
}

/// The usage of a prefix or a client.
#[derive(Default)]
struct UsageSum<'a> {
    rates: UsageRates,
    last_client: Option<&'a stats::Client>,
    /// The calls per second of the member from which `last_client` is taken: the busiest one.
    last_client_calls: f64,
}

impl<'a> UsageSum<'a> {
    fn add(
        &mut self,
        (before, after): (Option<&stats::Usage>, Option<&stats::Usage>),
        last_client: Option<&'a stats::Client>,
        seconds: f64,
    ) {
        let Some(after) = after else { return };
        let others = self.rates.all_calls();
        self.rates.add(before, after, seconds);
        let calls = self.rates.all_calls() - others;
        if calls >= self.last_client_calls {
            (self.last_client, self.last_client_calls) = (last_client, calls);
        }
    }
}

type UsageRow<'a> = (Cell, UsageSum<'a>);

fn usage_columns<'a>(title: &'static str, field: &'static str) -> Vec<ColumnSpec<UsageRow<'a>>> {
    vec![
        (title, field, |(name, _)| name.clone()),
        ("CALLS/S", "calls_per_second", |(_, it)| Cell::rate(it.rates.all_calls())),
        ("IN/S", "bytes_in_per_second", |(_, it)| Cell::bytes(it.rates.bytes_in)),
        ("OUT/S", "bytes_out_per_second", |(_, it)| Cell::bytes(it.rates.bytes_out)),
        ("TIME/S", "seconds_per_second", |(_, it)| Cell::seconds(it.rates.time)),
        ("P99", "p99_seconds", |(_, it)| it.rates.p99().map_or(Cell::unknown(), Cell::seconds)),
        ("ERR/S", "errors_per_second", |(_, it)| Cell::rate(it.rates.errors)),
        ("THROT/S", "throttled_seconds_per_second", |(_, it)| Cell::seconds(it.rates.throttled)),
        ("NEW/S", "keys_created_per_second", |(_, it)| Cell::rate(it.rates.keys_created)),
        ("DEL/S", "keys_deleted_per_second", |(_, it)| Cell::rate(it.rates.keys_deleted)),
        ("METHODS", "methods", |(_, it)| Cell::methods(&it.rates.calls)),
    ]
}

fn busiest_first<'a>(rows: impl Iterator<Item = UsageRow<'a>>, sort: SortKey) -> Vec<UsageRow<'a>> {
    let mut rows = Vec::from_iter(rows.filter(|(_, sum)| !sum.rates.is_idle()));
    rows.sort_by(|(a_name, a), (b_name, b)| {
        let order = |key: SortKey| key.of(&b.rates).total_cmp(&key.of(&a.rates));
        order(sort).then(order(SortKey::Calls)).then(a_name.text().cmp(b_name.text()))
    });
    rows
}

fn prefixes(members: &[MemberStatus], query: &TableQuery) -> Table {
    let sums = merge(
        members,
        query,
        |row: &stats::PrefixRow| &row.prefix,
        |sum: &mut UsageSum<'_>, before, row, seconds| {
            let usage = (before.and_then(|before| before.usage.as_ref()), row.usage.as_ref());
            sum.add(usage, row.last_client.as_ref(), seconds);
        },
    );
    let rows =
        busiest_first(sums.into_iter().map(|(name, sum)| (Cell::name(name), sum)), query.sort);
    let mut columns = usage_columns("PREFIX", "prefix");
    columns.push(("LAST CLIENT", "last_client", |(_, it)| Cell::client(it.last_client)));
    let evictions = evictions(members, query, |response| response.stats.prefixes_evicted);
    Table::new(&rows, &columns, format!("Prefixes by {}{evictions}", query.sort.description()))
}

fn clients(members: &[MemberStatus], query: &TableQuery) -> Table {
    let sums = merge(
        members,
        query,
        |row: &stats::ClientRow| row.client.as_ref(),
        |sum: &mut UsageSum<'_>, before, row, seconds| {
            let usage = (before.and_then(|before| before.usage.as_ref()), row.usage.as_ref());
            sum.add(usage, None, seconds);
        },
    );
    let rows =
        busiest_first(sums.into_iter().map(|(name, sum)| (Cell::client(name), sum)), query.sort);
    let evictions = evictions(members, query, |response| response.stats.clients_evicted);
    let note = format!("Clients by {}{evictions}", query.sort.description());
    Table::new(&rows, &usage_columns("CLIENT", "client"), note)
}

/// The clients of one prefix, or the prefixes of one client.
fn client_prefixes(members: &[MemberStatus], query: &TableQuery, drill_down: &DrillDown) -> Table {
    let sums = merge(
        members,
        query,
        |row: &stats::ClientPrefixRow| (row.client.as_ref(), &row.prefix),
        |sum: &mut UsageSum<'_>, before, row, seconds| {
            let usage = (before.and_then(|before| before.usage.as_ref()), row.usage.as_ref());
            sum.add(usage, None, seconds);
        },
    );
    let rows = sums.into_iter().filter_map(|((client, prefix), sum)| {
        let (client, prefix) = (Cell::client(client), Cell::name(prefix));
        match drill_down {
            DrillDown::Prefix(name) => (prefix.text() == name).then_some((client, sum)),
            DrillDown::Client(name) => (client.text() == name).then_some((prefix, sum)),
        }
    });
    let (subject, name, columns) = match drill_down {
        DrillDown::Prefix(name) => ("Clients", name, usage_columns("CLIENT", "client")),
        DrillDown::Client(name) => ("Prefixes", name, usage_columns("PREFIX", "prefix")),
    };
    let evictions = evictions(members, query, |response| response.client_prefixes_evicted);
    let note = format!("{subject} of {name} by {}{evictions}", query.sort.description());
    Table::new(&busiest_first(rows, query.sort), &columns, note)
}

/// The rates per second of one key.
#[derive(Default)]
struct KeyRates<'a> {
    reads: f64,
    writes: f64,
    bytes: f64,
    last_client: Option<&'a stats::Client>,
}

fn hot_keys(members: &[MemberStatus], query: &TableQuery) -> Table {
    let mut rows = merge(
        members,
        query,
        |row: &stats::KeyRow| &row.key,
        |sum: &mut KeyRates<'_>, before, row, seconds| {
            let rate = |counter: fn(&stats::KeyRow) -> u64| {
                counter(row).saturating_sub(before.map_or(0, counter)) as f64 / seconds
            };
            let (reads, writes) = (rate(|row| row.reads), rate(|row| row.writes));
            if reads + writes > sum.reads + sum.writes {
                sum.last_client = row.last_client.as_ref();
            }
            sum.reads += reads;
            sum.writes += writes;
            sum.bytes += rate(|row| row.bytes);
        },
    );
    let calls = |rates: &KeyRates<'_>| rates.reads + rates.writes;
    rows.retain(|(_, rates)| calls(rates) > 0.0);
    rows.sort_by(|a, b| calls(&b.1).total_cmp(&calls(&a.1)).then(a.0.cmp(b.0)));
    let evictions = evictions(members, query, |response| response.stats.hot_keys_evicted);
    Table::new(
        &rows,
        &[
            ("KEY", "key", |(key, _)| Cell::name(key)),
            ("READS/S", "reads_per_second", |(_, it)| Cell::rate(it.reads)),
            ("WRITES/S", "writes_per_second", |(_, it)| Cell::rate(it.writes)),
            ("BYTES/S", "bytes_per_second", |(_, it)| Cell::bytes(it.bytes)),
            ("LAST CLIENT", "last_client", |(_, it)| Cell::client(it.last_client)),
        ],
        format!("Single keys by calls{evictions}"),
    )
}

/// A row of one member's latest response.
struct MemberRow<'a, R> {
    member: &'a str,
    /// The member's clock at the response, in microseconds since the Unix epoch.
    now: i64,
    row: &'a R,
}

impl<R> MemberRow<'_, R> {
    fn member(&self) -> Cell {
        Cell::escaped(self.member, json!(self.member))
    }

    /// Microseconds since `time`. Members' clocks may differ, so each is compared only with itself.
    fn age(&self, time: i64) -> u64 {
        self.now.saturating_sub(time).try_into().unwrap_or(0)
    }
}

fn member_rows<R>(
    members: &[MemberStatus],
    section: fn(&StatsResponse) -> &Vec<R>,
) -> Vec<MemberRow<'_, R>> {
    let responses =
        members.iter().filter_map(|member| Some((&member.name, &member.current()?.stats)));
    let rows = responses.flat_map(|(member, response)| {
        section(response).iter().map(|row| MemberRow { member, now: response.time, row })
    });
    rows.collect()
}

fn counts(members: &[MemberStatus], count: fn(&StatsResponse) -> u64) -> impl Iterator<Item = u64> {
    members.iter().filter_map(MemberStatus::current).map(move |report| count(&report.stats))
}

fn watchers(members: &[MemberStatus]) -> Table {
    let mut rows = member_rows(members, |response| &response.watchers);
    rows.sort_by_key(|it| Reverse((it.row.revisions_behind, it.row.queued_bytes)));
    let count = counts(members, |response| response.watcher_count).fold(0, u64::saturating_add);
    Table::new(
        &rows,
        &[
            ("RANGE", "range", |it| Cell::range(&it.row.key, &it.row.range_end)),
            ("BEHIND", "revisions_behind", |it| Cell::integer(it.row.revisions_behind)),
            ("QUEUED", "queued_bytes", |it| Cell::bytes(it.row.queued_bytes as f64)),
            ("CLIENT", "client", |it| Cell::client(it.row.client.as_ref())),
            ("MEMBER", "member", MemberRow::member),
            ("STREAM", "stream_id", |it| Cell::integer(it.row.stream_id)),
            ("ID", "watch_id", |it| Cell::integer(it.row.watch_id)),
        ],
        format!("Watchers by revisions behind; {count} in all"),
    )
}

fn lease_holders(members: &[MemberStatus]) -> Table {
    let mut holders: HashMap<_, stats::LeaseHolder> = HashMap::new();
    for MemberRow { row, .. } in member_rows(members, |response| &response.lease_holders) {
        let add = |sum: &mut stats::LeaseHolder| {
            sum.leases = sum.leases.saturating_add(row.leases);
            sum.keys = sum.keys.saturating_add(row.keys);
            sum.empty_leases = sum.empty_leases.saturating_add(row.empty_leases);
            sum.max_ttl = sum.max_ttl.max(row.max_ttl);
        };
        holders.entry(&row.client).and_modify(add).or_insert_with(|| row.clone());
    }
    let mut rows = Vec::from_iter(holders.into_values());
    rows.sort_by_key(|row| (Reverse(row.leases), row.newest_lease));
    // Every member has all leases, but knows the holders only of those that it granted.
    let count = counts(members, |response| response.lease_count).max().unwrap_or(0);
    let unknown = rows.iter().fold(count, |rest, row| rest.saturating_sub(row.leases));
    Table::new(
        &rows,
        &[
            ("HOLDER", "client", |it| Cell::client(it.client.as_ref())),
            ("LEASES", "leases", |it| Cell::integer(it.leases)),
            ("EMPTY", "empty_leases", |it| Cell::integer(it.empty_leases)),
            ("KEYS", "keys", |it| Cell::integer(it.keys)),
            ("MAX TTL", "max_ttl_seconds", |it| Cell::seconds(it.max_ttl as f64)),
            ("EXAMPLE", "example_lease", |it| lease_id(it.newest_lease)),
        ],
        format!("Leases by holder; {count} in all, {unknown} with an unknown holder"),
    )
}

/// In hexadecimal, as etcdctl takes it.
fn lease_id(id: i64) -> Cell {
    Cell::name(if id == 0 { String::new() } else { format!("{id:016x}") })
}

fn slow_requests(members: &[MemberStatus]) -> Table {
    let mut rows = member_rows(members, |response| &response.slow_requests);
    rows.sort_by_key(|it| it.age(it.row.time));
    let threshold = counts(members, |response| response.slow_threshold_micros).max().unwrap_or(0);
    Table::new(
        &rows,
        &[
            ("AGE", "age_seconds", |it| Cell::micros(it.age(it.row.time))),
            ("MEMBER", "member", MemberRow::member),
            ("METHOD", "method", |it| Cell::name(&it.row.method)),
            ("TOTAL", "total_seconds", |it| Cell::micros(it.row.total_micros)),
            ("ADMIT", "admission_seconds", |it| Cell::micros(it.row.admission_micros)),
            ("RAFT", "raft_seconds", |it| Cell::micros(it.row.raft_micros)),
            ("FSYNC", "fsync_seconds", |it| Cell::micros(it.row.fsync_micros)),
            ("APPLY", "apply_seconds", |it| Cell::micros(it.row.apply_micros)),
            ("SEND", "send_seconds", |it| Cell::micros(it.row.send_micros)),
            ("RANGE", "range", |it| Cell::range(&it.row.key, &it.row.range_end)),
            ("CLIENT", "client", |it| Cell::client(it.row.client.as_ref())),
            ("IN", "bytes_in", |it| Cell::bytes(it.row.bytes_in as f64)),
            ("OUT", "bytes_out", |it| Cell::bytes(it.row.bytes_out as f64)),
            ("CODE", "code", |it| Cell::name(&it.row.code)),
        ],
        format!("Requests that took {} or more, newest first", Cell::micros(threshold).text()),
    )
}

fn deletions(members: &[MemberStatus]) -> Table {
    let mut rows = member_rows(members, |response| &response.deletions);
    rows.sort_by_key(|it| Reverse((it.row.keys_deleted, it.row.revision)));
    // Several members may report the expiry of one lease.
    rows.dedup_by_key(|it| (it.row.revision, &it.row.key));
    Table::new(
        &rows,
        &[
            ("AGE", "age_seconds", |it| Cell::micros(it.age(it.row.time))),
            ("KEYS", "keys_deleted", |it| Cell::integer(it.row.keys_deleted)),
            ("RANGE", "range", |it| Cell::range(&it.row.key, &it.row.range_end)),
            ("REVISION", "revision", |it| Cell::integer(it.row.revision)),
            ("CLIENT", "client", |it| Cell::client(it.row.client.as_ref())),
            ("METHOD", "method", |it| Cell::name(&it.row.method)),
            ("LEASE", "lease", |it| lease_id(it.row.lease)),
        ],
        "Recent deletions, largest first".to_owned(),
    )
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::member_metrics::MemberMetrics;

    /// A member that served `calls` Range calls for `name` in two seconds. `name` is also every
    /// other key and name in its response.
    pub fn member(name: &str, calls: u64) -> MemberStatus {
        let (key, text) = (bytes::Bytes::from(name.to_owned()), name.to_owned());
        let (user, address) = (text.clone(), text.clone());
        let client = Some(stats::Client { user, address, common_name: format!("cn{text}") });
        let response = |uptime_micros, count| {
            let calls = vec![stats::MethodCalls { method: text.clone(), count }];
            let usage = Some(stats::Usage { calls, ..Default::default() });
            let mut response = StatsResponse { uptime_micros, ..Default::default() };
            response.total = usage.clone();
            let (since_micros, last_client) = (0, client.clone());
            let (prefix, client) = (key.clone(), client.clone());
            response.prefixes.push(stats::PrefixRow {
                prefix,
                since_micros,
                usage: usage.clone(),
                last_client,
            });
            response.clients.push(stats::ClientRow { client: client.clone(), since_micros, usage });
            let hot = stats::KeyRow { key: key.clone(), reads: count, ..Default::default() };
            response.hot_keys.push(hot);
            response.watchers.push(stats::Watcher { key: key.clone(), ..Default::default() });
            response.lease_holders.push(stats::LeaseHolder { client, ..Default::default() });
            response.deletions.push(stats::Deletion { method: text.clone(), ..Default::default() });
            let slow = stats::SlowRequest { code: text.clone(), ..Default::default() };
            response.slow_requests.push(slow);
            let series = format!("rusd_prefix_quota_used_keys{{mode=\"rule\",prefix=\"{text}\"}}");
            let metrics = MemberMetrics { series: [(series, 1.0)].into(), clock: None };
            let prefix_quotas = Some(crate::prefix_quota::usage(&metrics));
            MemberReport { prefix_quotas, ..response.into() }
        };
        let mut member = MemberStatus { name: "m".to_owned(), ..MemberStatus::default() };
        let sections = || View::ALL.into_iter().filter_map(View::section).collect();
        member.record(response(1_000_000, 7), sections(), true);
        member.record(response(3_000_000, 7 + calls), sections(), true);
        member
    }

    #[test]
    fn rates_add_up_over_the_members_that_respond() {
        let overdue = MemberStatus { is_overdue: true, ..member("/b/", 1000) };
        let members =
            [member("/a/", 10), member("/b/", 30), member("/a/", 40), member("/idle/", 0), overdue];
        let rows = View::Prefixes.table(&members, &TableQuery::sorted_by(SortKey::Calls)).json();
        let rates = rows.as_array().unwrap().iter();
        let rates =
            Vec::from_iter(rates.map(|row| json!([row["prefix"], row["calls_per_second"]])));
        assert_eq!(rates, [json!(["/a/", 25.0]), json!(["/b/", 15.0])]);
    }

    #[test]
    fn hostile_names_stay_text_in_every_view() {
        let members = [member("\x1b[2J\u{9b}\n\u{202e}", 1)];
        for view in View::ALL {
            let table = view.table(&members, &TableQuery::sorted_by(SortKey::Time));
            let texts = String::from_iter(table.rows.iter().flatten().map(Cell::text));
            let all = format!("{texts}{}", table.json());
            assert!(all.bytes().all(|byte| (b' '..=b'~').contains(&byte)), "{all:?}");
            assert!(view == View::Members || texts.contains("\\x1b[2J\\xc2\\x9b\\x0a"), "{texts}");
        }
    }
}
