//! What was acknowledged is in the log, which every member has applied in the end.

use super::Check;
use std::collections::BTreeSet;

#[derive(Default)]
pub struct Writes {
    /// The IDs of the requests in the log.
    logged: BTreeSet<u64>,
    /// Writes that were acknowledged.
    pub count: usize,
}

impl Writes {
    pub fn logged(&mut self, request: u64) {
        self.logged.insert(request);
    }

    pub fn acknowledged(&mut self, request: u64) -> Check {
        self.count += 1;
        ensure!(self.logged.contains(&request), "lost write: {request} is only acknowledged");
        Ok(())
    }
}
