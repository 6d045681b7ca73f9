//! The user's choice of rows and numbers, which flags and keys both set.

use super::rates::SortKey;

/// Limits the clients to one prefix, or the prefixes to one client. Each has the name as its table
/// shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DrillDown {
    Prefix(String),
    Client(String),
}

#[derive(Clone, Debug)]
pub struct TableQuery {
    pub sort: SortKey,
    /// Counts since each member's start, instead of rates.
    pub shows_totals: bool,
    /// Text that a row must contain.
    pub filter: String,
    pub drill_down: Option<DrillDown>,
}

#[cfg(test)]
impl TableQuery {
    /// The rates of all rows.
    pub fn sorted_by(sort: SortKey) -> TableQuery {
        TableQuery { sort, shows_totals: false, filter: String::new(), drill_down: None }
    }
}
