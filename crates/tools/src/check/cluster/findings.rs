//! What follows from a survey, in words.

use super::survey::{Seen, Survey};
use crate::member_metrics::MemberMetrics;
use crate::prefix_quota;
use rusd_base::ids::MemberId;
use rusd_pb::etcdserverpb as rpc;
use std::collections::BTreeMap;

const DAY_SECONDS: i64 = 24 * 60 * 60;
const CERTIFICATE_DAYS_MIN: i64 = 30;
const QUOTA_SHARE_MAX: f64 = 0.8;
const PREFIX_QUOTA_SHARE_MAX: f64 = 0.9;
/// From here on etcd warns, too.
const CLOCKS_APART_SECONDS_MAX: f64 = 1.0;
const LAG_ENTRIES_MAX: u64 = 1000;
/// A disk is slow if more than this share of its syncs, and more than a few, took longer than so
/// many seconds: the first bound of etcd's histogram above a heartbeat.
const SLOW_SYNC_SHARE_MAX: f64 = 0.01;
const SLOW_SYNCS_MAX: f64 = 10.0;
const SLOW_SYNC_SECONDS: &str = "0.128";
const SYNCS: &str = "etcd_disk_wal_fsync_duration_seconds";
/// What to do about a full quota.
const MAKE_ROOM: &str = "Compact and defragment, or raise --quota-backend-bytes";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    Fine,
    /// Something could not be looked at.
    Unknown,
    Soon,
    Now,
}

impl Urgency {
    pub fn word(self) -> &'static str {
        match self {
            Urgency::Fine => "ok",
            Urgency::Unknown => "unknown",
            Urgency::Soon => "soon",
            Urgency::Now => "now",
        }
    }
}

pub type Finding = (Urgency, String);

/// All of them, the most urgent last.
pub fn of(survey: &Survey) -> Vec<Finding> {
    let mut all = Vec::from_iter(survey.leaderless.iter().map(|url| no_leader(url)));
    for seen in &survey.members {
        all.extend(learner(seen, survey));
        match &seen.status {
            Ok(status) => {
                all.extend(standing(seen, status, survey.committed));
                all.extend(status.errors.iter().map(|error| complaint(seen, error)));
                all.extend(measures(seen, status));
            }
            Err(_) if seen.listed.is_learner => {}
            Err(_) if seen.page.as_ref().is_ok_and(MemberMetrics::lacks_leader) => {
                all.push(no_leader(&name(seen)));
            }
            Err(why) => {
                let (name, id) = (name(seen), MemberId(seen.listed.id));
                let next = format!("Start it, or if it is gone: etcdctl member remove {id}");
                all.push((Urgency::Now, format!("{name} does not answer ({why}). {next}")));
            }
        }
    }
    all.extend(stores(survey));
    all.extend(prefix_quotas(&survey.members));
    all.extend(clocks(&survey.members));
    all.extend(
        survey.expiries.iter().filter_map(|(place, end)| certificate(place, end - survey.now)),
    );
    for url in &survey.strangers {
        all.push((Urgency::Now, format!("{url} is of another cluster. Keep clients away from it")));
    }
    // Each member tells of the alarms.
    all.sort();
    all.dedup();
    all
}

fn name(seen: &Seen) -> String {
    match seen.listed.name.as_str() {
        "" => MemberId(seen.listed.id).to_string(),
        name => name.to_owned(),
    }
}

fn standing(seen: &Seen, status: &rpc::StatusResponse, committed: u64) -> Option<Finding> {
    let (name, server) = (name(seen), server(seen, &status.version));
    let lag = committed.saturating_sub(status.raft_applied_index);
    if lag > LAG_ENTRIES_MAX {
        let next = "Look at its disk, its processors and its way to the leader";
        return Some((Urgency::Soon, format!("{name} lags by {lag} entries. {next}")));
    }
    let role = match seen.listed.is_learner {
        true => format!("follows as a learner, {lag} entries behind"),
        false if status.leader == seen.listed.id => "leads".to_owned(),
        false => "follows".to_owned(),
    };
    (status.leader != 0).then(|| (Urgency::Fine, format!("{name} {role}, and {server}")))
}

