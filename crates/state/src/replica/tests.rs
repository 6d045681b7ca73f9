//! The replica's effects, and their order.

use super::*;
use crate::apply::{Machine, Options};
use bytes::Bytes;
use prost::Message as _;
use rusd_cluster::members::{Member, add_change, remove_change};
use rusd_cluster::state::Cluster;
use rusd_mvcc::CompactProgress;
use rusd_mvcc::backend::{Backend as _, Batch, Bucket, MemBackend, RowReader as _};
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::membershippb::{Attributes, ClusterMemberAttrSetRequest};
use rusd_pb::raftpb::{EntryType, Message, Snapshot, SnapshotMetadata};
use std::ops::ControlFlow;
use std::sync::Arc;

const OWN: MemberId = MemberId(7);

pub(crate) fn machine(quota_bytes: i64) -> Machine {
    let options = Options { quota_bytes, ..Options::default() };
    Machine::open(Arc::new(MemBackend::default()), options).unwrap()
}

pub(crate) fn replica(quota_bytes: i64) -> Replica<u64> {
    let machine = machine(quota_bytes);
    Replica::new(OWN, ReplicatedState { machine, cluster: Cluster::default() })
}

fn entry(index: u64, request: rpc::InternalRaftRequest) -> Entry {
    let header = Some(rpc::RequestHeader { id: index, ..Default::default() });
    let data = rpc::InternalRaftRequest { header, ..request }.encode_to_vec().into();
    Entry { index, term: 2, data, ..Entry::default() }
}

pub(crate) fn put(index: u64, lease: i64) -> Entry {
    let put = rpc::PutRequest { key: "k".into(), value: "v".into(), lease, ..Default::default() };
    entry(index, rpc::InternalRaftRequest { put: Some(put), ..Default::default() })
}

fn grant(index: u64, id: i64) -> Entry {
    let lease_grant = Some(rpc::LeaseGrantRequest { id, ttl: 60 });
    entry(index, rpc::InternalRaftRequest { lease_grant, ..Default::default() })
}

fn change(index: u64, change: &rusd_pb::raftpb::ConfChange) -> Entry {
    let entry_type = EntryType::EntryConfChange as i32;
    Entry { index, term: 2, entry_type, data: change.encode_to_vec().into(), ..Entry::default() }
}

pub(crate) fn told(waiters: &[u64], entries: Vec<Entry>) -> StoreWork<u64> {
    let standing = NodeStatus { term: 2, is_leader: true, ..NodeStatus::default() };
    let waiters = waiters.iter().map(|id| (*id, *id)).collect();
    StoreWork::Apply(CommittedBatch { waiters, entries, standing })
}

fn names(effects: &[StoreEffect<u64>]) -> String {
    let name = |effect: &StoreEffect<u64>| match effect {
        StoreEffect::LogMemberChange(outcome) => format!("changed {}", outcome.is_ok()),
        StoreEffect::PublishMembers(members) => format!("members {}", members.iter().count()),
        StoreEffect::PublishAlarms(alarms) => format!("alarms {}", alarms.len()),
        StoreEffect::RaiseNoSpace => "raise".to_owned(),
        StoreEffect::ToLeaseKeeper(changes) => format!("leases {}", changes.len()),
        StoreEffect::PublishPromotion(term) => format!("promoted {term}"),
        StoreEffect::ToWatchHub(events) => format!("events {}", events.len()),
        StoreEffect::PublishApplied(index, _) => format!("applied {index}"),
        StoreEffect::Respond(answers) => {
            let answer = |(id, result): &(u64, Result<Reply>)| format!(" {id} {}", result.is_ok());
            format!("answers{}", answers.iter().map(answer).collect::<String>())
        }
        StoreEffect::Leave => "removed".to_owned(),
        StoreEffect::ToRaft(changes) => format!("changes {}", changes.len()),
        StoreEffect::StartCompaction => "compact".to_owned(),
        StoreEffect::OpenSnapshot { index, .. } => format!("open {index}"),
        StoreEffect::StoreLost(_) => "gave up".to_owned(),
        StoreEffect::StoreRepaired => "healed".to_owned(),
        StoreEffect::StoreReplaced => "restored".to_owned(),
        StoreEffect::SnapshotInstalled(index) => format!("installed {index}"),
        StoreEffect::SendSnapshot(message, _) => format!("send {}", message.to),
        StoreEffect::PublishDowngrade(_) => "downgrade".to_owned(),
        StoreEffect::ToAuthActor(_) => "tokens".to_owned(),
        StoreEffect::PublishAuthChange => "auth".to_owned(),
    };
    effects.iter().map(name).collect::<Vec<_>>().join(", ")
}

fn take(replica: &mut Replica<u64>, told: StoreWork<u64>) -> String {
    names(&replica.apply(told, Time(0), |_, _| ()).unwrap())
}

#[track_caller]
fn gives(replica: &mut Replica<u64>, told: StoreWork<u64>, effects: &str) {
    assert_eq!(take(replica, told), effects);
}

