//! What somebody once doubted: races, ends and errors that no ordinary day brings.

use super::*;
use std::os::unix::fs::FileExt;

/// Whoever looks at the tables again, a defragment say, must not bring back those of before.
#[test]
fn tables_are_never_exchanged_for_older_ones() {
    const ROWS: u64 = 20;
    let (_tmp, engine) = new_engine();
    let shared = &*engine.shared;
    let last = revision(ROWS);
    std::thread::scope(|scope| {
        // Held up in the middle of the exchange, for as long as new tables take.
        let now = shared.current.read();
        scope.spawn(|| shared.show_tables(false));
        for index in 1..=ROWS {
            let row = (row_key(Bucket::Key as u8, &revision(index)), Some(Bytes::from("new")));
            ingest(&shared.revisions, &[row]).unwrap();
        }
        scope.spawn(|| shared.show_tables(false));
        drop(now);
    });
    assert_eq!(engine.get(Bucket::Key, &last).unwrap(), Some("new".into()));
}

#[test]
fn reads_do_not_wait_while_fjall_syncs_its_list_of_tables() {
    let (_tmp, engine) = new_engine();
    engine.submit(batch(1, history(1, 50)));
    engine.flush().unwrap();
    let read = || {
        let view = engine.view().unwrap();
        let rows = [Bucket::Key, Bucket::Meta].map(|bucket| view.rows(bucket).count());
        (rows, view.get(Bucket::Key, &revision(1)).unwrap())
    };
    let (shared, expected) = (&*engine.shared, read());
    assert!(expected.1.is_some());
    let (done, results) = std::sync::mpsc::channel();
    std::thread::scope(|scope| {
        let _syncing = [&shared.revisions, &shared.state]
            .map(|keyspace| fjall::AbstractTree::get_version_history_lock(&keyspace.tree));
        scope.spawn(|| shared.show_tables(false));
        scope.spawn(|| done.send(read()));
        assert_eq!(results.recv_timeout(PATIENCE), Ok(expected));
    });
}

/// Nobody writes any more what came between the last sync and the end.
#[test]
fn who_flushes_a_closed_engine_does_not_wait_for_ever() {
    let tmp = tempfile::tempdir().unwrap();
    let engine = Arc::new(open(&tmp.path().join("fjall")).engine);
    engine.submit(batch(1, history(1, 50)));
    engine.stop();
    let (done, flushed) = std::sync::mpsc::channel();
    let flushing = engine.clone();
    std::thread::spawn(move || done.send(flushing.flush()));
    assert!(flushed.recv_timeout(PATIENCE).expect("it hangs").is_err());
}

/// fjall merges tables on threads of its own, and gives up after an error, without a word.
#[test]
fn a_merge_that_fails_is_not_passed_over() {
    let tmp = tempfile::tempdir().unwrap();
    let dir = tmp.path().join("fjall");
    let engine = Engine::open(&dir, ID, Box::new(|_| {})).unwrap().engine;
    let until = Instant::now() + PATIENCE;
    for index in 1.. {
        engine.submit(batch(index, history(index, 300)));
        if engine.flush().is_err() {
            break;
        }
        assert!(Instant::now() < until, "{index} flushes, and nothing was noticed");
        for table in files(&dir).iter().filter(|file| file.parent().unwrap().ends_with("2/tables"))
        {
            // A merge may have removed it.
            let file = std::fs::OpenOptions::new().write(true).open(table);
            let _ = file.and_then(|file| file.write_all_at(&[0xff; 64], 8));
        }
    }
    drop(engine);
    assert!(matches!(open(&dir).kind, OpenKind::Rebuilt(_)));
}

#[test]
fn a_store_that_has_lost_its_end_is_made_again() {
    let (tmp, engine) = new_engine();
    let dir = tmp.path().join("fjall");
    (1..=9).for_each(|i| engine.submit(batch(i, history(i, 50))));
    let other = vec![(Bucket::Meta, b"confState".to_vec(), Some(vec![1]))];
    engine.submit(batch(10, other));
    engine.close().unwrap();
    drop(engine);
    assert!(open(&dir).engine.lacks(None));
}

#[test]
fn an_import_that_a_kill_ended_is_made_again() {
    let (tmp, engine) = new_engine();
    let dir = tmp.path().join("fjall");
    let row = |i| (row_key(Bucket::Key as u8, &revision(i)), Some(Bytes::from("row")));
    ingest(&engine.shared.revisions, &(1..9).map(row).collect::<Vec<_>>()).unwrap();
    // Its other rows come in batches, and the last of them has the position.
    let ops = batch(0, leases([(vec![1], Some(vec![1]))])).ops;
    engine.submit(Batch { ops, ..Batch::default() });
    engine.flush().unwrap();
    drop(engine);
    assert_eq!(open(&dir).kind, OpenKind::Rebuilt("it was not filled to the end".into()));
}
