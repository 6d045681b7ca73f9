//! Tests of the engine.

mod doubts;
mod replay;
mod saved;

use super::write::{OVERLAPPING_TABLES_MAX, Sealed, ingest};
use super::*;
use crate::checkpoint::{Checkpoint, Way};
use crate::testing::{ID, new_engine, open};
use crate::wal::Metadata;
use fjall::AbstractTree as _;
use rusd_bbolt::Pins;
use rusd_testkit::TestRng;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// How long fjall may take to do what it does in the background.
const PATIENCE: Duration = Duration::from_secs(30);
type Model = BTreeMap<(Bucket, Vec<u8>), Vec<u8>>;
type Change = (Bucket, Vec<u8>, Option<Vec<u8>>);

fn bytes(dice: &mut TestRng, count: usize) -> Vec<u8> {
    (0..count).map(|_| dice.below(256) as u8).collect()
}

fn rows(engine: &Engine) -> Model {
    let mut rows = Model::new();
    for bucket in [Bucket::Key, Bucket::Lease] {
        let mut visit = |key: &[u8], value: &Bytes| {
            let row = (bucket, key.to_vec());
            assert!(rows.last_key_value().is_none_or(|(last, _)| *last < row));
            rows.insert(row, value.to_vec());
            ControlFlow::Continue(())
        };
        engine.scan(bucket, b"", None, &mut visit).unwrap();
    }
    rows
}

fn batch(index: u64, ops: Vec<Change>) -> Batch {
    // What changes leases alone makes no revision.
    let makes_none = ops.iter().all(|op| op.0 == Bucket::Lease);
    Batch {
        ops: ops.into_iter().map(|(b, k, v)| (b, Bytes::from(k), v.map(Bytes::from))).collect(),
        consistent_index: index,
        term: 1 + index / 100,
        revision: if makes_none { 1 } else { index as i64 + 1 },
        size_bytes: index * 4096,
    }
}

fn leases(ops: impl IntoIterator<Item = (Vec<u8>, Option<Vec<u8>>)>) -> Vec<Change> {
    ops.into_iter().map(|(key, value)| (Bucket::Lease, key, value)).collect()
}

fn revision(index: u64) -> Vec<u8> {
    (index as i64 + 1).to_be_bytes().to_vec()
}

/// [`history`], and now and then some older revisions are compacted away.
fn compacted(index: u64, size: u64) -> Vec<Change> {
    let mut ops = history(index, size);
    if index.is_multiple_of(40) {
        let old = (index.saturating_sub(90)..index - 5).filter(|n| n % 3 != 0);
        ops.extend(old.map(|n| (Bucket::Key, revision(n), None)));
    }
    ops
}

/// Batch `index` of a fixed history: a revision, and some rows that change.
fn history(index: u64, size: u64) -> Vec<Change> {
    let mut dice = TestRng::new(index);
    let mut ops = leases((0..1 + dice.below(3)).map(|_| {
        let key = dice.below(60).to_be_bytes().to_vec();
        let size = dice.below(size) as usize;
        (key, (dice.below(4) != 0).then(|| bytes(&mut dice, size)))
    }));
    let size = dice.below(size) as usize;
    ops.push((Bucket::Key, revision(index), Some(bytes(&mut dice, size))));
    ops
}

/// Writes the engine's last level.
fn settle(engine: &Engine, checkpoint: &mut Checkpoint) {
    let prepared = checkpoint.prepare(engine, Way::Grow, 0, &mut || true).unwrap();
    checkpoint.publish(prepared, engine).unwrap();
}

fn advance(model: &mut Model, ops: Vec<Change>) {
    for (bucket, key, value) in ops {
        match value {
            Some(value) => model.insert((bucket, key), value),
            None => model.remove(&(bucket, key)),
        };
    }
}

