//! Histories that are made step by step, without a cluster or a clock. `sim` has the seeded tests.

mod backlog;
mod clock;
mod damage;
mod encrypted;
mod retention;
mod save;

use crate::archive::{self, Archive};
use crate::encryption::Keyring;
use crate::format::{AuthState, Block, Bucket, Change, KEY_BUCKET, Manifest, Position};
use crate::keys::Keys;
use crate::record::backlog::Backlog;
use crate::record::environment::ClockReading;
use crate::record::receiver::EventReceiver;
use crate::run::RunId;
use crate::show::{self, Question};
use crate::sim::target::{SimTarget, Storage};
use crate::time_spec::{View, When};
use crate::{Console, Result};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use prost::Message as _;
use rusd_pb::mvccpb::{Event, KeyValue};
use rusd_testkit::TestRng;
use std::collections::BTreeMap;
use std::sync::Arc;

const HOUR_MS: i64 = 3_600_000;

impl Console for Vec<u8> {
    fn note(&mut self, text: &str) {
        self.extend(format!("# {text}\n").bytes());
    }

    fn progress(&mut self, _: &str, done: u64, total: u64) {
        assert!(done <= total);
    }
}

/// A put, or a deletion if the value is empty.
fn event(mod_revision: i64, key: &str, value: &str) -> Event {
    let (key, value) = (key.to_owned().into(), value.to_owned().into());
    let kv = KeyValue { key, value, mod_revision, ..KeyValue::default() };
    Event { r#type: kv.value.is_empty().into(), kv: Some(kv), prev_kv: None }
}

fn start() -> Position {
    Position { branch: 1, revision: 1, elapsed_ms: 1, ..Position::default() }
}

fn utc() -> View {
    View { branch: None, zone: jiff::tz::TimeZone::UTC }
}

/// A history in memory, its recorder, and the cluster's store.
struct Fixture {
    storage: Arc<Mutex<Storage>>,
    archive: Archive,
    run: RunId,
    backlog: Backlog,
    receiver: EventReceiver,
    /// The true time, and how far the recorder's clock is ahead of it.
    time_ms: i64,
    clock_error_ms: i64,
    /// The cluster's revisions from 2 on.
    events: Vec<Event>,
}

impl Fixture {
    fn new() -> Fixture {
        Fixture::with(Keyring::default())
    }

    fn with(keyring: Keyring) -> Fixture {
        let storage = Storage::new(BTreeMap::new(), 0);
        let target = Arc::new(SimTarget { storage: storage.clone(), process: None });
        let archive = archive::create(target, "h", keyring).unwrap();
        let mut backlog = Backlog::new(start(), 1, (1, 1), ClockReading::default());
        let receiver = EventReceiver::new(&mut backlog, 1, (1, 0), true);
        let (run, time_ms, clock_error_ms, events) = Default::default();
        let mut fixture =
            Fixture { storage, archive, run, backlog, receiver, time_ms, clock_error_ms, events };
        fixture.begin_run(0, start());
        fixture
    }

    fn target(&self) -> Arc<SimTarget> {
        Arc::new(SimTarget { storage: self.storage.clone(), process: None })
    }

    fn files(&self) -> MappedMutexGuard<'_, BTreeMap<String, bytes::Bytes>> {
        MutexGuard::map(self.storage.lock(), |storage| &mut storage.files)
    }

    fn now(&self) -> ClockReading {
        ClockReading { wall_ms: self.time_ms + self.clock_error_ms, steady_ms: self.time_ms }
    }

    fn revision(&self) -> i64 {
        self.events.len() as i64 + 1
    }

    /// Begins a run with a snapshot. The cluster is set back or padded to its revision.
    fn begin_run(&mut self, time_ms: i64, at: Position) {
        (self.run.0, self.time_ms) = (self.run.0 + 1, time_ms);
        self.events.resize(at.revision as usize - 1, event(0, "padding", ""));
        let mut segment = Block::default();
        segment.index.position =
            Position { time_ms: self.now().wall_ms, elapsed_ms: time_ms + 1, ..at };
        self.archive.append(self.run, segment).unwrap();
        self.restart(time_ms);
        self.snapshot(time_ms);
    }

    /// Starts another recorder, which replays what the cluster has.
    fn restart(&mut self, time_ms: i64) {
        self.time_ms = time_ms;
        let (runs, now, revision) = (self.archive.runs().unwrap(), self.now(), self.revision());
        let elapsed_ms = runs.iter().map(|run| run.elapsed_ms()).max().unwrap() + 1;
        let end = runs.into_iter().find(|run| run.id == self.run).unwrap().end;
        let (id, is_new_run) = (time_ms as u64 + 1, end.segment == 0 && end.time_ms == now.wall_ms);
        self.backlog = Backlog::new(end, elapsed_ms, (id, 1), now);
        self.receiver = EventReceiver::new(&mut self.backlog, id, (revision, time_ms), is_new_run);
        for event in self.events.clone() {
            self.receiver.event(&mut self.backlog, event, now).unwrap();
        }
        self.receiver.close(&mut self.backlog, now).unwrap();
        self.write();
    }

    /// The recorder finds that it has all changes at this time, and writes them.
    fn idle(&mut self, time_ms: i64) {
        self.time_ms = time_ms;
        let (now, revision) = (self.now(), self.revision());
        self.backlog.observe_clock(now);
        self.receiver.cluster_was_at(&mut self.backlog, revision, time_ms);
        self.write();
    }

    fn set_clock(&mut self, time_ms: i64, error_ms: i64) {
        self.clock_error_ms = error_ms;
        self.idle(time_ms);
    }

    fn receive(&mut self, time_ms: i64, key: &str, value: &str) {
        self.time_ms = time_ms;
        let (event, now, revision) =
            (event(self.revision() + 1, key, value), self.now(), self.revision());
        self.events.push(event.clone());
        self.receiver.cluster_was_at(&mut self.backlog, revision, time_ms);
        self.receiver.event(&mut self.backlog, event, now).unwrap();
        self.receiver.close(&mut self.backlog, now).unwrap();
    }

    fn change(&mut self, time_ms: i64, key: &str, value: &str) {
        self.receive(time_ms, key, value);
        self.write();
    }

    fn write(&mut self) {
        let now = self.now();
        while let Some(segment) = self.backlog.segment(now, true) {
            let end = self.archive.append(self.run, segment.block.clone()).unwrap();
            self.backlog.written(end, now).unwrap();
        }
    }

    /// The cluster's keys, in the order of their revisions.
    fn store(&self) -> Vec<KeyValue> {
        let rows = self.events.iter().filter_map(|event| event.kv.clone());
        let newest: BTreeMap<_, _> = rows.map(|kv| (kv.key.clone(), kv)).collect();
        let mut live: Vec<_> = newest.into_values().filter(|kv| !kv.value.is_empty()).collect();
        live.sort_by_key(|kv| kv.mod_revision);
        live
    }

    /// Takes a snapshot with one part.
    fn snapshot(&mut self, time_ms: i64) -> Manifest {
        self.time_ms = time_ms;
        let (now, bucket) =
            (self.now(), |name: &'static [u8], start| Bucket { name: name.into(), start, end: 1 });
        let manifest = Manifest {
            id: time_ms as u64 + 10,
            revision: self.revision(),
            time_ms: now.wall_ms,
            completed_ms: now.wall_ms,
            after: self.backlog.end().clone(),
            buckets: vec![bucket(KEY_BUCKET, 0), bucket(b"meta", 1)],
            weight_bytes: 0,
            elapsed_ms: self.backlog.elapsed_ms(now),
            auth: Some(AuthState::INITIAL),
        };
        let mut part = Block::default();
        for kv in self.store() {
            let (key, revision) = (kv.key.clone(), kv.mod_revision);
            part.push(Change { key, revision, ..Change::default() }, kv.encode_to_vec().into());
        }
        self.archive.add_part(&self.run.part(manifest.id, 0), part).unwrap();
        self.write();
        let lineage = self.backlog.tip().up_to(manifest.revision);
        self.archive.add_manifest(self.run, &manifest, &lineage).unwrap();
        manifest
    }

    fn show(&self, question: Question) -> Result<String> {
        let (keys, mut out) = (Keys::all(), Vec::new());
        let options =
            show::Options { question, keys, view: utc(), is_json: false, keys_only: false };
        show::run(&self.archive, &options, &mut out).map(|()| String::from_utf8(out).unwrap())
    }

    /// The notes and the keys with their values, or the error.
    fn output(&self, at: When) -> String {
        self.show(Question::Values { at, raw: false }).unwrap_or_else(|error| error.to_string())
    }

    /// The same without the notes, on one line.
    fn at(&self, at: When) -> String {
        self.output(at).lines().filter(|line| !line.starts_with('#')).collect::<Vec<_>>().join(", ")
    }

    #[track_caller]
    fn expect(&self, at: When, text: &str) {
        let output = self.output(at);
        assert!(output.contains(text), "not {text:?}: {output}");
    }
}

#[test]
fn every_revision_and_time_gives_what_the_store_was() {
    let (mut history, mut random, mut was) = (Fixture::new(), TestRng::new(7), Vec::new());
    for revision in 2..150 {
        let value = if random.below(3) == 0 { String::new() } else { revision.to_string() };
        history.receive(revision * 10, &format!("k{}", random.below(8)), &value);
        match random.below(30) {
            0 => drop(history.snapshot(revision * 10 + 1)),
            1..5 => history.write(),
            _ => {}
        }
        let line = |kv: KeyValue| format!("{} {}", kv.key.escape_ascii(), kv.mod_revision);
        let mut lines: Vec<String> = history.store().into_iter().map(line).collect();
        lines.sort();
        was.push((revision, lines.join(", ")));
    }
    history.write();
    for (revision, store) in was {
        let time_ms = revision * 10;
        for when in [When::Revision(revision), When::Time(time_ms), When::Time(time_ms + 9)] {
            assert_eq!(history.at(when.clone()), store, "{when:?}");
        }
    }
}

#[test]
fn show_lists_changes_and_marks_late_ones() {
    let mut history = Fixture::new();
    history.change(500, "a", "1");
    history.change(600, "a", "");
    history.events.push(event(4, "b", "2"));
    history.restart(9000);
    assert_eq!(
        history.show(Question::Changes { since: None, until: When::Latest }).unwrap(),
        "1970-01-01T00:00:00.500+00:00 2 PUT a 1\n1970-01-01T00:00:00.600+00:00 3 DELETE a\n\
         1970-01-01T00:00:09.000+00:00 4 PUT b 2 (recorded late)\n\
         # the history ends at 1970-01-01T00:00:09.000+00:00\n"
    );
    history.expect(When::Time(5000), "# the recorder was away");
    assert_eq!(history.at(When::BeforeDelete("a".into())), "a 1");
    let difference = Question::Difference { since: When::Revision(2), until: When::Latest };
    assert!(history.show(difference).unwrap().ends_with("\n- a 1\n+ b 2\n"));
}

#[test]
fn gaps_and_branches_are_not_guessed_across() {
    let mut history = Fixture::new();
    history.change(10, "a", "1");
    history.begin_run(100, Position { revision: 9, ..start() });
    for when in [When::Revision(5), When::Time(50)] {
        history.expect(when.clone(), "before it is revision 2");
        history.expect(when, "after it is revision 9");
    }
    history.begin_run(200, Position { branch: 2, ..start() });
    history.change(210, "a", "other");
    history.expect(When::Revision(2), "in the branches 1 and 2");
    assert_eq!([10, 210].map(|ms| history.at(When::Time(ms))), ["a 1", "a other"]);
    history.expect(When::Time(HOUR_MS), "is not in the history");
}
