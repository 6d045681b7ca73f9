//! A compaction that a kill interrupts goes on after the restart.

use super::checkpoint::replay;
use super::daemon::{Member, single, single_with};
use rusd::mvcc::backend::{Bucket, RowReader as _};
use rusd::pb::etcdserverpb as rpc;
use rusd::storage::bbolt::Pins;
use rusd::storage::engine::{Engine, LastLevel};
use rustix::process::Signal;
use std::fs::File;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Rows of the history; a compaction looks at 1,000 in a step.
const ROWS: usize = 3_500;
const PUTS_PER_TXN: usize = 100;

/// The same history on every member: keys are overwritten, some deleted.
async fn fill(member: &Member) -> i64 {
    let mut revision = 0;
    for round in 0..ROWS / PUTS_PER_TXN {
        let row = |i: usize| (format!("key/{i:03}"), round.to_string().into_bytes());
        member.put_all((0..PUTS_PER_TXN).map(row)).await;
        let delete = rpc::DeleteRangeRequest { key: "key/007".into(), ..Default::default() };
        let header = member.kv().delete_range(delete).await.unwrap().into_inner().header;
        revision = header.unwrap().revision;
    }
    revision
}

/// Who asked for it may compare members next: one that answers sooner than etcd's commit takes is
/// ahead of the others.
#[tokio::test]
async fn a_physical_compaction_is_on_the_disk_when_it_is_answered() {
    // Far from what a compaction takes that waits for nothing, on a busy machine, too.
    const COMMIT: Duration = Duration::from_millis(1_500);
    let member = single(&format!("engine-commit=sleep({})", COMMIT.as_millis())).await;
    let revision = fill(&member).await;
    let started = Instant::now();
    member.compact(revision - 1).await;
    assert!(started.elapsed() >= COMMIT);
    let started = Instant::now();
    let logical = rpc::CompactionRequest { revision, physical: false };
    member.kv().compact(logical).await.unwrap();
    assert!(started.elapsed() < COMMIT);
}

#[tokio::test]
async fn a_killed_compaction_goes_on() {
    let plain = single("").await;
    let revision = fill(&plain).await;
    plain.compact(revision).await;

    // The first step is the one that looks for interrupted compactions at the start.
    let mut member = single("compact-step=3*off->pause").await;
    assert_eq!(fill(&member).await, revision);
    let mut kv = member.kv();
    let physical = rpc::CompactionRequest { revision, physical: true };
    let waiting = tokio::spawn(async move { kv.compact(physical).await });
    // StoreActor stands still at its failpoint from here on: nothing more is applied.
    member.until("still", async || stands_still(&member).await).await;
    assert!(!waiting.is_finished(), "a physical compaction is answered at its end");
    member.signal(Signal::KILL);
    assert_eq!(member.ended().await, None);
    waiting.abort();

    member.run("").await;
    let old = rpc::RangeRequest { key: "key/001".into(), revision: 5, ..Default::default() };
    let refused = member.kv().range(old).await.unwrap_err();
    assert_eq!(
        refused.message(),
        "etcdserver: mvcc: required revision has been compacted",
        "the compaction was in the log"
    );
    for member in [&plain, &member] {
        member.put("z", "").await.unwrap();
    }
    for asked in [revision + 1, 0] {
        let (one, other) = (plain.hash_kv(asked).await, member.hash_kv(asked).await);
        assert_eq!((one.hash, one.compact_revision), (other.hash, other.compact_revision));
    }
    let mut plain = plain;
    let wanted = rows(&mut plain).await;
    // Time for the steps that were left; a stop in the middle of them is a case of its own.
    for _ in 0..10 {
        tokio::time::sleep(Duration::from_millis(500)).await;
        if rows(&mut member).await == wanted {
            return;
        }
        member.run("").await;
    }
    panic!("the interrupted compaction left rows: {}", member.log());
}

#[tokio::test]
async fn a_physical_compaction_may_take_longer_than_a_request() {
    let mut member = single_with(&["--experimental-compaction-sleep-interval", "2500ms"], "").await;
    let revision = fill(&member).await;
    let begun = Instant::now();
    member.compact(revision).await;
    assert!(begun.elapsed() > Duration::from_secs(7), "{:?}", begun.elapsed());
    let rows = rows(&mut member).await.len();
    assert_eq!(rows, PUTS_PER_TXN, "all but what lives, and one tombstone, are gone");
}

#[tokio::test]
async fn compaction_does_not_pause_while_nobody_writes() {
    let member = single_with(&["--experimental-compaction-batch-limit=2"], "").await;
    let revision = fill(&member).await;
    let (begun, pauses) = (Instant::now(), Duration::from_millis(10) * (ROWS / 2) as u32);
    member.kv().compact(rpc::CompactionRequest { revision, physical: false }).await.unwrap();
    member.logged("finished scheduled compaction").await;
    assert!(begun.elapsed() < pauses, "{:?}", begun.elapsed());
}

#[tokio::test]
async fn a_physical_compaction_does_not_pause_for_writes() {
    let member = single_with(&["--experimental-compaction-batch-limit=2"], "").await;
    let revision = fill(&member).await;
    let (begun, pauses) = (Instant::now(), Duration::from_millis(10) * (ROWS / 2) as u32);
    let write = async {
        while member.put("other", "").await.is_ok() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        () = member.compact(revision) => assert!(begun.elapsed() < pauses, "{:?}", begun.elapsed()),
        () = write => panic!("a put failed"),
    }
}

/// Stops a member; the keys of all rows of its store.
async fn rows(member: &mut Member) -> Vec<Vec<u8>> {
    member.stop().await;
    let dir = member.data_dir().join("member");
    let id = replay(member).metadata;
    let fatal = Box::new(|reason: &str| panic!("{reason}"));
    let engine = Engine::open(&dir.join("fjall"), id, fatal).unwrap().engine;
    let path = dir.join("snap/db");
    let file = Arc::new(File::open(&path).unwrap());
    engine.set_last_level(LastLevel::of(&path, file, &Pins::default()).unwrap()).unwrap();
    let mut rows = Vec::new();
    let visit = &mut |key: &[u8], _: &_| {
        rows.push(key.to_vec());
        ControlFlow::Continue(())
    };
    engine.scan(Bucket::Key, &[], None, visit).unwrap();
    rows
}

/// A write gets no answer.
async fn stands_still(member: &Member) -> bool {
    let put = rpc::PutRequest { key: "probe".into(), lease: 77, ..Default::default() };
    tokio::time::timeout(Duration::from_millis(500), member.kv().put(put)).await.is_err()
}
