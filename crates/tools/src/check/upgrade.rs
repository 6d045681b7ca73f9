//! `rusd check --to 3.7`: what would go wrong if members of another etcd, newer or older, went on
//! with what a member has stored. It reads the log, the newest `.snap` file and etcd's database
//! file as such a member would, and writes nothing.
//!
//! A line says `ok` or `first`, what was found, and what to do about it.

use crate::check::args::UNCHECKED;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::release::Release;
use rusd_bbolt::Db;
use rusd_cluster::members::{Member, Members, Subject, subject};
use rusd_cluster::state::Cluster;
use rusd_cluster::v2::Time;
use rusd_cluster::version::{self, Version};
use rusd_obs::progress::Bar;
use rusd_pb::raftpb::Entry;
use rusd_raft::driver::Change;
use rusd_state::apply::{Payload, payload};
use rusd_storage::check::{Finding, Report, Verdict, check_snapshot, require_data_dir};
use rusd_storage::import::{self, ImportError};
use rusd_storage::initial_state::Beginning;
use rusd_storage::snap;
use rusd_storage::wal::{WalError, inspect};
use serde_json::Value;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Write as _, stdout};
use std::path::Path;

/// The quota of a member that is given none, in bytes.
const QUOTA_BYTES: u64 = rusd_state::apply::QUOTA_BYTES_DEFAULT;
/// The first version that takes its members from the database, and looks at who has written that.
const FROM_THE_DATABASE: Version = Version { major: 3, minor: 6 };
/// The first version that starts with no entry of the v2 store behind the newest snapshot, before
/// its fourth patch.
const WITHOUT_V2: Version = Version { major: 3, minor: 7 };

/// What a member has stored, as far as a newer one may stumble over it.
#[derive(Default)]
struct Stored {
    /// After the last committed entry. `None` in a snapshot file, which has no members.
    cluster: Option<Cluster>,
    /// Members by the entries that the database has, and by its own rows.
    members: Members,
    rows: BTreeMap<u64, Member>,
    /// Indexes of the newest entries behind the newest snapshot that are of the v2 store: one that
    /// publishes a member or the version, and any other.
    published: Option<u64>,
    of_keys: Option<u64>,
    /// The version that has written the database, if it says so.
    storage: Option<Version>,
    database_bytes: u64,
    /// A snapshot file that does not end in a checksum.
    lacks_checksum: bool,
    /// Entries that the database lacks change the members, or begin or end a downgrade.
    has_late_changes: bool,
}

/// The findings of a snapshot's integrity check, and the progress bar of the whole command.
struct Findings {
    problems: Vec<Finding>,
    bar: Bar,
}

impl Report for Findings {
    fn finding(&mut self, finding: Finding) {
        self.problems.extend((finding.verdict != Verdict::Sound).then_some(finding));
    }

    fn progress(&mut self, part: &str, done: u64, total: u64) {
        self.bar.show(SystemClock.now(), &format!("checking the {part}"), done, total);
    }
}

/// Checks a data directory or a snapshot file, prints what has to be done first; the exit code.
pub fn run(path: &Path, wal: Option<&Path>, to: &Release) -> i32 {
    let to = Version::parse(to.name()).expect("a release has three numbers");
    let mut findings = Findings { problems: Vec::new(), bar: Bar::new(SystemClock.now()) };
    let checked = match path.is_file() {
        true => check_file(path, to, &mut findings),
        false => of_directory(path, wal, &mut findings).map(|stored| report(&stored, to)),
    };
    findings.bar.clear();
    let (lines, code) =
        checked.unwrap_or_else(|error| (vec![format!("verdict: unknown: {error}")], UNCHECKED));
    // Who does not read on has the exit code.
    let _ = stdout()
        .write_all(lines.iter().map(|line| format!("{line}\n")).collect::<String>().as_bytes());
    code
}

fn check_file(
    path: &Path,
    to: Version,
    findings: &mut Findings,
) -> Result<(Vec<String>, i32), String> {
    let verdict = check_snapshot(path, findings).map_err(|error| error.to_string())?;
    if verdict == Verdict::Damaged {
        let damage = findings.problems.iter().filter(|it| it.verdict == Verdict::Damaged);
        let lines = damage.map(|it| format!("damaged  {}: {}", path.display(), it.text));
        return Ok((lines.chain(["verdict: damaged".to_owned()]).collect(), 2));
    }
    let lacks_checksum = verdict == Verdict::Repairable;
    Ok(report(&Stored { lacks_checksum, ..of_file(path)? }, to))
}

