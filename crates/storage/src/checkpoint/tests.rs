use super::*;
use crate::wal::Metadata;
use rusd_bbolt::{Direction, Item, testing};
use rusd_mvcc::backend::{Backend as _, Batch, Bucket};
use std::fs::OpenOptions;
use std::os::unix::fs::FileExt as _;
use tempfile::TempDir;

fn is_known(file: &File, engine: &Engine) -> bool {
    engine.read_origin().matches(&Fingerprint::of(file).unwrap())
}

struct World {
    tmp: TempDir,
    engine: Engine,
    index: u64,
}

impl World {
    fn new() -> World {
        let tmp = tempfile::tempdir().unwrap();
        let id = Metadata { node_id: 7, cluster_id: 9 };
        let on_fatal = Box::new(|reason: &str| panic!("{reason}"));
        let engine = Engine::open(&tmp.path().join("fjall"), id, on_fatal).unwrap().engine;
        World { tmp, engine, index: 0 }
    }

    fn put(&mut self, key: u64, value: usize) {
        let key = Bytes::from(key.to_be_bytes().to_vec());
        self.submit(vec![(Bucket::Key, key, Some(vec![7; value].into()))]);
    }

    fn submit(&mut self, ops: Vec<(Bucket, Bytes, Option<Bytes>)>) {
        self.index += 1;
        let (consistent_index, revision) = (self.index, self.index as i64);
        self.engine.submit(Batch { ops, consistent_index, term: 3, revision, size_bytes: 0 });
    }

    /// A bucket's rows in the file.
    fn rows(&self, bucket: &[u8]) -> Vec<(Bytes, Bytes)> {
        let db = Db::open(File::open(self.tmp.path().join("db")).unwrap()).unwrap();
        let bucket = db.bucket(bucket).unwrap().unwrap();
        let row = |item| match item {
            Ok(Item::Row(key, value)) => (key, value),
            other => panic!("{other:?}"),
        };
        db.walk(&bucket, Direction::Forward).map(row).collect()
    }

    fn write(&self, checkpoint: &mut Checkpoint, way: Way) -> Result<u64> {
        let mut prepared = checkpoint.prepare(&self.engine, way, 0, &mut || true);
        if let Err(CheckpointError::CannotGrow(_)) = prepared {
            assert!(way == Way::Grow && checkpoint.growth_bytes().is_none());
            prepared = checkpoint.prepare(&self.engine, Way::Replace, 0, &mut || true);
        }
        let prepared = prepared?;
        assert_eq!(prepared.index(), self.index);
        let bytes = prepared.bytes();
        checkpoint.publish(prepared, &self.engine)?;
        Ok(bytes)
    }

    /// Checks the file as a whole: its index and its rows in bucket key.
    fn read(&self) -> (u64, usize) {
        let file = File::open(self.tmp.path().join("db")).unwrap();
        let db = Db::open(&file).unwrap();
        db.check().unwrap();
        assert!(is_known(&file, &self.engine));
        let keys = db.bucket(b"key").unwrap().unwrap();
        let rows = db.walk(&keys, Direction::Forward);
        let rows = rows.filter(|item| matches!(item, Ok(Item::Row(..)))).count();
        (import::consistent_index(&file).unwrap(), rows)
    }

    fn file(&self) -> File {
        let path = self.tmp.path().join("db");
        OpenOptions::new().read(true).write(true).open(path).unwrap()
    }

    fn len(&self) -> u64 {
        std::fs::metadata(self.tmp.path().join("db")).unwrap().len()
    }
}

