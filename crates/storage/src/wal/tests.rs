//! Tests of the log.

use super::*;
use bytes::Bytes;
use rusd_pb::raftpb::ConfState;
use std::ffi::OsString;
use std::fs::OpenOptions;

const SMALL: u64 = 4096;
const META: Metadata = Metadata { node_id: 0x1234, cluster_id: u64::MAX - 7 };

/// Opens a log that was just closed. Another test may be starting a program at this moment: until
/// its exec, the child holds every lock of this process.
fn open_sized(dir: &Path, segment_bytes: u64) -> Result<(Wal, Replay), WalError> {
    for _ in 0..100 {
        match Wal::open_sized(dir, segment_bytes) {
            Err(WalError::Locked(_)) => std::thread::sleep(std::time::Duration::from_millis(10)),
            opened => return opened,
        }
    }
    Wal::open_sized(dir, segment_bytes)
}

fn reopen(wal: Wal, dir: &Path) -> (Wal, Replay) {
    drop(wal);
    open_sized(dir, SMALL).unwrap()
}

/// A new log, and where it is.
fn sized(segment_bytes: u64) -> (tempfile::TempDir, PathBuf, Wal) {
    let tmp = tempfile::tempdir().unwrap();
    let dir = tmp.path().join("wal");
    assert!(!Wal::exists(&dir));
    let wal = Wal::create_sized(&dir, META, segment_bytes).unwrap();
    (tmp, dir, wal)
}

fn entry(index: u64, term: u64, size: usize) -> Entry {
    let data: Vec<u8> = (0..size).map(|i| (i as u64 * 7 + index) as u8 | 1).collect();
    Entry { index, term, data: Bytes::from(data), ..Entry::default() }
}

fn state(term: u64, commit: u64) -> HardState {
    HardState { term, vote: 3, commit }
}

fn names(dir: &Path) -> Vec<OsString> {
    let names = std::fs::read_dir(dir).unwrap().map(|e| e.unwrap().file_name());
    let mut names: Vec<OsString> = names.filter(|name| is_segment(name)).collect();
    names.sort();
    names
}

#[test]
fn round_trip_reopen_and_cut() {
    let (_tmp, dir, mut wal) = sized(SMALL);
    assert!(Wal::exists(&dir));
    assert!(matches!(Wal::create(&dir, META), Err(WalError::Exists(_))));
    assert!(matches!(Wal::open(&dir), Err(WalError::Locked(_))));
    let mut model = Vec::new();
    for i in 1..=200u64 {
        let e = entry(i, 1 + i / 60, (i as usize * 13) % 300);
        let state = (i % 3 == 0).then(|| state(1 + i / 60, i - 2));
        wal.save(state.as_ref(), std::slice::from_ref(&e), i % 2 == 0).unwrap();
        model.push(e);
        if i % 41 == 0 {
            let replay;
            (wal, replay) = reopen(wal, &dir);
            assert_eq!(replay.log.last_index, i);
            assert_eq!(replay.metadata, META);
            assert_eq!(replay.log.tail[0].index, replay.log.hard_state.commit + 1);
            assert_eq!(replay.repaired_at, None);
        }
    }
    assert!(names(&dir).len() > 5, "{:?}", names(&dir));
    let reader = wal.reader();
    assert_eq!(reader.bounds(), (1, 200));
    assert_eq!(reader.entries(1, 201, u64::MAX).unwrap(), model);
    assert_eq!(reader.entries(57, 58, 0).unwrap(), model[56..57]);
    let bytes = |end: usize| model[99..end].iter().map(|e| e.data.len()).sum::<usize>();
    let end = (100..200).rfind(|end| bytes(*end) <= 1000).unwrap();
    assert_eq!(reader.entries(100, 201, 1000).unwrap(), model[99..end]);
    assert!(matches!(reader.entries(0, 5, 1), Err(WalError::OutOfRange { .. })));
    assert!(matches!(reader.entries(5, 202, 1), Err(WalError::OutOfRange { .. })));
    let mut seen = Vec::new();
    reader
        .for_each(33, 160, &mut |e| {
            seen.push(e);
            Ok(())
        })
        .unwrap();
    assert_eq!(seen, model[32..160]);
    drop((wal, reader));
    let (_, replay) = open_sized(&dir, SMALL).unwrap();
    assert_eq!(replay.log.term_runs, [(1, 1), (60, 2), (120, 3), (180, 4)]);
    assert_eq!(replay.log.hard_state, state(4, 196));
    assert_eq!(replay.log.tail, model[196..]);
    assert_eq!(replay.log.first_index, 1);
    assert_eq!(replay.log.snapshots, [(0, 0)]);
}

