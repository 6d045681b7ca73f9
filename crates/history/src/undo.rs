//! `rusd history undo`: creates again the keys that were there at a moment and are gone now.
//!
//! Each is written by a transaction of its own that holds only if the key is absent. So nothing is
//! overwritten, the keys get their old order of creation, and a second run does what is left.

use super::archive::Archive;
use super::keys::{Keys, shown};
use super::member::{Access, Member, block_on};
use super::read_ahead::Reading;
use super::restore_point::Timeline;
use super::state::values;
use super::time_spec::{View, When};
use super::{Console, Error, Result};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures_util::future::try_join_all;
use rpc::compare::{CompareResult, CompareTarget, TargetUnion};
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::mvccpb::KeyValue;
use serde_json::json;

/// Keys that are looked for at a time.
const LOOKUPS_MAX: usize = 64;

#[derive(Clone, Debug)]
pub struct Options {
    pub access: Access,
    /// Of keys with leases, only the named ones come back.
    pub keys: Keys,
    pub when: When,
    pub view: View,
    /// Write; otherwise only tell.
    pub yes: bool,
    /// Write also to a cluster that the history is not of.
    pub other_cluster: bool,
    pub is_json: bool,
}

/// What becomes of a key of then.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    There,
    Leased,
    Created,
    CreatedWithoutLease,
}

/// Prints each key that is gone with what becomes of it, and a sum.
pub fn run(archive: &Archive, options: &Options, console: &mut dyn Console) -> Result<()> {
    let reading = &mut Reading { archive, console };
    let timeline = Timeline::read(reading, &options.view)?;
    let moment = timeline.find(reading, &options.when)?;
    let mut then: Vec<KeyValue> = values(reading, &moment, &options.keys)?.into_values().collect();
    then.sort_by_key(|kv| kv.create_revision);
    console.note(&format!("{}, keys: {}", timeline.tell(&moment), then.len()));
    let fates = block_on(async {
        let (member, id) = any_member(&options.access).await?;
        let recorded = moment.stretch.end.cluster_id;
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
    if options.is_json {
        return Ok(());
    }
    let count = |fate| fates.iter().filter(|other| **other == fate).count();
    let (there, leased) = (count(Fate::There), count(Fate::Leased));
    let (created, verb) = (fates.len() - there - leased, ["to create", "created"]);
    let verb = verb[usize::from(options.yes)];
    writeln!(console, "{created} {verb}, {there} still there, {leased} left out for a lease.")?;
    if !options.yes {
        writeln!(console, "Nothing was written: --yes does it.")?;
    }
    Ok(())
}

/// The first that answers and has a leader, and the id of its cluster.
async fn any_member(access: &Access) -> Result<(Member<'_>, u64)> {
    let mut failures = Vec::new();
    for endpoint in &access.endpoints {
        match Member::connect(access, endpoint).await {
            Ok((member, status)) if status.leader != 0 && !status.is_learner => {
                return Ok((member, status.header.unwrap_or_default().cluster_id));
            }
            Ok(_) => failures.push(format!("{endpoint}: has no leader, or is a learner")),
            Err(error) => failures.push(format!("{endpoint}: {error}")),
        }
    }
    Err(Error::Cluster(failures.join("; ")))
}

async fn undo(
    member: &Member<'_>,
    options: &Options,
    then: &[KeyValue],
    console: &mut dyn Console,
) -> Result<Vec<Fate>> {
    let mut fates = Vec::with_capacity(then.len());
    for some in then.chunks(LOOKUPS_MAX) {
        let absent = try_join_all(some.iter().map(|kv| if_absent(member, kv, None))).await?;
        for (kv, is_absent) in some.iter().zip(absent) {
            let fate = if is_absent { create(member, options, kv).await? } else { Fate::There };
            tell(options, kv, fate, console)?;
            fates.push(fate);
        }
        console.flush()?;
        console.progress("undoing", fates.len() as u64, then.len() as u64);
    }
    Ok(fates)
}

async fn create(member: &Member<'_>, options: &Options, kv: &KeyValue) -> Result<Fate> {
    let (lease, fate) = match kv.lease {
        0 => (0, Fate::Created),
        _ if !options.keys.named.contains(&kv.key) => return Ok(Fate::Leased),
        lease if member.granted_ttl(lease).await? > 0 => (lease, Fate::Created),
        _ => (0, Fate::CreatedWithoutLease),
    };
    let (key, value) = (kv.key.clone(), kv.value.clone());
    let put = rpc::PutRequest { key, value, lease, ..rpc::PutRequest::default() };
    let came_meanwhile = options.yes && !if_absent(member, kv, Some(put)).await?;
    Ok(if came_meanwhile { Fate::There } else { fate })
}

/// Whether the key is absent, in which case the put is done.
async fn if_absent(
    member: &Member<'_>,
    kv: &KeyValue,
    put: Option<rpc::PutRequest>,
) -> Result<bool> {
    let absent = rpc::Compare {
        key: kv.key.clone(),
        target: CompareTarget::Create.into(),
        result: CompareResult::Equal.into(),
        target_union: Some(TargetUnion::CreateRevision(0)),
        ..rpc::Compare::default()
    };
    // A transaction without a request counts as serializable, and may be answered from the past.
    let look = rpc::RangeRequest { key: kv.key.clone(), count_only: true, ..Default::default() };
    let request = Some(match put {
        Some(put) => rpc::request_op::Request::RequestPut(put),
        None => rpc::request_op::Request::RequestRange(look),
    });
    let success = vec![rpc::RequestOp { request }];
    let txn = rpc::TxnRequest { compare: vec![absent], success, failure: Vec::new() };
    let named = |error| Error::Cluster(format!("{}: {error}", shown(&kv.key)));
    Ok(member.txn(&txn).await.map_err(named)?.succeeded)
}

fn tell(options: &Options, kv: &KeyValue, fate: Fate, console: &mut dyn Console) -> Result<()> {
    let create = if options.yes { "created" } else { "would create" };
    let (action, remark) = match fate {
        Fate::There => return Ok(()),
        Fate::Leased => ("left out", ", which had a lease"),
        Fate::Created => (create, ""),
        Fate::CreatedWithoutLease => (create, " without its lease, which has ended"),
    };
    if options.is_json {
        let lease = if fate == Fate::CreatedWithoutLease { 0 } else { kv.lease };
        let key = BASE64_STANDARD.encode(&kv.key);
        return Ok(writeln!(console, "{}", json!({"action": action, "key": key, "lease": lease}))?);
    }
    Ok(writeln!(console, "{action} {}{remark}", shown(&kv.key))?)
}
