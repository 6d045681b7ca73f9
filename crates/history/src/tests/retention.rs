//! What pruning removes, and what it leaves.

use super::*;
use crate::record::maintenance::prune;
use crate::record::rules::{HistoryTime, Removal, Retention, removals};
use crate::run::Run;

impl Fixture {
    fn prune(&self, (wall_ms, elapsed_ms): (i64, i64), keep_ms: i64) {
        let (now, retention) =
            (HistoryTime { wall_ms, elapsed_ms }, Retention { keep_ms, grace_ms: HOUR_MS });
        prune(&self.archive, &self.archive.runs().unwrap(), now, retention).unwrap();
    }
}

fn two_snapshots() -> (Fixture, Manifest) {
    let mut history = Fixture::new();
    for time_ms in [10, 20, 30] {
        history.change(time_ms, "a", &time_ms.to_string());
    }
    let second = history.snapshot(40);
    history.change(50, "a", "50");
    (history, second)
}

#[test]
fn files_go_when_they_are_old_by_both_clocks_and_replaced_for_an_hour() {
    let (history, second) = two_snapshots();
    let (stood_ms, month_ms) = (second.elapsed_ms + HOUR_MS, 720 * HOUR_MS);
    history.prune((month_ms, stood_ms - 1), 1);
    history.prune((month_ms, stood_ms), 2 * HOUR_MS);
    history.prune((HOUR_MS, month_ms), 2 * HOUR_MS);
    assert_eq!(history.at(When::Time(10)), "a 10");
    history.prune((HOUR_MS, stood_ms), 1);
    history.expect(When::Time(10), "is not in the history");
    assert!(!history.files().contains_key(&history.run.segment(2)));
    history.prune((month_ms, month_ms), 1);
    assert_eq!([40, 50].map(|ms| history.at(When::Time(ms))), ["a 30", "a 50"]);
}

#[test]
fn snapshot_that_has_lost_a_part_replaces_nothing() {
    let (history, second) = two_snapshots();
    history.files().remove(&history.run.part(second.id, 0));
    history.prune((9 * HOUR_MS, 9 * HOUR_MS), 1);
    assert_eq!(history.at(When::Latest), "a 50");
}

#[test]
fn abandoned_snapshots_go_without_regard_to_the_wall_clock() {
    let (history, second) = two_snapshots();
    for id in [1, 101, 102, 103, 104] {
        history.archive.add_part(&history.run.part(id, 0), Block::default()).unwrap();
    }
    let left = |elapsed_ms| {
        history.prune((720 * HOUR_MS, elapsed_ms), 9 * HOUR_MS);
        history.archive.runs().unwrap()[0].unfinished.clone()
    };
    assert_eq!(left(0), [102, 103, 104]);
    history.archive.remove_snapshot(history.run, 102).unwrap();
    history.archive.add_part(&history.run.part(1, 0), Block::default()).unwrap();
    assert_eq!([left(0), left(second.elapsed_ms + HOUR_MS)], [vec![1, 103, 104], vec![103, 104]]);
}

#[test]
fn cluster_that_came_back_is_the_latest_and_the_other_one_expires() {
    let mut history = Fixture::new();
    history.begin_run(10_000, Position { branch: 2, cluster_id: 7, ..start() });
    history.change(11_000, "a", "other");
    // The recorder's clock was set back meanwhile.
    (history.run, history.events, history.clock_error_ms) = (RunId(1), Vec::new(), -9000);
    history.restart(12_000);
    history.change(13_000, "a", "back");
    assert_eq!(history.at(When::Latest), "a back");
    history.prune((2 * HOUR_MS, 2 * HOUR_MS), 10);
    assert_eq!(
        Vec::from_iter(history.archive.runs().unwrap().iter().map(|run| run.id)),
        [RunId(1)]
    );
}

#[test]
fn history_of_an_older_recorder_is_pruned_without_waiting_for_keep() {
    let snapshot =
        |day: i64| Manifest { id: day as u64, time_ms: day * 24 * HOUR_MS, ..Manifest::default() };
    let run = [Run { snapshots: (0..10).map(snapshot).collect(), ..Run::default() }];
    let retention = Retention { keep_ms: 7 * 24 * HOUR_MS, grace_ms: HOUR_MS };
    // Even with a clock that is a year ahead.
    let now = HistoryTime { wall_ms: 365 * 24 * HOUR_MS, elapsed_ms: 1 };
    let removed = removals(&run, now, retention, |_, _| Ok(true)).unwrap();
    let id = RunId(0);
    assert_eq!(
        removed,
        [Removal::Snapshot(id, 0), Removal::Snapshot(id, 1), Removal::SegmentsBefore(id, 0)]
    );
}