#[test]
fn later_entries_replace_earlier_ones() {
    let (_tmp, dir, mut wal) = sized(SMALL);
    let mut model: Vec<Entry> = Vec::new();
    let mut from = 1u64;
    for round in 0..40u64 {
        let fresh: Vec<Entry> =
            (from..from + 9).map(|i| entry(i, round + 1, (i * round % 90) as usize)).collect();
        model.truncate(from as usize - 1);
        model.extend(fresh.iter().cloned());
        wal.save(Some(&state(round + 1, 0)), &fresh, false).unwrap();
        assert_eq!(wal.reader().entries(1, from + 9, u64::MAX).unwrap(), model);
        from = (from + [9, 1, 0, 5, 9][round as usize % 5]).saturating_sub(round % 4).max(1);
    }
    assert!(matches!(
        wal.save(None, &[entry(model.len() as u64 + 2, 99, 1)], true),
        Err(WalError::Gap { .. })
    ));
    let (wal, replay) = reopen(wal, &dir);
    assert_eq!(replay.log.tail, model);
    let mut runs: Vec<(u64, u64)> = model.iter().map(|e| (e.index, e.term)).collect();
    runs.dedup_by_key(|(_, term)| *term);
    assert_eq!(replay.log.term_runs, runs);
    for lo in 1..=model.len() as u64 {
        let got = wal.reader().entries(lo, model.len() as u64 + 1, u64::MAX).unwrap();
        assert_eq!(got, model[lo as usize - 1..]);
    }
}

/// A log of `count` entries in one segment; the offsets where records end.
fn written(count: u64, size: usize) -> (tempfile::TempDir, PathBuf, Vec<u64>, PathBuf) {
    let (tmp, dir, mut wal) = sized(SEGMENT_BYTES);
    let mut ends = vec![wal.offset];
    for i in 1..=count {
        wal.save(None, &[entry(i, 1, size)], false).unwrap();
        ends.push(wal.offset);
    }
    (tmp, dir, ends, wal.tail.path.clone())
}

#[test]
fn torn_tail_at_every_byte() {
    let (_tmp, dir, ends, path) = written(3, 900);
    let whole = std::fs::read(&path).unwrap()[..ends[3] as usize].to_vec();
    for cut in ends[2]..ends[3] {
        // The file ends there: always repaired.
        std::fs::write(&path, &whole[..cut as usize]).unwrap();
        let (mut wal, replay) = open_sized(&dir, SMALL).unwrap();
        assert_eq!(replay.log.last_index, 2, "cut at {cut}");
        assert_eq!(replay.repaired_at, (cut != ends[2]).then_some(ends[2]));
        wal.save(None, &[entry(3, 2, 10)], true).unwrap();
        let (_, replay) = reopen(wal, &dir);
        assert_eq!((replay.log.last_index, replay.repaired_at), (3, None));
    }
    // Whole sectors of the last record were not written: repaired. Data that is wrong without a
    // zero sector is damage.
    for cut in ends[2]..ends[3] {
        let mut bytes = whole.clone();
        bytes[cut as usize..].fill(0);
        let sector_lost = {
            let from = (ends[2] + 8).max(cut.div_ceil(512) * 512);
            from < ends[3] || cut <= ends[2] + 8
        };
        bytes.resize(bytes.len() + 4096, 0);
        std::fs::write(&path, &bytes).unwrap();
        let opened = open_sized(&dir, SMALL);
        if cut == ends[2] || bytes[..ends[3] as usize] == whole {
            assert_eq!(opened.unwrap().1.repaired_at, None);
        } else if sector_lost {
            assert_eq!(opened.unwrap().1.log.last_index, 2, "cut at {cut}");
        } else {
            assert!(matches!(opened, Err(WalError::Corrupt { .. })), "cut at {cut}");
        }
    }
}

