use super::*;
use crate::testing::{batch, new_engine, revision_key};
use rusd_bbolt::testing;
use rusd_mvcc::backend::{Backend as _, Batch, Bucket, Op};
use std::os::unix::fs::FileExt as _;

fn is_known(file: &File, engine: &Engine) -> bool {
    engine.read_origin().matches(&Fingerprint::of(file).unwrap())
}

/// An engine and its database file.
struct Fixture {
    checkpoint: Checkpoint,
    engine: Engine,
    index: u64,
    tmp: tempfile::TempDir,
}

impl Fixture {
    /// With so many revisions of `value_bytes` each, and no file yet.
    fn new(revisions: u64, value_bytes: usize) -> Fixture {
        let (tmp, engine) = new_engine();
        let mut store = Fixture { checkpoint: Checkpoint::none(tmp.path()), engine, index: 0, tmp };
        (0..revisions).for_each(|key| store.put(key, value_bytes));
        store
    }

    fn put(&mut self, key: u64, value: usize) {
        let key = Bytes::from(key.to_be_bytes().to_vec());
        self.submit(vec![(Bucket::Key, key, Some(vec![7; value].into()))]);
    }

    fn submit(&mut self, ops: Vec<Op>) {
        self.index += 1;
        self.engine.submit(batch(self.index, ops));
    }

    /// A bucket's rows in the file.
    fn rows(&self, bucket: &[u8]) -> Vec<(Bytes, Bytes)> {
        import::rows(&self.file(), bucket).unwrap()
    }

    fn prepare(&mut self, way: Way) -> Result<Prepared> {
        self.checkpoint.prepare(&self.engine, way, 0, &mut || true)
    }

    /// Writes a checkpoint, and returns its bytes.
    fn write(&mut self, way: Way) -> u64 {
        let prepared = self.prepare(way).unwrap();
        assert_eq!(prepared.index(), self.index);
        let bytes = prepared.bytes();
        self.checkpoint.publish(prepared, &self.engine).unwrap();
        bytes
    }

    fn reopen(&mut self) {
        self.checkpoint = Checkpoint::of(self.tmp.path(), self.file(), &self.engine).unwrap();
    }

    /// Checks the file as a whole: its index and its rows in bucket key.
    fn read(&self) -> (u64, usize) {
        assert!(is_known(&self.file(), &self.engine));
        (import::check(&self.file()).unwrap(), self.rows(b"key").len())
    }

    fn assert_has_the_engines_leases(&self) {
        self.read();
        let leases = self.engine.view().unwrap().rows(Bucket::Lease).map(|row| row.unwrap());
        assert!(self.rows(b"lease") == leases.collect::<Vec<_>>());
    }

    fn file(&self) -> File {
        files::read_write().open(self.tmp.path().join("db")).unwrap()
    }

    fn len(&self) -> u64 {
        self.file().metadata().unwrap().len()
    }
}

#[test]
fn each_replacement_is_whole_and_no_larger_than_it_has_to_be() {
    let mut store = Fixture::new(600, 1000);
    assert_eq!((store.checkpoint.index(), store.checkpoint.bytes()), (None, 0));
    store.write(Way::Replace);
    assert_eq!(store.read(), (600, 600));
    let (once, mut txid) = (store.len(), 0);
    for round in 1..=4 {
        store.put(1000 + round, 1000);
        let bytes = store.write(Way::Replace);
        assert_eq!(store.read(), (600 + round, 600 + round as usize));
        assert_eq!(store.checkpoint.index(), Some(600 + round));
        assert!(bytes.abs_diff(once) < once / 50 && bytes == store.len(), "{bytes} of {once}");
        let now = Db::open(store.file()).unwrap().meta().txid;
        assert!(now > txid);
        txid = now;
    }
    // Opened anew: what it says of itself is enough to go on.
    store.reopen();
    assert_eq!(store.checkpoint.index(), Some(604));
    store.put(5000, 10);
    store.write(Way::Replace);
    assert_eq!(store.read(), (605, 605));
}

/// A row of a small bucket.
fn small(bucket: Bucket, key: &'static str, value: Option<Vec<u8>>) -> Op {
    (bucket, key.into(), value.map(Bytes::from))
}

