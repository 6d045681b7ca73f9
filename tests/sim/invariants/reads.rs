//! Linearizable reads: one sees every write that was acknowledged before it began, and everything
//! that an earlier one saw; what it sees is what the history has at its revision.

use super::Check;
use std::collections::BTreeMap;

/// Mod revision and value; no value once deleted.
type Version = (i64, Option<Vec<u8>>);

#[derive(Default)]
pub struct Reads {
    /// The newest revision that some client knows of.
    pub known: i64,
    history: BTreeMap<String, Vec<Version>>,
    pub count: usize,
}

impl Reads {
    /// A client was told of a revision.
    pub fn told(&mut self, revision: i64) {
        self.known = self.known.max(revision);
    }

    /// The first time that a change is applied.
    pub fn changed(&mut self, key: &str, revision: i64, value: Option<Vec<u8>>) {
        self.history.entry(key.to_owned()).or_default().push((revision, value));
    }

    /// A read of a key that had to see `floor` is served at revision `at`.
    pub fn read(&mut self, key: &str, floor: i64, at: i64, found: Option<(i64, Vec<u8>)>) -> Check {
        ensure!(at >= floor, "stale read of {key}: revision {at}, {floor} was known");
        let newest = self.history.get(key).and_then(|all| all.iter().rfind(|it| it.0 <= at));
        let expected = newest.and_then(|(changed, value)| Some((*changed, value.clone()?)));
        ensure!(expected == found, "wrong read of {key} at {at}: {found:?}, not {expected:?}");
        self.told(at);
        self.count += 1;
        Ok(())
    }
}