/// Blocks that hold zeros are written in place, and so in any order.
#[test]
fn any_sectors_of_a_write_that_never_finished_may_be_missing() {
    let (_tmp, dir, ends, path) = written(5, 700);
    let (synced, end) = (ends[1] as usize, ends[5] as usize);
    let whole = std::fs::read(&path).unwrap()[..end + 4096].to_vec();
    let sectors: Vec<usize> = (synced / 512 * 512..end).step_by(512).collect();
    for missing in 0..1u32 << sectors.len() {
        let mut bytes = whole.clone();
        for (_, at) in sectors.iter().enumerate().filter(|(bit, _)| missing >> bit & 1 == 1) {
            bytes[synced.max(*at)..at + 512].fill(0);
        }
        std::fs::write(&path, &bytes).unwrap();
        let is_whole = |end: &&u64| bytes[..**end as usize] == whole[..**end as usize];
        let entries = ends[1..].iter().filter(is_whole).count() as u64;
        assert_eq!(open_sized(&dir, SMALL).unwrap().1.log.last_index, entries, "{missing:b}");
    }
}

#[test]
fn zeros_ahead_of_small_syncs_touch_no_record_and_make_no_segment_longer() {
    let segment_bytes = 300_000;
    let (_tmp, dir, mut wal) = sized(segment_bytes);
    let sizes = [10, 4_000, 3_000, 50_000, 9_000].into_iter().cycle();
    let entries: Vec<Entry> = (1..=90).zip(sizes).map(|(i, size)| entry(i, 1, size)).collect();
    for entry in &entries {
        wal.save(None, std::slice::from_ref(entry), entry.index % 7 > 0).unwrap();
        assert_eq!(wal.tail.file.metadata().unwrap().len(), segment_bytes);
        if entry.index % 25 == 0 {
            drop(wal);
            wal = open_sized(&dir, segment_bytes).unwrap().0;
        }
    }
    assert!(wal.tail.seq > 1);
    assert_eq!(wal.reader().entries(1, 91, u64::MAX).unwrap(), entries);
}

#[test]
fn a_flipped_byte_is_damage_and_is_named() {
    let (_tmp, dir, ends, path) = written(5, 150);
    let whole = std::fs::read(&path).unwrap();
    for at in 0..ends[4] as usize {
        for mask in [0x01u8, 0x80, 0xff] {
            let mut bytes = whole[..ends[5] as usize + 4096].to_vec();
            bytes[at] ^= mask;
            std::fs::write(&path, &bytes).unwrap();
            match open_sized(&dir, SMALL) {
                Err(WalError::Corrupt { file, offset, .. }) => {
                    assert_eq!(file, path);
                    // A damaged checksum in a crc record shows in the record behind it.
                    assert!(offset.abs_diff(at as u64) < 200, "{at} {offset}");
                }
                // Padding is covered by no checksum, in etcd neither.
                Ok((_, replay)) => assert_eq!(replay.log.last_index, 5, "byte {at} mask {mask:x}"),
                Err(other) => panic!("{other}"),
            }
        }
    }
}

#[test]
fn a_length_that_was_wiped_is_no_end() {
    let (_tmp, dir, ends, path) = written(5, 150);
    let whole = std::fs::read(&path).unwrap();
    for begin in &ends[..5] {
        let at = *begin as usize;
        let mut bytes = whole.clone();
        bytes[at..at + 8].fill(0);
        std::fs::write(&path, &bytes).unwrap();
        let opened = open_sized(&dir, SMALL);
        assert!(matches!(opened, Err(WalError::Corrupt { offset, .. }) if offset == *begin));
        assert!(inspect(&dir, &mut |_, _| {}).is_err());
    }
}

