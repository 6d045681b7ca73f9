//! HTTP for the library of buckets, over this program's own names, sockets and TLS.

use crate::codec::SECTION_BYTES_MAX;
use http::header::{CONTENT_LENGTH, HOST};
use http_body_util::{BodyExt as _, Limited};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpService,
};
use parking_lot::Mutex;
use rusd_base::url::Url;
use rusd_transport::client::Client;
use rusd_transport::proxy::HttpsProxy;
use rusd_transport::tls::{Connector, TlsInfo};
use rusd_transport::web::address;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use tower::BoxError;

/// How long a server may be silent.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// A request has a second more for each so many bytes that it sends.
const BYTES_PER_SECOND_MIN: usize = 64 << 10;
/// Requests that a command makes at a time. At 30 ms each, a day of segments then takes 8 s. Each
/// takes up to a megabyte.
pub const REQUESTS_MAX: usize = 64;
/// The most memory that is reserved for a response before it has come.
const RESERVED_BYTES_MAX: usize = 16 << 20;
/// Connections that are kept for the next request.
const IDLE_MAX: usize = REQUESTS_MAX;

type Connection = (Url, Client<HttpRequestBody>);

#[derive(Clone)]
pub struct Connections {
    connector: Connector,
    proxy: Option<HttpsProxy>,
    /// Taken and put back by the threads that read and write.
    idle: Arc<Mutex<Vec<Connection>>>,
}

impl Connections {
    /// Servers are checked against this file, or against the system's roots.
    pub fn new(trusted_ca_file: Option<PathBuf>) -> Connections {
        let info = Arc::new(TlsInfo { trusted_ca_file, ..TlsInfo::default() });
        let connector = Connector::new(info, Vec::new());
        Connections { connector, proxy: None, idle: Arc::default() }
    }

    /// The same settings with a proxy, and with connections of its own.
    pub fn through(self, proxy: Option<HttpsProxy>) -> Connections {
        Connections { proxy, idle: Arc::default(), ..self }
    }

    fn take_idle(&self, server: &Url) -> Option<Client<HttpRequestBody>> {
        let mut idle = self.idle.lock();
        idle.retain(|(_, client)| !client.sender.is_closed());
        let at = idle.iter().rposition(|(to, client)| to == server && client.sender.is_ready())?;
        Some(idle.remove(at).1)
    }

    /// Sends a request once, and reads the whole response.
    pub async fn exchange(&self, mut request: HttpRequest) -> Result<HttpResponse, BoxError> {
        let uri = request.uri().clone();
        let server = address(&uri)?;
        let mut client = match (self.take_idle(&server), &self.proxy) {
            (Some(client), _) => client,
            (None, None) => Client::over(self.connector.connect(&server).await?).await?,
            (None, Some(proxy)) => {
                Client::over(proxy.connect(&self.connector, &server).await?).await?
            }
        };
        let host = uri.authority().map_or("", |authority| authority.as_str());
        request.headers_mut().entry(HOST).or_insert(host.parse()?);
        *request.uri_mut() = uri.path_and_query().map_or("/", |path| path.as_str()).parse()?;
        let sending = request.body().content_length() / BYTES_PER_SECOND_MIN;
        let limit = SILENCE_MAX + Duration::from_secs(sending as u64);
        let (head, body) = timeout(limit, client.sender.send_request(request)).await??.into_parts();
        let mut body = Limited::new(body, SECTION_BYTES_MAX);
        // A vector that doubles would leave as much again to the allocator.
        let announced =
            head.headers.get(CONTENT_LENGTH).and_then(|it| it.to_str().ok()?.parse().ok());
        let mut whole = Vec::with_capacity(announced.unwrap_or(0).min(RESERVED_BYTES_MAX));
        while let Some(frame) = timeout(SILENCE_MAX, body.frame()).await? {
            whole.extend_from_slice(&frame?.into_data().unwrap_or_default());
        }
        let mut idle = self.idle.lock();
        if idle.len() < IDLE_MAX {
            idle.push((server, client));
        }
        Ok(HttpResponse::from_parts(head, whole.into()))
    }
}

#[async_trait::async_trait]
impl HttpService for Connections {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // The kind that is always repeated: no request of ours does harm the second time.
        let repeatable = |error| HttpError::new_boxed(HttpErrorKind::Request, error);
        self.exchange(request).await.map_err(repeatable)
    }
}

impl HttpConnector for Connections {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl std::fmt::Debug for Connections {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connections").finish_non_exhaustive()
    }
}