#[test]
fn an_answer_comes_after_all_that_led_to_it() {
    let mut replica = replica(0);
    let empty = Entry { index: 2, term: 2, ..Entry::default() };
    let batch = told(&[1, 3, 9], vec![grant(1, 5), empty, put(3, 5), put(4, 0)]);
    gives(&mut replica, batch, "leases 1, promoted 2, events 2, applied 4, answers 1 true 3 true");
    // Who waits for a later entry still does.
    gives(&mut replica, told(&[], vec![put(9, 8)]), "applied 9, answers 9 false");
}

/// Whoever went on would answer reads with an old state and count as caught up.
#[test]
fn a_row_that_cannot_be_read_costs_the_store() {
    let backend = Arc::new(MemBackend::default());
    let machine = Machine::open(backend.clone(), Options::default()).unwrap();
    let mut replica = Replica::new(OWN, ReplicatedState { machine, cluster: Cluster::default() });
    gives(&mut replica, told(&[], vec![put(1, 0)]), "events 1, applied 1");
    let mut rows = Vec::new();
    let mut visit = |key: &[u8], _: &Bytes| {
        rows.push((Bucket::Key, Bytes::copy_from_slice(key), None));
        ControlFlow::Continue(())
    };
    backend.scan(Bucket::Key, &[], None, &mut visit).unwrap();
    backend.submit(Batch { ops: rows, consistent_index: 1, term: 2, ..Batch::default() });
    let range = rpc::DeleteRangeRequest { key: "k".into(), prev_kv: true, ..Default::default() };
    let asks = rpc::InternalRaftRequest { delete_range: Some(range), ..Default::default() };
    gives(&mut replica, told(&[2], vec![entry(2, asks)]), "gave up, applied 2, answers 2 false");
}

#[test]
fn members_are_told_to_raft_and_who_is_removed_hears_of_it() {
    let mut replica = replica(0);
    let urls = |port: u32| vec![format!("http://h:{port}")];
    let add = |id| add_change(&Member { id, peer_urls: urls(id as u32), ..Member::default() });
    let both = vec![change(1, &add(7)), change(2, &add(7)), change(3, &add(8))];
    gives(
        &mut replica,
        told(&[], both),
        "changed true, members 1, changed false, changed true, members 2, applied 3, changes 3",
    );
    let gone = vec![change(4, &remove_change(OWN))];
    gives(&mut replica, told(&[], gone), "changed true, members 1, applied 4, removed, changes 1");
}

