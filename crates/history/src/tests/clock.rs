//! Times that a recorder's clock has shown twice, or never.

use super::*;

#[test]
fn times_are_right_again_after_a_restart_with_a_wrong_clock() {
    let mut history = Fixture::new();
    history.change(1000, "k", "stale");
    history.clock_error_ms = 2 * HOUR_MS;
    history.restart(5000);
    history.change(6000, "k", "misdated");
    history.set_clock(9000, 0);
    history.change(12_000, "k", "wanted");
    history.change(16_000, "k", "");
    assert_eq!([1000, 14_000].map(|ms| history.at(When::Time(ms))), ["k stale", "k wanted"]);
    history.expect(When::Time(7000), "clock has jumped");
    let overview = history.show(Question::Overview { verify: false }).unwrap();
    assert!(overview.contains("to 1970-01-01T00:00:16.000+00:00, snapshots"), "{overview}");
    assert!(overview.contains("after revision 3 the recorder's clock jumped"), "{overview}");
    let since = Question::Changes { since: Some(When::Time(10_000)), until: When::Time(13_000) };
    assert!(history.show(since).unwrap().ends_with(" 4 PUT k wanted\n"));

    history.idle(3 * HOUR_MS);
    history.expect(When::Time(2 * HOUR_MS + 7000), "choose --revision 3 or --revision 5");
}

#[test]
fn times_that_a_running_clock_has_skipped_are_refused() {
    let mut history = Fixture::new();
    history.change(1000, "k", "1");
    history.change(2 * HOUR_MS, "k", "2");
    history.set_clock(2 * HOUR_MS + 1, HOUR_MS);
    history.idle(2 * HOUR_MS + 5000);
    history.expect(When::Time(2 * HOUR_MS + 60_000), "the nearest before it is revision 3");
    history.expect(When::Time(HOUR_MS), "k 1");
    history.expect(When::Time(HOUR_MS), "later set by +3600 s; if it was wrong until then");
}

#[test]
fn times_within_a_long_downtime_come_with_a_warning() {
    let mut history = Fixture::new();
    history.change(1000, "k", "1");
    history.restart(HOUR_MS);
    history.expect(When::Time(5000), "no recorder was running");
    assert_eq!(history.at(When::Time(5000)), "k 1");
}

#[test]
fn small_steps_back_make_times_stand_still() {
    let mut history = Fixture::new();
    history.change(500, "a", "1");
    history.clock_error_ms = -400;
    history.change(600, "a", "2");
    assert_eq!([499, 500].map(|ms| history.at(When::Time(ms))), ["", "a 2"]);
}

#[test]
fn more_steps_than_a_segment_lists_are_all_found() {
    let mut history = Fixture::new();
    for step in 1..=50 {
        history.change(step * 10_000, "k", &step.to_string());
        history.set_clock(step * 10_000 + 2000, step * HOUR_MS);
        history.set_clock(step * 10_000 + 3000, 0);
    }
    for step in 1..=50 {
        for time_ms in [step * 10_000 + 1000, step * (10_000 + HOUR_MS) + 2500] {
            assert_eq!(history.at(When::Time(time_ms)), format!("k {step}"));
        }
    }
}