/// Names the member's program. Only its metrics tell rusd from the etcd that it emulates.
fn server(seen: &Seen, version: &str) -> String {
    match &seen.page {
        Ok(page) if page.is_rusd() => {
            format!("is rusd, as etcd {version}")
        }
        Ok(_) => format!("is etcd {version}"),
        Err(_) => format!("reports version {version}; without metrics its program is unknown"),
    }
}

fn learner(seen: &Seen, survey: &Survey) -> Option<Finding> {
    let (id, committed) = (MemberId(seen.listed.id), survey.committed);
    let rest = match &seen.status {
        _ if !seen.listed.is_learner => return None,
        Ok(status) if committed.saturating_sub(status.raft_applied_index) > LAG_ENTRIES_MAX => {
            return None;
        }
        Ok(_) if differs_from_voters(seen, survey) => return None,
        Ok(_) => format!("has caught up. To have it vote: etcdctl member promote {id}"),
        Err(why) => format!("does not answer ({why}). Start it, or: etcdctl member remove {id}"),
    };
    Some((Urgency::Soon, format!("the learner {} {rest}", name(seen))))
}

/// Whether a learner's hash can be compared with those of some voters, and equals none.
fn differs_from_voters(learner: &Seen, survey: &Survey) -> bool {
    let Ok(own) = &learner.hash else { return false };
    let voters = survey.members.iter().filter(|seen| !seen.listed.is_learner);
    let mut hashes = voters
        .flat_map(|seen| &seen.hash)
        .filter(|hash| hash.compact_revision == own.compact_revision)
        .peekable();
    hashes.peek().is_some() && hashes.all(|hash| hash.hash != own.hash)
}

fn no_leader(member: &str) -> Finding {
    (Urgency::Now, format!("{member} has no leader. Most voters must run, and reach each other"))
}

/// What a member says is wrong.
fn complaint(seen: &Seen, error: &str) -> Finding {
    let disarm = "then: etcdctl alarm disarm";
    let text = if error.contains("NOSPACE") {
        format!("the alarm NOSPACE stops writes. {MAKE_ROOM}, {disarm}")
    } else if error.contains("CORRUPT") {
        format!("the alarm CORRUPT stops writes. Replace the members that are wrong, {disarm}")
    } else if error.contains("no leader") {
        return no_leader(&name(seen));
    } else {
        format!("{} says: {error}. Its log tells how that goes on", name(seen))
    };
    (Urgency::Now, text)
}

fn measures(seen: &Seen, status: &rpc::StatusResponse) -> Vec<Finding> {
    let (name, mut all) = (name(seen), Vec::new());
    let value = match &seen.page {
        Ok(MemberMetrics { series, .. }) => |which: &str| series.get(which).copied().unwrap_or(0.0),
        Err(why) => {
            return vec![(Urgency::Unknown, format!("quota, disk and clock of {name}: {why}"))];
        }
    };
    let quota = value("etcd_server_quota_backend_bytes");
    if quota > 0.0 && status.db_size as f64 > QUOTA_SHARE_MAX * quota {
        let [file, used] =
            [status.db_size, status.db_size_in_use].map(|bytes| 100.0 * bytes as f64 / quota);
        let text = format!("{name} has {file:.0} % of its quota, and uses {used:.0} %");
        all.push((Urgency::Soon, format!("{text}. {MAKE_ROOM}")));
    }
    let syncs = value(&format!("{SYNCS}_count"));
    let slow = syncs - value(&format!("{SYNCS}_bucket{{le=\"{SLOW_SYNC_SECONDS}\"}}"));
    if slow > SLOW_SYNCS_MAX.max(SLOW_SYNC_SHARE_MAX * syncs) {
        let text = format!(
            "the disk of {name} is slow: {slow} of {syncs} syncs since its start took more than \
             {SLOW_SYNC_SECONDS} s. Give its log a disk of its own"
        );
        all.push((Urgency::Soon, text));
    }
    if value("rusd_disk_full") > 0.0 {
        let next = "Free some space outside its data directory; it recovers by itself";
        all.push((Urgency::Now, format!("the disk of {name} is full. {next}")));
    }
    if value("rusd_store_damaged") > 0.0 {
        let next = "Unless it has another member's within minutes, replace it or restore a backup";
        all.push((Urgency::Now, format!("the store of {name} is damaged or wrong. {next}")));
    }
    if value("rusd_store_exchanges_total") > 0.0 {
        let next = "See member/aside/REASON there, and test its disk and memory";
        all.push((
            Urgency::Soon,
            format!("{name} has exchanged its store since its start. {next}"),
        ));
    }
    all
}