#[test]
fn reads_its_writes_and_reopens() {
    let tmp = tempfile::tempdir().unwrap();
    let dir = tmp.path().join("fjall");
    let opened = open(&dir);
    assert_eq!(opened.kind, OpenKind::Fresh);
    let engine = opened.engine;
    assert_eq!(engine.position(), (0, 0));
    let mut model = Model::new();
    for i in 1..=500 {
        let ops = compacted(i, 300);
        engine.submit(batch(i, ops.clone()));
        for (bucket, key, _) in &ops {
            let newest = ops.iter().rev().find(|op| (op.0, &op.1) == (*bucket, key));
            let newest = newest.and_then(|op| op.2.clone());
            assert_eq!(engine.get(*bucket, key).unwrap().map(|b| b.to_vec()), newest);
        }
        advance(&mut model, ops);
        if i % 50 == 0 {
            assert_eq!(rows(&engine), model);
        }
        if i % 130 == 0 {
            engine.flush().unwrap();
            let now = engine.shared.current.read();
            assert!(now.active.bytes() == 0 && now.sealed.is_none());
        }
    }
    assert_eq!(engine.position(), (500, 6));
    engine.flush().unwrap();
    let index = engine.get(Bucket::Meta, b"consistent_index").unwrap().unwrap();
    assert_eq!(index[..], 500u64.to_be_bytes());
    assert_eq!(engine.get(Bucket::Auth, b"").unwrap(), None);
    settle(&engine, &mut Checkpoint::none(tmp.path()));
    engine.submit(Batch { ops: Vec::new(), ..batch(500, history(500, 300)) });
    engine.close().unwrap();
    drop(engine);

    let opened = open(&dir);
    assert_eq!(opened.kind, OpenKind::Existing);
    assert_eq!(opened.engine.position(), (500, 6));
    assert_eq!(opened.engine.revision(), 501);
    assert!(opened.engine.lacks(None));
    let path = tmp.path().join("db");
    let file = Arc::new(std::fs::File::open(&path).unwrap());
    opened.engine.set_last_level(LastLevel::of(&path, file, &Pins::default()).unwrap()).unwrap();
    assert_eq!(rows(&opened.engine), model);
    opened.engine.verify().unwrap();
    assert_eq!(opened.engine.size_bytes(), 500 * 4096);
    opened.engine.give_up("test").unwrap();
    drop(opened);

    let opened = open(&dir);
    assert!(matches!(opened.kind, OpenKind::Rebuilt(_)));
    assert_eq!(opened.engine.position(), (0, 0));
    assert!(rows(&opened.engine).is_empty());
    assert!(matches!(Engine::open(&dir, ID, Box::new(|_| {})), Err(EngineError::Locked(_))));
    drop(opened);
    let other = Metadata { node_id: 8, ..ID };
    let opened = Engine::open(&dir, other, Box::new(|_| {})).unwrap();
    assert!(matches!(opened.kind, OpenKind::Rebuilt(_)));
}

#[test]
fn many_revisions_at_once_are_what_they_are_one_by_one_also_from_a_file_that_is_not_in_memory() {
    let (tmp, engine) = new_engine();
    let (mut model, mut checkpoint) = (Model::new(), Checkpoint::none(tmp.path()));
    for i in 1..=1_000 {
        engine.submit(batch(i, compacted(i, 3_000)));
        advance(&mut model, compacted(i, 3_000));
        if i == 900 {
            settle(&engine, &mut checkpoint);
        }
    }
    let file = std::fs::File::open(tmp.path().join("db")).unwrap();
    rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    let keys: Vec<_> = (0..1_010).step_by(7).map(revision).collect();
    let found = engine.revisions(&keys.iter().map(Vec::as_slice).collect::<Vec<_>>()).unwrap();
    let expected = keys.into_iter().map(|key| model.get(&(Bucket::Key, key)).cloned());
    assert!(found.into_iter().eq(expected.map(|row| row.map(Bytes::from))));
}

#[test]
fn ranges_and_breaks() {
    let (_tmp, engine) = new_engine();
    let key = |i: u8| vec![i];
    engine.submit(batch(1, leases((0..100).map(|i| (key(i * 2), Some(vec![1]))))));
    engine.flush().unwrap();
    engine.submit(batch(2, leases((0..50).map(|i| (key(i * 4 + 1), Some(vec![2]))))));
    let mut seen = Vec::new();
    engine
        .scan(Bucket::Lease, &[10], Some(&[30]), &mut |key, _| {
            seen.push(key[0]);
            if key[0] >= 20 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })
        .unwrap();
    assert_eq!(seen, [10, 12, 13, 14, 16, 17, 18, 20]);
    engine.scan(Bucket::Lease, &[30], Some(&[10]), &mut |_, _| panic!("inverted")).unwrap();
}

