//! Serves the recorder's `/metrics` on a thread of its own, so also while the recorder is busy.

use axum::Router;
use axum::routing::get;
use http::header::CONTENT_TYPE;
use rusd_base::url::Url;
use rusd_history::command_api::RecorderMetrics;
use rusd_transport::listen::{self, ServeOptions};
use std::io;

/// Connections of each URL, so that scrapers cannot use up the recorder's files.
const CONNECTIONS_MAX: usize = 64;

/// Fails if a URL cannot be bound. The thread ends with the process.
pub fn serve(urls: &[Url], metrics: &RecorderMetrics) -> io::Result<()> {
    if urls.is_empty() {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let metrics = metrics.clone();
    let page = async move || ([(CONTENT_TYPE, "text/plain; version=0.0.4")], metrics.encode());
    let router = Router::new().route("/metrics", get(page));
    for url in urls {
        let listener = runtime.block_on(async { listen::bind(url) })?;
        tracing::info!(address = %url, "serving metrics");
        let options = ServeOptions { max_connections: CONNECTIONS_MAX, ..ServeOptions::default() };
        runtime.spawn(listen::serve(listener, options, router.clone(), std::future::pending()));
    }
    let run = move || runtime.block_on(std::future::pending::<()>());
    std::thread::Builder::new().name("rusd-metrics".into()).spawn(run).map(drop)
}