/// Compares the stores. Hashes can be compared where the same is compacted. Learners are compared
/// with the voters, and have no say in which store is right.
fn stores(survey: &Survey) -> Vec<Finding> {
    let voters = || survey.members.iter().filter(|seen| !seen.listed.is_learner);
    let (mut all, revision) = (Vec::new(), survey.revision);
    let compacted = voters().flat_map(|seen| &seen.hash).map(|hash| hash.compact_revision).max();
    let mut alike = BTreeMap::<u32, Vec<String>>::new();
    let mut learners = Vec::new();
    for seen in survey.members.iter().filter(|seen| seen.status.is_ok()) {
        match &seen.hash {
            Ok(hash) if Some(hash.compact_revision) == compacted => match seen.listed.is_learner {
                true => learners.push((name(seen), hash.hash)),
                false => alike.entry(hash.hash).or_default().push(name(seen)),
            },
            Ok(_) if compacted.is_none() => {
                let text = format!("the store of {}: no voter returned a hash", name(seen));
                all.push((Urgency::Unknown, text));
            }
            other => {
                let why = other.as_ref().err().map_or("a compaction came between", String::as_str);
                all.push((Urgency::Unknown, format!("the store of {}: {why}", name(seen))));
            }
        }
    }
    all.extend(learners.iter().map(|(name, hash)| learner_store(name, alike.get(hash), revision)));
    let mut groups: Vec<Vec<String>> = alike.into_values().collect();
    groups.sort_by_key(Vec::len);
    let Some(most) = groups.pop() else { return all };
    let (these, others) = (most.join(", "), groups.concat().join(", "));
    let next = match 2 * most.len() > voters().count() {
        true => format!("Remove {others}, and add it anew with an empty data directory"),
        false => "No majority agrees: save a snapshot of each, and restore the best".to_owned(),
    };
    if !groups.is_empty() {
        let text = format!("the store of {others} differs from that of {these}");
        all.push((Urgency::Now, format!("{text} at revision {revision}. {next}")));
    } else if most.len() > 1 {
        all.push((Urgency::Fine, format!("{these} hold the same up to revision {revision}")));
    }
    all
}

/// `voters` are those with the learner's hash.
fn learner_store(name: &str, voters: Option<&Vec<String>>, revision: i64) -> Finding {
    let Some(voters) = voters else {
        let next = "Do not promote it. Remove it, and add it anew with an empty data directory";
        let text = format!("the store of the learner {name} differs from that of the voters");
        return (Urgency::Now, format!("{text} at revision {revision}. {next}"));
    };
    let text = format!("the learner {name} holds the same as {}", voters.join(", "));
    (Urgency::Fine, format!("{text} up to revision {revision}"))
}

