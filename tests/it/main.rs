//! Integration tests, one binary.

mod flags;
mod golden;
mod process;
mod v2;
