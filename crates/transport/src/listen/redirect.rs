//! Steers gRPC clients to other servers while this one cannot serve them, without closing its port.
//!
//! A gRPC balancer uses every connection on which the server has sent its HTTP/2 settings. So a new
//! connection gets them late, and every connection gets GOAWAY once it has carried a call. A client
//! with other endpoints then spends nearly all its time on those. One that wants this server, such
//! as a probe or `etcdctl endpoint status`, only waits a little.

use crate::app::App;
use futures_util::FutureExt as _;
use std::time::Duration;
use tokio::sync::Notify;

/// Longer than the 250 ms after which gRPC's `pick_first` tries the next address, and well within
/// the default timeout of Kubernetes' probes, one second.
const SETTINGS_DELAY: Duration = Duration::from_millis(400);

/// Returns when a new connection is to be answered.
pub(super) async fn delay_settings(app: &impl App) {
    if app.redirects().now_or_never().is_some() {
        tokio::time::sleep(SETTINGS_DELAY).await;
    }
}

/// Returns when a connection is to get GOAWAY. `first_call` is notified by its first request.
pub(super) async fn goaway_due(app: &impl App, first_call: &Notify) {
    first_call.notified().await;
    app.redirects().await;
}