/// A member without the others' rules, such as an etcd, lets its clients exceed them.
fn prefix_quotas(members: &[Seen]) -> Vec<Finding> {
    let (mut all, mut alike) = (Vec::new(), BTreeMap::<_, Vec<String>>::new());
    for (seen, page) in members.iter().filter_map(|seen| Some((seen, seen.page.as_ref().ok()?))) {
        alike.entry(prefix_quota::rules(page)).or_default().push(name(seen));
        if prefix_quota::has_failed_reload(page) {
            let next = "It keeps its old rules, but would not start. Its log has the reason";
            let text = format!("{} has rejected its --prefix-quota-file. {next}", name(seen));
            all.push((Urgency::Soon, text));
        }
        let usage = prefix_quota::usage(page);
        let suspect = prefix_quota::suspect(&usage);
        for (name @ (mode, prefix), numbers) in &usage {
            let counts = mode != prefix_quota::AUTOMATIC || Some(name) == suspect;
            if counts && prefix_quota::share(numbers) > Some(PREFIX_QUOTA_SHARE_MAX) {
                let text = format!("the prefix {prefix} is near its quota, or beyond it");
                all.push((Urgency::Soon, format!("{text}. See: rusd top --view quotas")));
            }
        }
    }
    let mut groups = Vec::from_iter(alike.into_values());
    groups.sort_by_key(Vec::len);
    if let Some(most) = groups.pop().filter(|_| !groups.is_empty()) {
        let (these, others) = (most.join(", "), groups.concat().join(", "));
        let next = "Give all members the same --prefix-quota-* flags and file; etcd enforces none";
        let text = format!("the prefix quotas of {others} differ from those of {these}. {next}");
        all.push((Urgency::Soon, text));
    }
    all
}

fn clocks(members: &[Seen]) -> Option<Finding> {
    let all = members
        .iter()
        .filter_map(|seen| Some((name(seen), seen.page.as_ref().ok()?.clock.clone()?)));
    let (ahead, most) = all.clone().max_by(|a, b| a.1.start.total_cmp(&b.1.start))?;
    let (behind, least) = all.min_by(|a, b| a.1.end.total_cmp(&b.1.end))?;
    let apart = most.start - least.end;
    let text = format!("the clock of {ahead} is at least {apart:.0} s ahead of that of {behind}");
    (apart > CLOCKS_APART_SECONDS_MAX).then(|| (Urgency::Soon, format!("{text}. Run NTP on both")))
}

