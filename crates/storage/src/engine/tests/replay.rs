//! A machine on the engine that is killed again and again, between any two tables: an entry that is
//! fed again has the answer that it had, and all ends as if there had been no kill.

use super::*;
use rpc::compare::{CompareResult, CompareTarget, TargetUnion};
use rpc::request_op::Request;
use rusd_mvcc::BUCKETS;
use rusd_mvcc::backend::MemBackend;
use rusd_pb::etcdserverpb as rpc;
use rusd_state::apply::{Machine, Options};

const ENTRIES: u64 = 300;
const SEEDS: u64 = 6;

fn key(dice: &mut TestRng) -> Bytes {
    vec![b'a' + dice.below(6) as u8].into()
}

fn put(dice: &mut TestRng) -> rpc::PutRequest {
    let kept = dice.below(8);
    let size = dice.below(40) as usize;
    rpc::PutRequest {
        key: key(dice),
        value: if kept == 0 { Bytes::new() } else { bytes(dice, size).into() },
        lease: if kept != 1 && dice.below(3) == 0 { 1 + dice.below(4) as i64 } else { 0 },
        prev_kv: dice.below(2) == 0,
        ignore_value: kept == 0,
        ignore_lease: kept == 1,
    }
}

fn delete(dice: &mut TestRng) -> rpc::DeleteRangeRequest {
    let range_end = if dice.below(3) == 0 { key(dice) } else { Bytes::new() };
    rpc::DeleteRangeRequest { key: key(dice), range_end, prev_kv: true }
}

/// Some revision that is not long ago: about every third entry makes none.
fn recent(dice: &mut TestRng, index: u64) -> i64 {
    (index * 2 / 3).saturating_sub(dice.below(40)) as i64
}

fn range(revision: i64) -> rpc::RangeRequest {
    rpc::RangeRequest { key: "a".into(), range_end: "z".into(), revision, ..Default::default() }
}

fn txn(dice: &mut TestRng, index: u64) -> rpc::TxnRequest {
    let compare = rpc::Compare {
        result: CompareResult::Less as i32,
        target: CompareTarget::Version as i32,
        key: key(dice),
        target_union: Some(TargetUnion::Version(dice.below(4) as i64)),
        ..Default::default()
    };
    let mut branch = || {
        let requests = [
            Request::RequestRange(range(recent(dice, index))),
            Request::RequestPut(put(dice)),
            Request::RequestRange(range(0)),
        ];
        requests.map(|request| rpc::RequestOp { request: Some(request) }).into()
    };
    rpc::TxnRequest { compare: vec![compare], success: branch(), failure: branch() }
}

/// Entry `index` of a history.
fn entry(seed: u64, index: u64) -> rpc::InternalRaftRequest {
    let mut dice = TestRng::new(seed << 32 | index);
    let dice = &mut dice;
    let mut entry = rpc::InternalRaftRequest::default();
    let id = 1 + dice.below(4) as i64;
    match dice.below(16) {
        0..6 => entry.put = Some(put(dice)),
        6..8 => entry.delete_range = Some(delete(dice)),
        8..11 => entry.txn = Some(txn(dice, index)),
        11 | 12 => entry.lease_grant = Some(rpc::LeaseGrantRequest { id, ttl: 60 }),
        13 => entry.lease_revoke = Some(rpc::LeaseRevokeRequest { id }),
        14 => {
            let action = dice.below(3) as i32;
            entry.alarm = Some(rpc::AlarmRequest { action, member_id: 7, alarm: 1 });
        }
        _ => {
            // Of revision 0 a hash would be remembered, until a kill.
            let revision = recent(dice, index).max(1);
            entry.compaction = Some(rpc::CompactionRequest { revision, physical: false });
        }
    }
    entry
}

fn everything(backend: &dyn Backend) -> Vec<(Bucket, Bytes, Bytes)> {
    let mut rows = Vec::new();
    for (_, bucket) in BUCKETS {
        let visit = &mut |key: &[u8], value: &Bytes| {
            // Positions, which a backend in memory keeps elsewhere.
            if bucket != Bucket::Meta || key.ends_with(b"Rev") {
                rows.push((bucket, Bytes::copy_from_slice(key), value.clone()));
            }
            ControlFlow::Continue(())
        };
        backend.scan(bucket, b"", None, visit).unwrap();
    }
    rows
}

