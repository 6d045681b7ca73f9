//! The address that a URI leads to.

use http::Uri;
use rusd_base::url::Url;
use std::io;

/// Where a URI leads, with the scheme's own port if it names none.
pub fn address(uri: &Uri) -> io::Result<Url> {
    let scheme = uri.scheme_str().unwrap_or_default();
    let port = match scheme {
        "http" => 80,
        "https" => 443,
        _ => {
            let text = format!("unsupported protocol scheme {scheme:?}");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
    };
    let host = uri.host().unwrap_or_default();
    let host = format!("{host}:{}", uri.port_u16().unwrap_or(port));
    Ok(Url { scheme: scheme.to_owned(), host, path: String::new() })
}
