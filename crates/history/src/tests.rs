//! Histories that are made without a cluster or a clock, in a folder.

use super::archive::{Archive, StretchId};
use super::format::{Base, Block, Bucket, Change, KEY_BUCKET, Position};
use super::keys::Keys;
use super::record::backlog::{Backlog, Break};
use super::record::maintenance::prune;
use super::record::rules::{self, GRACE_MS};
use super::show::{self, Question};
use super::time_spec::{View, When};
use super::{Console, Result};
use prost::Message as _;
use rusd_pb::mvccpb::{Event, KeyValue};
use rusd_testkit::TestRng;
use std::collections::BTreeMap;
use std::fs;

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
    Position { branch: 1, revision: 1, ..Position::default() }
}

fn tell(backlog: &mut Backlog, revision: i64, value: &str) -> std::result::Result<(), Break> {
    backlog.event(event(revision, "k", value), 0)?;
    backlog.close()
}

/// A history, and the store that it is of.
struct Scene {
    folder: tempfile::TempDir,
    archive: Archive,
    stretch: StretchId,
    backlog: Backlog,
    store: BTreeMap<String, KeyValue>,
}

impl Scene {
    fn new() -> Scene {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::create(folder.path().to_str().unwrap()).unwrap();
        let (stretch, backlog, store) = Default::default();
        let mut scene = Scene { folder, archive, stretch, backlog, store };
        scene.begin(start());
        scene
    }

    fn begin(&mut self, at: Position) {
        self.stretch.0 += 1;
        let mut piece = Block::default();
        piece.index.position = at.clone();
        let end = self.archive.append(self.stretch, piece).unwrap();
        self.backlog = Backlog::new(end, at.revision, at.time_ms);
        self.snapshot(at.time_ms);
    }

    fn change(&mut self, time_ms: i64, key: &str, value: &str) {
        let event = event(self.backlog.received() + 1, key, value);
        self.store.insert(key.to_owned(), event.kv.clone().unwrap());
        self.store.retain(|_, kv| !kv.value.is_empty());
        self.backlog.event(event, time_ms).unwrap();
        self.backlog.close().unwrap();
    }

    fn write(&mut self) {
        while let Some(piece) = self.backlog.piece(1) {
            self.backlog.written(self.archive.append(self.stretch, piece).unwrap()).unwrap();
        }
    }

    fn snapshot(&mut self, time_ms: i64) {
        let base = Base {
            id: time_ms as u64,
            revision: self.backlog.received(),
            time_ms,
            whole_ms: time_ms,
            after: self.backlog.end().clone(),
            buckets: vec![Bucket { name: KEY_BUCKET.into(), start: 0, end: 1 }],
            weight_bytes: 0,
        };
        let mut part = Block::default();
        for kv in self.store.values() {
            let (key, revision) = (kv.key.clone(), kv.mod_revision);
            part.push(Change { key, revision, ..Change::default() }, kv.encode_to_vec().into());
        }
        self.archive.add_part(&self.stretch.part(&base, 0), part).unwrap();
        self.write();
        self.archive.add_manifest(self.stretch, &base).unwrap();
    }

    fn show(&self, question: Question) -> Result<String> {
        let (view, mut out) = (View { branch: None, zone: jiff::tz::TimeZone::UTC }, Vec::new());
        let keys = Keys::all();
        let options = show::Options { question, keys, view, is_json: false, keys_only: false };
        show::run(&self.archive, &options, &mut out).map(|()| String::from_utf8(out).unwrap())
    }

    /// The keys with their values, or the error.
    fn at(&self, at: When) -> String {
        let text = self.show(Question::Values { at, raw: false });
        let text = text.unwrap_or_else(|error| error.to_string());
        text.lines().filter(|line| !line.starts_with('#')).collect::<Vec<_>>().join(", ")
    }

    fn prune(&self, now_ms: i64, keep_ms: i64) {
        prune(&self.archive, &self.archive.stretches().unwrap(), now_ms, keep_ms).unwrap();
    }
}

