//! The receiver and the backlog.

use super::*;
use crate::record::backlog::Break;
use crate::record::rules;

const NOW: ClockReading = ClockReading { wall_ms: 0, steady_ms: 0 };

fn connected(end: Position, id: u64) -> (Backlog, EventReceiver) {
    let mut backlog = Backlog::new(end, 1, (id, 1), NOW);
    let receiver = EventReceiver::new(&mut backlog, id, (1, 0), false);
    (backlog, receiver)
}

fn put(
    (backlog, receiver): &mut (Backlog, EventReceiver),
    revision: i64,
    value: &str,
) -> std::result::Result<(), Break> {
    receiver.event(backlog, event(revision, "k", value), NOW)?;
    receiver.close(backlog, NOW)
}

#[test]
fn second_recorder_continues_after_the_first() {
    let (mut history, mut other) = (Fixture::new(), connected(start(), 9));
    history.receive(0, "k", "a");
    history.receive(0, "k", "b");
    put(&mut other, 2, "a").unwrap();
    let mut theirs = other.0.segment(NOW, false).unwrap().block.clone();
    theirs.index.position.segment = history.backlog.end().segment + 1;
    let number = history.archive.append(history.run, theirs).unwrap().segment;
    history.write();
    assert_eq!(history.backlog.end().segment, number + 1);
    assert_eq!([2, 3].map(|revision| history.at(When::Revision(revision))), ["k a", "k b"]);
    history.receive(0, "k", "c");
    history.backlog.segment(NOW, false).unwrap();
    assert!(matches!(history.backlog.written(start(), NOW), Err(Break::Gap(_))));
}

#[test]
fn revisions_are_written_whole_and_none_is_left_out() {
    let mut recorder = connected(start(), 1);
    let (backlog, receiver) = &mut recorder;
    receiver.event(backlog, event(2, "a", ""), NOW).unwrap();
    assert!(backlog.segment(NOW, false).is_none());
    receiver.event(backlog, event(2, "b", ""), NOW).unwrap();
    receiver.event(backlog, event(3, "c", ""), NOW).unwrap();
    assert_eq!(backlog.segment(NOW, false).unwrap().block.rows, ["\n\x01a", "\n\x01b"]);
    assert!(matches!(put(&mut recorder, 5, "v"), Err(Break::Gap(_))));
    let (backlog, receiver) = &mut recorder;
    assert_eq!(receiver.compacted(backlog, 3), Ok(()));
    assert!(matches!(receiver.compacted(backlog, 4), Err(Break::Gap(_))));
}

#[test]
fn restored_cluster_is_recognised() {
    let mut recorder = connected(start(), 1);
    put(&mut recorder, 2, "a").unwrap();
    put(&mut recorder, 3, "b").unwrap();
    let end = recorder.0.segment(NOW, false).unwrap().block.index.position.clone();
    assert_eq!(put(&mut connected(end.clone(), 2), 2, "a"), Ok(()));
    assert!(matches!(put(&mut connected(end, 2), 2, "x"), Err(Break::Branch(_))));
    // Also by revisions that the target lacks.
    recorder.1 = EventReceiver::new(&mut recorder.0, 2, (3, 0), false);
    assert!(matches!(put(&mut recorder, 2, "x"), Err(Break::Branch(_))));
    let cases = [(3, 8), (2, 99), (1_000_000_003, 99)];
    assert_eq!(cases.map(|(r, i)| rules::restored((3, 5), r, i).is_some()), [false, true, true]);
}

#[test]
fn versions_that_may_lose_a_deletion() {
    let versions = ["3.4.35", "3.4.36", "3.5.17", "3.5.18", "3.6.0-rc.1"];
    assert_eq!(versions.map(rules::may_lose_deletions), [true, false, true, false, false]);
}
