//! Directories that are sound, and what is said of each damage.

use super::*;
use crate::import::{self, Trust};
use crate::testing::{ID, batch, meta, open, revision_key};
use crate::wal::Wal;
use rusd_mvcc::backend::{Backend as _, Bucket, Op};
use rusd_pb::raftpb::ConfState;
use rusd_pb::raftpb::{Entry, HardState};
use std::os::unix::fs::FileExt as _;

const SEGMENT: &str = "member/wal/0000000000000000-0000000000000000.wal";
/// Where the log, the database file and the engine are.
const LAST: u64 = 12;
const DATABASE: u64 = 5;
const ENGINE: u64 = 9;
/// Trees of `.snap` files.
const EMPTY: &str = r#"{"Root":{"Children":null}}"#;
const MEMBER: &str = r#"{"Root":{"Children":{"0":{"Path":"/0","Value":"","Children":{
    "members":{"Path":"/0/members","Value":"","Children":{"2a":{"Value":"","Children":{
    "raftAttributes":{"Value":"{\"peerURLs\":[\"http://b:2\"]}"}}}}}}}}}}"#;

impl Report for Vec<Finding> {
    fn finding(&mut self, finding: Finding) {
        self.push(finding);
    }

    fn progress(&mut self, _: &str, done: u64, total: u64) {
        assert!(done <= total);
    }
}

fn value(revision: u64) -> Vec<u8> {
    format!("value of revision {revision}").into_bytes()
}

/// A member's directory.
struct Dir(tempfile::TempDir);

impl Dir {
    fn new() -> Dir {
        let dir = Dir(tempfile::tempdir().unwrap());
        for name in ["member/snap", "member/fjall"] {
            std::fs::create_dir_all(dir.at(name)).unwrap();
        }
        std::fs::write(dir.at("member/rusd.lock"), b"").unwrap();
        let mut wal = Wal::create(&dir.at("member/wal"), ID).unwrap();
        let entry = |index| Entry { term: 2, index, data: vec![1; 900].into(), ..Entry::default() };
        let entries: Vec<Entry> = (1..=LAST).map(entry).collect();
        let state = HardState { term: 2, vote: 7, commit: 10 };
        wal.save(Some(&state), &entries, true).unwrap();
        drop(wal);
        dir.write_database(DATABASE, 2).fill_engine(ENGINE, &[]);
        dir
    }

