//! `rusd history undo`: restores keys in a running cluster to their values at a restore point.
//!
//! Each key is written by a transaction of its own, which succeeds only if the key's revision is
//! still the one that was read. So no concurrent write is lost, deleted keys get their old order of
//! creation, and a second run does what is left.

mod report;

use super::archive::Archive;
use super::keys::{Keys, shown};
use super::member::{Access, Member, block_on};
use super::reading::Reading;
use super::rebuild::{RowSelection, Scan, values};
use super::restore_point::RestorePoint;
use super::time_spec::{View, When};
use super::timeline::Timeline;
use super::{Console, Error, Result};
use futures_util::future::try_join_all;
use report::Outcome;
use rpc::compare::{CompareResult, CompareTarget, TargetUnion};
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::mvccpb::KeyValue;

/// Keys that are read concurrently.
const LOOKUPS_MAX: usize = 64;

#[derive(Clone, Debug)]
pub struct Options {
    pub access: Access,
    /// A key that had a lease is restored only if it is named.
    pub keys: Keys,
    pub when: When,
    pub view: View,
    /// Write. Otherwise it is a dry run.
    pub yes: bool,
    /// Also restore keys that exist with another value.
    pub overwrite: bool,
    /// Allow a cluster other than the recorded one.
    pub other_cluster: bool,
    pub is_json: bool,
}

/// Prints each key that is missing or differs with what was done about it, and a summary. Fails if
/// nothing that was selected existed at the restore point.
pub fn run(archive: &Archive, options: &Options, console: &mut dyn Console) -> Result<()> {
    let reading = &mut Reading { archive, console };
    let timeline = Timeline::read(reading, &options.view)?;
    let point = timeline.find(reading, &options.when)?;
    let mut then: Vec<KeyValue> = values(reading, &point, &options.keys)?.into_values().collect();
    reading.console.note(&format!("{}, keys: {}", timeline.describe(&point), then.len()));
    if then.is_empty() {
        return Err(nothing_selected(reading, &point, &options.keys)?);
    }
    note_unmatched(&options.keys, &then, console);
    then.sort_by_key(|kv| kv.create_revision);
    let outcomes = block_on(async {
        let (member, id) = Member::connect_to_any(&options.access).await?;
        let recorded = point.run.end.cluster_id;
        if id != recorded && !options.other_cluster {
            return Err(Error::Refused(format!(
                "that moment is of cluster {recorded:x}, and the endpoints are of cluster {id:x}; \
                 if that is meant, add --other-cluster"
            )));
        }
        undo(&member, options, &then, console)
            .await
            .map_err(|error| Error::Refused(format!("{error}; the same command does what is left")))
    })?;
    report::summary(options, &outcomes, console)
}

/// The error for a selection without keys, with the likely cause.
fn nothing_selected(reading: &mut Reading, point: &RestorePoint, keys: &Keys) -> Result<Error> {
    let as_prefixes = Keys { named: Vec::new(), prefixes: keys.named.clone() };
    let below = match keys.named.is_empty() {
        true => 0,
        false => point.with_fallback(reading, |reading, point| {
            Ok(Scan::new(reading, point, (&as_prefixes, RowSelection::Live), |_| Ok(()))?.key_count)
        })?,
    };
    let advice = match below {
        0 => "Check the spelling, and that the moment is after they were created and before they \
              were deleted. A KEY matches exactly, and --prefix matches all keys that begin with it"
            .to_owned(),
        _ => format!("A KEY matches exactly; with --prefix before each, {below} would match"),
    };
    let revision = point.revision;
    Ok(Error::Refused(format!("none of these keys existed at revision {revision}. {advice}")))
}

/// Warns of each key and prefix that matches nothing in `then`, which is sorted by key.
fn note_unmatched(keys: &Keys, then: &[KeyValue], console: &mut dyn Console) {
    let first_from = |key: &[u8]| then.get(then.partition_point(|kv| kv.key < *key));
    for key in keys.named.iter().filter(|key| first_from(key).is_none_or(|kv| kv.key != *key)) {
        console.note(&format!("the key {} did not exist then; is it a --prefix?", shown(key)));
    }
    for prefix in &keys.prefixes {
        if first_from(prefix).is_none_or(|kv| !kv.key.starts_with(prefix)) {
            console.note(&format!("no key with the prefix {} existed then", shown(prefix)));
        }
    }
}

async fn undo(
    member: &Member<'_>,
    options: &Options,
    then: &[KeyValue],
    console: &mut dyn Console,
) -> Result<Vec<Outcome>> {
    let mut outcomes = Vec::with_capacity(then.len());
    for batch in then.chunks(LOOKUPS_MAX) {
        let current = try_join_all(batch.iter().map(|old| get(member, old))).await?;
        for (old, current) in batch.iter().zip(current) {
            let outcome = restore(member, options, old, current).await?;
            report::key(options, old, outcome, console)?;
            outcomes.push(outcome);
            console.progress("restoring keys", outcomes.len() as u64, then.len() as u64);
        }
        console.flush()?;
    }
    Ok(outcomes)
}

async fn restore(
    member: &Member<'_>,
    options: &Options,
    old: &KeyValue,
    current: Option<KeyValue>,
) -> Result<Outcome> {
    match &current {
        Some(current) if current.value == old.value => return Ok(Outcome::Unchanged),
        Some(_) if !options.overwrite => return Ok(Outcome::Differs),
        _ => {}
    }
    let lease = match old.lease {
        0 => 0,
        _ if !options.keys.named.contains(&old.key) => return Ok(Outcome::Leased),
        lease if member.granted_ttl(lease).await? > 0 => lease,
        _ => 0,
    };
    // An absent key compares as revision 0.
    let revision = current.as_ref().map_or(0, |current| current.mod_revision);
    if !options.yes || put_if_unmodified(member, old, lease, revision).await? {
        return Ok(Outcome::Restored {
            existed: current.is_some(),
            lost_lease: lease != old.lease,
        });
    }
    Ok(match get(member, old).await? {
        Some(current) if current.value == old.value => Outcome::Unchanged,
        Some(_) if !options.overwrite => Outcome::Differs,
        _ => Outcome::Conflict,
    })
}

async fn get(member: &Member<'_>, old: &KeyValue) -> Result<Option<KeyValue>> {
    member.get(&old.key).await.map_err(about(old))
}

/// Puts the old value if the key was last modified at `revision`, and returns whether it did.
async fn put_if_unmodified(
    member: &Member<'_>,
    old: &KeyValue,
    lease: i64,
    revision: i64,
) -> Result<bool> {
    let unmodified = rpc::Compare {
        key: old.key.clone(),
        target: CompareTarget::Mod.into(),
        result: CompareResult::Equal.into(),
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..rpc::Compare::default()
    };
    let (key, value) = (old.key.clone(), old.value.clone());
    let put = rpc::PutRequest { key, value, lease, ..rpc::PutRequest::default() };
    let success = vec![rpc::RequestOp { request: Some(rpc::request_op::Request::RequestPut(put)) }];
    let txn = rpc::TxnRequest { compare: vec![unmodified], success, failure: Vec::new() };
    Ok(member.txn(&txn).await.map_err(about(old))?.succeeded)
}

/// For `map_err`: names the key that a call has failed for.
fn about(kv: &KeyValue) -> impl Fn(Error) -> Error {
    |error| Error::Cluster(format!("{}: {error}", shown(&kv.key)))
}