#[test]
fn each_replacement_is_whole_and_no_larger_than_it_has_to_be() {
    let mut world = World::new();
    let mut checkpoint = Checkpoint::none(world.tmp.path());
    assert_eq!((checkpoint.index(), checkpoint.bytes()), (None, 0));
    for n in 0..600 {
        world.put(n, 1000);
    }
    world.write(&mut checkpoint, Way::Replace).unwrap();
    assert_eq!(world.read(), (600, 600));
    let (once, mut txid) = (world.len(), 0);
    for round in 1..=4 {
        world.put(1000 + round, 1000);
        let bytes = world.write(&mut checkpoint, Way::Replace).unwrap();
        assert_eq!(world.read(), (600 + round, 600 + round as usize));
        assert_eq!(checkpoint.index(), Some(600 + round));
        assert!(bytes.abs_diff(once) < once / 50 && bytes == world.len(), "{bytes} of {once}");
        let file = File::open(world.tmp.path().join("db")).unwrap();
        let now = Db::open(&file).unwrap().meta().txid;
        assert!(now > txid);
        txid = now;
    }
    // Opened anew: what it says of itself is enough to go on.
    let mut checkpoint = Checkpoint::of(world.tmp.path(), world.file(), &world.engine).unwrap();
    assert_eq!(checkpoint.index(), Some(604));
    world.put(5000, 10);
    world.write(&mut checkpoint, Way::Replace).unwrap();
    assert_eq!(world.read(), (605, 605));
    world.engine.close().unwrap();
}

/// A row of a small bucket.
fn small(
    bucket: Bucket,
    key: &'static str,
    value: Option<Vec<u8>>,
) -> (Bucket, Bytes, Option<Bytes>) {
    (bucket, Bytes::from_static(key.as_bytes()), value.map(Bytes::from))
}

#[test]
fn a_growth_costs_what_changed_and_the_file_is_whole_each_time() {
    let mut world = World::new();
    let mut checkpoint = Checkpoint::none(world.tmp.path());
    for n in 0..3_000 {
        world.put(n, 1000);
    }
    // The first file is written whole, whatever is asked for.
    world.write(&mut checkpoint, Way::Grow).unwrap();
    let once = world.len();
    for round in 1..=40 {
        world.put(5_000 + round, 1000);
        if round % 10 == 0 {
            let value = (round % 20 == 0).then(|| vec![round as u8; 20]);
            world.submit(vec![small(Bucket::Lease, "lease", value)]);
        }
        let bytes = world.write(&mut checkpoint, Way::Grow).unwrap();
        assert!(bytes < 14 * 4096, "{bytes} bytes in round {round}");
        assert_eq!(world.read(), (world.index, 3_000 + round as usize));
        assert_eq!(checkpoint.index(), Some(world.index));
        assert_eq!(
            world.rows(b"lease").len(),
            usize::from((20..30).contains(&round) || round == 40)
        );
    }
    assert!(world.len() < once + once / 8, "{} of {once}", world.len());
    // Opened anew, in turns with replacements, and after what was not published.
    for way in [Way::Grow, Way::Replace, Way::Grow, Way::Grow, Way::Replace, Way::Grow] {
        checkpoint = Checkpoint::of(world.tmp.path(), world.file(), &world.engine).unwrap();
        for _ in 0..2 {
            world.put(6_000 + world.index, 5);
            let before = (checkpoint.index().unwrap(), world.read().1);
            checkpoint.prepare(&world.engine, way, 0, &mut || true).unwrap();
            assert_eq!(world.read(), before);
            world.write(&mut checkpoint, way).unwrap();
            assert_eq!(world.read(), (world.index, before.1 + 1));
        }
    }
    world.engine.close().unwrap();
}

/// Or it would wait for minutes after a bulk load, until the budget has as much to spare.
#[test]
fn pages_that_large_rows_leave_half_empty_are_not_expected_of_the_next_growth() {
    let mut world = World::new();
    let mut checkpoint = Checkpoint::none(world.tmp.path());
    world.put(0, 10);
    world.write(&mut checkpoint, Way::Grow).unwrap();
    (1..2000).for_each(|key| world.put(key, 1100));
    let bytes = world.write(&mut checkpoint, Way::Grow).unwrap();
    assert!(bytes > 2000 * 1300, "{bytes}");
    let expected = checkpoint.growth_bytes().unwrap();
    assert!(expected < 64 * 1024, "{expected}");
    world.engine.close().unwrap();
}

