//! Forms and escapes as Go's `net/http` and `net/url` read them.

use crate::grpc::admission::{AdmissionError, Upload};
use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, Method, Request};
use futures_util::{StreamExt as _, stream};
use rusd_transport::http1::LongQuery;

/// Largest form of a body (Go's `net/http` parsePostForm).
pub(super) const FORM_BYTES_MAX: usize = 10 * 1024 * 1024;

fn has_form(request: &Request<Body>) -> bool {
    let kind = request.headers().get(CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    let kind = kind.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
    [Method::POST, Method::PUT, Method::PATCH].contains(request.method())
        && kind.eq_ignore_ascii_case(b"application/x-www-form-urlencoded")
}

/// Receives the form in a request's body under admission control. [`Form::read`] then finds it in
/// memory, and reports one that is too large or cut off.
pub(super) async fn receive(
    request: &mut Request<Body>,
    upload: &mut Upload<'_>,
) -> Result<(), AdmissionError> {
    if !has_form(request) {
        return Ok(());
    }
    let (mut chunks, mut text) =
        (std::mem::take(request.body_mut()).into_data_stream(), Vec::new());
    let mut failure = None;
    while failure.is_none() && text.len() <= FORM_BYTES_MAX {
        match upload.read(text.len(), chunks.next()).await? {
            Some(Ok(chunk)) => text.extend_from_slice(&chunk),
            Some(Err(error)) => failure = Some(error),
            None => break,
        }
    }
    upload.complete(text.len()).await?;
    *request.body_mut() = Body::from_stream(stream::iter([failure.map_or(Ok(text), Err)]));
    Ok(())
}

/// Names and values, those of the body first.
#[derive(Debug, Default)]
pub(super) struct Form(Vec<(Vec<u8>, Vec<u8>)>);

impl Form {
    /// Reads body and query, or says in Go's words why it cannot.
    pub(super) async fn read(request: Request<Body>) -> Result<Form, String> {
        let (has_form, (head, body)) = (has_form(&request), request.into_parts());
        let mut form = Form::default();
        if has_form {
            let body = axum::body::to_bytes(body, FORM_BYTES_MAX).await;
            form.add(&body.map_err(|_| "http: POST too large")?)?;
        }
        let long = head.extensions.get::<LongQuery>().map(|LongQuery(query)| &query[..]);
        form.add(long.or(head.uri.query()).unwrap_or_default().as_bytes())?;
        Ok(form)
    }

    fn add(&mut self, text: &[u8]) -> Result<(), String> {
        for pair in text.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty()) {
            if pair.contains(&b';') {
                return Err("invalid semicolon separator in query".to_owned());
            }
            let end = pair.iter().position(|byte| *byte == b'=').unwrap_or(pair.len());
            let value = pair.get(end + 1..).unwrap_or_default();
            self.0.push((unescaped(&pair[..end], true)?, unescaped(value, true)?));
        }
        Ok(())
    }

    /// The first value of this name.
    pub(super) fn get(&self, name: &str) -> Option<&[u8]> {
        let found = self.0.iter().find(|(key, _)| key == name.as_bytes());
        found.map(|(_, value)| &value[..])
    }
}

/// Bytes without their escapes; in forms a plus is a space.
pub(super) fn unescaped(text: &[u8], in_form: bool) -> Result<Vec<u8>, String> {
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((&byte, tail)) = rest.split_first() {
        let digit = |at: usize| tail.get(at).and_then(|byte| char::from(*byte).to_digit(16));
        let code =
            digit(0).zip(digit(1)).and_then(|(high, low)| u8::try_from(high * 16 + low).ok());
        (rest, _) = match (byte, code) {
            (b'%', Some(code)) => (&tail[2..], out.push(code)),
            (b'%', None) => {
                let odd = String::from_utf8_lossy(&rest[..rest.len().min(3)]);
                return Err(format!("invalid URL escape {odd:?}"));
            }
            (b'+', _) if in_form => (tail, out.push(b' ')),
            _ => (tail, out.push(byte)),
        };
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read(method: &str, uri: &str, kind: &str, body: &str) -> Result<Form, String> {
        let request = Request::builder().method(method).uri(uri).header(CONTENT_TYPE, kind);
        Form::read(request.body(Body::from(body.to_owned())).unwrap()).await
    }

    #[tokio::test]
    async fn the_body_comes_before_the_query_and_only_where_go_reads_it() {
        let kind = "Application/x-www-form-urlencoded; charset=utf-8";
        let form = read("PUT", "/?a=query&b=x%2By+z", kind, "a=body&&c").await.unwrap();
        assert_eq!(form.get("a"), Some(&b"body"[..]));
        assert_eq!(form.get("b"), Some(&b"x+y z"[..]));
        assert_eq!((form.get("c"), form.get("d")), (Some(&b""[..]), None));
        for (method, kind) in [("DELETE", kind), ("PUT", "application/json"), ("PUT", "")] {
            let form = read(method, "/?a=query", kind, "a=body").await.unwrap();
            assert_eq!(form.get("a"), Some(&b"query"[..]), "{method} {kind}");
        }
    }

    #[tokio::test]
    async fn what_is_no_form_is_refused_in_gos_words() {
        for (query, why) in [
            ("a=%zz", "invalid URL escape \"%zz\""),
            ("%4", "invalid URL escape \"%4\""),
            ("a;b", "invalid semicolon separator in query"),
        ] {
            assert_eq!(read("GET", &format!("/?{query}"), "", "").await.unwrap_err(), why);
        }
    }
}
