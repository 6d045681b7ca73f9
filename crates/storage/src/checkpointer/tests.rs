//! A checkpointer on real files, for a host that the test plays.

use super::*;
use crate::checkpoint::Checkpoint;
use crate::engine::Current;
use crate::testing::new_engine;
use crate::{import, snap};
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_state::apply::{Machine, Options};
use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

/// Long enough for several rounds.
const SOME_ROUNDS: Duration = Duration::from_millis(400);

#[derive(Default)]
struct TestHost {
    inbox: Arc<Inbox>,
    durable_commit: AtomicU64,
    is_disk_full: AtomicBool,
    is_wal_hung: AtomicBool,
    /// The newest snapshot that it was asked to record.
    saved: AtomicU64,
}

impl Host for TestHost {
    fn status(&self) -> MemberStatus {
        MemberStatus {
            durable_commit: self.durable_commit.load(SeqCst),
            is_disk_full: self.is_disk_full.load(SeqCst),
            ..MemberStatus::default()
        }
    }

    fn checkpointed(&self, _: u64) {}

    fn snapshot_saved(&self, saved: &SnapshotState) {
        self.saved.store(saved.index, SeqCst);
        if !self.is_wal_hung.load(SeqCst) {
            self.inbox.announce().snapshots.retain(|(it, _)| it.index > saved.index);
        }
    }

    fn fail(&self, reason: String) {
        panic!("{reason}");
    }
}

struct Member {
    machine: Machine,
    host: Arc<TestHost>,
    dir: tempfile::TempDir,
}

impl Member {
    fn new() -> (Member, Checkpointer) {
        let ((dir, engine), host) = (new_engine(), Arc::<TestHost>::default());
        let engine = Arc::new(engine);
        let machine = Machine::open(engine.clone(), Options::default()).unwrap();
        let checkpointer = Checkpointer {
            file: Checkpoint::none(dir.path()),
            engine: Current::new(engine),
            replaced_engines: Vec::new(),
            reader: machine.reader(),
            snaps_kept: 0,
            schedule: Schedule::new(SystemClock.now()),
            inbox: host.inbox.clone(),
            host: host.clone(),
            clock: Arc::new(SystemClock),
        };
        (Member { machine, host, dir }, checkpointer)
    }

    /// Applies the entry at `index`, and requests a snapshot of it.
    fn apply(&mut self, index: u64) {
        self.machine.skip(index, 2);
        self.machine.flush_position();
        let tree = rusd_cluster::v2::Store::new().image();
        let snapshot = SnapshotState { index, term: 2, conf_state: Default::default(), tree };
        self.host.inbox.announce().snapshots.push((snapshot.into(), Urgency::Routine));
    }

    /// The index of the database file, and the number of `.snap` files.
    fn files(&self) -> (Option<u64>, usize) {
        let file = File::open(self.dir.path().join("db")).ok();
        let index = file.map(|file| import::consistent_index(&file).unwrap());
        (index, snap::paths(self.dir.path()).unwrap().len())
    }

    /// Runs the checkpointer during `body`, and has it hand its files over.
    fn run(&mut self, checkpointer: &mut Checkpointer, body: impl FnOnce(&mut Member)) {
        std::thread::scope(|scope| {
            scope.spawn(|| checkpointer.run());
            let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| body(self)));
            self.host.inbox.announce().handovers += 1;
            result.unwrap();
        });
        self.host.inbox.lock().handovers -= 1;
    }

    fn wait_until_saved(&self, index: u64) {
        let deadline = SystemClock.now() + Duration::from_secs(60);
        while self.host.saved.load(SeqCst) < index {
            assert!(SystemClock.now() < deadline, "snapshot {index} is not saved");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    fn defragment(&self, urgency: Urgency) -> Result<(), String> {
        let (reply, result) = std::sync::mpsc::channel();
        let reply = Box::new(move |done| reply.send(done).unwrap());
        self.host.inbox.announce().defragmentations.push((reply, urgency));
        result.recv().unwrap()
    }
}

#[test]
fn no_file_gets_ahead_of_the_wal_and_the_next_checkpointer_takes_requests_over() {
    let (mut member, mut checkpointer) = Member::new();
    member.apply(5);
    member.run(&mut checkpointer, |_| std::thread::sleep(SOME_ROUNDS));
    assert_eq!(member.files(), (None, 0));
    member.host.durable_commit.store(5, SeqCst);
    member.run(&mut checkpointer, |member| member.wait_until_saved(5));
    assert_eq!(member.files(), (Some(5), 1));
}

#[test]
fn a_stop_leaves_only_snapshots_that_the_wal_has_recorded() {
    for (is_wal_hung, snap_files) in [(false, 2), (true, 0)] {
        let (mut member, checkpointer) = Member::new();
        member.host.durable_commit.store(9, SeqCst);
        member.host.is_wal_hung.store(is_wal_hung, SeqCst);
        member.apply(5);
        member.apply(9);
        member.host.inbox.announce().is_stopping = true;
        checkpointer.finish();
        assert_eq!((member.files(), member.host.saved.load(SeqCst)), ((Some(9), snap_files), 9));
    }
}

#[test]
fn only_an_automatic_defragmentation_gives_way_to_a_full_disk() {
    let (mut member, mut checkpointer) = Member::new();
    member.host.durable_commit.store(5, SeqCst);
    member.apply(5);
    member.run(&mut checkpointer, |member| {
        assert_eq!(member.defragment(Urgency::Maintenance), Ok(()));
        member.host.is_disk_full.store(true, SeqCst);
        assert_eq!(member.defragment(Urgency::Maintenance), Err("the disk is full".to_owned()));
        assert_eq!(member.defragment(Urgency::Client), Ok(()));
    });
    assert_eq!(member.files(), (Some(5), 1));
}
