//! The state of one call, which its two bodies share, and the observer that counts it.

use super::traces::Trace;
use crate::grpc::activity::{Activity, CallRecord};
use http::HeaderMap;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::error::Error;
use rusd_base::release;
use rusd_pb::methods::{Kind, Method};
use rusd_transport::app::PeerInfo;
use std::cell::LazyCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tonic::{Code, Status};

/// Is notified of calls, for the `grpc_server_*` and `etcd_server_client_requests_total` counters.
/// Unary calls without a readable message are not counted as started: in etcd the interceptor that
/// counts runs after the message is read.
pub trait Observer: Send + Sync + 'static {
    /// A call arrived; `kind` is "unary" or "stream", and `version` is the client's API version.
    fn client_request(&self, kind: &'static str, version: &str);
    /// A call begins.
    fn started(&self, method: &'static Method);
    /// A call ended; once per started call. A call that the client dropped ends as Cancelled.
    fn handled(&self, method: &'static Method, code: Code);
    /// A call was not admitted. It counts like others (etcd v3.5.36 `v3rpc/grpc.go` Server; before
    /// 3.5.28 it did not).
    fn refused(&self, method: &'static Method, code: Code) {
        self.started(method);
        if method.kind == Kind::Unary {
            self.msg_received(method, 0);
        }
        self.handled(method, code);
    }
    /// Whether it wants to know how long calls take.
    fn wants_durations(&self) -> bool {
        false
    }
    /// A call is over.
    fn took(&self, _: &'static Method, _: CallStats) {}
    /// [`Observer::took`] with the client's address, which is empty if it is not known.
    fn took_from(&self, method: &'static Method, took: CallStats, _remote: &str) {
        self.took(method, took);
    }
    /// A message was received.
    fn msg_received(&self, method: &'static Method, bytes: usize);
    /// A message was sent.
    fn msg_sent(&self, method: &'static Method, bytes: usize);
}

/// The result, duration and size of a finished call.
#[derive(Clone, Copy, Debug)]
pub struct CallStats {
    pub code: Code,
    pub duration: Duration,
    /// Bytes of the messages that came in.
    pub received: usize,
    /// And of those that went out.
    pub sent: usize,
}

/// One call as the observer sees it; its two bodies share it.
pub struct Call {
    observer: Arc<dyn Observer>,
    method: &'static Method,
    started: AtomicBool,
    handled: AtomicBool,
    /// When it came, if the observer wants to know how long it takes.
    came: Option<Instant>,
    /// Bytes that came in and went out, for the same.
    bytes: [AtomicUsize; 2],
    /// The client's address, for the same.
    remote: Option<Arc<str>>,
    trace: Option<Box<Trace>>,
    record: Option<CallRecord>,
}

impl Call {
    /// A call from `peer`, which is recorded in `activity`. A stream counts as started now, and a
    /// unary call with its message.
    pub(crate) fn new(
        observer: Arc<dyn Observer>,
        method: &'static Method,
        trace: Option<Box<Trace>>,
        peer: Option<&PeerInfo>,
        activity: Option<Arc<Activity>>,
    ) -> Arc<Self> {
        let now = SystemClock.now();
        let came = observer.wants_durations().then_some(now);
        let remote = came.and(peer).map(|peer| peer.addr.clone());
        let record = activity.map(|activity| CallRecord::new(activity, method, peer, now));
        let (started, handled) = (AtomicBool::new(false), AtomicBool::new(false));
        let bytes = Default::default();
        let call = Self { observer, method, started, handled, came, bytes, remote, trace, record };
        if method.kind != Kind::Unary {
            call.begin();
        }
        Arc::new(call)
    }

    pub(crate) fn record(&self) -> Option<&CallRecord> {
        self.record.as_ref()
    }

    pub(crate) fn is_stream(&self) -> bool {
        self.method.kind != Kind::Unary
    }

    fn begin(&self) {
        if !self.started.swap(true, Ordering::Relaxed) {
            self.observer.started(self.method);
            if let Some(trace) = &self.trace {
                trace.begin(self.method);
            }
        }
    }

    /// A message came in.
    pub fn received(&self, bytes: usize) {
        self.begin();
        self.add(0, bytes);
        self.record.iter().for_each(|record| record.received(bytes));
        self.observer.msg_received(self.method, bytes);
    }

    fn add(&self, way: usize, bytes: usize) {
        if self.came.is_some() {
            self.bytes[way].fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// A message went out.
    pub fn sent(&self, bytes: usize) {
        self.add(1, bytes);
        self.record.iter().for_each(|record| record.sent(bytes));
        self.observer.msg_sent(self.method, bytes);
    }

    /// The call ended with `code` in these headers or trailers.
    pub fn ended_in(&self, headers: &HeaderMap, code: Code) {
        self.handled(code, || {
            Status::from_header_map(headers).unwrap_or_else(|| Status::new(code, ""))
        });
    }

    /// The call ended with `code`; later ends are ignored. Only a trace and the audit log want all
    /// of `status`.
    pub fn handled(&self, code: Code, status: impl FnOnce() -> Status) {
        let status = LazyCell::new(status);
        let status = || Status::clone(&status);
        if let Some(record) = &self.record {
            record.end(code, status);
        }
        let started = self.started.load(Ordering::Relaxed);
        if started && !self.handled.swap(true, Ordering::Relaxed) {
            self.observer.handled(self.method, code);
            if let Some(trace) = &self.trace {
                trace.end(code, status);
            }
            if let Some(came) = self.came {
                let [received, sent] = self.bytes.each_ref().map(|n| n.load(Ordering::Relaxed));
                let duration = SystemClock.now().duration_since(came);
                let took = CallStats { code, duration, received, sent };
                self.observer.took_from(self.method, took, self.remote.as_deref().unwrap_or(""));
            }
        }
    }
}

impl Drop for Call {
    /// Ends a call whose client has gone away. Before 3.7, etcd takes the end of a keep-alive
    /// stream for the loss of the leader (v3.6.17 and v3.7.4 `v3rpc/lease.go` LeaseKeepAlive).
    fn drop(&mut self) {
        if let Some(record) = &self.record {
            record.end(Code::Cancelled, || Status::cancelled("context canceled"));
        }
        let is_keep_alive = self.method.name == "LeaseKeepAlive";
        if is_keep_alive && release::minor().counts_keep_alive_hangup_as_canceled {
            return self.handled(Code::Cancelled, || Status::cancelled("context canceled"));
        }
        let code = if is_keep_alive { Code::Unavailable } else { Code::Cancelled };
        self.handled(code, || Status::from(Error::NoLeader));
    }
}
