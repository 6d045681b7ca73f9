//! Headers as grpc-go reads and writes them: error texts, timeouts, compression.

use http::{HeaderMap, HeaderName, HeaderValue};
use std::time::Duration;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

/// Bytes before each message: whether it is compressed, and its length.
pub const PREFIX_BYTES: usize = 5;
/// The largest message that may be sent (etcd v3.5.17 `v3rpc/grpc.go` maxSendBytes).
pub const SENT_BYTES_MAX: u64 = i32::MAX as u64;
/// The trailer that names the state for which a member has rejected a call or ended a stream. In a
/// response that has only trailers it also says that the call had no effect.
pub const MEMBER_STATE: &str = "rusd-member-state";
/// Metadata of a client that understands [`MEMBER_STATE`], and wants it in place of a reset stream.
pub const ACCEPT_MEMBER_STATE: &str = "rusd-accept-member-state";
/// Metadata with which a Watch call declines eager progress notifications: its key and value.
pub const NO_EAGER_PROGRESS: (&str, &str) = ("rusd-eager-progress", "off");
/// Digits a `grpc-timeout` may have, and its unit.
const TIMEOUT_BYTES_MAX: usize = 9;
// Made once: each call looks up a dozen names, and a text would be parsed anew each time.
static TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
static STATUS: HeaderName = HeaderName::from_static("grpc-status");
static MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
static ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
static ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");
/// The one compression that etcd has.
const GZIP: &str = "gzip";

/// The code in headers or trailers, if the call ends there.
pub fn code_in(headers: &HeaderMap) -> Option<Code> {
    headers.get(&STATUS).map(|value| Code::from_bytes(value.as_bytes()))
}

/// The same, and writes the error's text as gRPC wants it: only what is outside 0x20 to 0x7E, and
/// `%`, is encoded. tonic encodes spaces and others too, and some clients compare the text as it
/// comes.
pub fn end_in(headers: &mut HeaderMap) -> Option<Code> {
    let code = code_in(headers)?;
    if code != Code::Ok
        && let Some(text) = headers.get_mut(&MESSAGE)
        && text.as_bytes().contains(&b'%')
        && let Ok(plain) = HeaderValue::from_bytes(&plain(text.as_bytes()))
    {
        *text = plain;
    }
    Some(code)
}

fn plain(encoded: &[u8]) -> Vec<u8> {
    let mut text = Vec::with_capacity(encoded.len());
    let mut rest = encoded;
    while let [first, more @ ..] = rest {
        let byte = match rest {
            [b'%', high, low, ..] => hex(*high).zip(hex(*low)).map(|(high, low)| high * 16 + low),
            _ => None,
        };
        match byte {
            Some(byte @ b' '..=b'~') if byte != b'%' => {
                text.push(byte);
                rest = &rest[3..];
            }
            _ => {
                text.push(*first);
                rest = more;
            }
        }
    }
    text
}

fn hex(digit: u8) -> Option<u8> {
    char::from(digit).to_digit(16).and_then(|digit| u8::try_from(digit).ok())
}

/// The time that a client gives its call (grpc-go v1.59.0 `internal/transport/http_util.go`
/// decodeTimeout). What is in the past already ends it at once.
pub fn timeout(headers: &HeaderMap) -> Result<Option<Duration>, Status> {
    let mut last = None;
    for value in headers.get_all(&TIMEOUT) {
        let read = read_timeout(&String::from_utf8_lossy(value.as_bytes()));
        let malformed = |why| Status::internal(format!("malformed grpc-timeout: {why}"));
        last = Some(read.map_err(malformed)?);
    }
    Ok(last)
}

fn read_timeout(text: &str) -> Result<Duration, String> {
    if text.len() < 2 {
        return Err(format!("transport: timeout string is too short: {text:?}"));
    }
    if text.len() > TIMEOUT_BYTES_MAX {
        return Err(format!("transport: timeout string is too long: {text:?}"));
    }
    let (count, unit) = split_timeout(text)?;
    Ok(Duration::from_nanos(unit) * u32::try_from(count).unwrap_or(0))
}

/// The number of a `grpc-timeout`, and the nanoseconds that one of its units has.
pub fn split_timeout(text: &str) -> Result<(i64, u64), String> {
    let unit_at = text.char_indices().last().map_or(0, |(at, _)| at);
    let (count, unit) = text.split_at(unit_at);
    let unit = match unit {
        "H" => 3_600_000_000_000,
        "M" => 60_000_000_000,
        "S" => 1_000_000_000,
        "m" => 1_000_000,
        "u" => 1_000,
        "n" => 1,
        _ => return Err(format!("transport: timeout unit is not recognized: {text:?}")),
    };
    match count.parse() {
        Ok(count) => Ok((count, unit)),
        Err(_) => Err(format!("strconv.ParseInt: parsing {count:?}: invalid syntax")),
    }
}