#[test]
fn every_moment_is_what_the_store_was() {
    let (mut scene, mut random, mut was) = (Scene::new(), TestRng::new(7), Vec::new());
    for revision in 2..150 {
        let value = if random.below(3) == 0 { String::new() } else { revision.to_string() };
        scene.change(revision * 10, &format!("k{}", random.below(8)), &value);
        match random.below(30) {
            0 => scene.snapshot(revision * 10 + 1),
            1..5 => scene.write(),
            _ => {}
        }
        let all = scene.store.iter().map(|(key, kv)| format!("{key} {}", kv.mod_revision));
        was.push((revision, all.collect::<Vec<_>>().join(", ")));
    }
    scene.write();
    for (revision, store) in was {
        let time_ms = revision * 10;
        for when in [When::Revision(revision), When::Time(time_ms), When::Time(time_ms + 9)] {
            assert_eq!(scene.at(when.clone()), store, "{when:?}");
        }
    }
}

#[test]
fn a_clock_that_jumps_back_reorders_nothing_and_lateness_is_told() {
    let mut scene = Scene::new();
    scene.change(500, "a", "1");
    scene.change(100, "a", "");
    scene.change(9000, "b", "2");
    scene.write();
    assert_eq!(
        scene.show(Question::Changes { since: None, until: When::Latest }).unwrap(),
        "1970-01-01T00:00:00.500+00:00 2 PUT a 1\n1970-01-01T00:00:00.500+00:00 3 DELETE a\n\
         1970-01-01T00:00:09.000+00:00 4 PUT b 2 (recorded late)\n\
         # the history ends at 1970-01-01T00:00:09.000+00:00\n"
    );
    let meanwhile = scene.show(Question::Values { at: When::Time(5000), raw: false }).unwrap();
    assert!(meanwhile.starts_with("# the recorder was away"), "{meanwhile}");
    assert_eq!(scene.at(When::BeforeDelete("a".into())), "a 1");
    let difference = Question::Difference { since: When::Revision(2), until: When::Latest };
    assert!(scene.show(difference).unwrap().ends_with("\n- a 1\n+ b 2\n"));
}

#[test]
fn gaps_and_branches_are_not_guessed_across() {
    let mut scene = Scene::new();
    scene.change(10, "a", "1");
    scene.write();
    scene.begin(Position { revision: 9, time_ms: 100, ..start() });
    for when in [When::Revision(5), When::Time(50)] {
        let told = scene.at(when);
        assert!(
            told.contains("before it is revision 2") && told.contains("is revision 9"),
            "{told}"
        );
    }
    scene.begin(Position { branch: 2, time_ms: 200, ..start() });
    scene.change(210, "a", "other");
    scene.write();
    assert!(scene.at(When::Revision(2)).contains("in the branches 1 and 2"));
    assert_eq!([10, 210].map(|ms| scene.at(When::Time(ms))), ["a 1", "a other"]);
    assert!(scene.at(When::Time(GRACE_MS)).contains("is not in the history"));
}

#[test]
fn a_cluster_that_came_back_is_the_latest_and_the_other_one_expires() {
    let mut scene = Scene::new();
    let mut first = std::mem::take(&mut scene.backlog);
    scene.begin(Position { branch: 2, cluster_id: 7, time_ms: 100, ..start() });
    scene.change(110, "a", "other");
    scene.write();
    // The recorder's clock was set back meanwhile.
    first.resume_after(110);
    (scene.stretch, scene.backlog) = (StretchId(1), first);
    scene.change(50, "a", "back");
    scene.write();
    assert_eq!([When::Latest, When::Time(200)].map(|at| scene.at(at)), ["a back", "a back"]);
    scene.prune(GRACE_MS + 1000, 10);
    let left = scene.archive.stretches().unwrap();
    assert_eq!(left.iter().map(|stretch| stretch.id).collect::<Vec<_>>(), [StretchId(1)]);
}

#[test]
fn damage_is_named_and_costs_only_the_moments_that_need_the_file() {
    let mut scene = Scene::new();
    for value in 1..=5 {
        scene.change(value, &format!("k{value}"), "v");
        scene.write();
    }
    let name = scene.stretch.piece(3);
    let path = scene.folder.path().join(&name);
    let whole = fs::read(&path).unwrap();
    for at in 0..whole.len() {
        let mut flipped = whole.clone();
        flipped[at] ^= 0x40;
        for bytes in [flipped, whole[..at].to_vec()] {
            assert!(Block::decode(&name, bytes.into()).is_err(), "byte {at}");
        }
    }
    fs::copy(scene.folder.path().join(scene.stretch.piece(2)), &path).unwrap();
    assert!(scene.at(When::Latest).ends_with(&format!("{name} is damaged: its checksum differs")));
    assert_eq!(scene.at(When::Revision(3)), "k1 v, k2 v");
    assert!(scene.show(Question::Overview { verify: true }).is_err());
    fs::write(&path, whole).unwrap();
    fs::write(scene.folder.path().join(scene.stretch.piece(5)), "").unwrap();
    assert_eq!(scene.at(When::Latest), "k1 v, k2 v, k3 v, k4 v");
    assert!(scene.archive.stretches().unwrap()[0].is_torn);
}