#[test]
fn damage_in_an_earlier_segment_is_never_repaired() {
    let (_tmp, dir, mut wal) = sized(SMALL);
    for i in 1..=100 {
        wal.save(Some(&state(1, i)), &[entry(i, 1, 200)], false).unwrap();
    }
    drop(wal);
    let names = names(&dir);
    let path = dir.join(&names[1]);
    let whole = std::fs::read(&path).unwrap();
    for cut in [0, 3, 100, whole.len() / 2, whole.len() - 1] {
        std::fs::write(&path, &whole[..cut]).unwrap();
        assert!(matches!(Wal::open(&dir), Err(WalError::Corrupt { .. })), "cut {cut}");
    }
    std::fs::remove_file(&path).unwrap();
    assert!(matches!(Wal::open(&dir), Err(WalError::Corrupt { .. })));
    std::fs::write(&path, &whole).unwrap();
    assert_eq!(Wal::open(&dir).unwrap().1.log.last_index, 100);
}

#[test]
fn everything_behind_the_tail_is_zero() {
    let (_tmp, dir, ends, path) = written(3, 100);
    let mut bytes = std::fs::read(&path).unwrap();
    assert_eq!(bytes.len() as u64, SEGMENT_BYTES);
    // A zero frame, and behind it what is left of a write that never finished.
    let at = ends[3] as usize + 512;
    bytes[at..at + 100].fill(9);
    std::fs::write(&path, &bytes).unwrap();
    let (wal, replay) = Wal::open(&dir).unwrap();
    assert_eq!(replay.log.last_index, 3);
    drop(wal);
    let bytes = std::fs::read(&path).unwrap();
    assert_eq!(bytes.len() as u64, SEGMENT_BYTES);
    assert!(bytes[ends[3] as usize..].iter().all(|b| *b == 0));
}

#[test]
fn other_files_beside_the_log_stay() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    std::fs::create_dir(dir.join("backups")).unwrap();
    let others = ["backups/monday.db", "notes", "0.tmp", "store.wal"];
    for name in others {
        std::fs::write(dir.join(name), name).unwrap();
    }
    let inode = || std::os::unix::fs::MetadataExt::ino(&std::fs::metadata(dir).unwrap());
    let before = inode();
    drop(Wal::create(dir, META).unwrap());
    // What an etcd has prepared for its next segment is the log's.
    File::create(dir.join("1.tmp")).unwrap().set_len(SEGMENT_BYTES).unwrap();
    let (mut wal, _) = open_sized(dir, SMALL).unwrap();
    for index in 1..=50 {
        wal.save(None, &[entry(index, 1, 200)], false).unwrap();
    }
    assert!(wal.tail.seq > 1);
    for name in others {
        assert_eq!(std::fs::read_to_string(dir.join(name)).unwrap(), name);
    }
    assert!(!dir.join("1.tmp").exists());
    assert_eq!(inode(), before, "the directory may be a mount");
}

#[test]
fn a_failed_write_is_the_last_one() {
    let (_tmp, _, mut wal) = sized(SMALL);
    wal.save(None, &[entry(1, 1, 10)], true).unwrap();
    let good = wal.tail.clone();
    // A descriptor that cannot be written to.
    let file = File::open(&good.path).unwrap();
    wal.tail = Arc::new(Segment { file, path: good.path.clone(), seq: 0 });
    assert!(matches!(wal.save(None, &[entry(2, 1, 10)], true), Err(WalError::Io { .. })));
    wal.tail = good;
    assert!(matches!(wal.save(None, &[entry(2, 1, 10)], true), Err(WalError::Poisoned(_))));
    assert!(matches!(wal.sync(), Err(WalError::Poisoned(_))));
    assert_eq!(wal.reader().bounds(), (1, 1));
}

#[test]
fn a_cut_leaves_nothing_to_sync() {
    let (_tmp, _, mut wal) = sized(SMALL);
    wal.save(Some(&state(1, 1)), &[entry(1, 1, SMALL as usize)], false).unwrap();
    assert_eq!((wal.tail.seq, wal.commit_durable()), (1, 1));
    let refuses_syncs = File::open("/dev/null").unwrap();
    wal.tail = Arc::new(Segment { file: refuses_syncs, path: "/dev/null".into(), seq: 1 });
    wal.sync().unwrap();
}

#[test]
fn wal_without_fsync_asks_nothing_of_the_disk() {
    for no_fsync in [false, true] {
        let (_tmp, _, mut wal) = sized(SMALL);
        if no_fsync {
            wal.stop_syncing();
        }
        // A file that takes every write and refuses every sync.
        let file = OpenOptions::new().read(true).write(true).open("/dev/null").unwrap();
        wal.tail = Arc::new(Segment { file, path: "/dev/null".into(), seq: 0 });
        assert_eq!(wal.save(Some(&state(1, 0)), &[], true).is_ok(), no_fsync);
        assert_eq!(wal.sync().is_ok(), no_fsync);
    }
}

