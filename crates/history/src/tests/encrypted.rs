//! What an encrypted history shows without an identity, and with one.

use super::*;
use crate::codec::Codec;

#[test]
fn readable_parts_do_not_depend_on_keys_or_values() {
    let keyring = Keyring::for_tests();
    let readable = |key: &str, value: &str| {
        let mut history = Fixture::with(keyring.clone());
        history.change(10, key, value);
        history.snapshot(20);
        history.change(30, key, value);
        let mut files = history.files();
        files.remove("format");
        let front = |(name, file): (&String, &bytes::Bytes)| {
            assert!(
                !file.windows(key.len()).any(|it| it == key.as_bytes() || it == value.as_bytes())
            );
            match name.ends_with("manifest") {
                true => Codec::decode_manifest(name, file.clone()).unwrap().encode_to_vec(),
                false => Codec::decode_front(name, file.clone()).unwrap().encode_to_vec(),
            }
        };
        files.iter().map(front).collect::<Vec<_>>()
    };
    assert_eq!(readable("/secret/a", "password1"), readable("/secret/b", "password2"));
}

#[test]
fn recipients_can_change() {
    let (old, new) = (Keyring::for_tests(), Keyring::for_tests());
    let mut history = Fixture::with(old.clone().without_identities());
    history.change(10, "a", "old");
    history.archive =
        archive::create(history.target(), "h", new.clone().without_identities()).unwrap();
    history.restart(20);
    assert!(history.backlog.end().calls_for_snapshot());
    history.change(30, "a", "between");
    history.snapshot(40);
    history.change(50, "a", "new");
    assert!(
        history.show(Question::Overview { verify: true }).unwrap().contains("revisions 1 to 4")
    );
    history
        .expect(When::Latest, "h is encrypted: name the file with its private key by --identity");

    history.archive = archive::open(history.target(), "h", new.clone()).unwrap();
    assert_eq!([When::Latest, When::Time(50)].map(|at| history.at(at)), ["a new", "a new"]);
    history.expect(When::Revision(2), "is encrypted to none of these identities");
    history.archive = archive::open(history.target(), "h", new.and(old)).unwrap();
    assert_eq!([2, 3, 4].map(|it| history.at(When::Revision(it))), ["a old", "a between", "a new"]);
}

#[test]
fn restore_that_the_recorder_could_not_see_is_found_by_the_reader() {
    let mut history = Fixture::with(Keyring::for_tests());
    history.change(10, "a", "lost");
    history.events = vec![event(2, "b", "other"), event(3, "c", "other")];
    history.restart(20);
    history.change(30, "d", "other");
    history.expect(When::Latest, "was restored while it was not being recorded: the last revision");
    history.snapshot(40);
    history.expect(When::Revision(3), "--revision 2); the next snapshot is of revision 4");
    assert_eq!(
        [2, 4].map(|it| history.at(When::Revision(it))),
        ["a lost", "b other, c other, d other"]
    );
}
