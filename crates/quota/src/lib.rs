//! Quotas per key prefix: the rules of `--prefix-quota-file`, the limits of `--prefix-quota-auto`,
//! the usage of each prefix, and the decision whether a write may be proposed.
//!
//! Nothing here is replicated or stored. The crate never reads a clock, takes a lock or does I/O.
//! docs/decisions/prefix-quotas.md gives the reasons for the design, and `tests/model` states and
//! checks what it promises.

mod automatic;
mod count;
mod explicit;
mod in_flight;
mod layout;
mod ledger;
mod refusal;
mod report;
mod rules;
mod table;
#[cfg(test)]
mod tests;
mod write;

pub use automatic::StoreSize;
pub use count::{Count, CountResult};
pub use in_flight::{Barrier, Reservation};
pub use ledger::{Decision, Ledger};
pub use refusal::{Mode, Refusal};
pub use report::PrefixReport;
pub use rules::{RULES_FILE_BYTES_MAX, Rules, RulesError};
pub use table::OTHER_PREFIXES;
pub use write::{Put, Write};
