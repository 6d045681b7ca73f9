//! `.snap` files that nobody wrote: see `rusd_testkit::fuzz`.

use super::snap;
use bytes::Bytes;
use prost::Message as _;
use rusd_cluster::state::Cluster;
use rusd_pb::{raftpb, snappb};
use rusd_testkit::fuzz::{mutate, rounds};
use serde_json::{Value, json};

/// A v2 tree such as etcd writes, of one member.
fn tree() -> Bytes {
    let node = |path: &str, value: &str, children: Value| {
        json!({
            "Path": path, "CreatedIndex": 1, "ModifiedIndex": 1,
            "ExpireTime": "0001-01-01T00:00:00Z", "Value": value, "Children": children,
        })
    };
    let member = "/0/members/8e9e05c52164694d";
    let attributes = r#"{"name":"a","clientURLs":["http://localhost:2379"]}"#;
    let raft = r#"{"peerURLs":["http://localhost:2380"]}"#;
    let member_node = json!({
        "attributes": node(&format!("{member}/attributes"), attributes, Value::Null),
        "raftAttributes": node(&format!("{member}/raftAttributes"), raft, Value::Null),
    });
    let members = json!({ "8e9e05c52164694d": node(member, "", member_node) });
    let zero = json!({
        "members": node("/0/members", "", members),
        "version": node("/0/version", "3.5.0", Value::Null),
    });
    let root = node("/", "", json!({ "0": node("/0", "", zero) }));
    let tree = json!({ "Root": root, "CurrentIndex": 3, "CurrentVersion": 2 });
    tree.to_string().into()
}

#[test]
fn snap_files() {
    let metadata = raftpb::SnapshotMetadata { index: 9, term: 2, ..Default::default() };
    let tree = tree();
    assert!(Cluster::from_json(&tree).is_ok());
    let inner = raftpb::Snapshot { data: tree.clone(), metadata: Some(metadata) };
    let file = |data: Vec<u8>| {
        snappb::Snapshot { crc: crc32c::crc32c(&data), data: data.into() }.encode_to_vec()
    };
    let mut found = 0;
    rounds("snap_files", 4_000, |dice| {
        // The file itself, what its checksum covers, or the tree in that.
        let bytes = match dice.below(3) {
            0 => {
                let mut bytes = file(inner.encode_to_vec());
                mutate(&mut bytes, dice);
                bytes
            }
            1 => {
                let mut data = inner.encode_to_vec();
                mutate(&mut data, dice);
                file(data)
            }
            _ => {
                let mut data = tree.to_vec();
                mutate(&mut data, dice);
                file(raftpb::Snapshot { data: data.into(), ..inner.clone() }.encode_to_vec())
            }
        };
        let len = bytes.len();
        if let Ok(snap) = snap::parse(bytes.into()) {
            assert!(snap.tree.len() <= len);
            found += u64::from(Cluster::from_json(&snap.tree).is_ok());
        }
    });
    assert!(found > 0, "no round gets through to the members");
}