#[test]
fn released_segments_are_those_that_a_snapshot_covers() {
    let (_tmp, dir, mut wal) = sized(SMALL);
    let mut firsts = vec![0];
    for i in 1..=90u64 {
        wal.save(Some(&state(1, i)), &[entry(i, 1, 300)], true).unwrap();
        if names(&dir).len() > firsts.len() {
            firsts.push(i + 1);
        }
    }
    let segments = firsts.len();
    assert!(segments > 6, "{firsts:?}");
    assert!(wal.written_bytes() > 90 * 300);
    let conf_state = ConfState { voters: vec![7], learners: vec![9], ..Default::default() };
    wal.save_snapshot(50, 1, &conf_state).unwrap();
    // Nothing before the first entry, and nothing that is to be kept.
    assert!(wal.trimmer().release(0, 1).is_empty());
    assert!(wal.trimmer().release(50, segments).is_empty());
    assert!(wal.trimmer().release(firsts[1], 1).is_empty(), "the segment before stays");
    let released = wal.trimmer().release(firsts[3] + 1, 1);
    assert_eq!(released.len(), 3);
    assert_eq!(wal.trimmer().first_index(), firsts[3]);
    let reader = wal.reader();
    assert_eq!(reader.bounds(), (firsts[3], 90));
    assert!(reader.entries(firsts[3] - 1, 55, u64::MAX).is_err());
    assert_eq!(reader.entries(firsts[3], 55, u64::MAX).unwrap()[0].index, firsts[3]);
    for released in &released {
        released.remove().unwrap();
    }
    assert_eq!(names(&dir).len(), segments - 3);
    assert!(matches!(open_sized(&dir, SMALL), Err(WalError::Locked(_))));
    drop((wal, reader, released));
    let (mut wal, replay) = open_sized(&dir, SMALL).unwrap();
    assert_eq!((replay.log.first_index, replay.log.last_index), (firsts[3], 90));
    assert_eq!(replay.log.snapshots, [(50, 1)]);
    wal.save(None, &[entry(91, 1, 10)], true).unwrap();
    assert_eq!(wal.reader().entries(85, 92, u64::MAX).unwrap().len(), 7);
    // As much as can be spared, but two.
    let count = wal.trimmer().release(u64::MAX, 2).len();
    assert_eq!(names(&dir).len() - count, 2);
}

#[test]
fn a_snapshot_ahead_of_the_log_counts_once_it_is_committed() {
    let (_tmp, dir, mut wal) = sized(SMALL);
    wal.save(Some(&state(1, 3)), &[entry(1, 1, 5), entry(2, 1, 5), entry(3, 1, 5)], true).unwrap();
    wal.save_snapshot(100, 2, &ConfState::default()).unwrap();
    let (mut wal, replay) = reopen(wal, &dir);
    assert_eq!(
        (replay.log.first_index, replay.log.last_index, replay.log.hard_state.commit),
        (1, 3, 3)
    );
    wal.save(Some(&state(2, 100)), &[], true).unwrap();
    let (_, replay) = reopen(wal, &dir);
    assert_eq!((replay.log.first_index, replay.log.last_index), (101, 100));
}

/// As `etcdutl backup` writes it if no entry follows the snapshot.
#[test]
fn a_log_without_entries_begins_at_a_snapshot_that_was_committed_before_its_record() {
    let (_tmp, dir, mut wal) = sized(SMALL);
    wal.save(Some(&state(2, 6)), &[], true).unwrap();
    wal.save_snapshot(6, 2, &ConfState::default()).unwrap();
    let (mut wal, Replay { log, .. }) = reopen(wal, &dir);
    assert_eq!((log.first_index, log.last_index, log.hard_state), (7, 6, state(2, 6)));
    wal.save(Some(&state(3, 7)), &[entry(7, 3, 5)], true).unwrap();
    let (_, Replay { log, .. }) = reopen(wal, &dir);
    assert_eq!((log.first_index, log.last_index), (7, 7));
}

