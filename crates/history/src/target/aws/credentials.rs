//! Fetches, checks and caches the credentials that sign requests.
//!
//! The library has container and instance providers too, but they panic on a token with a newline,
//! as does its signing with such a key, and they lack some of the SDKs' settings.

use super::{Env, Profile};
use crate::target::connections::Connections;
use http::{Method, Request, StatusCode};
use jiff::Timestamp;
use object_store::CredentialProvider;
use object_store::aws::{AwsCredential, AwsCredentialProvider};
use object_store::client::HttpRequestBody;
use rusd_base::clock::{Clock as _, SystemClock};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// Credentials are refreshed this long before they expire.
const REFRESH_MARGIN_SECONDS: i64 = 300;
/// The least time between two refreshes of credentials that are still valid. It is also how often
/// the shared files are read again, since a sidecar may rotate the keys in them.
const REFRESH_INTERVAL_SECONDS: i64 = 10;
/// Attempts at a request to a credential endpoint, the pause between them, and the time for each.
const ATTEMPTS_MAX: usize = 3;
const ATTEMPT_PAUSE: Duration = Duration::from_millis(200);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// The lifetime to request for a session with the metadata service, which serves one refresh.
const SESSION_SECONDS: &str = "300";

/// A source of credentials.
pub enum Source {
    Keys(Arc<AwsCredential>),
    /// The keys of the profile that these variables select.
    Profile(Env),
    /// The file is read for each request, and takes precedence over `token`.
    Container {
        url: String,
        token_file: Option<PathBuf>,
        token: Option<String>,
    },
    Instance {
        endpoint: String,
        allows_v1: bool,
    },
    Library(AwsCredentialProvider),
}

/// The credential provider of a bucket's client.
pub struct Provider {
    source: Source,
    connections: Connections,
    /// Locked during a refresh, so that concurrent requests share one.
    cache: Mutex<Option<Cached>>,
}

/// Credentials, with times in seconds since 1970.
struct Cached {
    keys: Arc<AwsCredential>,
    expires: Option<i64>,
    refresh_at: i64,
}

/// Checks credentials, which must fit into headers. The errors do not quote them.
pub fn keys(
    id: Option<&str>,
    secret: Option<&str>,
    token: Option<&str>,
) -> Result<Arc<AwsCredential>, String> {
    let (id, secret) =
        id.zip(secret).ok_or("no credentials: the access key or secret is missing")?;
    if !id.chars().chain(token.unwrap_or_default().chars()).all(|c| c.is_ascii_graphic()) {
        return Err("the access key or the token has a space, a line's end or the like".to_owned());
    }
    let token = token.filter(|token| !token.is_empty()).map(str::to_owned);
    Ok(Arc::new(AwsCredential { key_id: id.to_owned(), secret_key: secret.to_owned(), token }))
}

impl Provider {
    /// `connections` must not use a proxy.
    pub fn new(source: Source, connections: Connections) -> Provider {
        Provider { source, connections, cache: Mutex::new(None) }
    }

    /// The credentials, and when they expire.
    async fn fetch(&self) -> Result<(Arc<AwsCredential>, Option<i64>), String> {
        let json = match &self.source {
            Source::Keys(keys) => return Ok((keys.clone(), None)),
            Source::Profile(env) => {
                let keys = Profile::load(env)?.keys()?;
                return Ok((keys.ok_or("the AWS profile has no keys any more")?, None));
            }
            Source::Library(provider) => {
                let found = provider.get_credential().await.map_err(|error| error.to_string())?;
                let AwsCredential { key_id, secret_key, token } = &*found;
                return Ok((keys(Some(key_id), Some(secret_key), token.as_deref())?, None));
            }
            Source::Container { url, token_file, token } => {
                let read = |path: &PathBuf| {
                    std::fs::read_to_string(path)
                        .map_err(|why| format!("{}: {why}", path.display()))
                };
                let token = token_file.as_ref().map(read).transpose()?.or(token.clone());
                self.get(url, token.as_deref().map(|token| ("authorization", token))).await?
            }
            Source::Instance { endpoint, allows_v1 } => self.instance(endpoint, *allows_v1).await?,
        };
        let json: serde_json::Value =
            serde_json::from_str(&json).map_err(|_| "the credential endpoint returned no JSON")?;
        let field = |name: &str| json[name].as_str();
        let expires = field("Expiration").map(str::parse::<Timestamp>).transpose();
        let expires = expires.map_err(|_| "the credentials have an invalid Expiration")?;
        let keys = keys(field("AccessKeyId"), field("SecretAccessKey"), field("Token"))?;
        Ok((keys, expires.map(Timestamp::as_second)))
    }

