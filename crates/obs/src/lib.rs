//! Observability: logs in the format of etcd's logger (zap), Prometheus metrics, progress bars, and
//! notifications to systemd. Writing a log line never blocks its caller on a stalled output.

pub mod log;
pub mod metrics;
pub mod progress;
pub mod systemd;