/// As a member left them that wrote the commit index first and was killed before the rest.
#[test]
fn a_commit_index_that_came_before_its_entries_does_not_count() {
    for snapshot in [None, Some(100)] {
        let (_tmp, dir, mut wal) = sized(SMALL);
        wal.save(Some(&state(1, 2)), &[entry(1, 1, 5), entry(2, 1, 5), entry(3, 1, 5)], true)
            .unwrap();
        wal.save(Some(&state(2, 100)), &[], true).unwrap();
        if let Some(index) = snapshot {
            wal.save_snapshot(index, 2, &ConfState::default()).unwrap();
        }
        let (mut wal, replay) = reopen(wal, &dir);
        assert_eq!((replay.log.last_index, replay.log.hard_state), (3, state(2, 2)));
        assert_eq!(replay.log.tail.len(), 1);
        // The leader brings it again.
        wal.save(Some(&state(2, 4)), &[entry(3, 2, 5), entry(4, 2, 5)], true).unwrap();
        let (_, replay) = reopen(wal, &dir);
        assert_eq!((replay.log.last_index, replay.log.hard_state), (4, state(2, 4)));
    }
}

#[test]
fn a_snapshot_that_contradicts_the_log_takes_its_place_once_it_is_committed() {
    let (_tmp, dir, mut wal) = sized(SMALL);
    let old: Vec<Entry> = (1..=9).map(|index| entry(index, 1, 5)).collect();
    wal.save(Some(&state(1, 3)), &old, true).unwrap();
    wal.install_snapshot(6, 3, &ConfState::default()).unwrap();
    assert_eq!(wal.reader().bounds(), (7, 6));
    // A stop before the hard state: the log is what it was, and goes on.
    let (mut wal, replay) = reopen(wal, &dir);
    assert_eq!((replay.log.first_index, replay.log.last_index), (1, 9));
    wal.save(None, &[entry(10, 1, 5)], true).unwrap();
    let (mut wal, replay) = reopen(wal, &dir);
    assert_eq!((replay.log.first_index, replay.log.last_index), (1, 10));
    wal.install_snapshot(6, 3, &ConfState::default()).unwrap();
    wal.save(Some(&state(3, 6)), &[], true).unwrap();
    wal.save(Some(&state(3, 7)), &[entry(7, 3, 5), entry(8, 3, 5)], true).unwrap();
    assert_eq!(wal.reader().entries(7, 9, u64::MAX).unwrap().len(), 2);
    let (_, replay) = reopen(wal, &dir);
    assert_eq!((replay.log.first_index, replay.log.last_index), (7, 8));
    assert_eq!(replay.log.term_runs, [(7, 3)]);
    assert_eq!(replay.log.snapshots, [(0, 0), (6, 3), (6, 3)]);
}

#[test]
fn a_snapshot_that_the_log_leads_up_to_leaves_it() {
    let (_tmp, dir, mut wal) = sized(SMALL);
    wal.save(Some(&state(1, 1)), &[entry(1, 1, 5), entry(2, 1, 5)], true).unwrap();
    // A stop came before its hard state, and then the entries themselves.
    wal.save_snapshot(4, 2, &ConfState::default()).unwrap();
    wal.save(Some(&state(2, 4)), &[entry(3, 2, 5), entry(4, 2, 5), entry(5, 2, 5)], true).unwrap();
    wal.save_snapshot(3, 2, &ConfState::default()).unwrap();
    let (_, replay) = reopen(wal, &dir);
    assert_eq!((replay.log.first_index, replay.log.last_index), (1, 5));
}

/// A log of several segments whose syncs are noted, with entries that were replaced and a vote at
/// its end; and where each of its saves ended.
fn promised() -> (tempfile::TempDir, PathBuf, Vec<(PathBuf, u64)>) {
    let (tmp, dir, mut wal) = sized(SMALL);
    wal.begin_promising();
    let mut ends = Vec::new();
    for (index, term) in (1..=20).map(|index| (index, 2)).chain([(15, 3), (16, 3)]) {
        wal.save(None, &[entry(index, term, 500)], true).unwrap();
        ends.push((wal.end().0.to_owned(), wal.end().1));
    }
    wal.save(Some(&state(4, 3)), &[], true).unwrap();
    (tmp, dir, ends)
}