#[test]
fn what_is_old_goes_an_hour_after_a_newer_base() {
    let mut scene = Scene::new();
    for time_ms in [10, 20, 30] {
        scene.change(time_ms, "a", &time_ms.to_string());
        scene.write();
    }
    scene.snapshot(40);
    scene.change(50, "a", "50");
    scene.write();
    scene.prune(39 + GRACE_MS, 1);
    scene.prune(39 + 9 * GRACE_MS, 9 * GRACE_MS);
    assert_eq!(scene.at(When::Time(10)), "a 10");
    scene.prune(40 + GRACE_MS, 1);
    assert!(scene.at(When::Time(10)).contains("is not in the history"));
    assert!(!scene.folder.path().join(scene.stretch.piece(2)).exists());
    scene.prune(1000 * GRACE_MS, 1);
    assert_eq!([40, 50].map(|ms| scene.at(When::Time(ms))), ["a 30", "a 50"]);

    scene.begin(Position { revision: 9, time_ms: 100, ..start() });
    let abandoned = scene.stretch.part(&Base::default(), 0);
    scene.archive.add_part(&abandoned, Block::default()).unwrap();
    let left = |now_ms| {
        scene.prune(now_ms, 1);
        (scene.archive.stretches().unwrap().len(), scene.archive.block(&abandoned).is_ok())
    };
    assert_eq!([left(99 + GRACE_MS), left(100 + GRACE_MS)], [(2, true), (1, false)]);
}

#[test]
fn of_two_recorders_the_second_goes_on_behind_the_first() {
    let (mut scene, mut other) = (Scene::new(), Backlog::new(start(), 1, 0));
    tell(&mut other, 2, "a").unwrap();
    scene.archive.append(scene.stretch, other.piece(1).unwrap()).unwrap();
    scene.change(0, "k", "a");
    scene.change(0, "k", "b");
    scene.write();
    assert_eq!(scene.backlog.end().piece, 2);
    assert_eq!([2, 3].map(|revision| scene.at(When::Revision(revision))), ["k a", "k b"]);
    assert!(matches!(scene.backlog.written(start()), Err(Break::Gap(_))));
}

#[test]
fn a_revision_is_written_whole_and_none_is_left_out() {
    let mut backlog = Backlog::new(start(), 1, 0);
    backlog.event(event(2, "a", ""), 0).unwrap();
    assert_eq!(backlog.piece(1), None);
    backlog.event(event(2, "b", ""), 0).unwrap();
    backlog.event(event(3, "c", ""), 0).unwrap();
    assert_eq!(backlog.piece(1).unwrap().rows, ["\n\x01a", "\n\x01b"]);
    assert!(matches!(tell(&mut backlog, 5, "v"), Err(Break::Gap(_))));
    assert_eq!(backlog.compacted(3), Ok(()));
    assert!(matches!(backlog.compacted(4), Err(Break::Gap(_))));
}

#[test]
fn a_restored_cluster_is_known() {
    let mut backlog = Backlog::new(Position { index_lead: 5, ..start() }, 1, 0);
    tell(&mut backlog, 2, "a").unwrap();
    tell(&mut backlog, 3, "b").unwrap();
    let end = backlog.piece(1).unwrap().index.position;
    assert_eq!(tell(&mut Backlog::new(end.clone(), 9, 0), 2, "a"), Ok(()));
    assert!(matches!(tell(&mut Backlog::new(end.clone(), 9, 0), 2, "x"), Err(Break::Branch(_))));
    let cases = [(3, 8), (2, 99), (1_000_000_003, 99)];
    assert_eq!(cases.map(|(r, i)| rules::restored(&end, r, i).is_some()), [false, true, true]);
}

#[test]
fn versions_that_may_lose_a_deletion() {
    let versions = ["3.4.35", "3.4.36", "3.5.17", "3.5.18", "3.6.0-rc.1"];
    assert_eq!(versions.map(rules::may_lose_deletions), [true, false, true, false, false]);
}