    fn at(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// etcd's database file with a revision for each entry.
    fn write_database(&self, index: u64, term: u64) -> &Dir {
        let keys = (1..=index).map(|n| (revision_key(n), value(n))).collect();
        let buckets = [("key", keys), ("lease", vec![(vec![10; 8], vec![1])]), meta(index, term)];
        std::fs::write(self.at("member/snap/db"), rusd_bbolt::testing::file(3, &buckets)).unwrap();
        self
    }

    /// Makes the engine from the database file and what came until entry `last`, and then `ops`.
    fn fill_engine(&self, last: u64, ops: &[Op]) {
        std::fs::remove_dir_all(self.at("member/fjall")).unwrap();
        let engine = open(&self.at("member/fjall")).engine;
        let path = self.at("member/snap/db");
        import::import(&path, &File::open(&path).unwrap(), Trust::Unknown, &engine).unwrap();
        for n in DATABASE + 1..=last {
            let row = (Bucket::Key, revision_key(n).into(), Some(value(n).into()));
            engine.submit(batch(n, vec![row]));
        }
        engine.submit(batch(last, ops.to_vec()));
        engine.close().unwrap();
    }

    fn check(&self) -> (Verdict, Vec<Finding>) {
        let mut found = Vec::new();
        let verdict = check(self.0.path(), None, &mut found).unwrap();
        let worst = found.iter().map(|finding| finding.verdict).max();
        assert_eq!(worst, Some(verdict));
        (verdict, found)
    }

    /// Checks that the verdict is this, because of this file for this reason.
    fn assert(&self, verdict: Verdict, file: &str, text: &str) {
        let (found, findings) = self.check();
        let named = findings.iter().any(|finding| {
            let path = finding.path.display().to_string();
            finding.verdict == verdict && path.contains(file) && finding.text.contains(text)
        });
        assert!(found == verdict && named, "{file}, {text}: {found:?}, {findings:#?}");
    }

    fn overwrite(&self, name: &str, offset: u64, bytes: &[u8]) {
        let file = files::read_write().create(true).open(self.at(name)).unwrap();
        file.write_all_at(bytes, offset).unwrap();
    }

    /// The offset after the WAL's last record.
    fn wal_end(&self) -> u64 {
        inspect(&self.at("member/wal"), &mut |_, _| {}).unwrap().end.1
    }

    fn write_snap(&self, index: u64, term: u64, tree: &str) {
        let (conf_state, tree) = (ConfState::default(), tree.to_owned().into());
        snap::save(&self.at("member/snap"), &Snap { index, term, conf_state, tree }).unwrap();
    }
}

#[test]
fn a_sound_directory_is_sound() {
    let dir = Dir::new();
    let (verdict, findings) = dir.check();
    assert_eq!(verdict, Sound, "{findings:#?}");
    let texts: Vec<&str> = findings.iter().map(|finding| &finding.text[..]).collect();
    assert!(texts[0].starts_with("1 segments, entries 1 to 12, commit index 10, member 7"));
    assert!(texts[1].contains("up to entry 5 and revision 5"), "{texts:?}");
    assert!(texts[2].contains("up to entry 9 and revision 9"), "{texts:?}");
    assert!(texts[3].starts_with("9 rows compared"), "{texts:?}");
    // A snapshot that the log does not have is passed over.
    dir.write_snap(4, 2, EMPTY);
    dir.assert(Sound, ".snap", "the log does not have it");
    // Without an engine, as an etcd leaves it.
    std::fs::remove_dir_all(dir.at("member/fjall")).unwrap();
    dir.assert(Sound, "member/fjall", "the next start makes it");
    // Without a database file, as a rusd may leave it.
    std::fs::remove_file(dir.at("member/snap/db")).unwrap();
    assert_eq!(dir.check().0, Sound);
}

#[test]
fn what_both_have_at_the_same_entry_is_the_same() {
    let dir = Dir::new();
    let lease = [(Bucket::Lease, vec![7; 8].into(), Some(vec![1].into()))];
    dir.fill_engine(ENGINE, &lease);
    dir.assert(Sound, "member/fjall", "rows compared");
    dir.fill_engine(DATABASE, &[]);
    dir.assert(Sound, "member/fjall", "rows compared");
    for value in [None, Some(vec![2].into())] {
        dir.fill_engine(DATABASE, &[(Bucket::Lease, vec![10; 8].into(), value)]);
        dir.assert(Damaged, "member/fjall", "bucket lease, key 0a0a0a0a0a0a0a0a: differs from");
    }
    // Without the file the log has all of it, and the engine has not.
    std::fs::rename(dir.at("member/snap/db"), dir.at("db")).unwrap();
    dir.assert(Repairable, "member/fjall", "which is gone");
}

#[test]
fn damage_is_told_with_file_and_reason() {
    let after = |harm: fn(&Dir), verdict, file, text| {
        let dir = Dir::new();
        harm(&dir);
        dir.assert(verdict, file, text);
        // Looking changed nothing.
        dir.assert(verdict, file, text);
    };
    after(|dir| dir.overwrite(SEGMENT, 3_000, &[0xff]), Damaged, ".wal", ": crc mismatch");
    // The last record's end never reached the disk.
    let torn = |dir: &Dir| dir.overwrite(SEGMENT, dir.wal_end() / 512 * 512, &[0; 2_000]);
    after(torn, Repairable, ".wal", "in a write that never finished");
    let dirty = |dir: &Dir| dir.overwrite(SEGMENT, dir.wal_end() + 600, b"left");
    after(dirty, Repairable, ".wal", "has bytes behind its end");
    let no_wal = |dir: &Dir| std::fs::remove_dir_all(dir.at("member/wal")).unwrap();
    after(no_wal, Damaged, "member/wal", "no log");

    let bad_page = |dir: &Dir| dir.overwrite("member/snap/db", 4096 * 3, &[0xff; 64]);
    after(bad_page, Damaged, "snap/db", "bbolt: page 3");
    let ahead = |dir: &Dir| dir.write_database(LAST + 1, 2).fill_engine(ENGINE, &[]);
    after(ahead, Damaged, "member", "does not list member 7");
    let other_term = |dir: &Dir| dir.write_database(DATABASE, 1).fill_engine(ENGINE, &[]);
    after(other_term, Damaged, "snap/db", "entry 5 in term 1, the log's is another");
    let rewritten = |dir: &Dir| _ = dir.write_database(DATABASE, 2);
    after(rewritten, Repairable, "member/fjall", "from another state of the database file");
    let marked = |dir: &Dir| dir.overwrite("member/fjall/DAMAGED", 0, b"it was");
    after(marked, Repairable, "member/fjall", "the next start makes it again");

    const SNAP: &str = "member/snap/0000000000000002-0000000000000004.snap";
    after(|dir| dir.overwrite(SNAP, 0, b"nothing"), Repairable, ".snap", "");
    after(|dir| dir.write_snap(4, 2, "{\"Root\""), Repairable, ".snap", "EOF");
    after(|dir| dir.write_snap(4, 2, MEMBER), Repairable, ".snap", "members 2a, its");
    let recorded = |dir: &Dir| {
        // The log has it, so a start would take it.
        let (mut wal, _) = Wal::open(&dir.at("member/wal")).unwrap();
        wal.save_snapshot(4, 2, &ConfState::default()).unwrap();
        dir.write_snap(4, 2, &MEMBER.replace("raftAttributes", "other"));
    };
    after(recorded, Damaged, ".snap", "has no URLs");
    // From a copy of a running member, whose log then went on in another term.
    after(|dir| dir.write_snap(4, 1, EMPTY), Sound, ".snap", "the log does not have it");
    let other_term = |dir: &Dir| {
        let (mut wal, _) = Wal::open(&dir.at("member/wal")).unwrap();
        wal.save_snapshot(4, 1, &ConfState::default()).unwrap();
        dir.write_snap(4, 1, EMPTY);
    };
    after(other_term, Damaged, ".snap", "entry 4 in term 1, the log's is another");
}

#[test]
fn who_uses_the_directory_is_not_disturbed() {
    let dir = Dir::new();
    let locked = |dir: &Dir| {
        let error = check(dir.0.path(), None, &mut Vec::new()).unwrap_err();
        matches!(error, CheckError::Locked(_))
    };
    let held = Wal::open(&dir.at("member/wal")).unwrap();
    assert!(locked(&dir));
    drop(held);
    for name in ["member/rusd.lock", "member/snap/db"] {
        let file = File::open(dir.at(name)).unwrap();
        rustix::fs::flock(&file, FlockOperation::NonBlockingLockShared).unwrap();
        assert!(locked(&dir), "{name}");
    }
    assert_eq!(dir.check().0, Sound);
    let held = Engine::inspect(&dir.at("member/fjall"), ID).unwrap().unwrap();
    assert!(locked(&dir));
    drop(held);
}
