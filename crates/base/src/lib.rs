//! Types and helpers that every crate shares: ids, etcd's errors, limits, the clock, URLs, thread
//! pools and the etcd version to emulate. It never touches keys, Raft or the network.

pub mod backpressure;
pub mod cgroup;
pub mod clock;
pub mod error;
pub mod failpoint;
#[doc(hidden)]
pub mod fair_queue;
pub mod file_limit;
pub mod gojson;
pub mod govalue;
pub mod ids;
pub mod large_buffer;
pub mod limits;
pub mod log_limiter;
pub mod memory_limit;
pub mod pacer;
pub mod pinned_path;
#[doc(hidden)]
pub mod printable;
pub mod release;
pub mod signals;
pub mod skip_list_iter;
pub mod status;
pub mod streamed_file;
pub mod threads;
pub mod units;
pub mod url;
pub mod varint;
