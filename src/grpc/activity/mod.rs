//! What clients do on this member, for the statistics service and the audit log.
//!
//! Each call has a [`CallRecord`], which its handler fills in through `current_call.rs`. When the
//! call ends, the record goes to the member's [`Activity`]. A write to keys or leases is audited
//! earlier, when its proposal ends (`pending_write.rs`).

mod audit_rules;
pub(super) mod current_call;
mod member;
pub(super) mod pending_write;
mod record;
pub(super) mod slow_read;
mod write_plan;

pub use member::{Activity, ActivityConfig};
pub(super) use record::{CallRecord, Phase};
