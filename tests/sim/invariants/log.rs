//! Log matching and state machine safety: an index, once applied by anybody, holds the same entry
//! for everybody and for ever.

use std::collections::BTreeMap;

#[derive(Default)]
pub struct Log {
    entries: BTreeMap<u64, (u64, u64)>,
}

impl Log {
    /// A member applies an entry: its term and a hash of its bytes. True if it is the first to.
    pub fn applied(&mut self, member: u64, index: u64, entry: (u64, u64)) -> Result<bool, String> {
        let Some(known) = self.entries.insert(index, entry) else { return Ok(true) };
        ensure!(known == entry, "log matching: {member} has {entry:?} at {index}, not {known:?}");
        Ok(false)
    }

    /// Index and term of the newest entry before `term` that anybody has applied.
    pub fn newest_before(&self, term: u64) -> (u64, u64) {
        let mut entries = self.entries.iter().rev();
        let found = entries.find(|(_, (own, _))| *own < term);
        found.map_or((0, 0), |(index, (own, _))| (*index, *own))
    }
}
