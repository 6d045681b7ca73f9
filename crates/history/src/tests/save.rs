//! The rows of saved files.

use super::*;
use crate::save::{Options, save};
use bytes::Bytes;
use rusd_bbolt::{Db, Direction, Item};
use rusd_mvcc::main_revision;

/// The revisions and values in the buckets `key` and `meta`, and what the command has printed.
fn saved(
    history: &Fixture,
    revision: i64,
    with_history: bool,
    bump: bool,
) -> ([Vec<(Bytes, Bytes)>; 2], String) {
    let (folder, mut out) = (tempfile::tempdir().unwrap(), Vec::new());
    let (when, file) = (When::Revision(revision), folder.path().join("then.db"));
    let options = Options { when, view: utc(), with_history, file, is_json: false };
    save(&history.archive, &options, bump, &mut out).unwrap();
    assert_eq!(std::fs::read_dir(&folder).unwrap().count(), 1);
    let db = Db::open(std::fs::File::open(&options.file).unwrap()).unwrap();
    let rows = ["key", "meta"].map(|name| {
        let rows = db.walk(&db.bucket(name.as_bytes()).unwrap().unwrap(), Direction::Forward);
        let pair = |item| if let Ok(Item::Row(key, row)) = item { (key, row) } else { panic!() };
        rows.map(pair).collect()
    });
    (rows, String::from_utf8(out).unwrap())
}

/// Small files go through the spool, and large ones are read twice.
#[test]
fn rows_of_small_and_large_files_are_merged_in_order() {
    for seed in 0..4 {
        let (mut history, mut random, mut stores) =
            (Fixture::new(), TestRng::new(seed), Vec::new());
        for revision in 2..40 {
            let words = [0, 1, 1, 20_000][random.below(4) as usize];
            let value: String = (0..words).map(|_| format!("{:016x}", random.next_u64())).collect();
            history.receive(revision, &format!("k{}", random.below(12)), &value);
            match random.below(12) {
                0 if revision < 20 => drop(history.snapshot(revision)),
                0..6 => history.write(),
                _ => {}
            }
            stores.push((revision, history.store()));
        }
        history.write();
        for (revision, store) in stores.into_iter().rev().step_by(13) {
            let ([rows, _], _) = saved(&history, revision, false, false);
            let rows = rows.into_iter().map(|(_, row)| KeyValue::decode(row).unwrap());
            assert!(
                rows.filter(|kv| !kv.value.is_empty()).eq(store),
                "seed {seed}, revision {revision}"
            );
        }
        let ([rows, _], _) = saved(&history, 39, true, false);
        assert!(rows.iter().rev().take(20).map(|(key, _)| main_revision(key)).eq((20..40).rev()));
    }
}

#[test]
fn bump_raises_the_revision_above_all_recorded_and_marks_it_compacted() {
    let mut history = Fixture::new();
    for (key, value) in [("a", "1"), ("b", "2"), ("b", ""), ("c", "3")] {
        history.change(10, key, value);
    }
    let ([rows, meta], printed) = saved(&history, 4, false, true);
    let revisions: Vec<i64> = rows.iter().map(|(key, _)| main_revision(key)).collect();
    assert_eq!(revisions, [2, 1_000_000_005]);
    assert_eq!(
        Vec::from_iter(meta.iter().map(|(_, mark)| main_revision(mark))),
        [1_000_000_005; 2]
    );
    assert!(printed.ends_with("then.db --data-dir restored.etcd\n"), "{printed}");
}
