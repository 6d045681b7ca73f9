//! Quotas per key prefix: the rules of `--prefix-quota-file`, the limits of `--prefix-quota-auto`,
//! the usage of each prefix, and the decision whether a write may be proposed.
//!
//! Nothing here is replicated or stored. The crate never reads a clock, takes a lock or does I/O.
//! docs/decisions/prefix-quotas.md gives the reasons for the design.

mod automatic;
mod explicit;
mod ledger;
mod refusal;
mod rules;
mod table;
#[cfg(test)]
mod tests;
mod write;

pub use automatic::{GROWTH_INTERVAL, StoreSize};
pub use ledger::{Count, CountResult, Decision, Ledger, OTHER_PREFIXES, PrefixReport, Reservation};
pub use refusal::{Mode, Refusal};
pub use rules::{RULES_FILE_BYTES_MAX, Rules, RulesError};
pub use write::Put;
