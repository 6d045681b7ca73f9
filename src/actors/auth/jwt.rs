//! JSON web tokens (etcd v3.5.17 `server/auth/jwt.go`): who, at which auth revision, until when.

use super::key_files::KeyFiles;
use super::keys::Keys;
use crate::actors::handle::auth::Identity;
use arc_swap::ArcSwap;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::{Mutex, RwLock};
use rusd_base::error::{Error, Result};
use rusd_base::limits::{JWT_CACHED_BYTES_MAX, JWT_CACHED_MAX};
use rusd_obs::metrics::metrics;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

/// How long tokens live where the flag does not say.
const TTL_DEFAULT_NS: i64 = 5 * 60 * NANOS;
const NANOS: i64 = 1_000_000_000;
/// Options of the flag that mean something.
const OPTIONS: [&str; 4] = ["sign-method", "pub-key", "priv-key", "ttl"];

/// Makes and checks tokens.
pub struct Jwt {
    current: ArcSwap<Keyed>,
    /// Only AuthActor looks at them.
    files: Mutex<KeyFiles>,
    /// Nanoseconds. May be negative: then tokens are over as soon as they are made, as in etcd.
    ttl_ns: i64,
}

/// Keys, and what goes when they do.
struct Keyed {
    keys: Keys,
    /// Tokens whose signature was checked, since checking costs more than anything else that is
    /// done for a call. Emptied when it is full.
    checked: RwLock<HashMap<Box<str>, Checked>>,
}

/// What a token with a right signature says.
#[derive(Clone)]
struct Checked {
    identity: Identity,
    expires: Option<f64>,
    not_before: Option<f64>,
}

impl Jwt {
    /// From the options of the flag; reads the key files. `duration` reads Go's durations, to
    /// nanoseconds.
    pub fn new(
        options: &BTreeMap<&str, &str>,
        duration: impl Fn(&str) -> Option<i64>,
    ) -> std::result::Result<Jwt, String> {
        let invalid = |what: String| format!("auth: invalid auth options: {what}");
        let unknown: Vec<&&str> = options.keys().filter(|name| !OPTIONS.contains(name)).collect();
        if !unknown.is_empty() {
            tracing::warn!(keys = ?unknown, "unknown JWT options");
        }
        let set = |name: &str| options.get(name).copied().filter(|value| !value.is_empty());
        let ttl_ns = match set("ttl") {
            None => TTL_DEFAULT_NS,
            Some(text) => duration(text).ok_or_else(|| invalid(format!("ttl {text:?}")))?,
        };
        let files = KeyFiles::open(
            set("sign-method").unwrap_or_default(),
            [set("pub-key"), set("priv-key")],
        );
        let current = ArcSwap::new(Keyed::new(files.keys().map_err(invalid)?));
        Ok(Jwt { current, files: Mutex::new(files), ttl_ns })
    }

    /// Takes the keys that the files have held since the call before, if they are new and fit.
    /// Tokens of the old ones are void then.
    pub fn follow_files(&self) {
        let mut files = self.files.lock();
        match files.have_changed().then(|| files.keys()) {
            Some(Ok(keys)) => {
                self.current.store(Keyed::new(keys));
                tracing::info!("took new keys for JSON web tokens");
            }
            Some(Err(error)) => {
                metrics().credential_failures.inc();
                tracing::warn!(error, "keys for JSON web tokens cannot be used: those before stay");
            }
            None => {}
        }
    }

    /// `VerifyOnlyKey` if there is no private key.
    pub fn may_sign(&self) -> Result<()> {
        if self.current.load().keys.can_sign() { Ok(()) } else { Err(Error::VerifyOnlyKey) }
    }

    /// The token of a user. `unix` is now.
    pub fn sign(&self, name: &str, revision: u64, unix: Duration) -> Result<String> {
        let now_ns = i64::try_from(unix.as_nanos()).unwrap_or(i64::MAX);
        let expires = now_ns.saturating_add(self.ttl_ns).div_euclid(NANOS);
        let keys = &self.current.load().keys;
        let header = json!({ "alg": keys.method, "typ": "JWT" }).to_string();
        let claims = json!({ "exp": expires, "revision": revision, "username": name }).to_string();
        let mut token = URL_SAFE_NO_PAD.encode(header);
        token.push('.');
        URL_SAFE_NO_PAD.encode_string(claims, &mut token);
        let signature = keys.sign(token.as_bytes()).ok_or(Error::VerifyOnlyKey)?;
        token.push('.');
        URL_SAFE_NO_PAD.encode_string(signature, &mut token);
        Ok(token)
    }

    /// Who a token says its bearer is, if it is ours and its time is now.
    pub fn verify(&self, token: &str, unix: Duration) -> Option<Identity> {
        let keyed = self.current.load();
        let cached = keyed.checked.read().get(token).cloned();
        let checked = match cached {
            Some(checked) => checked,
            None => {
                let checked = keyed.check(token, unix)?;
                keyed.remember(token, &checked);
                checked
            }
        };
        // Whole seconds, as in etcd.
        let now = signed(unix) as f64;
        let over = checked.expires.is_some_and(|at| at <= now);
        let early = checked.not_before.is_some_and(|at| at > now);
        (!over && !early).then_some(checked.identity)
    }
}

impl Keyed {
    fn new(keys: Keys) -> Arc<Keyed> {
        Arc::new(Keyed { keys, checked: RwLock::default() })
    }

    fn remember(&self, token: &str, checked: &Checked) {
        if token.len() > JWT_CACHED_BYTES_MAX {
            return;
        }
        let mut all = self.checked.write();
        if all.len() >= JWT_CACHED_MAX {
            all.clear();
        }
        all.insert(token.into(), checked.clone());
    }

    fn check(&self, token: &str, unix: Duration) -> Option<Checked> {
        let (signed_part, signature) = token.rsplit_once('.')?;
        let (header, claims) = signed_part.split_once('.')?;
        let header: Map<String, Value> = decode(header)?;
        if header.get("alg")?.as_str()? != self.keys.method {
            return None;
        }
        let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
        if !self.keys.verify(signed_part.as_bytes(), &signature) {
            return None;
        }
        let claims: Map<String, Value> = decode(claims)?;
        let issued = time(&claims, "iat")?;
        if issued.is_some_and(|at| at > signed(unix) as f64) {
            return None;
        }
        let name = claims.get("username")?.as_str()?.into();
        // A JSON number: whole ones beyond 2⁵³ are not exact in etcd either.
        let revision = claims.get("revision")?.as_f64()? as u64;
        Some(Checked {
            identity: Identity { name, revision },
            expires: time(&claims, "exp")?,
            not_before: time(&claims, "nbf")?,
        })
    }
}

/// A time among the claims: none and 0 mean always; `None` if it is no number.
fn time(claims: &Map<String, Value>, name: &str) -> Option<Option<f64>> {
    match claims.get(name) {
        None => Some(None),
        Some(value) => value.as_f64().map(|at| (at != 0.0).then_some(at)),
    }
}

fn decode(part: &str) -> Option<Map<String, Value>> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

fn signed(unix: Duration) -> i64 {
    i64::try_from(unix.as_secs()).unwrap_or(i64::MAX)
}
