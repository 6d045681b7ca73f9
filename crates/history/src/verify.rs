//! `rusd history verify`: rebuilds a revision from the target, and compares every key with the
//! running cluster at that revision.

use crate::archive::Archive;
use crate::format::KEY_BUCKET;
use crate::keys::{Keys, shown};
use crate::member::{Access, Member, block_on};
use crate::reading::Reading;
use crate::rebuild::each_key;
use crate::restore_point::RestorePoint;
use crate::save::auth::SavedAuth;
use crate::time_spec::{View, When, millis};
use crate::timeline::Timeline;
use crate::{Console, Error, Result};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use prost::Message as _;
use rusd_base::clock::{Clock, SystemClock};
use rusd_pb::mvccpb::KeyValue;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_128;

/// Differing keys that are named.
const LISTED_MAX: usize = 20;
/// How often a newer revision is tried if the cluster has compacted the last, and after how long.
/// That is longer than a recorder takes to write to a bucket.
const ATTEMPTS_MAX: usize = 3;
const ATTEMPT_PAUSE: Duration = Duration::from_secs(6);

/// The flags of the command.
#[derive(Clone, Debug)]
pub struct VerifyOptions {
    pub access: Access,
    pub when: When,
    pub view: View,
    pub is_json: bool,
}

/// The keys of a cluster at one revision.
struct ClusterKeys {
    /// A hash of each key's value, revisions, version and lease, and whether the history has it.
    rows: BTreeMap<Box<[u8]>, ([u8; 16], bool)>,
    newest_revision: i64,
}

#[derive(Default)]
struct Differences {
    count: usize,
    /// The first [`LISTED_MAX`] keys, with what is wrong.
    listed: Vec<(Vec<u8>, &'static str)>,
}

/// Prints the result, and fails unless all keys are equal.
pub fn verify(archive: &Archive, options: &VerifyOptions, console: &mut dyn Console) -> Result<()> {
    let reading = &mut Reading { archive, console };
    let mut attempts = 0;
    loop {
        let began = SystemClock.now();
        let timeline = Timeline::read(reading, &options.view)?;
        let point = timeline.find(reading, &options.when)?;
        let (finding_took, now_ms) = (SystemClock.now() - began, millis(SystemClock.unix()));
        // The cluster first, which may compact the revision while the history is read.
        let Some(mut cluster) = block_on(read_cluster(&options.access, &point, reading.console))?
        else {
            attempts += 1;
            if options.when == When::Latest && attempts < ATTEMPTS_MAX {
                std::thread::sleep(ATTEMPT_PAUSE);
                continue;
            }
            return Err(Error::Refused(format!(
                "the cluster has compacted {}, so nothing can be compared; the history ends {} s \
                 ago",
                timeline.describe(&point),
                (now_ms - point.run.end_time_ms()) / 1000
            )));
        };
        let began = SystemClock.now();
        SavedAuth::read(archive, &point)?
            .warning
            .into_iter()
            .for_each(|it| reading.console.note(it));
        let differences =
            point.with_fallback(reading, |reading, point| compare(reading, point, &mut cluster))?;
        let rebuild_took = finding_took + (SystemClock.now() - began);
        let report = Report { point: &point, cluster, differences, now_ms, rebuild_took };
        return report.print(&timeline, options, reading.console);
    }
}

/// `None` if the cluster has compacted the revision.
async fn read_cluster(
    access: &Access,
    point: &RestorePoint<'_>,
    console: &mut dyn Console,
) -> Result<Option<ClusterKeys>> {
    let (member, cluster_id) = Member::connect_to_any(access).await?;
    let (recorded_id, revision) = (point.run.end.cluster_id, point.revision);
    if cluster_id != recorded_id {
        return Err(Error::Refused(format!(
            "revision {revision} in the history is of cluster {recorded_id:x}, and the endpoints \
             are of cluster {cluster_id:x}"
        )));
    }
    let newest_revision = member.revision().await?;
    if newest_revision < revision {
        return Err(Error::Refused(format!(
            "the history has revision {revision}, and the cluster only {newest_revision}: it was \
             restored, and has not been recorded since"
        )));
    }
    let mut rows = BTreeMap::new();
    let visit = |kv: KeyValue, remaining: u64| {
        rows.insert(kv.key[..].into(), (hash(&kv), false));
        console.progress("reading the cluster", rows.len() as u64, rows.len() as u64 + remaining);
    };
    match member.each_key(revision, visit).await {
        Err(error) if Member::is_compaction(&error) => Ok(None),
        read => read.map(|()| Some(ClusterKeys { rows, newest_revision })),
    }
}

/// Reads all that `save` would.
fn compare(
    reading: &mut Reading,
    point: &RestorePoint,
    cluster: &mut ClusterKeys,
) -> Result<Differences> {
    let names = point.snapshot.buckets.iter().map(|bucket| &bucket.name);
    for name in names.filter(|name| *name != KEY_BUCKET) {
        reading.archive.table(point.run.id, point.snapshot, name)?;
    }
    cluster.rows.values_mut().for_each(|(_, is_recorded)| *is_recorded = false);
    let mut differences = Differences::default();
    each_key(reading, point, &Keys::all(), |kv| {
        match cluster.rows.get_mut(&kv.key[..]) {
            None => differences.add(&kv.key, "only in the history"),
            Some((expected, is_recorded)) => {
                *is_recorded = true;
                if *expected != hash(&kv) {
                    differences.add(&kv.key, "differs");
                }
            }
        }
        Ok(())
    })?;
    for (key, _) in cluster.rows.iter().filter(|(_, (_, is_recorded))| !is_recorded) {
        differences.add(key, "only in the cluster");
    }
    Ok(differences)
}

fn hash(kv: &KeyValue) -> [u8; 16] {
    xxh3_128(&kv.encode_to_vec()).to_le_bytes()
}

impl Differences {
    fn add(&mut self, key: &[u8], what: &'static str) {
        self.count += 1;
        if self.listed.len() < LISTED_MAX {
            self.listed.push((key.to_vec(), what));
        }
    }
}

struct Report<'a> {
    point: &'a RestorePoint<'a>,
    cluster: ClusterKeys,
    differences: Differences,
    /// When the history was surveyed.
    now_ms: i64,
    rebuild_took: Duration,
}