#[test]
fn a_growth_costs_what_changed_and_the_file_is_whole_each_time() {
    let mut store = Fixture::new(3_000, 1000);
    // The first file is written whole, whatever is asked for.
    store.write(Way::Grow);
    let once = store.len();
    for round in 1..=40 {
        store.put(5_000 + round, 1000);
        if round % 10 == 0 {
            let value = (round % 20 == 0).then(|| vec![round as u8; 20]);
            store.submit(vec![small(Bucket::Lease, "lease", value)]);
        }
        let bytes = store.write(Way::Grow);
        assert!(bytes < 14 * 4096, "{bytes} bytes in round {round}");
        assert_eq!(store.read(), (store.index, 3_000 + round as usize));
        assert_eq!(store.checkpoint.index(), Some(store.index));
        let has_lease = (20..30).contains(&round) || round == 40;
        assert_eq!(store.rows(b"lease").len(), usize::from(has_lease));
    }
    assert!(store.len() < once + once / 8, "{} of {once}", store.len());
    // Opened anew, in turns with replacements, and after what was not published.
    for way in [Way::Grow, Way::Replace, Way::Grow, Way::Grow, Way::Replace, Way::Grow] {
        store.reopen();
        for _ in 0..2 {
            store.put(6_000 + store.index, 5);
            let before = (store.checkpoint.index().unwrap(), store.read().1);
            store.prepare(way).unwrap();
            assert_eq!(store.read(), before);
            store.write(way);
            assert_eq!(store.read(), (store.index, before.1 + 1));
        }
    }
}

/// Or it would wait for minutes after a bulk load, until the budget has as much to spare.
#[test]
fn pages_that_large_rows_leave_half_empty_are_not_expected_of_the_next_growth() {
    let mut store = Fixture::new(1, 10);
    store.write(Way::Grow);
    (1..2000).for_each(|key| store.put(key, 1100));
    let bytes = store.write(Way::Grow);
    assert!(bytes > 2000 * 1300, "{bytes}");
    let expected = store.checkpoint.growth_bytes().unwrap();
    assert!(expected < 64 * 1024, "{expected}");
}

#[test]
fn what_a_compaction_took_out_leaves_with_the_next_growth() {
    let mut store = Fixture::new(100, 100);
    store.write(Way::Grow);
    let rows = |store: &Fixture| store.engine.view().unwrap().rows(Bucket::Key).count();
    let remove = |store: &mut Fixture, round: u64| {
        let mut ops = vec![small(Bucket::Meta, "finishedCompactRev", Some(revision_key(round)))];
        let gone = round * 20..(round + 1) * 20;
        ops.extend(gone.map(|key| (Bucket::Key, Bytes::from(key.to_be_bytes().to_vec()), None)));
        store.submit(ops);
    };
    for round in 0..4 {
        remove(&mut store, round);
        let left = 80 - 20 * round as usize;
        assert_eq!((rows(&store), store.engine.removed_rows()), (left, 20));
        // One state of the file never came: the next is made without the same rows.
        store.prepare(Way::Grow).unwrap();
        assert_eq!((rows(&store), store.read().1), (left, left + 20));
        let way = if round == 2 { Way::Replace } else { Way::Grow };
        store.write(way);
        assert_eq!((rows(&store), store.engine.removed_rows()), (left, 0));
        assert_eq!(store.read(), (store.index, left));
        let mark = ("finishedCompactRev".into(), revision_key(round).into());
        assert!(store.rows(b"meta").contains(&mark));
    }
    // Taken out before the file had them.
    (100..200).for_each(|n| store.put(n, 100));
    remove(&mut store, 5);
    store.write(Way::Grow);
    assert_eq!((rows(&store), store.read().1), (100, 100));
}

/// Whoever has a view reads it to the end, whatever becomes of the file.
#[test]
fn a_view_outlives_the_states_of_the_file() {
    let mut store = Fixture::new(500, 900);
    let all = |view: &View| view.rows(Bucket::Key).collect::<std::result::Result<Vec<_>, _>>();
    store.write(Way::Grow);
    let view = store.engine.view().unwrap();
    let mut half = view.rows(Bucket::Key);
    let before = all(&view).unwrap();
    let mut begun: Vec<_> = half.by_ref().take(100).map(|row| row.unwrap()).collect();
    for round in 0..8 {
        let from = 500 + round * 100;
        (from..from + 100).for_each(|n| store.put(n, 900));
        let gone = (from - 400..from - 300).chain(round * 13..round * 13 + 13);
        let gone = gone.map(|key| (Bucket::Key, Bytes::from(key.to_be_bytes().to_vec()), None));
        store.submit(gone.collect());
        let way = if round == 5 { Way::Replace } else { Way::Grow };
        store.write(way);
        assert!(all(&view).unwrap() == before);
    }
    begun.extend(half.map(|row| row.unwrap()));
    assert!(begun == before);
}

