//! Files that are missing or damaged.

use super::*;

/// Revisions 2 to 6 put `k1` to `k5`. Returns the name of each one's segment.
fn five_changes(history: &mut Fixture) -> Vec<String> {
    let change = |number: i64| {
        history.change(number * 100, &format!("k{number}"), "v");
        history.run.segment(history.backlog.end().segment)
    };
    (1..=5).map(change).collect()
}

#[test]
fn any_flipped_or_cut_byte_is_noticed() {
    for keyring in [Keyring::default(), Keyring::for_tests()] {
        let mut history = Fixture::with(keyring);
        let name = &five_changes(&mut history)[2];
        let whole = history.files()[name].to_vec();
        for at in 0..whole.len() {
            let mut flipped = whole.clone();
            flipped[at] ^= 0x40;
            for bytes in [flipped, whole[..at].to_vec()] {
                history.files().insert(name.clone(), bytes.into());
                assert!(history.archive.check_block(name).is_err(), "byte {at}");
            }
        }
        assert!(history.archive.block(name).is_err());
    }
}

#[test]
fn lost_segment_costs_only_what_follows_and_the_last_revision_is_named() {
    let mut history = Fixture::new();
    let names = five_changes(&mut history);
    let misplaced = history.files()[&names[1]].clone();
    history.files().insert(names[2].clone(), misplaced);
    history.files().remove(&names[3]);
    history.expect(When::Latest, &format!("{} is damaged: its checksum differs", names[2]));
    for when in
        [When::Latest, When::Revision(4), When::Revision(5), When::Time(350), When::Time(500)]
    {
        history.expect(when, "the last revision that can be restored before that is 3 ");
    }
    assert_eq!(history.at(When::Revision(3)), "k1 v, k2 v");
    assert!(history.show(Question::Overview { verify: true }).is_err());
    history.snapshot(600);
    history.expect(When::Latest, "keys: 5");
    history.expect(When::Revision(5), "the next snapshot is of revision 6");
}

#[test]
fn lost_segment_without_changes_costs_nothing() {
    let mut history = Fixture::new();
    history.idle(50);
    let empty = history.run.segment(history.backlog.end().segment);
    five_changes(&mut history);
    history.files().remove(&empty);
    history.expect(When::Latest, "is missing, but is not needed");
    assert_eq!([20, 150].map(|ms| history.at(When::Time(ms))), ["", "k1 v"]);
}

#[test]
fn damaged_last_segment_ends_the_run_before_it() {
    let mut history = Fixture::new();
    let names = five_changes(&mut history);
    history.files().insert(names[4].clone(), "".into());
    assert_eq!(history.at(When::Latest), "k1 v, k2 v, k3 v, k4 v");
    assert!(history.archive.runs().unwrap()[0].is_torn);
}

#[test]
fn damaged_snapshots_fall_back_to_older_ones() {
    let mut history = Fixture::new();
    history.change(10, "a", "1");
    let [first, second] = [20, 30].map(|time_ms| history.snapshot(time_ms).id);
    history.change(40, "b", "2");
    history.files().remove(&history.run.part(second, 0));
    history.files().insert(history.run.part(first, 0), "rubbish".into());
    history.expect(
        When::Latest,
        "000000 is missing; falling back to the older snapshot of revision 2",
    );
    history.expect(When::Latest, "too soon; falling back to the older snapshot of revision 1");
    assert_eq!([When::Latest, When::Revision(2)].map(|at| history.at(at)), ["a 1, b 2", "a 1"]);
    history.files().remove(&history.run.part(10, 0));
    history.expect(When::Latest, "no older snapshot leads to revision 3");
}

#[test]
fn history_without_its_format_file_is_read_and_stays_what_it_was() {
    let keyring = Keyring::for_tests();
    for (own, other) in [(Keyring::default(), keyring.clone()), (keyring, Keyring::default())] {
        let mut history = Fixture::with(own.clone());
        history.change(10, "a", "1");
        let format = history.files().remove("format").unwrap();
        history.archive = archive::open(history.target(), "h", own.clone()).unwrap();
        history.expect(When::Latest, "# warning: h/format is missing");
        assert_eq!(history.at(When::Latest), "a 1");
        assert!(archive::create(history.target(), "h", other).is_err());
        archive::create(history.target(), "h", own).unwrap();
        assert_eq!(history.files()["format"], format);
    }
}