/// What stands before an uncompressed message of so many bytes.
pub fn prefix(length: usize) -> [u8; PREFIX_BYTES] {
    let [a, b, c, d] = u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes();
    [0, a, b, c, d]
}

/// The format and the length that `framed` begins with, if it is long enough.
pub fn read_prefix(framed: &[u8]) -> Option<(u8, usize)> {
    let [format, length @ ..] = framed.first_chunk::<PREFIX_BYTES>()?;
    Some((*format, u32::from_be_bytes(*length) as usize))
}

/// Has the answer compressed if the request is, and otherwise not, whatever the client takes
/// (grpc-go v1.59.0 `server.go` processUnaryRPC). tonic would compress for all who take it. Tells
/// whether the request's messages may be compressed.
pub fn answer_alike(headers: &mut HeaderMap) -> Result<bool, Status> {
    let of_request = headers.get(&ENCODING).map(|name| String::from_utf8_lossy(name.as_bytes()));
    match of_request.as_deref() {
        None => {
            headers.remove(&ACCEPT_ENCODING);
            Ok(false)
        }
        Some("" | "identity") => {
            headers.remove(&ENCODING);
            headers.remove(&ACCEPT_ENCODING);
            Ok(false)
        }
        Some(GZIP) => {
            headers.insert(&ACCEPT_ENCODING, HeaderValue::from_static(GZIP));
            Ok(true)
        }
        Some(other) => Err(Status::unimplemented(format!(
            "grpc: Decompressor is not installed for grpc-encoding {other:?}"
        ))),
    }
}

/// Whether the answer to a call with these headers is compressed.
pub fn compresses(headers: &MetadataMap) -> bool {
    headers.as_ref().contains_key(&ACCEPT_ENCODING)
}

/// Checks the byte before a message (grpc-go v1.59.0 `rpc_util.go` checkRecvPayload).
pub fn check_format(format: u8, may_compress: bool) -> Result<(), Status> {
    match format {
        0 => Ok(()),
        1 if may_compress => Ok(()),
        1 => Err(Status::internal("grpc: compressed flag set with identity or empty encoding")),
        _ => Err(Status::internal(format!("grpc: received unexpected payload format {format}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_stay_readable() {
        for (text, sent) in [
            ("etcdserver: invalid auth token", "etcdserver: invalid auth token"),
            ("a \"b\" <c> {d} #e ?f `g`", "a \"b\" <c> {d} #e ?f `g`"),
            ("100% %20 ü\n", "100%25 %2520 %C3%BC%0A"),
            ("%", "%25"),
        ] {
            let mut headers = HeaderMap::new();
            Status::unknown(text).add_header(&mut headers).unwrap();
            assert_eq!(end_in(&mut headers), Some(Code::Unknown));
            assert_eq!(headers[&MESSAGE], sent);
            assert_eq!(Status::from_header_map(&headers).unwrap().message(), text);
        }
    }

    #[test]
    fn timeouts() {
        let parse = |text: &str| {
            let value = HeaderValue::from_str(text).unwrap();
            let headers =
                HeaderMap::from_iter([(http::HeaderName::from_static("grpc-timeout"), value)]);
            timeout(&headers).map_err(|status| status.message().to_owned())
        };
        assert_eq!(parse("5S"), Ok(Some(Duration::from_secs(5))));
        assert_eq!(parse("99999999H"), Ok(Some(Duration::from_secs(99_999_999 * 3600))));
        assert_eq!(parse("250m"), Ok(Some(Duration::from_millis(250))));
        assert_eq!(parse("1u"), Ok(Some(Duration::from_micros(1))));
        assert_eq!(parse("-5S"), Ok(Some(Duration::ZERO)));
        assert_eq!(timeout(&HeaderMap::new()).unwrap(), None);
        for (text, why) in [
            ("", r#"transport: timeout string is too short: """#),
            ("S", r#"transport: timeout string is too short: "S""#),
            ("123456789S", r#"transport: timeout string is too long: "123456789S""#),
            ("5s", r#"transport: timeout unit is not recognized: "5s""#),
            ("50", r#"transport: timeout unit is not recognized: "50""#),
            ("5é", r#"transport: timeout unit is not recognized: "5é""#),
            ("1.5S", r#"strconv.ParseInt: parsing "1.5": invalid syntax"#),
        ] {
            assert_eq!(parse(text), Err(format!("malformed grpc-timeout: {why}")));
        }
    }
}