#[test]
fn what_a_compaction_took_out_leaves_with_the_next_growth() {
    let mut world = World::new();
    let mut checkpoint = Checkpoint::none(world.tmp.path());
    for n in 0..100 {
        world.put(n, 100);
    }
    world.write(&mut checkpoint, Way::Grow).unwrap();
    let mark = |revision: u64| Some([&revision.to_be_bytes()[..], b"_", &[0; 8]].concat());
    let rows = |world: &World| world.engine.view().unwrap().rows(Bucket::Key).count();
    let remove = |world: &mut World, round: u64| {
        let mut ops = vec![small(Bucket::Meta, "finishedCompactRev", mark(round))];
        let gone = round * 20..(round + 1) * 20;
        ops.extend(gone.map(|key| (Bucket::Key, Bytes::from(key.to_be_bytes().to_vec()), None)));
        world.submit(ops);
    };
    for round in 0..4 {
        remove(&mut world, round);
        let left = 80 - 20 * round as usize;
        assert_eq!((rows(&world), world.engine.removed_rows()), (left, 20));
        // One state of the file never came: the next is made without the same rows.
        checkpoint.prepare(&world.engine, Way::Grow, 0, &mut || true).unwrap();
        assert_eq!((rows(&world), world.read().1), (left, left + 20));
        let way = if round == 2 { Way::Replace } else { Way::Grow };
        world.write(&mut checkpoint, way).unwrap();
        assert_eq!((rows(&world), world.engine.removed_rows()), (left, 0));
        assert_eq!(world.read(), (world.index, left));
        let marks = world.rows(b"meta");
        assert!(
            marks.iter().any(|(key, mark)| key == "finishedCompactRev" && mark[7] == round as u8)
        );
    }
    // Taken out before the file had them.
    (100..200).for_each(|n| world.put(n, 100));
    remove(&mut world, 5);
    world.write(&mut checkpoint, Way::Grow).unwrap();
    assert_eq!((rows(&world), world.read().1), (100, 100));
    world.engine.close().unwrap();
}

/// Whoever has a view reads it to the end, whatever becomes of the file.
#[test]
fn a_view_outlives_the_states_of_the_file() {
    let mut world = World::new();
    let mut checkpoint = Checkpoint::none(world.tmp.path());
    let all = |view: &View| view.rows(Bucket::Key).collect::<std::result::Result<Vec<_>, _>>();
    (0..500).for_each(|n| world.put(n, 900));
    world.write(&mut checkpoint, Way::Grow).unwrap();
    let view = world.engine.view().unwrap();
    let mut half = view.rows(Bucket::Key);
    let before = all(&view).unwrap();
    let mut begun: Vec<_> = half.by_ref().take(100).map(|row| row.unwrap()).collect();
    for round in 0..8 {
        let from = 500 + round * 100;
        (from..from + 100).for_each(|n| world.put(n, 900));
        let gone = (from - 400..from - 300).chain(round * 13..round * 13 + 13);
        let gone = gone.map(|key| (Bucket::Key, Bytes::from(key.to_be_bytes().to_vec()), None));
        world.submit(gone.collect());
        let way = if round == 5 { Way::Replace } else { Way::Grow };
        world.write(&mut checkpoint, way).unwrap();
        assert!(all(&view).unwrap() == before);
    }
    begun.extend(half.map(|row| row.unwrap()));
    assert!(begun == before);
    world.engine.close().unwrap();
}

#[test]
fn a_file_that_cannot_grow_is_replaced() {
    let mut world = World::new();
    for n in 0..300 {
        world.put(n, 1000);
    }
    // There is no transaction behind the next.
    let path = world.tmp.path().join("db");
    let file = testing::file(u64::MAX - 1, &[("meta", vec![testing::consistent_index(9)])]);
    std::fs::write(&path, file).unwrap();
    let mut checkpoint = Checkpoint::of(world.tmp.path(), world.file(), &world.engine).unwrap();
    assert!(checkpoint.growth_bytes().is_some());
    world.write(&mut checkpoint, Way::Grow).unwrap();
    assert_eq!(world.read(), (300, 300));
    world.engine.close().unwrap();
}