impl Report<'_> {
    fn print(
        &self,
        timeline: &Timeline,
        options: &VerifyOptions,
        console: &mut dyn Console,
    ) -> Result<()> {
        let written = self.write(timeline, options, console);
        // Before an error of the output, which does not fail a command if its reader has left.
        match self.differences.count {
            0 => Ok(written?),
            count => Err(Error::Refused(format!("keys that differ from the cluster's: {count}"))),
        }
    }

    fn write(
        &self,
        timeline: &Timeline,
        options: &VerifyOptions,
        console: &mut dyn Console,
    ) -> std::io::Result<()> {
        let Report { point, cluster, differences, .. } = self;
        let age = |time_ms: i64| (self.now_ms - time_ms) as f64 / 1000.0;
        let (change_age, end_age) = (age(point.time_ms), age(point.run.end_time_ms()));
        let (keys, took) = (cluster.rows.len(), self.rebuild_took.as_secs_f64());
        if options.is_json {
            let listed = differences.listed.iter();
            let listed =
                listed.map(|(key, what)| json!({"key": BASE64_STANDARD.encode(key), "is": what}));
            let report = json!({
                "equal": differences.count == 0, "branch": point.run.end.branch,
                "revision": point.revision, "time": options.view.time(point.time_ms), "keys": keys,
                "cluster_revision": cluster.newest_revision, "age_seconds": change_age,
                "end_age_seconds": end_age, "rebuild_seconds": took,
                "different_keys": differences.count, "differences": Vec::from_iter(listed),
            });
            return writeln!(console, "{report}");
        }
        for (key, what) in &differences.listed {
            writeln!(console, "{what}: {}", shown(key))?;
        }
        let verdict = if differences.count == 0 { "equal to" } else { "NOT equal to" };
        writeln!(console, "Rebuilt {}, in {took:.1} s.", timeline.describe(point))?;
        writeln!(console, "It is {verdict} the cluster at that revision, keys: {keys}.")?;
        let which = if options.when == When::Latest { "The newest restorable" } else { "That" };
        writeln!(
            console,
            "{which} change is {change_age:.1} s old. The history ends {end_age:.1} s ago; newer \
             revisions in the cluster: {}.",
            cluster.newest_revision - point.run.newest()
        )
    }
}