fn report(stored: &Stored, to: Version) -> (Vec<String>, i32) {
    let obstacles = obstacles(stored, to);
    let mut lines = vec![format!("ok       {}", way(stored, to))];
    lines.extend(obstacles.iter().map(|(what, first)| format!("first    {what}: {first}")));
    let (verdict, code) = match obstacles.is_empty() {
        true => ("nothing is in the way", 0),
        false => ("something has to be done first", 1),
    };
    lines.push(format!("verdict: {verdict}"));
    (lines, code)
}

/// The versions to go through.
fn way(stored: &Stored, to: Version) -> String {
    let Some(cluster) = &stored.cluster else {
        return "a snapshot is restored by the etcdutl of the version that is to run".to_owned();
    };
    let from = version::stored(cluster.members().version());
    let minors: Vec<u64> = match from.minor <= to.minor {
        true => (from.minor..=to.minor).collect(),
        false => (to.minor..=from.minor).rev().collect(),
    };
    let steps: Vec<String> = minors.iter().map(|minor| format!("{}.{minor}", to.major)).collect();
    let steps = steps.join(" to ");
    match from.cmp(&to) {
        Ordering::Equal => format!("the cluster is at {steps}"),
        Ordering::Less => format!(
            "all members go from {steps}, one version after the other; the way back is the same, \
             with `etcdctl downgrade enable` before each step"
        ),
        Ordering::Greater => format!("all members go from {steps}, one version after the other"),
    }
}

/// What is in the way, and what to do about it.
fn obstacles(stored: &Stored, to: Version) -> Vec<(String, String)> {
    let mut found = Vec::new();
    if stored.lacks_checksum {
        let first = "restore it with --skip-hash-check if it is a copy of member/snap/db";
        found.push(("the file has no checksum".to_owned(), first.to_owned()));
    }
    found.extend(newer_data(stored, to));
    // Those before read the members from the `.snap` files, and take the v2 API as it is.
    if to >= FROM_THE_DATABASE {
        of_v2(stored, to, &mut found);
        of_members(stored, &mut found);
    }
    if stored.database_bytes >= QUOTA_BYTES {
        found.push((
            format!(
                "the database has {} MiB, more than a member takes that is not told",
                stored.database_bytes >> 20
            ),
            "give the new members --quota-backend-bytes, too".to_owned(),
        ));
    }
    found
}

/// On the way down: the cluster has to go first, then what each member has written.
fn newer_data(stored: &Stored, to: Version) -> Option<(String, String)> {
    const READY: &str = "until each member's log says that the server is ready to downgrade";
    let cluster = stored.cluster.as_ref().map(|cluster| cluster.members().version());
    if let Some(cluster) = cluster.map(version::stored).filter(|cluster| *cluster > to) {
        let below = Version { minor: cluster.minor - 1, ..cluster };
        return Some((
            format!("the cluster is at {cluster}, in which no older member starts"),
            format!("while it runs, `etcdctl downgrade enable {below}`, and wait {READY}"),
        ));
    }
    let storage = stored.storage.filter(|storage| *storage > to && to >= FROM_THE_DATABASE)?;
    let Version { major, minor } = storage;
    let below = Version { minor: minor - 1, ..storage };
    let ready = match stored.cluster {
        Some(_) => format!("let it run as {major}.{minor} {READY}"),
        None => format!(
            "restore it for {major}.{minor}, `etcdctl downgrade enable {below}`, and wait {READY}"
        ),
    };
    Some((format!("the data are those of {storage}, with which no older member starts"), ready))
}

fn of_v2(stored: &Stored, to: Version, found: &mut Vec<(String, String)>) {
    let mut find = |what: String, first: &str| found.push((what, first.to_owned()));
    if stored.cluster.as_ref().is_some_and(Cluster::has_v2_keys) {
        find(
            "there are keys or users of the v2 API, with which etcd 3.6 does not start".to_owned(),
            "delete them, or start it with --v2-deprecation=write-only-skip-check",
        );
    }
    const A_MINUTE: &str = "let rusd run on it for a minute, which writes a snapshot";
    if let Some(index) = stored.of_keys {
        find(format!("entry {index} is of the v2 API, over which etcd 3.6 ends"), A_MINUTE);
    } else if let Some(index) = stored.published.filter(|_| to >= WITHOUT_V2) {
        let what = format!("entry {index} is of the v2 store, over which etcd 3.7.0 to 3.7.3 end");
        find(what, A_MINUTE);
    }
}

fn of_members(stored: &Stored, found: &mut Vec<(String, String)>) {
    if stored.cluster.is_none() {
        return;
    }
    const A_START: &str = "let rusd start on it once, which writes the rows anew";
    let mut find = |what: String| found.push((what, A_START.to_owned()));
    for (id, row) in &stored.rows {
        match stored.members.iter().find(|member| member.id == *id) {
            None => find(format!("member {id:x} was removed and would come back")),
            Some(member) if member.peer_urls != row.peer_urls => {
                find(format!("member {id:x} would have its former peer URLs"));
            }
            Some(_) => {}
        }
    }
    for member in stored.members.iter().filter(|member| !stored.rows.contains_key(&member.id)) {
        find(format!("member {:x} would be forgotten", member.id));
    }
}