fn certificate(place: &str, seconds_left: i64) -> Option<Finding> {
    let (urgency, when) = match seconds_left.div_euclid(DAY_SECONDS) {
        ..0 => (Urgency::Now, "has ended".to_owned()),
        0 => (Urgency::Now, "ends within a day".to_owned()),
        CERTIFICATE_DAYS_MIN.. => return None,
        days => (Urgency::Soon, format!("ends within {} days", days + 1)),
    };
    Some((urgency, format!("a certificate {place} {when}. Write a new one over it")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sound() -> Survey {
        let member = |id| Seen {
            listed: rpc::Member { id, name: format!("m{id}"), ..Default::default() },
            status: Ok(rpc::StatusResponse { leader: 1, db_size: 90, ..Default::default() }),
            hash: Ok(rpc::HashKvResponse::default()),
            page: Ok(MemberMetrics { clock: Some(-0.9..0.2), ..MemberMetrics::default() }),
        };
        let expiries = [("in a".to_owned(), 30 * DAY_SECONDS)].into();
        Survey { members: (1..=3).map(member).collect(), expiries, ..Survey::default() }
    }

    /// All that is found when something is changed about the first member, or the survey, begins
    /// so.
    #[track_caller]
    fn finds(beginning: &str, change: impl FnOnce(&mut Seen, &mut Survey)) {
        let mut survey = sound();
        let mut first = survey.members.remove(0);
        change(&mut first, &mut survey);
        survey.members.push(first);
        let found = of(&survey).into_iter().filter(|(urgency, _)| *urgency != Urgency::Fine);
        let found: Vec<_> =
            found.map(|(urgency, text)| format!("{} {text}", urgency.word())).collect();
        assert!(found.len() == 1 && found[0].starts_with(beginning), "{found:?}");
    }

    fn measure(seen: &mut Seen, series: &str, value: f64) {
        seen.page.as_mut().unwrap().series.insert(series.to_owned(), value);
    }

    #[test]
    fn findings_tell_rusd_from_etcd() {
        let mut survey = sound();
        measure(&mut survey.members[0], "rusd_disk_full", 0.0);
        survey.members[2].page = Err("404".into());
        let lines = of(&survey);
        for start in ["m1 leads, and is rusd", "m2 follows, and is etcd", "m3 follows, and reports"]
        {
            assert!(lines.iter().any(|(_, text)| text.starts_with(start)), "{lines:?}");
        }
    }

    #[test]
    fn a_learner_has_no_say_in_which_store_is_right() {
        let mut survey = sound();
        survey.members[2].listed.is_learner = true;
        survey.members[0].hash.as_mut().unwrap().hash = 1;
        let has = |survey: &Survey, text| of(survey).iter().any(|(_, it)| it.contains(text));
        assert!(has(&survey, "No majority agrees"));
        assert!(has(&survey, "the learner m3 holds the same as m2 "));

        let mut survey = sound();
        survey.members[2].listed.is_learner = true;
        survey.members[2].hash.as_mut().unwrap().compact_revision = 5;
        assert!(has(&survey, "m1, m2 hold the same"));
        assert!(has(&survey, "the store of m3: a compaction came between"));
    }

    #[test]
    fn a_learner_that_differs_from_the_only_comparable_voter_is_not_to_be_promoted() {
        let mut survey = sound();
        survey.members[0].hash.as_mut().unwrap().compact_revision = 5;
        survey.members[2].listed.is_learner = true;
        survey.members[2].hash.as_mut().unwrap().hash = 1;
        let found = of(&survey);
        assert!(found.iter().all(|(_, text)| !text.contains("member promote")), "{found:?}");
    }

    #[test]
    fn each_trouble_is_named_and_no_other() {
        finds("now m1 does not answer (down)", |m1, _| m1.status = Err("down".into()));
        finds("now m1 has no leader", |m1, _| {
            m1.status = Err("the login timed out".into());
            measure(m1, "etcd_server_has_leader", 0.0);
        });
        finds("now the store of m1 differs", |m1, _| m1.hash.as_mut().unwrap().hash = 1);
        finds("unknown the store of m1", |m1, _| {
            m1.hash =
                Ok(rpc::HashKvResponse { hash: 1, compact_revision: -1, ..Default::default() })
        });
        finds("soon a certificate in a ends within 30 days", |_, survey| survey.now = 1);
        finds("now a certificate in a has ended", |_, survey| survey.now = 30 * DAY_SECONDS + 1);
        finds("soon m1 has 90 %", |m1, _| measure(m1, "etcd_server_quota_backend_bytes", 100.0));
        finds("soon the disk of m1 is slow", |m1, _| measure(m1, &format!("{SYNCS}_count"), 50.0));
        finds("now the disk of m1 is full", |m1, _| measure(m1, "rusd_disk_full", 1.0));
        finds("soon the clock of m1 is at least 5 s", |m1, _| {
            m1.page.as_mut().unwrap().clock = Some(5.0..6.1)
        });
        finds("soon the learner m1 has caught up", |m1, _| m1.listed.is_learner = true);
        finds("now the store of the learner m1 differs", |m1, _| {
            m1.listed.is_learner = true;
            m1.hash.as_mut().unwrap().hash = 1;
        });
        finds("soon m1 lags by 2000", |_, survey| {
            survey.committed = 2000;
            let others = survey.members.iter_mut().flat_map(|seen| &mut seen.status);
            others.for_each(|status| status.raft_applied_index = 2000);
        });
    }
}
