//! Helpers for the tests of all crates: a seeded random number generator and a fuzzing loop. It is
//! never linked into the server.

pub mod fuzz;
mod rng;

pub use rng::{TestRng, mix};
