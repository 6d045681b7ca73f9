//! Counts gRPC calls for `/metrics`: every counter of a method is found once, at the start.

use super::observer::{CallStats, Observer};
use prometheus::{Histogram, IntCounter};
use rusd_obs::metrics::{GRPC_CODES, metrics};
use rusd_pb::methods::{self, Kind, Method};
use std::sync::OnceLock;
use std::time::Duration;
use tonic::Code;

/// Client versions that are counted by name; what clients say of themselves has no bound.
const CLIENT_VERSIONS_MAX: usize = 64;

struct Counters {
    started: IntCounter,
    received: IntCounter,
    sent: IntCounter,
    /// By code, in the order of [`GRPC_CODES`].
    handled: Vec<IntCounter>,
    /// With `--metrics=extensive`.
    took: Option<Histogram>,
}

/// Counters of a client version: unary calls and streams.
struct Version {
    name: String,
    unary: IntCounter,
    stream: IntCounter,
}

impl Version {
    fn new(name: &str) -> Version {
        let [unary, stream] = ["unary", "stream"]
            .map(|kind| metrics().client_requests.with_label_values(&[kind, name]));
        Version { name: name.to_owned(), unary, stream }
    }
}

/// The observer of the client port.
pub struct CallMetrics {
    /// By [`Method::index`].
    methods: Vec<Counters>,
    durations: bool,
    /// Whether the log tells of each unary call, as etcd's does at level debug.
    told: bool,
    /// It warns of one that takes longer.
    slow: Option<Duration>,
    received_bytes: IntCounter,
    sent_bytes: IntCounter,
    /// Filled from the front, by the first call of each version.
    versions: Box<[OnceLock<Version>]>,
    /// Counts the versions that found no slot.
    other_versions: OnceLock<Version>,
}

impl CallMetrics {
    /// All series of all methods, at zero; `durations`: those of how long calls take, too. The log
    /// warns of unary calls that take longer than `slow`.
    pub fn at_zero(durations: bool, slow: Option<Duration>) -> CallMetrics {
        let metrics = metrics();
        let methods = methods::served()
            .iter()
            .map(|method| {
                let labels = [method.kind.label(), method.service, method.name];
                let handled = GRPC_CODES.map(|code| {
                    let [kind, service, name] = labels;
                    metrics.grpc_handled.with_label_values(&[kind, service, name, code])
                });
                Counters {
                    started: metrics.grpc_started.with_label_values(&labels),
                    received: metrics.grpc_msg_received.with_label_values(&labels),
                    sent: metrics.grpc_msg_sent.with_label_values(&labels),
                    handled: handled.into(),
                    took: durations.then(|| metrics.grpc_handling.with_label_values(&labels)),
                }
            })
            .collect();
        CallMetrics {
            methods,
            durations,
            told: tracing::enabled!(tracing::Level::DEBUG),
            slow,
            received_bytes: metrics.client_grpc_received_bytes.clone(),
            sent_bytes: metrics.client_grpc_sent_bytes.clone(),
            versions: (0..CLIENT_VERSIONS_MAX).map(|_| OnceLock::new()).collect(),
            other_versions: OnceLock::new(),
        }
    }

    /// The counters of a client version, which are created by its first call.
    fn version(&self, name: &str) -> &Version {
        let mut known = self.versions.iter().map(|slot| slot.get_or_init(|| Version::new(name)));
        let found = known.find(|known| known.name == name);
        found.unwrap_or_else(|| self.other_versions.get_or_init(|| Version::new("unknown")))
    }
}

impl Observer for CallMetrics {
    fn client_request(&self, kind: &'static str, version: &str) {
        let version = self.version(version);
        if kind == "unary" { version.unary.inc() } else { version.stream.inc() }
    }

    fn started(&self, method: &'static Method) {
        self.methods[method.index].started.inc();
    }

    fn handled(&self, method: &'static Method, code: Code) {
        self.methods[method.index].handled[code as usize].inc();
    }

    fn wants_durations(&self) -> bool {
        self.durations || self.told || self.slow.is_some()
    }

    fn took(&self, method: &'static Method, took: CallStats) {
        self.took_from(method, took, "");
    }

    fn took_from(&self, method: &'static Method, took: CallStats, remote: &str) {
        if let Some(histogram) = &self.methods[method.index].took {
            histogram.observe(took.duration.as_secs_f64());
        }
        if method.kind == Kind::Unary {
            let slow = self.slow.is_some_and(|slow| took.duration > slow);
            // (etcd v3.5.17 `v3rpc/interceptor.go` logGenericRequestStats)
            macro_rules! tell {
                ($level:ident) => {
                    tracing::$level!(
                        "time spent" = ?took.duration,
                        remote,
                        "response type" = %format_args!("/{}/{}", method.service, method.name),
                        "request size" = took.received,
                        "response size" = took.sent,
                        code = ?took.code,
                        "request stats"
                    )
                };
            }
            if slow {
                tell!(warn)
            } else if self.told {
                tell!(debug)
            }
        }
    }

    fn msg_received(&self, method: &'static Method, bytes: usize) {
        self.methods[method.index].received.inc();
        self.received_bytes.inc_by(bytes as u64);
    }

    fn msg_sent(&self, method: &'static Method, bytes: usize) {
        self.methods[method.index].sent.inc();
        self.sent_bytes.inc_by(bytes as u64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_versions_beyond_the_bound_count_as_unknown() {
        let calls = CallMetrics::at_zero(false, None);
        for _ in 0..2 {
            for name in (0..CLIENT_VERSIONS_MAX).map(|number| format!("test-{number}")) {
                assert_eq!(calls.version(&name).name, name);
            }
        }
        assert_eq!(calls.version("one more").name, "unknown");
    }
}