/// Each batch writes the same number into every row: a scan that sees two numbers saw two moments.
#[test]
fn a_scan_sees_one_moment_while_rows_move() {
    const ROWS: u64 = 40;
    let (_tmp, engine) = new_engine();
    let write = |i: u64| {
        // Also a row that is only there in every other batch.
        let mut ops: Vec<_> =
            (0..ROWS).map(|k| (k.to_be_bytes().to_vec(), Some(i.to_be_bytes().to_vec()))).collect();
        ops.push((b"~".to_vec(), i.is_multiple_of(2).then(|| i.to_be_bytes().to_vec())));
        engine.submit(batch(i, leases(ops)));
    };
    write(1);
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                let mut last = 0;
                while !stop.load(Ordering::Relaxed) {
                    let seen = rows(&engine);
                    let numbers: Vec<&Vec<u8>> = seen.values().collect();
                    assert!(numbers.windows(2).all(|w| w[0] == w[1]), "two moments");
                    let number = u64::from_be_bytes(numbers[0][..].try_into().unwrap());
                    assert_eq!(seen.len() as u64, ROWS + u64::from(number % 2 == 0));
                    assert!(number >= last, "went back");
                    last = number;
                    let one = engine.get(Bucket::Lease, &3u64.to_be_bytes()).unwrap().unwrap();
                    assert!(u64::from_be_bytes(one[..].try_into().unwrap()) >= number);
                }
            });
        }
        for i in 2..3000 {
            write(i);
            if i % 7 == 0 {
                engine.flush().unwrap();
            }
        }
        stop.store(true, Ordering::Relaxed);
    });
}

#[test]
fn the_memtables_are_bounded() {
    let (_tmp, engine) = new_engine();
    let value = vec![5u8; 3 * 1024 * 1024];
    for i in 1..=40 {
        engine.submit(batch(i, leases([(i.to_be_bytes().to_vec(), Some(value.clone()))])));
        let sealed = engine.shared.progress.lock().sealed_bytes;
        assert!(sealed + engine.shared.current.read().active.bytes() <= MEMTABLES_BYTES_MAX);
    }
    assert_eq!(rows(&engine).len(), 40);
}

/// What a kill leaves after so many of the calls that put the newest rows into tables.
fn half_written(engine: &Engine, calls: usize) {
    let sealed = Sealed::new(&mut engine.shared.current.read().clone());
    for (keyspace, rows) in &engine.shared.steps(&sealed)[..calls] {
        ingest(keyspace, rows).unwrap();
    }
}

/// After each of the calls that put rows into tables, and with none of the rows that follow.
#[test]
fn a_stop_between_tables_leaves_the_state_before_or_the_one_after() {
    const BEFORE: u64 = 100;
    const AFTER: u64 = 160;
    for done in 0..=2 {
        let (tmp, engine) = new_engine();
        let dir = tmp.path().join("fjall");
        let mut model = Model::new();
        let mut models = Vec::new();
        for (first, last) in [(1, BEFORE), (BEFORE + 1, AFTER)] {
            for i in first..=last {
                let ops = history(i, 50);
                advance(&mut model, ops.clone());
                engine.submit(batch(i, ops));
            }
            models.push(model.clone());
            if last == BEFORE {
                engine.flush().unwrap();
            }
        }
        half_written(&engine, done);
        // As a kill does: nothing else is written.
        drop(engine);
        let Opened { engine, kind } = open(&dir);
        assert_eq!(kind, OpenKind::Existing);
        if done < 2 {
            assert_eq!(engine.position().0, BEFORE);
            assert!(rows(&engine) == models[0], "{done}");
            // The log feeds the rest again.
            (BEFORE + 1..=AFTER).for_each(|i| engine.submit(batch(i, history(i, 50))));
        } else {
            assert_eq!(engine.position().0, AFTER);
        }
        assert!(rows(&engine) == models[1], "{done}");
        engine.close().unwrap();
        drop(engine);
        assert!(rows(&open(&dir).engine) == models[1], "{done}");
    }
}

/// The files below a directory, in order.
fn files(dir: &Path) -> BTreeSet<PathBuf> {
    let paths = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { [path].into() }).collect()
}