fn of_file(path: &Path) -> Result<Stored, String> {
    let file = File::open(path).map_err(|error| format!("{}: {error}", path.display()))?;
    of_database(&file).map_err(|error| format!("{}: {error}", path.display()))
}

fn of_database(file: &File) -> Result<Stored, ImportError> {
    Ok(Stored {
        rows: import::members(file)?,
        storage: import::storage_version(file)?.as_deref().and_then(Version::parse),
        database_bytes: Db::open(file)?.meta().bytes(),
        ..Stored::default()
    })
}

fn of_directory(
    root: &Path,
    wal: Option<&Path>,
    report: &mut dyn Report,
) -> Result<Stored, String> {
    require_data_dir(root, wal).map_err(|error| error.to_string())?;
    let member = root.join("member");
    let wal = wal.map_or_else(|| member.join("wal"), Path::to_owned);
    let log = match inspect(&wal, &mut |done, total| report.progress("log", done, total)) {
        Err(WalError::Locked(path)) => return Err(format!("{} is in use", path.display())),
        log => log.map_err(|error| error.to_string())?,
    };
    let database = member.join("snap/db");
    let file = File::open(&database).map_err(|error| format!("{}: {error}", database.display()))?;
    let reached = import::consistent_index(&file).map_err(|error| error.to_string())?;
    let commit = log.hard_state.commit.max(reached);
    let recorded: Vec<(u64, u64)> =
        log.snapshots.iter().copied().filter(|(index, _)| *index <= commit).collect();
    let snap = snap::newest(&member.join("snap"), &recorded).map_err(|error| error.to_string())?;
    let (begin, mut cluster) = match snap {
        Some(snap) => (snap.index, Cluster::from_snapshot(&snap.tree, &snap.conf_state)?),
        None if log.bounds.0 > 1 => {
            let beginning = Beginning::of_database(&file)?;
            (beginning.index, beginning.cluster)
        }
        None => (0, Cluster::default()),
    };
    let stored = of_database(&file).map_err(|error| error.to_string())?;
    let mut stored = Stored { members: cluster.members().clone(), ..stored };
    let mut visit = |entry: Entry| {
        let index = entry.index;
        report.progress("entries", index - begin, log.bounds.1 - begin);
        take(&mut stored, &mut cluster, &entry);
        if index <= reached {
            stored.members = cluster.members().clone();
        } else {
            // It comes to the database when the next member starts.
            stored.database_bytes += entry.data.len() as u64;
            stored.has_late_changes |= changes_members_or_downgrade(&entry);
        }
        Ok(())
    };
    // Those that are not known to be committed will be when the member goes on alone.
    log.reader()
        .for_each(begin + 1, log.bounds.1, &mut visit)
        .map_err(|error| error.to_string())?;
    stored.cluster = Some(cluster);
    Ok(stored)
}

fn changes_members_or_downgrade(entry: &Entry) -> bool {
    Change::of(entry).is_some()
        || matches!(payload(entry), Ok(Payload::V3(it)) if it.downgrade_info_set.is_some())
}

/// The cluster version of a directory that 3.5 would refuse, if its cluster is sure to have one
/// member, learners included. `None` in any doubt.
pub(crate) fn lone_member_version(root: &Path, wal: Option<&Path>) -> Option<Version> {
    let database = File::open(root.join("member/snap/db")).ok()?;
    let rows = BTreeMap::from_iter(import::rows(&database, b"cluster").ok()?);
    let version = Version::parse(str::from_utf8(rows.get(version::CLUSTER_VERSION)?).ok()?)?;
    let downgrade = rows.get(&b"downgrade"[..]).map(|row| serde_json::from_slice::<Value>(row));
    let is_downgrading = downgrade.transpose().ok()?.is_some_and(|row| row["enabled"] != false);
    // Before the log is read, which most starts need not.
    if version < FROM_THE_DATABASE || is_downgrading || import::members(&database).ok()?.len() != 1
    {
        return None;
    }
    let stored = of_directory(root, wal, &mut Silent).ok()?;
    let members = stored.cluster.as_ref()?.members();
    let is_alone = members.iter().map(|member| member.id).eq(stored.rows.keys().copied());
    let is_settled =
        !stored.has_late_changes && members.version().and_then(Version::parse) == Some(version);
    (is_alone && is_settled).then_some(version)
}

struct Silent;

impl Report for Silent {
    fn finding(&mut self, _: Finding) {}

