//! Rows that membership leaves, and Hash over all buckets. The hashes are those that etcd 3.5.36
//! gave for the same history.

use super::*;
use rusd_base::ids::MemberId;
use rusd_cluster::members::{
    Member, Members, add_change, promote_change, publish_request, update_change, version_request,
};
use rusd_mvcc::backend::{Backend, Bucket, RowReader as _};
use rusd_pb::membershippb::DowngradeInfoSetRequest;
use rusd_pb::raftpb::{ConfChange, ConfChangeType};

const FIRST: u64 = 0x6187_0d94_8f4c_cbba;
const SECOND: u64 = 0x4ff7_c586_ecce_093f;

struct Cluster {
    world: World,
    members: Members,
}

impl Cluster {
    fn change(&mut self, change_type: ConfChangeType, id: u64, name: &str, url: &str) {
        let member = Member {
            id,
            name: name.to_owned(),
            is_learner: change_type == ConfChangeType::AddLearnerNode,
            peer_urls: vec![url.to_owned()],
            ..Member::default()
        };
        let change = ConfChange {
            node_id: id,
            change_type: change_type as i32,
            context: serde_json::to_vec(&member).unwrap().into(),
            ..ConfChange::default()
        };
        self.take(&change);
    }

    fn take(&mut self, change: &ConfChange) {
        let outcome = self.members.apply(change);
        let rows = conf_change_rows(&outcome, &self.members);
        self.world.index += 1;
        self.world.machine.record(self.world.index, 1, rows);
    }

    fn v2(&mut self, request: &rpc::Request) {
        self.members.apply_v2(request);
        self.world.index += 1;
        self.world.machine.record(self.world.index, 2, v2_rows(request, &self.members));
    }

    fn row(&self, bucket: Bucket, key: &str) -> Option<String> {
        let value = self.world.backend.get(bucket, key.as_bytes()).unwrap();
        value.map(|value| String::from_utf8(value.to_vec()).unwrap())
    }

    fn hash(&self) -> u32 {
        self.world.machine.reader().hash().unwrap()
    }
}

fn new_cluster() -> Cluster {
    let mut c = Cluster { world: World::new(), members: Members::default() };
    c.change(ConfChangeType::AddNode, FIRST, "n<1>&", "http://127.0.0.1:41002");
    c.v2(&publish_request(MemberId(FIRST), "n<1>&", &["http://127.0.0.1:41001".to_owned()]));
    c.v2(&version_request("3.5.0"));
    c
}

#[test]
fn hash_is_that_of_etcd() {
    let mut c = new_cluster();
    assert_eq!(c.hash(), 3_454_992_344);
    c.world.put(put("a", "b")).unwrap();
    c.world.grant(77, 100).result.unwrap();
    c.change(ConfChangeType::AddLearnerNode, SECOND, "", "http://127.0.0.1:41003");
    let held = rpc::PutRequest { lease: 77, ..put("a", "c") };
    c.world.put(held).unwrap();
    c.world.alarm(1, 5, 1);
    c.world.compact(2).unwrap();
    c.world.compact_all(1000);
    assert_eq!(c.hash(), 2_987_937_178);
    c.change(ConfChangeType::RemoveNode, SECOND, "", "");
    assert_eq!(c.hash(), 3_690_695_768);
    c.world.alarm(2, 5, 1);
    assert_eq!(c.hash(), 4_026_073_695);
    c.world.reopen();
    assert_eq!(c.hash(), 4_026_073_695);
}

#[test]
fn membership_rows_are_those_of_etcd() {
    let mut c = new_cluster();
    let first = "{\"id\":7027600675245444026,\"peerURLs\":[\"http://127.0.0.1:41002\"],\
                 \"name\":\"n\\u003c1\\u003e\\u0026\",\
                 \"clientURLs\":[\"http://127.0.0.1:41001\"]}";
    c.change(ConfChangeType::AddNode, FIRST, "again", "http://127.0.0.1:9");
    assert_eq!(c.row(Bucket::Members, "61870d948f4ccbba").as_deref(), Some(first));
    c.change(ConfChangeType::AddLearnerNode, 0xab, "", "http://127.0.0.1:41003");
    let learner = "{\"id\":171,\"peerURLs\":[\"http://127.0.0.1:41003\"],\"isLearner\":true}";
    assert_eq!(c.row(Bucket::Members, "ab").as_deref(), Some(learner));
    let state = "{\"voters\":[7027600675245444026],\"learners\":[171],\"auto_leave\":false}";
    assert_eq!(c.row(Bucket::Meta, "confState").as_deref(), Some(state));
    // An etcd does not say that it is a learner. It stays one.
    let peer_urls = vec!["http://127.0.0.1:41004".to_owned()];
    c.take(&update_change(&Member { id: 0xab, peer_urls, ..Member::default() }));
    assert_eq!(c.row(Bucket::Members, "ab"), Some(learner.replace("41003", "41004")));
    c.change(ConfChangeType::RemoveNode, 0xab, "", "");
    assert_eq!(c.row(Bucket::Members, "ab"), None);
    assert_eq!(c.row(Bucket::MembersRemoved, "ab").as_deref(), Some("removed"));
    let downgrade = |enabled, ver: &str| rpc::InternalRaftRequest {
        downgrade_info_set: Some(DowngradeInfoSetRequest { enabled, ver: ver.to_owned() }),
        ..Default::default()
    };
    assert_eq!(c.world.apply(downgrade(true, "3.4.0")).result, Ok(Reply::Empty));
    let on = "{\"target-version\":\"3.4.0\",\"enabled\":true}";
    assert_eq!(c.row(Bucket::Cluster, "downgrade").as_deref(), Some(on));
    assert_eq!(c.world.machine.downgrade(), Some("3.4.0"));
    let again = Machine::open(c.world.backend.clone(), Options::default()).unwrap();
    assert_eq!(again.downgrade(), Some("3.4.0"));
    c.world.apply(downgrade(false, "3.4.0")).result.unwrap();
    assert_eq!(c.world.machine.downgrade(), None);
    let off = "{\"target-version\":\"\",\"enabled\":false}";
    assert_eq!(c.row(Bucket::Cluster, "downgrade").as_deref(), Some(off));
    assert_eq!(c.world.backend.position().0, c.world.index);
}

