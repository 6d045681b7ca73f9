//! A port that has gRPC and web pages, told apart by the content type.

use super::middleware::bodies::ResponseBody;
use super::services::{Services, health};
use crate::http::paths::is_grpc;
use axum::body::Body;
use http::{Request, Response};
use http_body_util::Either;
use hyper::body::Incoming;
use rusd_transport::app::{App, ReceiveWindows};

/// Serves the gRPC calls of a port.
pub trait Calls: Clone + Send + Sync + 'static {
    fn answer(
        &self,
        request: Request<Incoming>,
    ) -> impl Future<Output = Response<ResponseBody>> + Send;
    /// See [`App::redirects`].
    fn redirects(&self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }
    /// See [`App::is_slow`].
    fn is_slow(&self) -> bool {
        false
    }
    /// See [`App::receive_windows`].
    fn receive_windows(&self) -> ReceiveWindows {
        ReceiveWindows::default()
    }
}

/// Rejects all calls but health checks, and steers clients elsewhere, while `--self-join` waits.
#[derive(Clone)]
pub(crate) struct RejectCalls;

impl Calls for RejectCalls {
    async fn answer(&self, request: Request<Incoming>) -> Response<ResponseBody> {
        if request.uri().path().starts_with("/grpc.health.v1.Health/") {
            return health::serve_while_waiting(request).await.map(ResponseBody::uncounted);
        }
        super::middleware::reject_while_waiting(&request)
    }

    async fn redirects(&self) {}
}

#[derive(Clone)]
pub struct Port<C> {
    pub calls: C,
    /// With their fallback.
    pub pages: axum::Router,
}

impl<C: Calls> App for Port<C> {
    type Body = Either<ResponseBody, Body>;

    async fn call(&self, request: Request<Incoming>) -> Response<Self::Body> {
        if is_grpc(request.version(), request.headers()) {
            self.calls.answer(request).await.map(Either::Left)
        } else {
            App::call(&self.pages, request).await.map(Either::Right)
        }
    }

    async fn page(&self, request: Request<Body>) -> Response<Body> {
        self.pages.page(request).await
    }

    fn redirects(&self) -> impl Future<Output = ()> + Send {
        self.calls.redirects()
    }

    fn is_slow(&self) -> bool {
        self.calls.is_slow()
    }

    fn receive_windows(&self) -> ReceiveWindows {
        self.calls.receive_windows()
    }
}

/// A port of `--listen-client-http-urls`, whose connections are treated as those of a [`Port`].
#[derive(Clone)]
pub(crate) struct HttpPort {
    pub pages: axum::Router,
    pub services: Services,
}

impl App for HttpPort {
    type Body = Body;

    async fn call(&self, request: Request<Incoming>) -> Response<Body> {
        App::call(&self.pages, request).await
    }

    async fn page(&self, request: Request<Body>) -> Response<Body> {
        self.pages.page(request).await
    }

    fn receive_windows(&self) -> ReceiveWindows {
        self.services.receive_windows()
    }

    fn redirects(&self) -> impl Future<Output = ()> + Send {
        self.services.redirects()
    }
}
