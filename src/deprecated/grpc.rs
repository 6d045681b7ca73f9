//! The former modules of `rusd::grpc`, and methods that its services no longer use.

use crate::actors::handle::auth::Credentials;
use crate::grpc::admission::Permit;
use crate::grpc::context::GrpcContext;
use crate::grpc::middleware::observer::{Call, Observer};
use crate::grpc::traces::Trace;
use parking_lot::Mutex;
use rusd_base::error::Error;
use rusd_mvcc::backend::PinUsage;
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::methods::Method;
use rusd_state::apply::Reply;
use std::sync::Arc;
use tonic::Status;

/// Former modules and names of `rusd::grpc`.
pub mod paths {
    pub use {calls::Calls, edge::Edge};

    pub mod access {}

    pub mod auth {
        pub use crate::grpc::services::auth::Service;
    }

    pub mod calls {
        pub use crate::grpc::middleware::metrics::CallMetrics as Calls;
    }

    pub mod cluster {
        pub use crate::grpc::services::cluster::Service;
    }

    pub mod edge {
        pub use crate::grpc::context::{GrpcContext as Edge, GrpcOptions, Reads};
        pub use crate::grpc::services::{next_request, unexpected};
    }

    pub mod election {
        pub use crate::grpc::services::election::Service;
    }

    pub mod health {
        pub use crate::grpc::services::health::Service;
    }

    pub mod kv {
        pub use crate::grpc::services::kv::Service;
    }

    pub mod layer {
        pub use crate::grpc::middleware::{
            CallHead as Head, intercept as guard, read_head, run_call as watch_over,
        };
    }

    pub mod lease {
        pub use crate::grpc::services::lease::Service;
    }

    pub mod lock {
        pub use crate::grpc::services::lock::Service;
    }

    pub mod maintenance {
        pub use crate::grpc::services::maintenance::Service;
    }

    pub mod messages {
        pub use crate::grpc::middleware::bodies::{
            Framing, Interrupt, RequestBody as Received, ResponseBody as Sent,
        };
    }

    pub mod observer {
        pub use crate::grpc::middleware::observer::{Call, CallStats as Took, Observer};
    }

    pub mod snapshot {
        pub use crate::grpc::streaming::snapshot::messages;
    }

    pub mod stats {
        pub use crate::grpc::services::stats::Service;
    }

    pub mod watch {
        pub use crate::grpc::services::watch::Service;
    }

    pub mod who {
        pub use crate::grpc::middleware::credentials::of as calls;
    }
}

#[doc(hidden)]
impl GrpcContext {
    #[deprecated = "set the revision of `header()` to 0"]
    pub fn header_without_revision(&self) -> Option<rpc::ResponseHeader> {
        self.header().map(|header| rpc::ResponseHeader { revision: 0, ..header })
    }

    #[deprecated = "the services check their callers"]
    pub async fn require_user(&self, credentials: &Credentials) -> Result<(), Error> {
        self.permit_user(credentials).await.map(drop)
    }

    #[deprecated = "the services check their callers"]
    pub async fn require_admin(&self, credentials: &Credentials) -> Result<(), Error> {
        self.permit_admin(credentials).await.map(drop)
    }

    #[deprecated = "use `propose_by` without an identity"]
    pub fn propose(
        &self,
        request: rpc::InternalRaftRequest,
    ) -> impl Future<Output = Result<Reply, Status>> + Send {
        self.propose_by(None, request)
    }

    #[deprecated = "use `identify` and `propose_by`"]
    pub fn propose_as(
        &self,
        credentials: &Credentials,
        request: rpc::InternalRaftRequest,
    ) -> impl Future<Output = Result<Reply, Status>> + Send {
        let request = Box::new(request);
        async move { self.propose_by(self.identify(credentials).await?, *request).await }
    }
}

#[doc(hidden)]
impl Permit {
    #[deprecated = "a reader that holds the lock blocks the timer; use `limit_pins`"]
    pub fn share<C: Send + 'static>(
        &self,
        cursor: C,
        refresh: fn(&mut C) -> PinUsage,
    ) -> Arc<Mutex<C>> {
        let shared = Arc::new(Mutex::new(cursor));
        let weak = Arc::downgrade(&shared);
        let meter = move || weak.upgrade().map(|cursor| refresh(&mut cursor.lock()));
        self.limit_pins(Arc::new(move || meter().unwrap_or_default()));
        shared
    }
}

#[doc(hidden)]
impl Call {
    #[deprecated = "`layer::watch_over` starts the call"]
    pub fn start(
        observer: Arc<dyn Observer>,
        method: &'static Method,
        trace: Option<Box<Trace>>,
    ) -> Arc<Self> {
        Self::new(observer, method, trace, None, None)
    }
}