#[test]
fn rows_that_are_missing_are_mended() {
    let mut c = new_cluster();
    let before = c.hash();
    let wrong = [(Bucket::Members, "61870d948f4ccbba"), (Bucket::Meta, "confState")];
    let key = |key: &str| Bytes::copy_from_slice(key.as_bytes());
    let mut rows = std::collections::BTreeMap::new();
    for (bucket, name) in wrong {
        rows.insert((bucket, key(name)), c.world.backend.get(bucket, name.as_bytes()).unwrap());
    }
    rows.insert((Bucket::Members, key("ab")), None);
    assert_eq!(c.world.machine.restore_rows(rows.clone()).unwrap(), 0);
    c.world.index += 1;
    let gone = wrong.map(|(bucket, name)| (bucket, key(name), None)).to_vec();
    c.world.machine.record(c.world.index, 2, gone);
    assert_ne!(c.hash(), before);
    assert_eq!(c.world.machine.restore_rows(rows).unwrap(), 2);
    assert_eq!(c.hash(), before);
    c.world.reopen();
    assert_eq!(c.hash(), before);
}

#[test]
fn a_members_row_follows_its_promotion() {
    let mut c = new_cluster();
    c.change(ConfChangeType::AddLearnerNode, 0xab, "", "http://127.0.0.1:41003");
    c.take(&promote_change(MemberId(0xab)));
    let voter = "{\"id\":171,\"peerURLs\":[\"http://127.0.0.1:41003\"]}";
    assert_eq!(c.row(Bucket::Members, "ab").as_deref(), Some(voter));
}

/// As in a directory of an etcd before 3.5.20, and one that a removed member has stayed in.
#[test]
fn rows_of_members_are_made_those_of_the_table() {
    let mut c = new_cluster();
    c.change(ConfChangeType::AddNode, 0xab, "added as", "http://127.0.0.1:41003");
    c.change(ConfChangeType::AddNode, 0xcd, "", "http://127.0.0.1:41004");
    c.change(ConfChangeType::RemoveNode, 0xcd, "", "");
    let before = c.hash();
    let key = |key: &str| Bytes::copy_from_slice(key.as_bytes());
    let op = |bucket, name: &str, row: &str| (bucket, key(name), Some(key(row)));
    let stale = vec![
        op(Bucket::Members, "61870d948f4ccbba", "{\"id\":7027600675245444026,\"isLearner\":true}"),
        op(Bucket::Members, "cd", "{\"id\":205,\"peerURLs\":[\"http://127.0.0.1:41004\"]}"),
        (Bucket::MembersRemoved, key("cd"), None),
        (Bucket::Meta, key("confState"), None),
        (Bucket::Cluster, key("clusterVersion"), None),
    ];
    c.world.index += 1;
    c.world.machine.record(c.world.index, 2, stale);
    assert_ne!(c.hash(), before);
    assert_eq!(c.world.machine.write_member_rows(&c.members).unwrap(), 5);
    assert_eq!(c.hash(), before);
    assert_eq!(c.world.machine.write_member_rows(&c.members).unwrap(), 0);
    // The v2 tree, out of which a start makes the table, has no name before it is published.
    let unnamed = c.members.iter().map(|member| add_change(&nameless(member)));
    let mut table = Members::default();
    unnamed.for_each(|change| drop(table.apply(&change).unwrap()));
    table.apply_v2(&version_request("3.5.0"));
    assert_eq!(c.world.machine.write_member_rows(&table).unwrap(), 0);
    // Nobody knows any more when this one went.
    let forgotten = op(Bucket::Members, "ef", "{\"id\":239,\"peerURLs\":[\"http://127.0.0.1:9\"]}");
    c.world.index += 1;
    c.world.machine.record(c.world.index, 2, vec![forgotten]);
    assert_eq!(c.world.machine.write_member_rows(&c.members).unwrap(), 2);
    assert_eq!(c.row(Bucket::Members, "ef"), None);
    assert_eq!(c.row(Bucket::MembersRemoved, "ef").as_deref(), Some("removed"));
}

fn nameless(member: &Member) -> Member {
    let Member { id, peer_urls, is_learner, .. } = member.clone();
    Member { id, peer_urls, is_learner, ..Member::default() }
}