/// A machine with the rows of member 7 as an etcd before 3.5.20 leaves them, and the rows.
fn stale() -> (Machine, Arc<MemBackend>) {
    let backend = Arc::new(MemBackend::default());
    let row = (Bucket::Members, Bytes::from("7"), Some(Bytes::from(r#"{"id":7,"name":"a"}"#)));
    let gone = (Bucket::Members, Bytes::from("9"), Some(Bytes::from(r#"{"id":9}"#)));
    backend.submit(Batch { ops: vec![row, gone], ..Batch::default() });
    (Machine::open(backend.clone(), Options::default()).unwrap(), backend)
}

fn row_of(backend: &MemBackend, id: &str) -> Option<String> {
    let row = backend.get(Bucket::Members, id.as_bytes()).unwrap();
    row.map(|row| String::from_utf8(row.to_vec()).unwrap())
}

/// As a member of etcd 3.6 does; it reads them again from the rows.
#[test]
fn what_a_newer_member_says_about_itself_is_written_down() {
    let (machine, backend) = stale();
    let mut replica = Replica::new(OWN, ReplicatedState { machine, cluster: Cluster::default() });
    let peer_urls = vec!["http://h:7".to_owned()];
    let add = add_change(&Member { id: 7, peer_urls, ..Member::default() });
    take(&mut replica, told(&[], vec![change(1, &add)]));
    let said = ClusterMemberAttrSetRequest {
        member_id: 7,
        member_attributes: Some(Attributes {
            name: "b".to_owned(),
            client_urls: vec!["http://h:8".to_owned()],
        }),
    };
    let said =
        rpc::InternalRaftRequest { cluster_member_attr_set: Some(said), ..Default::default() };
    gives(&mut replica, told(&[2], vec![entry(2, said)]), "members 1, applied 2, answers 2 true");
    let row = r#"{"id":7,"peerURLs":["http://h:7"],"name":"b","clientURLs":["http://h:8"]}"#;
    assert_eq!(row_of(&backend, "7").as_deref(), Some(row));
    assert_eq!(replica.state.machine.position(), (2, 2));
}

#[test]
fn members_of_a_leaders_database_are_made_those_of_its_tree() {
    let mut cluster = Cluster::default();
    let peer_urls = vec!["http://h:1".to_owned()];
    cluster.change(&add_change(&Member { id: 7, peer_urls, ..Member::default() })).unwrap();
    let metadata = Some(SnapshotMetadata { index: 5, term: 2, ..Default::default() });
    let snapshot = Snapshot { metadata, data: cluster.tree().image().json().into() };
    let mut replica = replica(0);
    gives(&mut replica, StoreWork::Install(snapshot), "open 5");
    let (machine, backend) = stale();
    replica.replace_store(machine);
    let row = r#"{"id":7,"peerURLs":["http://h:1"],"name":"a"}"#;
    assert_eq!((row_of(&backend, "7").as_deref(), row_of(&backend, "9")), (Some(row), None));
}

#[test]
fn who_writes_beyond_the_quota_hears_of_it_after_the_alarm() {
    let mut replica = replica(1);
    let full = told(&[1, 2], vec![put(1, 0), put(2, 0)]);
    gives(&mut replica, full, "raise, events 2, applied 2");
    assert!(replica.sweep(|waiter| *waiter == 2), "raised again, since it did not come");
    let alarm = rpc::AlarmRequest { action: 1, member_id: 7, alarm: 1 };
    let raised = rpc::InternalRaftRequest { alarm: Some(alarm), ..Default::default() };
    gives(
        &mut replica,
        told(&[3], vec![entry(3, raised)]),
        "alarms 1, applied 3, answers 1 false 3 true",
    );
}

#[test]
fn what_follows_a_snapshot_waits_for_its_machine() {
    let mut replica = replica(0);
    take(&mut replica, told(&[], vec![put(1, 0)]));
    let metadata = Some(SnapshotMetadata { index: 5, term: 2, ..Default::default() });
    let tree = Cluster::default().tree().image().json();
    let snapshot = Snapshot { metadata, data: tree.into() };
    gives(&mut replica, StoreWork::Install(snapshot), "open 5");
    gives(&mut replica, told(&[6], vec![put(6, 0)]), "");
    gives(&mut replica, StoreWork::Send(Box::new(Message { to: 8, ..Message::default() })), "");
    assert!(replica.is_installing());
    let (effects, before, held) = replica.replace_store(machine(0));
    assert_eq!(before.revision(), 2);
    assert_eq!(
        names(&effects),
        "members 0, alarms 0, downgrade, auth, restored, applied 5, installed 5"
    );
    let held: Vec<_> = held.into_iter().map(|told| take(&mut replica, told)).collect();
    assert_eq!(held, ["events 1, applied 6, answers 6 true", "send 8"]);
    assert_eq!(replica.state.machine.position(), (6, 2));
}

#[test]
fn a_look_into_an_older_store_takes_nothing_out() {
    let mut replica = replica(0);
    let compaction = Some(rpc::CompactionRequest { revision: 3, physical: false });
    let compact = entry(3, rpc::InternalRaftRequest { compaction, ..Default::default() });
    let batch = told(&[], vec![put(1, 0), put(2, 0), compact.clone()]);
    gives(&mut replica, batch, "events 2, applied 3, compact");
    let again = Entry { index: 4, ..compact };
    gives(&mut replica, told(&[], vec![again]), "applied 4");
    let looked = replica.state.machine.next_scan(1).unwrap().run();
    let _before = replica.state.machine.replace(machine(0));
    assert_eq!(replica.state.machine.compacted(looked).unwrap(), CompactProgress::Void);
}

#[test]
fn an_entry_that_cannot_be_read_is_an_error() {
    let torn = Entry { index: 1, data: "\u{1}\u{1}torn".into(), ..Entry::default() };
    let error = replica(0).apply(told(&[], vec![torn]), Time(0), |_, _| ()).err().unwrap();
    assert!(matches!(error, ApplyError::BadEntry(1, _)), "{error}");
}

#[test]
fn members_go_on_without_a_store_and_the_next_one_catches_up() {
    let mut replica = replica(0);
    replica.state.machine.mark_damaged(rusd_mvcc::backend::BackendError("damage".to_owned()));
    let member = Member { id: OWN.0, peer_urls: vec!["http://a:1".into()], ..Member::default() };
    let entries = vec![put(1, 0), change(2, &add_change(&member))];
    let effects = replica.apply(told(&[1], entries.clone()), Time(0), |_, _| {}).unwrap();
    assert!(names(&effects).starts_with("gave up") && names(&effects).contains("changes 1"));
    // The put has happened on the others.
    let timeout = Err(Error::Timeout);
    let is_open =
        |it: &StoreEffect<u64>| matches!(it, StoreEffect::Respond(all) if all[0].1 == timeout);
    assert!(effects.iter().any(is_open));

    assert!(replica.begin_install(3).is_none());
    assert_eq!(replica.begin_install(0).unwrap().entries, 1..3);
    let mut next = machine(0);
    entries.iter().for_each(|entry| CatchUp::replay(&mut next, entry).unwrap());
    assert!(names(&replica.replace_store(next).0).ends_with("healed"));
    let machine = &replica.state.machine;
    assert_eq!((machine.revision(), machine.members().unwrap().len()), (2, 1));
}

#[test]
fn flags_about_leases_and_quota_make_no_difference_between_members() {
    let digests = |options| {
        let mut machine = Machine::open(Arc::new(MemBackend::default()), options).unwrap();
        [grant(1, 5), put(2, 5)].map(|entry| {
            CatchUp::replay(&mut machine, &entry).unwrap();
            machine.digest()
        })
    };
    let usual = digests(Options::default());
    assert_ne!(usual[0], usual[1]);
    assert_eq!(digests(Options { min_ttl: 600, quota_bytes: 1, ..Options::default() }), usual);
}
