//! What membership entries leave in the engine, row by row as etcd writes them. The member table
//! itself is [`Members`]; a start rebuilds it from the log, not from these rows. etcd 3.6 reads its
//! members from them, so they always say what the table says, as since etcd 3.5.20 and 3.5.26
//! (`membership/store.go`). Before, an etcd wrote a member's row once, when the member was added.

use bytes::Bytes;
use rusd_base::gojson;
use rusd_base::ids::MemberId;
use rusd_cluster::members::{self, Member, Members, PeerChange, Rejected, Subject};
use rusd_cluster::version::{self, CLUSTER_VERSION, STORAGE_VERSION, Version};
use rusd_mvcc::backend::{Backend, BackendError, Bucket, Op};
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::membershippb::ClusterMemberAttrSetRequest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Meta row of the newest configuration (etcd v3.5.17 `membership/confstate.go`).
pub const CONF_STATE: &[u8] = b"confState";
/// What the row of a member that left says.
const REMOVED: &[u8] = b"removed";
/// Row of the downgrade under way.
const DOWNGRADE: &[u8] = b"downgrade";

/// `raftpb.ConfState` in the JSON of etcd's generated type.
#[derive(Serialize)]
struct ConfStateJson {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    voters: Vec<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    learners: Vec<u64>,
    auto_leave: bool,
}

/// etcd v3.5.17 `membership/downgrade.go` DowngradeInfo.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct DowngradeJson {
    #[serde(rename = "target-version")]
    target_version: String,
    enabled: bool,
}

/// The version that the cluster is under way down to, as the engine has it.
pub(super) fn downgrade_in(backend: &dyn Backend) -> Result<Option<String>, BackendError> {
    let Some(row) = backend.get(Bucket::Cluster, DOWNGRADE)? else { return Ok(None) };
    let read: Result<DowngradeJson, _> = serde_json::from_slice(&row);
    let info = read.map_err(|error| BackendError(format!("the row of the downgrade: {error}")))?;
    if info.enabled && Version::parse(&info.target_version).is_none() {
        let target = info.target_version;
        return Err(BackendError(format!("the row of the downgrade: {target:?} is no version")));
    }
    Ok(info.enabled.then_some(info.target_version))
}

fn json(value: &impl Serialize) -> Bytes {
    gojson::text(value).into()
}

fn member_key(id: u64) -> Bytes {
    format!("{id:x}").into()
}

fn member_row(member: Member, members: &Members) -> Op {
    // The table may take a learner for a voter, after an etcd's change of its URLs.
    let is_learner = members.is_learner(MemberId(member.id));
    let key = member_key(member.id);
    (Bucket::Members, key, Some(json(&Member { is_learner, ..member })))
}

/// The row of one that may be a member, as it is now.
fn row_now(id: MemberId, members: &Members) -> Option<Op> {
    members.get(id).map(|member| member_row(member.clone(), members))
}

/// Rows of one that was a member.
fn removed_rows(id: MemberId) -> [Op; 2] {
    let removed = Some(Bytes::from_static(REMOVED));
    let key = member_key(id.0);
    [(Bucket::MembersRemoved, key.clone(), removed), (Bucket::Members, key, None)]
}

/// Rows of the cluster's version. etcd has the second follow within seconds, member by member.
fn version_rows(version: &str) -> [Op; 2] {
    let written = version::written(Some(version)).map(|version| version.to_string().into());
    let version = Bytes::copy_from_slice(version.as_bytes());
    [
        (Bucket::Cluster, Bytes::from_static(CLUSTER_VERSION), Some(version)),
        (Bucket::Meta, Bytes::from_static(STORAGE_VERSION), written),
    ]
}

fn conf_state_row(members: &Members) -> Op {
    let state = members.conf_state();
    let state = ConfStateJson { voters: state.voters, learners: state.learners, auto_leave: false };
    (Bucket::Meta, Bytes::from_static(CONF_STATE), Some(json(&state)))
}

/// Rows of a conf change that had this outcome in `members`, which have taken it. A rejected change
/// leaves nothing.
pub fn conf_change_rows(outcome: &Result<PeerChange, Rejected>, members: &Members) -> Vec<Op> {
    let Ok(change) = outcome else { return Vec::new() };
    let mut rows = Vec::new();
    match change {
        PeerChange::Add(member) | PeerChange::Update(member) => {
            rows.extend(row_now(MemberId(member.id), members));
        }
        PeerChange::Promote(id) => rows.extend(row_now(*id, members)),
        PeerChange::Remove(id) => rows.extend(removed_rows(*id)),
        PeerChange::None => {}
    }
    rows.push(conf_state_row(members));
    rows
}

/// Rows of a bare v2 request, which `members` have taken.
pub fn v2_rows(request: &rpc::Request, members: &Members) -> Vec<Op> {
    match members::subject(request) {
        Subject::Version(version) => version_rows(version).into(),
        Subject::Attributes(id) => row_now(id, members).into_iter().collect(),
        Subject::Tree => Vec::new(),
    }
}

/// Rows of the v3 request with which a member of etcd 3.6 publishes its attributes, which `members`
/// have taken.
pub fn attribute_rows(request: &ClusterMemberAttrSetRequest, members: &Members) -> Vec<Op> {
    row_now(MemberId(request.member_id), members).into_iter().collect()
}

/// Rows of a v3 request about the cluster; the machine writes them when it applies the request.
pub fn v3_rows(request: &rpc::InternalRaftRequest) -> Vec<Op> {
    if let Some(set) = &request.cluster_version_set {
        return version_rows(&set.ver).into();
    }
    if let Some(set) = &request.downgrade_info_set {
        let target_version = if set.enabled { set.ver.clone() } else { String::new() };
        let info = json(&DowngradeJson { target_version, enabled: set.enabled });
        return vec![(Bucket::Cluster, Bytes::from_static(DOWNGRADE), Some(info))];
    }
    Vec::new()
}

/// All rows of membership as they must be beside `members`; `there` are the engine's rows of those
/// that are members. An etcd before 3.5.26, or an earlier version, may have left others, also of
/// members that went long ago.
pub(super) fn all_rows(there: &BTreeMap<Bytes, Bytes>, members: &Members) -> Vec<Op> {
    let mut rows: Vec<Op> = Vec::new();
    for key in there.keys() {
        // One that is a member gets its row below.
        rows.push((Bucket::Members, key.clone(), None));
        rows.push((Bucket::MembersRemoved, key.clone(), Some(Bytes::from_static(REMOVED))));
    }
    rows.extend(members.removed().flat_map(removed_rows));
    for member in members.iter() {
        let key = member_key(member.id);
        rows.retain(|(_, other, _)| *other != key);
        // A start that misjudged the member's addition has listed it as removed.
        rows.push((Bucket::MembersRemoved, key.clone(), None));
        let mut member = member.clone();
        if !member.is_started() {
            // The v2 tree does not know what a member was called when it was added.
            let row = there.get(&key).and_then(|row| serde_json::from_slice(row).ok());
            let Member { name, client_urls, .. } = row.unwrap_or_default();
            (member.name, member.client_urls) = (name, client_urls);
        }
        rows.push(member_row(member, members));
    }
    rows.extend(members.version().into_iter().flat_map(version_rows));
    if members.iter().next().is_some() {
        rows.push(conf_state_row(members));
    }
    rows
}
