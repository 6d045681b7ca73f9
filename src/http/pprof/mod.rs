//! `/debug/pprof/profile`: CPU profiles for `go tool pprof`. Go's other profiles describe its
//! runtime, and are not served.

mod format;
mod sampler;

use crate::http::text::query;
use axum::Router;
use axum::http::header::CONTENT_DISPOSITION;
use axum::http::{Extensions, HeaderValue, StatusCode, Uri};
use axum::routing::any;
use rusd_transport::http1::Ended;
use rusd_transport::response::{Answer, TEXT, failure, refuse, typed};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};

/// The path below which the profiles are served.
pub const PREFIX: &str = "/debug/pprof";
/// Length of a profile if the request gives none, as in Go.
const SECONDS_DEFAULT: u64 = 30;
/// Longest profile. It bounds the sampler's temporary file to 32 MiB per busy CPU.
const SECONDS_MAX: u64 = 300;
const INDEX: &str = "rusd serves only CPU profiles: /debug/pprof/profile?seconds=30";

/// One permit, since the process has one profiling timer.
static PROFILER: Semaphore = Semaphore::const_new(1);

/// The routes below [`PREFIX`].
pub fn router() -> Router {
    let index = any(async || typed(StatusCode::OK, TEXT, format!("{INDEX}\n")));
    let unknown = any(async || failure(StatusCode::NOT_FOUND, INDEX));
    Router::new()
        .route(PREFIX, index.clone())
        .route(&format!("{PREFIX}/"), index)
        .route(&format!("{PREFIX}/profile"), any(profile))
        .route(&format!("{PREFIX}/{{name}}"), unknown)
}

async fn profile(uri: Uri, extensions: Extensions) -> Answer {
    let duration = duration(uri.query()).map_err(|why| refuse(StatusCode::BAD_REQUEST, &why))?;
    // HTTP/2 drops this future when its client leaves. HTTP/1 only reports it.
    let profile = tokio::select! {
        profile = record(duration) => profile,
        () = Ended::wait(&extensions) => Err("the client has closed the connection".to_owned()),
    };
    let profile = profile.map_err(|why| {
        refuse(StatusCode::INTERNAL_SERVER_ERROR, &format!("cannot take a CPU profile: {why}"))
    })?;
    let mut response = typed(StatusCode::OK, "application/octet-stream", profile);
    let attachment = HeaderValue::from_static("attachment; filename=\"profile\"");
    response.headers_mut().insert(CONTENT_DISPOSITION, attachment);
    Ok(response)
}

/// As in Go, anything but a positive number means the default.
fn duration(parameters: Option<&str>) -> Result<Duration, String> {
    let seconds = query(parameters, "seconds").first().and_then(|text| text.parse().ok());
    match seconds.filter(|seconds| *seconds > 0).unwrap_or(SECONDS_DEFAULT) {
        seconds @ ..=SECONDS_MAX => Ok(Duration::from_secs(seconds)),
        _ => Err(format!("seconds is at most {SECONDS_MAX}")),
    }
}

/// Samples on a thread of its own. Dropping the future stops the sampling.
async fn record(duration: Duration) -> Result<Vec<u8>, String> {
    let permit = PROFILER.try_acquire().map_err(|_| "another profile is in progress")?;
    let (_client_waits, client) = mpsc::channel::<()>();
    let (reply, result) = oneshot::channel();
    let work = move || {
        let profile =
            sampler::sample(|| client.recv_timeout(duration) == Err(RecvTimeoutError::Timeout));
        drop(permit);
        if let Some(profile) = profile.transpose() {
            let encode = |profile| format::encode(&profile).map_err(|error| error.to_string());
            let _ = reply.send(profile.and_then(encode));
        }
    };
    let thread = std::thread::Builder::new().name("pprof".into()).stack_size(sampler::STACK_BYTES);
    thread.spawn(work).map_err(|error| error.to_string())?;
    result.await.map_err(|_| "the sampler panicked")?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_has_a_default_and_a_bound() {
        let seconds = |parameters| duration(Some(parameters)).map(|it| it.as_secs());
        for parameters in ["", "seconds=0", "seconds=-1", "seconds=soon"] {
            assert_eq!(seconds(parameters), Ok(SECONDS_DEFAULT), "{parameters}");
        }
        assert_eq!(seconds("debug=1&seconds=300"), Ok(300));
        assert!(seconds("seconds=301").is_err());
    }
}
