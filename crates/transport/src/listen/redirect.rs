//! Steers gRPC clients to other servers while this one cannot serve them, without closing its port.
//!
//! A gRPC balancer uses every connection on which the server has sent its HTTP/2 settings. So a new
//! connection gets them late, and every connection gets GOAWAY once it has carried a call. A client
//! with other endpoints then spends nearly all its time on those. One that wants this server, such
//! as a probe or `etcdctl endpoint status`, only waits a little.

use crate::app::App;
use crate::conn_task::reset_stream_on;
use crate::disconnect::{Disconnect, is_grpc_core};
use crate::reset::ResetSignal;
use futures_util::FutureExt as _;
use h2::Reason;
use http::header::USER_AGENT;
use http::{Request, Response};
use hyper::body::Incoming;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::Notify;

/// Longer than the 250 ms after which gRPC's `pick_first` tries the next address, and well within
/// the default timeout of Kubernetes' probes, one second.
const SETTINGS_DELAY: Duration = Duration::from_millis(400);
/// A GOAWAY frame with `NO_ERROR` and the last stream ID 0: no request was processed (RFC 9113
/// §6.8). hyper cannot send it, since it counts every request that it has read.
const GOAWAY_NOTHING_PROCESSED: [u8; 17] = [0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
/// How long a refused call waits for the connection's other calls to be refused too.
const REFUSAL_WAIT_MAX: Duration = Duration::from_millis(200);
/// How long a client has to read that GOAWAY. A close with unread input would discard it.
const LINGER_MAX: Duration = Duration::from_secs(1);

/// Returns when a new connection is to be answered.
pub(super) async fn delay_settings(app: &impl App) {
    if app.is_slow() || app.redirects().now_or_never().is_some() {
        tokio::time::sleep(SETTINGS_DELAY).await;
    }
}

/// What the calls of one HTTP/2 connection ask of it. They all run on the connection's task.
#[derive(Default)]
pub(super) struct ConnectionControl {
    /// Calls since the connection was opened, except those that were refused.
    processed: AtomicUsize,
    first_call: Notify,
    refusal: Notify,
    drain: Notify,
    close: Notify,
}

impl ConnectionControl {
    /// Passes a request to `app`, and carries out the response's [`Disconnect`]. The error resets
    /// the stream.
    pub(super) async fn call<A: App>(
        self: &Arc<Self>,
        app: &A,
        request: Request<Incoming>,
    ) -> Result<Response<A::Body>, h2::Error> {
        if self.processed.fetch_add(1, Relaxed) == 0 {
            self.first_call.notify_one();
        }
        let user_agent = request.headers().get(USER_AGENT).cloned();
        let mut response = app.call(request).await;
        let mut reset = response.extensions_mut().remove::<ResetSignal>();
        match response.extensions_mut().remove() {
            None => {}
            Some(Disconnect::Drain) => self.drain.notify_one(),
            Some(Disconnect::Abort) => return Err(Reason::INTERNAL_ERROR.into()),
            Some(Disconnect::Refuse) => {
                self.processed.fetch_sub(1, Relaxed);
                if user_agent.as_ref().is_some_and(is_grpc_core) {
                    self.refusal.notify_one();
                    tokio::time::sleep(REFUSAL_WAIT_MAX).await;
                }
                self.drain.notify_one();
                return Err(Reason::REFUSED_STREAM.into());
            }
            Some(Disconnect::OnReset) => {
                if let (Some(signal), control) = (reset.take(), self.clone()) {
                    reset_stream_on(async move {
                        signal.await;
                        control.close.notify_one();
                        std::future::pending().await
                    });
                }
            }
        }
        if let Some(signal) = reset {
            reset_stream_on(signal);
        }
        Ok(response)
    }

    /// Returns when the connection is to get GOAWAY.
    pub(super) async fn goaway_due(&self, app: &impl App) {
        self.first_call.notified().await;
        tokio::select! {
            () = app.redirects() => {}
            () = self.drain.notified() => {}
        }
    }

    /// Returns when the connection is to be closed with its open streams.
    pub(super) async fn close_due(&self) {
        self.close.notified().await;
    }

    /// Returns when all calls of the connection are refused, and wait for [`refuse_all`].
    /// IMPORTANT: the connection must not be polled again, or it could take another call.
    pub(super) async fn all_refused(&self) {
        self.refusal.notified().await;
        while self.processed.load(Relaxed) > 0 {
            self.refusal.notified().await;
        }
    }
}

/// Tells a client that none of its calls was processed, and closes the connection. Only small
/// control frames were sent on it, so the last of them is complete.
pub(super) async fn refuse_all(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
    let closing = async {
        stream.write_all(&GOAWAY_NOTHING_PROCESSED).await?;
        stream.flush().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    let _ = tokio::time::timeout(LINGER_MAX, closing).await;
}