fn machine(backend: Arc<dyn Backend>) -> Machine {
    Machine::open(backend, Options::default()).unwrap()
}

#[test]
fn entries_that_are_fed_again_do_what_they_did() {
    let (mut kills, mut fed) = (0, 0);
    for seed in 1..=SEEDS {
        let plain = Arc::new(MemBackend::default());
        let mut never_killed = machine(plain.clone());
        let apply = |machine: &mut Machine, index| {
            let applied = machine.apply(index, 1, &entry(seed, index));
            format!("{:?} {:?}", applied.result, applied.effects)
        };
        let answers: Vec<String> =
            (1..=ENTRIES).map(|index| apply(&mut never_killed, index)).collect();
        while never_killed.compaction_pending().is_some() {
            never_killed.compact_step(7).unwrap();
        }

        let tmp = tempfile::tempdir().unwrap();
        let dir = tmp.path().join("fjall");
        let mut engine = Arc::new(open(&dir).engine);
        let mut killed = machine(engine.clone());
        // One that never had a position is made again.
        engine.flush().unwrap();
        let mut dice = TestRng::new(seed);
        let mut furthest = 0;
        while killed.position().0 < ENTRIES {
            let index = killed.position().0 + 1;
            let answer = apply(&mut killed, index);
            assert_eq!(answer, answers[index as usize - 1], "seed {seed}, entry {index}");
            fed += u64::from(index <= furthest);
            furthest = furthest.max(index);
            match dice.below(40) {
                0 => {
                    half_written(&engine, dice.below(3) as usize);
                    drop((killed, engine));
                    let opened = open(&dir);
                    assert_eq!(opened.kind, OpenKind::Existing);
                    engine = Arc::new(opened.engine);
                    killed = machine(engine.clone());
                    kills += 1;
                }
                1 => engine.flush().unwrap(),
                2..20 => drop(killed.compact_step(1 + dice.below(9) as usize).unwrap()),
                _ => {}
            }
        }
        while killed.compaction_pending().is_some() {
            killed.compact_step(7).unwrap();
        }
        assert_eq!(everything(&*engine), everything(&*plain), "seed {seed}");
        let hash = |machine: &Machine| machine.reader().hash_kv(0).unwrap();
        assert_eq!(hash(&killed), hash(&never_killed));
    }
    println!("{kills} kills, {fed} entries fed again");
    assert!(kills > 0 && fed > 0);
}

/// The deletion is compacted away while it is in memory, and what it deleted is in tables.
#[test]
fn what_was_deleted_and_compacted_stays_away() {
    let tmp = tempfile::tempdir().unwrap();
    let dir = tmp.path().join("fjall");
    let engine = Arc::new(open(&dir).engine);
    let mut member = machine(engine.clone());
    let (key, range_end) = (Bytes::from("a"), Bytes::new());
    let put = Some(rpc::PutRequest { key: key.clone(), ..Default::default() });
    let delete_range = Some(rpc::DeleteRangeRequest { key, range_end, prev_kv: false });
    let other = Some(rpc::PutRequest { key: "b".into(), ..Default::default() });
    let compaction = Some(rpc::CompactionRequest { revision: 4, physical: false });
    let entry = rpc::InternalRaftRequest::default;
    member.apply(1, 1, &rpc::InternalRaftRequest { put, ..entry() });
    engine.flush().unwrap();
    member.apply(2, 1, &rpc::InternalRaftRequest { delete_range, ..entry() });
    member.apply(3, 1, &rpc::InternalRaftRequest { put: other, ..entry() });
    member.apply(4, 1, &rpc::InternalRaftRequest { compaction, ..entry() });
    while member.compaction_pending().is_some() {
        member.compact_step(7).unwrap();
    }
    half_written(&engine, 2);
    drop((member, engine));
    let engine = Arc::new(open(&dir).engine);
    let mut member = machine(engine);
    assert_eq!(member.position().0, 4);
    let all = || range(0);
    assert_eq!(member.reader().range(&all()).unwrap().count, 1);
    while member.compaction_pending().is_some() {
        member.compact_step(7).unwrap();
    }
    assert_eq!(member.reader().range(&all()).unwrap().count, 1);
}
