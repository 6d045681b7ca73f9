//! Election safety: a term has at most one leader. Leader completeness: its log ends with, or
//! behind, everything that is committed.

use super::Check;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Elections {
    pub leaders: BTreeMap<u64, u64>,
}

impl Elections {
    /// A member leads in a term. `last`, from before its election, and `committed` are the index
    /// and term of entries.
    pub fn leads(&mut self, id: u64, term: u64, last: (u64, u64), committed: (u64, u64)) -> Check {
        let leader = *self.leaders.entry(term).or_insert(id);
        ensure!(leader == id, "election safety: {leader} and {id} lead in term {term}");
        // Votes may come so late that a later leader has committed more, also of earlier terms.
        let is_newest = self.leaders.last_key_value().is_some_and(|(newest, _)| *newest == term);
        ensure!(
            !is_newest || (last.1, last.0) >= (committed.1, committed.0),
            "leader completeness: {id} leads in term {term} with {last:?}, not {committed:?}"
        );
        Ok(())
    }
}