#[test]
fn what_was_not_published_does_not_count() {
    let mut world = World::new();
    let mut checkpoint = Checkpoint::none(world.tmp.path());
    for n in 0..600 {
        world.put(n, 1000);
    }
    world.write(&mut checkpoint, Way::Replace).unwrap();
    for way in [Way::Grow, Way::Replace] {
        world.put(700, 5);
        checkpoint.prepare(&world.engine, way, 0, &mut || true).unwrap();
        assert_eq!(world.read(), (600, 600));
        if way == Way::Replace {
            let stopped = checkpoint.prepare(&world.engine, way, 0, &mut || false);
            assert!(matches!(stopped, Err(CheckpointError::Stopped)));
        }
        assert_eq!(world.read(), (600, 600));
    }
    remove_temporary(world.tmp.path()).unwrap();
    assert!(!world.tmp.path().join(TEMPORARY).exists());
    // An interrupted growth is no touch, any other change is one.
    let file = OpenOptions::new().read(true).write(true).open(world.tmp.path().join("db")).unwrap();
    let state = Fingerprint::of(&file).unwrap().state();
    world.engine.writing_origin([state, Bytes::from(vec![0; 32])].concat().into()).unwrap();
    assert!(is_known(&file, &world.engine));
    file.write_all_at(&[1], world.len() - 1).unwrap();
    assert!(is_known(&file, &world.engine));
    world.engine.wrote_origin(Bytes::from(vec![0; 32]));
    assert!(!is_known(&file, &world.engine));
    world.engine.close().unwrap();
}

fn lease(id: u64, value: Option<&'static str>) -> (Bucket, Bytes, Option<Bytes>) {
    (Bucket::Lease, id.to_be_bytes().to_vec().into(), value.map(Bytes::from))
}

impl World {
    fn assert_has_the_engines_leases(&self) {
        self.read();
        let leases = self.engine.view().unwrap().rows(Bucket::Lease).map(|row| row.unwrap());
        assert!(self.rows(b"lease") == leases.collect::<Vec<_>>());
    }
}

#[test]
fn a_checkpoint_writes_only_the_leases_that_changed() {
    let mut world = World::new();
    let mut checkpoint = Checkpoint::none(world.tmp.path());
    world.submit((1..=50_000).map(|id| lease(2 * id, Some("sixty seconds"))).collect());
    world.write(&mut checkpoint, Way::Replace).unwrap();
    let whole = world.write(&mut checkpoint, Way::Grow).unwrap();
    for id in [0, 50_000, 100_000] {
        world.submit(vec![lease(id + 1, Some("new")), lease(id, None), lease(4, Some("longer"))]);
        let bytes = world.write(&mut checkpoint, Way::Grow).unwrap();
        assert!(bytes < whole / 20, "{bytes} of {whole} bytes");
        world.assert_has_the_engines_leases();
    }
}

#[test]
fn an_abandoned_checkpoint_loses_no_change_of_a_lease() {
    for abandoned in [Way::Replace, Way::Grow] {
        let mut world = World::new();
        let mut checkpoint = Checkpoint::none(world.tmp.path());
        world.submit((1..=500).map(|id| lease(id, Some("sixty seconds"))).collect());
        world.write(&mut checkpoint, Way::Replace).unwrap();
        world.write(&mut checkpoint, Way::Grow).unwrap();
        world.submit(vec![lease(7, None)]);
        drop(checkpoint.prepare(&world.engine, abandoned, 0, &mut || true).unwrap());
        world.submit(vec![lease(400, None)]);
        world.write(&mut checkpoint, Way::Grow).unwrap();
        world.assert_has_the_engines_leases();
    }
}

#[test]
fn the_reported_size_counts_rows_while_a_checkpoint_writes_them() {
    const ROW_BYTES: u64 = 100_000;
    let mut world = World::new();
    let mut checkpoint = Checkpoint::none(world.tmp.path());
    world.put(1, 10);
    world.write(&mut checkpoint, Way::Replace).unwrap();
    let ops = vec![(Bucket::Key, Bytes::from("z"), Some(vec![7; ROW_BYTES as usize].into()))];
    world.engine.submit(Batch {
        ops,
        consistent_index: 2,
        size_bytes: ROW_BYTES,
        term: 3,
        revision: 2,
    });
    let before = world.engine.file_bytes(ROW_BYTES);
    let prepared = checkpoint.prepare(&world.engine, Way::Grow, 0, &mut || true).unwrap();
    assert_eq!(world.engine.file_bytes(ROW_BYTES), before);
    checkpoint.publish(prepared, &world.engine).unwrap();
    assert_eq!(world.engine.file_bytes(ROW_BYTES), checkpoint.bytes());
}