#[test]
fn damage_never_gives_short_data_with_a_high_position() {
    const BATCHES: u64 = 700;
    let (tmp, engine) = new_engine();
    let dir = tmp.path().join("fjall");
    let mut models = vec![Model::new()];
    for i in 1..=BATCHES {
        let ops = history(i, 3000);
        let mut model = models.last().unwrap().clone();
        advance(&mut model, ops.clone());
        models.push(model);
        engine.submit(batch(i, ops));
        // Each makes a table, and each file is damaged in several ways.
        if i % 50 == 0 {
            engine.flush().unwrap();
        }
    }
    engine.close().unwrap();
    drop(engine);
    let all = files(&dir);
    let kinds: Vec<String> =
        all.iter().map(|f| f.strip_prefix(&dir).unwrap().display().to_string()).collect();
    assert!(kinds.iter().any(|k| k.contains("tables/")), "{kinds:?}");
    assert!(kinds.iter().filter(|k| k.ends_with(".jnl")).count() >= 1, "{kinds:?}");

    // Journals are preallocated: only what is written counts.
    let all: Vec<(PathBuf, Vec<u8>, usize)> = all
        .iter()
        .map(|path| {
            let mut bytes = std::fs::read(path).unwrap();
            let size = bytes.len();
            bytes.truncate(bytes.iter().rposition(|b| *b != 0).map_or(0, |last| last + 1));
            (path.strip_prefix(&dir).unwrap().to_owned(), bytes, size)
        })
        .collect();
    let target = tmp.path().join("copy");
    let put = |name: &Path, bytes: &[u8], size: usize| {
        let path = target.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, bytes).unwrap();
        std::fs::OpenOptions::new().write(true).open(&path).unwrap().set_len(size as u64).unwrap();
    };
    let mut dice = TestRng::new(4711);
    let mut rebuilt = 0;
    for (name, whole, size) in &all {
        let flips = if name.extension().is_some_and(|e| e == "jnl") { 15 } else { 1 };
        for case in std::iter::repeat_n(0, flips).chain(4..9) {
            let _ = std::fs::remove_dir_all(&target);
            for (name, bytes, size) in &all {
                put(name, bytes, *size);
            }
            let mut bytes = whole.clone();
            let at = dice.below(bytes.len().max(1) as u64) as usize;
            match case {
                0 if !bytes.is_empty() => bytes[at] ^= 1 << dice.below(8),
                6 if !bytes.is_empty() => {
                    let end = (at + 512).min(bytes.len());
                    bytes[at..end].fill(0);
                }
                _ => {}
            }
            match case {
                4 => put(name, &bytes, at),
                5 => put(name, &bytes, size.saturating_sub(1)),
                7 => put(name, &bytes, 0),
                8 => std::fs::remove_file(target.join(name)).unwrap(),
                _ => put(name, &bytes, *size),
            }
            let what = format!("{} case {case} at {at}", name.display());
            let opened = open(&target);
            let position = opened.engine.position().0;
            assert_ne!(opened.kind, OpenKind::Fresh, "{what}");
            if opened.kind != OpenKind::Existing {
                assert_eq!(position, 0, "{what}");
                rebuilt += 1;
            }
            assert!(position <= BATCHES, "{what}");
            assert!(rows(&opened.engine) == models[position as usize], "{what}: {position}");
        }
    }
    assert!(rebuilt > 0);
}

/// With 256 that overlap fjall would not open its list of them.
#[test]
fn tables_are_few_however_often_they_are_written() {
    const KEYS: u64 = 16;
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path()).engine;
    let mut dice = TestRng::new(3);
    let mut most = 0;
    for index in 1..=600 {
        // Incompressible, and always the same keys.
        let ops = (0..KEYS).map(|key| (key.to_be_bytes().to_vec(), Some(bytes(&mut dice, 500))));
        engine.submit(batch(index, leases(ops)));
        engine.flush().unwrap();
        most = most.max(engine.shared.state.tree.l0_run_count());
    }
    assert!(most <= OVERLAPPING_TABLES_MAX, "{most} tables");
    let left = rows(&engine);
    engine.close().unwrap();
    drop(engine);
    let again = open(dir.path());
    assert_eq!((again.kind, rows(&again.engine)), (OpenKind::Existing, left));
}

/// Tables that the last level covers go at once, and whoever reads them still does.
#[test]
fn tables_give_up_what_the_last_level_has() {
    let (tmp, engine) = new_engine();
    let mut checkpoint = Checkpoint::none(tmp.path());
    let mut model = Model::new();
    let mut views = Vec::new();
    for index in 1..=400 {
        let ops = compacted(index, 3_000);
        advance(&mut model, ops.clone());
        engine.submit(batch(index, ops));
        if index % 10 == 0 {
            engine.flush().unwrap();
        }
        if index % 50 == 0 {
            assert!(engine.shared.revisions.tree.table_count() > 1);
            views.push((engine.view().unwrap(), model.clone()));
            settle(&engine, &mut checkpoint);
            assert_eq!(engine.shared.revisions.tree.table_count(), 1);
            assert_eq!(rows(&engine), model);
        }
    }
    for (view, model) in views {
        let seen = view.rows(Bucket::Key).map(|row| row.unwrap());
        let seen: Vec<_> = seen.map(|(key, value)| (key.to_vec(), value.to_vec())).collect();
        let keys = model.into_iter().filter(|((bucket, _), _)| *bucket == Bucket::Key);
        assert!(seen == keys.map(|((_, key), value)| (key, value)).collect::<Vec<_>>());
    }
}
