//! Decides which store a member starts from, in three steps (docs/decisions/recovery.md):
//!
//! 1. `facts.rs` inspects the data directory without changing it.
//! 2. `plan.rs` decides, as a pure function of those facts. `rusd check` reports the same plan.
//! 3. `execute.rs` carries the plan out.

mod advance;
pub mod execute;
pub(crate) mod facts;
pub(crate) mod plan;
#[cfg(test)]
mod tests;

pub use facts::{Facts, find_damage, inspect};
pub use plan::{Outcome, Plan, Refusal};

/// Makes the plan. Opening the engine writes to it, so it is inspected only as a last resort.
pub fn make_plan(facts: &mut Facts) -> Result<Plan, Refusal> {
    if let Err(Refusal::OldDatabase(_)) = plan::plan(facts) {
        facts.inspect_engine();
    }
    plan::plan(facts)
}
