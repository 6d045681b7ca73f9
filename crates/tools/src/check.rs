//! `rusd check`: inspects a data directory, a snapshot file or a running cluster.

pub mod args;
pub mod cluster;
pub mod data_dir;
pub mod upgrade;
