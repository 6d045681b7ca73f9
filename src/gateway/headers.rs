//! What the headers of an HTTP request say to the API: who calls, for how long, and metadata.

use http::header::{AUTHORIZATION, CONTENT_TYPE, TE, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue};
use rusd_base::clock::{Clock, SystemClock};
use rusd_base::error::Error;
use rusd_pb::wire::split_timeout;
use std::time::{Duration, Instant};
use tonic::Status;

const TIMEOUT: &str = "grpc-timeout";
/// Headers that become metadata, without this.
const METADATA: &str = "grpc-metadata-";
/// Metadata that are gRPC's own.
const RESERVED: &str = "grpc-";

pub struct Said {
    metadata: HeaderMap,
    /// When the call is to be over.
    ends: Option<Instant>,
}

impl Said {
    /// Reads the headers of a request that begins `now` (grpc-gateway v1.16.0 `runtime/context.go`
    /// annotateContext).
    pub fn by(headers: &HeaderMap, now: Instant) -> Result<Said, Status> {
        let mut metadata = HeaderMap::new();
        let mut timeout = None;
        for (name, value) in headers {
            if name == AUTHORIZATION {
                metadata.append(AUTHORIZATION, value.clone());
            } else if name == TIMEOUT && timeout.is_none() && !value.is_empty() {
                timeout = read_timeout(value)?;
            } else if let Some(name) = name.as_str().strip_prefix(METADATA)
                && let Ok(name) = HeaderName::from_bytes(name.as_bytes())
                && ![CONTENT_TYPE, USER_AGENT, TE].contains(&name)
                && !name.as_str().starts_with(RESERVED)
            {
                metadata.append(name, value.clone());
            }
        }
        Ok(Said { metadata, ends: timeout.and_then(|timeout| now.checked_add(timeout)) })
    }

    /// The time that is left for the call, if it is limited. An error if there is none.
    pub fn left(&self) -> Result<Option<Duration>, Status> {
        let Some(ends) = self.ends else { return Ok(None) };
        let left = ends.saturating_duration_since(SystemClock.now());
        if left.is_zero() { Err(Error::DeadlineExceeded.into()) } else { Ok(Some(left)) }
    }

    /// What the call goes on with.
    pub fn metadata(mut self) -> Result<HeaderMap, Status> {
        if let Some(left) = self.left()? {
            self.metadata.insert(TIMEOUT, as_grpc(left));
        }
        Ok(self.metadata)
    }
}

/// A whole number and its unit. No time at all is no limit, what is in the past ends the call at
/// once, and so does what is more than Go's durations hold.
fn read_timeout(value: &HeaderValue) -> Result<Option<Duration>, Status> {
    let text = String::from_utf8_lossy(value.as_bytes());
    let (count, unit) = split_timeout(&text)
        .map_err(|_| Status::invalid_argument(format!("invalid grpc-timeout: {text}")))?;
    let nanos = count.wrapping_mul(unit.cast_signed());
    Ok((nanos != 0).then(|| Duration::from_nanos(nanos.try_into().unwrap_or(0))))
}

/// The time in the finest unit in which it has at most the eight digits that gRPC allows.
fn as_grpc(timeout: Duration) -> HeaderValue {
    const COUNT_MAX: u128 = 99_999_999;
    let nanos = timeout.as_nanos();
    let units = [(1, 'n'), (1_000, 'u'), (1_000_000, 'm'), (1_000_000_000, 'S')];
    let fitting = units.iter().find(|(nanos_each, _)| nanos / nanos_each <= COUNT_MAX);
    let text = match fitting {
        Some((nanos_each, unit)) => format!("{}{unit}", nanos.div_ceil(*nanos_each).min(COUNT_MAX)),
        None => format!("{COUNT_MAX}S"),
    };
    HeaderValue::try_from(text).expect("digits and a letter")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(headers: &[(&'static str, &str)]) -> HeaderMap {
        let headers = headers.iter().map(|(name, value)| {
            (HeaderName::from_static(name), HeaderValue::from_str(value).unwrap())
        });
        Said::by(&headers.collect(), SystemClock.now()).unwrap().metadata().unwrap()
    }

    #[test]
    fn headers_become_metadata() {
        let metadata = read(&[
            ("authorization", "a.1"),
            ("accept", "*/*"),
            ("grpc-metadata-token", "b.2"),
            ("grpc-metadata-hasleader", "true"),
            ("grpc-metadata-content-type", "text/plain"),
            ("grpc-metadata-grpc-timeout", "1n"),
            ("grpc-timeout", "0S"),
        ]);
        let mut shown: Vec<String> = metadata
            .iter()
            .map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()))
            .collect();
        shown.sort();
        assert_eq!(shown, ["authorization: a.1", "hasleader: true", "token: b.2"]);
        assert!(read(&[("grpc-timeout", "1M")]).contains_key(TIMEOUT));
    }

    #[test]
    fn timeouts() {
        let read = |text: &str| {
            let read = read_timeout(&HeaderValue::from_str(text).unwrap());
            read.map_err(|status| status.message().to_owned())
        };
        for (text, sent) in [
            ("1n", "1n"),
            ("250m", "250000u"),
            ("2000000H", "99999999S"),
            ("1234567890123456m", "0n"),
            ("-5S", "0n"),
        ] {
            assert_eq!(as_grpc(read(text).unwrap().unwrap()), sent);
        }
        assert_eq!(read("0S"), Ok(None));
        for text in ["5", "S", "5s", "1.5S", "x5S"] {
            assert_eq!(read(text), Err(format!("invalid grpc-timeout: {text}")));
        }
    }

    #[test]
    fn a_call_whose_time_is_over_is_not_made() {
        let headers = HeaderMap::from_iter([(
            HeaderName::from_static(TIMEOUT),
            HeaderValue::from_static("-1S"),
        )]);
        let said = Said::by(&headers, SystemClock.now()).unwrap();
        assert_eq!(said.metadata().unwrap_err().code(), tonic::Code::DeadlineExceeded);
    }
}
