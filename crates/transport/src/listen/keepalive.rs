//! The HTTP/2 keepalive settings that follow from etcd's `--grpc-keepalive-*` flags.

use std::time::Duration;

/// Interval of the server's pings when the flags leave it open (grpc-go's default).
const PING_INTERVAL: Duration = Duration::from_secs(2 * 60 * 60);
/// Time a ping may stay unanswered then (grpc-go's default).
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// grpc-go raises shorter intervals to this one.
const PING_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Interval of pings and how long one may stay unanswered. etcd passes its flags on only if both
/// are set (etcd v3.5.17 `server/embed/etcd.go` serveClients), and grpc-go has defaults for the
/// rest and a shortest interval.
pub fn keepalive(interval: Duration, timeout: Duration) -> (Duration, Duration) {
    if interval.is_zero() || timeout.is_zero() {
        return (PING_INTERVAL, PING_TIMEOUT);
    }
    (interval.max(PING_INTERVAL_MIN), timeout)
}