    fn progress(&mut self, _: &str, _: u64, _: u64) {}
}

/// Has the cluster take an entry, if it is about that.
fn take(stored: &mut Stored, cluster: &mut Cluster, entry: &Entry) {
    if let Some(Change::V1(change)) = Change::of(entry) {
        // One that was rejected changed nothing.
        let _ = cluster.change_within(&change, usize::MAX);
        return;
    }
    match payload(entry) {
        Ok(Payload::V2(request)) => {
            let newest = match subject(&request) {
                Subject::Tree => &mut stored.of_keys,
                Subject::Attributes(_) | Subject::Version(_) => &mut stored.published,
            };
            *newest = Some(entry.index);
            drop(cluster.apply_v2(&request, Time(request.time)));
        }
        Ok(Payload::V3(request)) => {
            cluster.apply_v3(&request);
        }
        Ok(Payload::Empty) | Err(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_cluster::members::{add_change, version_request};

    fn member(id: u64, is_learner: bool) -> Member {
        Member { id, peer_urls: vec![format!("http://{id}:1")], is_learner, ..Member::default() }
    }

    /// A cluster of two at 3.5 whose rows are as they must be.
    fn sound() -> Stored {
        let mut cluster = Cluster::default();
        for id in [1, 2] {
            cluster.change(&add_change(&member(id, false))).unwrap();
        }
        let _ = cluster.apply_v2(&version_request("3.5.0"), Time(0));
        let members = cluster.members().clone();
        let rows = [1, 2].map(|id| (id, member(id, false))).into();
        Stored { cluster: Some(cluster), members, rows, ..Stored::default() }
    }

    fn told(stored: &Stored, minor: u64) -> Vec<String> {
        let (lines, code) = report(stored, Version { major: 3, minor });
        assert_eq!(code, i32::from(lines.len() > 2), "{lines:?}");
        lines[1..lines.len() - 1].to_vec()
    }

    #[test]
    fn what_a_newer_member_would_stumble_over_is_told() {
        let mut stored = sound();
        assert_eq!(told(&stored, 7), Vec::<String>::new());
        let way = way(&stored, Version { major: 3, minor: 7 });
        assert!(way.starts_with("all members go from 3.5 to 3.6 to 3.7, one version"), "{way}");
        stored.published = Some(5);
        assert!(told(&stored, 6).is_empty() && told(&stored, 7)[0].contains("3.7.0 to 3.7.3"));
        stored.of_keys = Some(6);
        assert!(told(&stored, 6)[0].contains("entry 6 is of the v2 API"));
        stored = sound();
        stored.rows.insert(9, member(9, false));
        // etcd 3.6 sees itself that a learner was promoted.
        stored.rows.insert(2, member(2, true));
        stored.rows.remove(&1);
        stored.database_bytes = 3 << 30;
        let lines = told(&stored, 6);
        for (line, text) in lines.iter().zip([
            "member 9 was removed and would come back",
            "member 1 would be forgotten",
            "3072 MiB",
        ]) {
            assert!(line.contains(text), "{lines:?}");
        }
        assert_eq!(lines.len(), 3);
    }

    #[test]
    fn an_older_member_waits_for_the_cluster_and_for_the_data() {
        let mut stored = sound();
        let at = |minor| Some(Version { major: 3, minor });
        stored.storage = at(7);
        assert!(told(&stored, 6)[0].contains("the data are those of 3.7.0"));
        assert_eq!((told(&stored, 5).len(), told(&stored, 7).len()), (0, 0), "3.5 does not look");
        let cluster = stored.cluster.as_mut().unwrap();
        let _ = cluster.apply_v2(&version_request("3.7.0"), Time(0));
        for minor in [5, 6] {
            let lines = told(&stored, minor);
            assert!(lines.len() == 1 && lines[0].contains("downgrade enable 3.6.0"), "{lines:?}");
        }
        assert!(way(&stored, at(5).unwrap()).contains("from 3.7 to 3.6 to 3.5"));
        let file = Stored { storage: at(7), ..Stored::default() };
        assert!(told(&file, 6)[0].contains("restore it for 3.7, `etcdctl downgrade enable 3.6.0`"));
        assert!(told(&file, 7).is_empty());
    }

    #[test]
    fn keys_of_the_v2_api_are_in_the_way() {
        let mut stored = sound();
        let put = rusd_pb::etcdserverpb::Request {
            method: "PUT".to_owned(),
            path: "/1/key".into(),
            val: "v".into(),
            ..Default::default()
        };
        let _ = stored.cluster.as_mut().unwrap().apply_v2(&put, Time(0));
        assert!(told(&stored, 6)[0].contains("keys or users of the v2 API"));
    }
}