    /// The instance role's credentials as JSON, by IMDSv2 or, if that is absent, IMDSv1.
    async fn instance(&self, endpoint: &str, allows_v1: bool) -> Result<String, String> {
        let url = format!("{endpoint}/latest/api/token");
        let lifetime = Some(("x-aws-ec2-metadata-token-ttl-seconds", SESSION_SECONDS));
        let (status, token) = self.request(Method::PUT, &url, lifetime).await?;
        let session = match status.as_u16() {
            200 => Some(("x-aws-ec2-metadata-token", token.as_str())),
            403..=405 if allows_v1 => None,
            _ => return Err(format!("{url}: {status}")),
        };
        let url = format!("{endpoint}/latest/meta-data/iam/security-credentials/");
        let roles = self.get(&url, session).await?;
        let role = roles.split_whitespace().next().ok_or("the instance has no role")?;
        self.get(&format!("{url}{role}"), session).await
    }

    async fn get(&self, url: &str, header: Option<(&str, &str)>) -> Result<String, String> {
        match self.request(Method::GET, url, header).await? {
            (StatusCode::OK, body) => Ok(body),
            (status, _) => Err(format!("{url}: {status}")),
        }
    }

    /// Sends a request, again if the connection or the server fails.
    async fn request(
        &self,
        method: Method,
        url: &str,
        header: Option<(&str, &str)>,
    ) -> Result<(StatusCode, String), String> {
        let mut failure = String::new();
        for attempt in 0..ATTEMPTS_MAX {
            tokio::time::sleep(ATTEMPT_PAUSE * attempt as u32).await;
            let mut request = Request::builder().method(&method).uri(url);
            if let Some((name, value)) = header {
                request = request.header(name, value.trim());
            }
            let request = request.body(HttpRequestBody::empty());
            let request = request.map_err(|why| format!("{url}: invalid token or URL: {why}"))?;
            let exchange = async {
                let (head, body) = self.connections.exchange(request).await?.into_parts();
                Ok::<_, tower::BoxError>((head.status, body.bytes().await?))
            };
            failure = match tokio::time::timeout(ATTEMPT_TIMEOUT, exchange).await {
                Ok(Ok((status, _)))
                    if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS =>
                {
                    status.to_string()
                }
                Ok(Ok((status, body))) => {
                    return Ok((status, String::from_utf8_lossy(&body).into()));
                }
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("no response within {ATTEMPT_TIMEOUT:?}"),
            };
        }
        Err(format!("{url}: {failure}"))
    }
}

#[async_trait::async_trait]
impl CredentialProvider for Provider {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let mut cache = self.cache.lock().await;
        let now = SystemClock.unix().as_secs() as i64;
        cache.take_if(|cached| cached.expires.is_some_and(|expires| expires <= now));
        if let Some(cached) = cache.as_ref().filter(|cached| now < cached.refresh_at) {
            return Ok(cached.keys.clone());
        }
        let (keys, expires) = match (self.fetch().await, cache.take()) {
            (Ok(fresh), _) => fresh,
            (Err(error), Some(valid)) => {
                tracing::warn!(error, "failed to refresh the bucket's credentials");
                (valid.keys, valid.expires)
            }
            (Err(error), None) => {
                return Err(object_store::Error::Generic { store: "S3", source: error.into() });
            }
        };
        let soonest = now + REFRESH_INTERVAL_SECONDS;
        let refresh_at = expires.map_or(soonest, |at| soonest.max(at - REFRESH_MARGIN_SECONDS));
        Ok(cache.insert(Cached { keys, expires, refresh_at }).keys.clone())
    }
}

impl std::fmt::Debug for Provider {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Provider").finish_non_exhaustive()
    }
}
