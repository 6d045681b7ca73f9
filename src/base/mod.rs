//! Words that every layer shares: ids, errors, limits, time, URLs, the release.
//! Uses: nothing

pub mod backpressure;
pub mod block;
pub mod budget;
pub mod cgroup;
pub mod clock;
pub mod error;
pub mod failpoint;
pub mod files;
#[cfg(test)]
pub(crate) mod fuzz;
pub mod gojson;
pub mod govalue;
pub mod ids;
pub mod limits;
pub mod pacer;
pub mod pinned;
#[cfg(test)]
pub(crate) mod random;
pub mod release;
pub mod skip;
pub mod threads;
pub mod url;
