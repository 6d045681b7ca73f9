//! The table of members: the state of each, and the calls that it serves.

use super::member::MemberStatus;
use super::rates::{UsageRates, seconds_between};
use super::table::{Cell, Table};
use rusd_pb::rusdpb::MemberHealth;
use serde_json::json;

pub const PROBLEM_TITLE: &str = "PROBLEM";

pub fn table(members: &[MemberStatus]) -> Table {
    Table::new(
        members,
        &[
            ("MEMBER", "member", |it| Cell::escaped(&it.name, json!(it.name))),
            ("STATE", "state", |it| Cell::name(it.state())),
            ("CALLS/S", "calls_per_second", |it| rate(it, |it| Some(Cell::rate(it.all_calls())))),
            ("ROLE", "role", |it| Cell::name(it.health().map_or("", role))),
            ("SIZE", "db_bytes", |it| size(it.health().map(|it| it.db_bytes))),
            ("QUOTA", "quota_bytes", |it| size(it.health().map(|it| it.quota_bytes))),
            ("FSYNC", "fsync_seconds", |it| mean_fsync(it).map_or(Cell::unknown(), Cell::micros)),
            (PROBLEM_TITLE, "error", |it| {
                let detail = it.problem_detail();
                Cell::escaped(detail.as_deref().unwrap_or("-"), json!(detail))
            }),
            ("P99", "p99_seconds", |it| rate(it, |it| it.p99().map(Cell::seconds))),
            ("ERR/S", "errors_per_second", |it| rate(it, |it| Some(Cell::rate(it.errors)))),
            ("IN/S", "bytes_in_per_second", |it| rate(it, |it| Some(Cell::bytes(it.bytes_in)))),
            ("OUT/S", "bytes_out_per_second", |it| rate(it, |it| Some(Cell::bytes(it.bytes_out)))),
        ],
        "Members, with the calls that each serves".to_owned(),
    )
}

fn role(health: &MemberHealth) -> &'static str {
    match (health.is_leader, health.is_learner) {
        (true, _) => "leader",
        (_, true) => "learner",
        _ => "follower",
    }
}

fn size(bytes: Option<u64>) -> Cell {
    bytes.filter(|bytes| *bytes > 0).map_or(Cell::unknown(), |bytes| Cell::bytes(bytes as f64))
}

fn rate(member: &MemberStatus, cell: fn(&UsageRates) -> Option<Cell>) -> Cell {
    let cell = member.interval().and_then(|(before, after)| {
        let (mut rates, seconds) = (UsageRates::default(), seconds_between(before, after));
        rates.add(before.stats.total.as_ref(), after.stats.total.as_ref()?, seconds);
        cell(&rates)
    });
    cell.unwrap_or(Cell::unknown())
}

/// Microseconds per fsync in the interval, or since the start if the interval had none.
fn mean_fsync(member: &MemberStatus) -> Option<u64> {
    let after = member.health()?;
    let before = member.interval().and_then(|(before, _)| before.health.as_ref()).unwrap_or(after);
    match after.fsync_micros.saturating_sub(before.fsync_micros) {
        0 => after.fsync_micros.checked_div(after.fsyncs),
        // An fsync that hangs has taken time, and is not counted yet.
        micros => Some(micros / after.fsyncs.saturating_sub(before.fsyncs).max(1)),
    }
}