#[test]
fn a_file_that_cannot_grow_is_replaced() {
    let mut store = Fixture::new(300, 1000);
    // There is no transaction behind the next.
    let path = store.tmp.path().join("db");
    let file = testing::file(u64::MAX - 1, &[("meta", vec![testing::consistent_index(9)])]);
    std::fs::write(&path, file).unwrap();
    store.reopen();
    assert!(store.checkpoint.growth_bytes().is_some());
    assert!(matches!(store.prepare(Way::Grow), Err(CheckpointError::CannotGrow(_))));
    assert!(store.checkpoint.growth_bytes().is_none());
    store.write(Way::Replace);
    assert_eq!(store.read(), (300, 300));
}

#[test]
fn what_was_not_published_does_not_count() {
    let mut store = Fixture::new(600, 1000);
    store.write(Way::Replace);
    for way in [Way::Grow, Way::Replace] {
        store.put(700, 5);
        store.prepare(way).unwrap();
        assert_eq!(store.read(), (600, 600));
        if way == Way::Replace {
            let stopped = store.checkpoint.prepare(&store.engine, way, 0, &mut || false);
            assert!(matches!(stopped, Err(CheckpointError::Stopped)));
        }
        assert_eq!(store.read(), (600, 600));
    }
    remove_temporary(store.tmp.path()).unwrap();
    assert!(!store.tmp.path().join(TEMPORARY).exists());
    // An interrupted growth is no touch, any other change is one.
    let file = store.file();
    let state = Fingerprint::of(&file).unwrap().state();
    store.engine.writing_origin([state, Bytes::from(vec![0; 32])].concat().into()).unwrap();
    assert!(is_known(&file, &store.engine));
    file.write_all_at(&[1], store.len() - 1).unwrap();
    assert!(is_known(&file, &store.engine));
    store.engine.wrote_origin(Bytes::from(vec![0; 32]));
    assert!(!is_known(&file, &store.engine));
}

fn lease(id: u64, value: Option<&'static str>) -> Op {
    (Bucket::Lease, id.to_be_bytes().to_vec().into(), value.map(Bytes::from))
}

#[test]
fn a_checkpoint_writes_only_the_leases_that_changed() {
    let mut store = Fixture::new(0, 0);
    store.submit((1..=50_000).map(|id| lease(2 * id, Some("sixty seconds"))).collect());
    store.write(Way::Replace);
    let whole = store.write(Way::Grow);
    for id in [0, 50_000, 100_000] {
        store.submit(vec![lease(id + 1, Some("new")), lease(id, None), lease(4, Some("longer"))]);
        let bytes = store.write(Way::Grow);
        assert!(bytes < whole / 20, "{bytes} of {whole} bytes");
        store.assert_has_the_engines_leases();
    }
}

#[test]
fn an_abandoned_checkpoint_loses_no_change_of_a_lease() {
    for abandoned in [Way::Replace, Way::Grow] {
        let mut store = Fixture::new(0, 0);
        store.submit((1..=500).map(|id| lease(id, Some("sixty seconds"))).collect());
        store.write(Way::Replace);
        store.write(Way::Grow);
        store.submit(vec![lease(7, None)]);
        drop(store.prepare(abandoned).unwrap());
        store.submit(vec![lease(400, None)]);
        store.write(Way::Grow);
        store.assert_has_the_engines_leases();
    }
}

#[test]
fn the_reported_size_counts_rows_while_a_checkpoint_writes_them() {
    const ROW_BYTES: u64 = 100_000;
    let mut store = Fixture::new(1, 10);
    store.write(Way::Replace);
    let ops = vec![(Bucket::Key, Bytes::from("z"), Some(vec![7; ROW_BYTES as usize].into()))];
    store.engine.submit(Batch { size_bytes: ROW_BYTES, ..batch(2, ops) });
    let before = store.engine.file_bytes(ROW_BYTES);
    let prepared = store.prepare(Way::Grow).unwrap();
    assert_eq!(store.engine.file_bytes(ROW_BYTES), before);
    store.checkpoint.publish(prepared, &store.engine).unwrap();
    assert_eq!(store.engine.file_bytes(ROW_BYTES), store.checkpoint.bytes());
}
