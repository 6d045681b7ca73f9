//! Observability: logs in the format of etcd's logger (zap), the audit log, Prometheus metrics,
//! progress bars, and notifications to systemd. Writing a log line never blocks its caller on a
//! stalled output.

pub mod audit;
pub mod busy;
pub mod log;
pub mod metrics;
pub mod progress;
pub mod systemd;
pub mod write_stall;