fn cut_at(dir: &Path, (file, offset): &(PathBuf, u64)) {
    let later = names(dir).into_iter().map(|name| dir.join(name)).filter(|path| path > file);
    later.for_each(|path| std::fs::remove_file(path).unwrap());
    OpenOptions::new().write(true).open(file).unwrap().set_len(*offset).unwrap();
}

#[test]
fn a_log_that_is_cut_at_any_record_does_not_open() {
    let (_tmp, dir, ends) = promised();
    assert_eq!(open_sized(&dir, SMALL).unwrap().1.log.last_index, 16);
    for end in ends.iter().rev() {
        cut_at(&dir, end);
        let Err(WalError::Short(broken)) = open_sized(&dir, SMALL) else { panic!("{end:?}") };
        assert_eq!((broken.found.offset, broken.promised.index), (end.1, 16));
    }
    sync_watermark::forget(&dir).unwrap();
    assert_eq!(open_sized(&dir, SMALL).unwrap().1.log.last_index, 1);
}

#[test]
fn entries_that_an_etcd_has_replaced_since_break_no_promise() {
    let (_tmp, dir, _) = promised();
    let (mut wal, _) = open_sized(&dir, SMALL).unwrap();
    wal.save(None, &[entry(5, 4, 10)], true).unwrap();
    assert_eq!(reopen(wal, &dir).1.log.last_index, 5);
}

#[test]
fn what_was_not_synced_was_not_promised() {
    for no_fsync in [false, true] {
        let (_tmp, dir, mut wal) = sized(SMALL);
        wal.begin_promising();
        let end = (wal.end().0.to_owned(), wal.end().1);
        if no_fsync {
            wal.stop_syncing();
        }
        wal.save(None, &[entry(1, 2, 10)], no_fsync).unwrap();
        cut_at(&dir, &end);
        assert_eq!(reopen(wal, &dir).1.log.last_index, 0);
    }
}

#[test]
fn a_restored_log_is_not_held_to_the_promise_of_the_one_before() {
    let (_before, before, _) = promised();
    let (_tmp, dir, mut wal) = sized(SMALL);
    wal.save(Some(&state(1, 1)), &[entry(1, 1, 10)], true).unwrap();
    wal.save_snapshot(1, 1, &ConfState::default()).unwrap();
    std::fs::copy(sync_watermark::path(&before), sync_watermark::path(&dir)).unwrap();
    assert_eq!(reopen(wal, &dir).1.log.last_index, 1);
}

/// Longer than the delay that a note allows between its writer's clock and the file system's.
const NOTE_DELAY: std::time::Duration = std::time::Duration::from_millis(30);

/// Whether a log that ends before its note opens, after `change` was done to the note.
fn opens_after(is_old_format: bool, change: fn(&Path)) -> bool {
    let (_tmp, dir, ends) = promised();
    let note = sync_watermark::path(&dir);
    std::thread::sleep(NOTE_DELAY);
    if is_old_format {
        OpenOptions::new().write(true).open(&note).unwrap().set_len(48).unwrap();
    }
    cut_at(&dir, &ends[ends.len() - 2]);
    change(&note);
    match open_sized(&dir, SMALL) {
        Ok(_) => true,
        Err(WalError::Short(_)) => false,
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn sync_note_counts_unless_it_was_copied_or_overwritten() {
    let copy = |note: &Path| {
        std::fs::copy(note, note.with_extension("copy")).unwrap();
        std::fs::rename(note.with_extension("copy"), note).unwrap();
    };
    let overwrite = |note: &Path| std::fs::write(note, std::fs::read(note).unwrap()).unwrap();
    let chmod = |note: &Path| {
        std::fs::set_permissions(note, std::fs::metadata(note).unwrap().permissions()).unwrap();
    };
    assert!(!opens_after(false, |_| {}));
    assert!(!opens_after(false, chmod));
    assert!(opens_after(false, copy));
    assert!(opens_after(false, overwrite));
    assert!(!opens_after(true, |_| {}), "a note of an older version stays valid");
    assert!(opens_after(true, copy));
}
