//! What a request for keys asks of the tree, or why it is none (etcd v3.5.17 `v2http/client.go`
//! parseKeyRequest).

use super::form::Form;
use axum::http::Method;
use rusd_base::govalue;
use rusd_cluster::v2::{Code, Error, KEYS, path};
use rusd_pb::etcdserverpb as rpc;
use std::time::Duration;

/// Nanoseconds in a second.
const SECOND: i64 = 1_000_000_000;

#[derive(Debug, PartialEq)]
pub(super) struct KeysRequest {
    pub request: rpc::Request,
    /// The answer to a write says no more than that it was done.
    pub brief: bool,
}

/// Reads a form. `key` is the path behind `/v2/keys`, without escapes; `unix` the time of day.
pub(super) fn asked(
    method: &Method,
    key: &[u8],
    form: &Form,
    unix: Duration,
) -> Result<KeysRequest, Error> {
    let (prev_index, since) = (number(form, "prevIndex")?, number(form, "waitIndex")?);
    let recursive = flag(form, "recursive")?;
    let sorted = flag(form, "sorted")?;
    let wait = flag(form, "wait")?;
    let dir = flag(form, "dir")?;
    let quorum = flag(form, "quorum")?;
    let stream = flag(form, "stream")?;
    if wait && method != Method::GET {
        return refuse(Code::InvalidField, "\"wait\" can only be used with GET requests");
    }
    let prev_value = form.get("prevValue");
    if prev_value.is_some_and(<[u8]>::is_empty) {
        return refuse(Code::PrevValueRequired, "\"prevValue\" cannot be empty");
    }
    let brief = flag(form, "noValueOnSuccess")?;
    let ttl = form.get("ttl").filter(|ttl| !ttl.is_empty());
    let ttl = match ttl.map(digits) {
        Some(None) => return refuse(Code::TtlNotANumber, "invalid value for \"ttl\""),
        ttl => ttl.flatten(),
    };
    let given = |name| match form.get(name).map(boolean) {
        Some(None) => refuse(Code::InvalidField, &format!("invalid value for {name}")),
        given => Ok(given.flatten()),
    };
    let prev_exist = given("prevExist")?;
    let refresh = given("refresh")?;
    let value = form.get("value").unwrap_or_default();
    if refresh == Some(true) {
        if !value.is_empty() {
            return refuse(Code::RefreshValue, "A value was provided on a refresh");
        }
        if ttl.is_none() {
            return refuse(Code::RefreshTtlRequired, "No TTL value set");
        }
    }
    let request = rpc::Request {
        method: method.as_str().to_owned(),
        path: below_keys(key).into(),
        val: value.to_vec().into(),
        dir,
        prev_value: prev_value.unwrap_or_default().to_vec().into(),
        prev_index,
        prev_exist,
        expiration: ttl.map_or(0, |ttl| end(ttl, unix)),
        wait,
        since,
        recursive,
        sorted,
        quorum,
        stream,
        refresh,
        ..rpc::Request::default()
    };
    Ok(KeysRequest { request, brief })
}

fn refuse<T>(code: Code, cause: &str) -> Result<T, Error> {
    Err(Error::new(code, cause.as_bytes(), 0))
}

/// A key's place in the tree. DEVIATION: an etcd that Go 1.22 or newer has made lets `%2e%2e` lead
/// out of the keys, to members and users.
fn below_keys(key: &[u8]) -> Vec<u8> {
    let key = path::clean(key);
    if key == b"/" { KEYS.into() } else { [KEYS.as_bytes(), &key].concat() }
}

/// When a node ends that is to live so long; as in Go a number that is too large begins anew.
fn end(ttl: u64, unix: Duration) -> i64 {
    let now = i64::try_from(unix.as_nanos()).unwrap_or(i64::MAX);
    now.wrapping_add(ttl.cast_signed().wrapping_mul(SECOND))
}

fn number(form: &Form, name: &str) -> Result<u64, Error> {
    let odd = || format!("invalid value for {name:?}");
    let value = form.get(name).map_or(Some(0), digits);
    value.ok_or_else(|| Error::new(Code::IndexNotANumber, odd().as_bytes(), 0))
}

fn flag(form: &Form, name: &str) -> Result<bool, Error> {
    let odd = || format!("invalid value for {name:?}");
    let value = form.get(name).map_or(Some(false), boolean);
    value.ok_or_else(|| Error::new(Code::InvalidField, odd().as_bytes(), 0))
}

/// As Go's ParseUint.
fn digits(text: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(text).ok()?;
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok()).flatten()
}

fn boolean(text: &[u8]) -> Option<bool> {
    govalue::boolean(std::str::from_utf8(text).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(1_700_000_000);

    async fn ask(method: Method, query: &str) -> Result<KeysRequest, Error> {
        let request = axum::http::Request::builder().uri(format!("/?{query}"));
        let form = Form::read(request.body(axum::body::Body::empty()).unwrap()).await.unwrap();
        asked(&method, b"/a/../b/", &form, NOW)
    }

    #[tokio::test]
    async fn a_form_becomes_a_request() {
        let query = "value=v&prevValue=p&prevIndex=7&prevExist=1&ttl=5&noValueOnSuccess=T";
        let asked = ask(Method::PUT, query).await.unwrap();
        let expected = rpc::Request {
            method: "PUT".into(),
            path: "/1/b".into(),
            val: "v".into(),
            prev_value: "p".into(),
            prev_index: 7,
            prev_exist: Some(true),
            expiration: 1_700_000_005_000_000_000,
            ..rpc::Request::default()
        };
        assert_eq!(asked, KeysRequest { request: expected, brief: true });
        let wait = ask(Method::GET, "wait=true&recursive=t&stream=1&waitIndex=9&ttl=").await;
        let request = wait.unwrap().request;
        assert!(request.wait && request.recursive && request.stream && request.since == 9);
        assert_eq!((request.expiration, request.prev_exist, request.refresh), (0, None, None));
    }

    #[tokio::test]
    async fn what_makes_no_sense_is_refused_with_its_number() {
        for (query, code) in [
            ("prevIndex=", Code::IndexNotANumber),
            ("waitIndex=%2B1", Code::IndexNotANumber),
            ("sorted=yes", Code::InvalidField),
            ("wait=true", Code::InvalidField),
            ("prevExist", Code::InvalidField),
            ("prevValue=", Code::PrevValueRequired),
            ("ttl=1s", Code::TtlNotANumber),
            ("refresh=true&ttl=1&value=x", Code::RefreshValue),
            ("refresh=true", Code::RefreshTtlRequired),
        ] {
            let refused = ask(Method::PUT, query).await.unwrap_err();
            assert_eq!(refused.code(), Some(code), "{query}");
        }
    }

    #[test]
    fn keys_stay_below_their_root() {
        for (key, place) in [
            ("", "/1"),
            ("/", "/1"),
            ("/a/", "/1/a"),
            ("/../0/members", "/1/0/members"),
            ("/../../2", "/1/2"),
        ] {
            assert_eq!(below_keys(key.as_bytes()), place.as_bytes(), "{key}");
        }
    }
}
