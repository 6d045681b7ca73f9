//! The replicated state machine. [`replica`] takes committed entries in order, [`apply`] executes
//! each on the key-value store, and [`lease`] and [`auth`] hold the leases and the users.
//! [`consistency`] compares the members' stores, and [`repair`] replaces a bad one.
//!
//! Equal entries give equal state on every member, so it never does I/O, starts a thread or reads
//! a clock. It returns the effects that its caller must carry out.

pub mod apply;
pub mod auth;
pub mod consistency;
#[doc(hidden)]
pub mod deprecated;
pub mod lease;
pub mod repair;
pub mod replica;
