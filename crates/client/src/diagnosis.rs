//! Explains a failed connection when the cause is a mismatch of TLS settings, which HTTP/2 reports
//! only as a bad frame or a closed connection.

use crate::ConnectOptions;
use rusd_transport::tls::TlsInfo;
use rusd_transport::web::{Question, Web};
use std::io;

impl ConnectOptions {
    /// Adds advice to the `error` of a call to `url`, if requests for `/version` with and without
    /// TLS show a mismatch. They carry no password, and each takes at most the dial timeout.
    pub async fn explain(&self, url: &str, error: &str) -> String {
        match self.tls_advice(url, error).await {
            Some(advice) => format!("{advice} ({error})"),
            None => error.to_owned(),
        }
    }

    async fn tls_advice(&self, url: &str, error: &str) -> Option<String> {
        let (scheme, host) = url.split_once("://")?;
        let is_from_member = error.starts_with("etcdserver:");
        if !matches!(scheme, "http" | "https") || is_from_member || error.contains("refused") {
            return None;
        }
        let unverified = TlsInfo { insecure_skip_verify: true, ..self.tls() };
        let (plain, tls) = tokio::join!(
            self.probe(format!("http://{host}"), TlsInfo::default()),
            self.probe(format!("https://{host}"), unverified)
        );
        // Only a TLS server sends alerts. Here it sends one for a client certificate.
        let is_rejected = tls.as_ref().is_err_and(|error| format!("{error:?}").contains("Alert"));
        let speaks_tls = tls.is_ok() || is_rejected;
        let is_plain = plain.is_ok_and(|is_success| is_success);
        Some(match scheme {
            "http" if speaks_tls && !is_plain => format!(
                "the port speaks TLS: use https://{host} with --cacert, and --cert and --key if it \
                 requires a client certificate"
            ),
            "https" if is_plain && !speaks_tls => {
                format!("the port does not speak TLS: use http://{host}")
            }
            "https" if error.contains("unknown authority") || error.contains("UnknownIssuer") => {
                "the member's TLS certificate is not trusted: name its CA with --cacert".to_owned()
            }
            "https" if is_rejected => {
                "the port requires a TLS client certificate that it trusts: check --cert and --key"
                    .to_owned()
            }
            _ => return None,
        })
    }

    /// Requests `/version`, and returns whether the response has a status of success.
    async fn probe(&self, url: String, tls: TlsInfo) -> io::Result<bool> {
        let uri = format!("{url}/version").parse().map_err(io::Error::other)?;
        let (method, wait) = (http::Method::GET, self.dial_timeout);
        let request = Question { method, uri, form: String::new(), wait };
        Ok(Web::trusting(tls, "")?.ask(&request).await?.status.is_success())
    }
}
