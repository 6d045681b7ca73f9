//! The way to AuthActor and to what it publishes: who makes a call, and passwords.

use super::messages::PasswordVerified;
use super::{AuthAddr, Proven, Provider, Work};
use crate::actors::handle::auth::{Credentials, Identity};
use crate::actors::node_state::NodeState;
use bytes::Bytes;
use ring::rand::{SecureRandom as _, SystemRandom};
use rusd_base::clock::Clock;
use rusd_base::error::{Error, Result};
use rusd_base::limits::ACTOR_RESTARTS_MAX;
use rusd_state::auth::{AuthReader, password};
use rusd_state::lease::LeaseReader;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};

/// Letters of a simple token (etcd v3.5.17 `server/auth/simple_token.go`).
const LETTERS: &[u8; 52] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
/// Letters before the index.
const SEED_LETTERS: usize = 16;

/// AuthActor's handle.
#[derive(Clone)]
pub struct AuthClient(pub Arc<AuthDeps>);

impl std::ops::Deref for AuthClient {
    type Target = AuthDeps;

    fn deref(&self) -> &AuthDeps {
        &self.0
    }
}

/// What an [`AuthClient`] reads and sends to.
pub struct AuthDeps {
    pub view: AuthReader,
    pub leases: LeaseReader,
    pub provider: Arc<Provider>,
    pub proven: Proven,
    pub actor: AuthAddr,
    pub shared: Arc<NodeState>,
    pub clock: Arc<dyn Clock>,
    /// Whether the name in a client's certificate is a user (etcd: `--client-cert-auth`).
    pub certificates: bool,
    pub bcrypt_cost: u32,
    /// How long a token's entry may take to be applied here.
    pub patience: Duration,
}

impl AuthClient {
    /// The user of a simple token. It ends with the index of the entry before the one that made it,
    /// which may not be applied here yet.
    async fn holder(&self, tokens: &super::tokens::Tokens, token: &str) -> Option<Arc<str>> {
        let (_, index) = token.split_once('.')?;
        let index = parse_index(index)?;
        let applied = async {
            self.shared.wait_applied(index.saturating_add(1)).await?;
            // Also for a later entry that revokes the token, and whose caller has its response.
            tokens.wait_for_changes(self.shared.store.token_changes()).await;
            Ok::<(), Error>(())
        };
        tokio::time::timeout(self.patience, applied).await.ok()?.ok()?;
        tokens.resolve(token, self.clock.now())
    }

    /// Has work done by AuthActor's threads. An actor that is made anew meanwhile is asked again.
    async fn done<T: Send + 'static>(
        &self,
        work: impl Fn() -> T + Clone + Send + 'static,
    ) -> Result<T> {
        for _ in 0..=ACTOR_RESTARTS_MAX {
            let (reply, answer) = oneshot::channel();
            let (refused, refusal) = oneshot::channel();
            let work = work.clone();
            let job = Box::new(move || {
                if !reply.is_closed() {
                    let _ = reply.send(work());
                }
            });
            if self.actor.try_send(Work { job, refused }).is_err() {
                return Err(Error::TooManyRequests);
            }
            if let Ok(done) = answer.await {
                return Ok(done);
            }
            if let Ok(error) = refusal.await {
                return Err(error);
            }
        }
        Err(Error::Stopped)
    }
}

/// Digits only, as Go's ParseUint takes them.
fn parse_index(text: &str) -> Option<u64> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok()).flatten()
}

/// Its futures may be dropped at any time.
impl AuthClient {
    /// Counts changes of the view, each of which is seen before events of later entries are.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.shared.store.auth_changes()
    }

    /// Who makes a call; `None` if it does not say. `InvalidAuthToken` if its token is not one.
    /// Waits until this member has applied the entry that a token came from.
    pub async fn identify(&self, credentials: &Credentials) -> Result<Option<Identity>> {
        let Some(token) = &credentials.token else {
            let name = credentials.common_name.clone().filter(|_| self.certificates);
            return Ok(name.map(|name| Identity { name, revision: self.view.revision() }));
        };
        let identity = match &*self.provider {
            Provider::Simple(tokens) => {
                let holder = self.holder(tokens, token).await;
                holder.map(|name| Identity { name, revision: self.view.revision() })
            }
            Provider::Jwt(jwt) => jwt.verify(token, self.clock.unix()),
            Provider::Nobody => None,
        };
        identity.map(Some).ok_or_else(|| {
            tracing::warn!("invalid auth token");
            Error::InvalidAuthToken
        })
    }

    /// Whether this is a simple token of a login that this member has yet to apply.
    pub(crate) fn is_unapplied(&self, token: &str) -> bool {
        let index = token.split_once('.').and_then(|(_, index)| parse_index(index));
        index.is_some_and(|index| index >= self.shared.store.applied_index())
    }

    /// Whose a token is, as far as is known here without waiting. Not to permit anything by.
    pub fn name_in(&self, token: &str) -> Option<Arc<str>> {
        match &*self.provider {
            Provider::Simple(tokens) => tokens.resolve(token, self.clock.now()),
            Provider::Jwt(jwt) => jwt.verify(token, self.clock.unix()).map(|user| user.name),
            Provider::Nobody => None,
        }
    }

    /// Checks a password: the auth revision at which it was right. `TooManyRequests` if too many
    /// wait for this.
    pub async fn check_password(&self, name: &str, password: String) -> Result<u64> {
        let (hash, revision) = {
            let state = self.view.state();
            (state.password_hash(name)?, state.revision())
        };
        let is_right = self.verify(password, hash).await?;
        if is_right { Ok(revision) } else { Err(Error::AuthFailed) }
    }

    /// Whether a password is that of a hash, whosever that is. `TooManyRequests` as above.
    pub async fn verify(&self, password: String, hash: Bytes) -> Result<bool> {
        let question = self.proven.question(&password, &hash);
        if self.proven.is_proven(&question, self.clock.now()) {
            return Ok(true);
        }
        if !self.done(move || password::verify(password.as_bytes(), &hash)).await? {
            return Ok(false);
        }
        // A full mailbox only costs the next login another hash.
        let _ = self.actor.try_send(PasswordVerified { cache: self.proven.clone(), question });
        Ok(true)
    }

    pub async fn hash(&self, password: String) -> Result<String> {
        let mut salt = [0; password::SALT_BYTES];
        SystemRandom::new().fill(&mut salt).map_err(|_| Error::Stopped)?;
        let cost = self.bcrypt_cost;
        self.done(move || password::hash(password.as_bytes(), cost, salt)).await?
    }

    /// A password's hash as requests carry it.
    pub async fn hash_password(&self, password: String) -> Result<String> {
        Ok(password::to_request(&self.hash(password).await?))
    }

    /// The part of a simple token that nobody can guess; empty if tokens are of another kind.
    pub fn token_seed(&self) -> Result<String> {
        if !matches!(*self.provider, Provider::Simple(_)) {
            return Ok(String::new());
        }
        let mut seed = String::with_capacity(SEED_LETTERS);
        let mut bytes = [0; SEED_LETTERS];
        while seed.len() < SEED_LETTERS {
            SystemRandom::new().fill(&mut bytes).map_err(|_| Error::Stopped)?;
            // Bytes beyond a multiple of their number would make some letters likelier.
            let even = bytes.iter().filter(|byte| usize::from(**byte) < 4 * LETTERS.len());
            let letters = even.map(|byte| char::from(LETTERS[usize::from(*byte) % LETTERS.len()]));
            seed.extend(letters.take(SEED_LETTERS - seed.len()));
        }
        Ok(seed)
    }

    /// The token of a user who has logged in at an auth revision; `None` if the entry made it.
    pub async fn sign(&self, name: &str, revision: u64) -> Result<Option<String>> {
        match &*self.provider {
            Provider::Simple(_) => Ok(None),
            Provider::Nobody => Err(Error::AuthFailed),
            Provider::Jwt(jwt) => {
                jwt.may_sign()?;
                let (provider, name) = (self.provider.clone(), name.to_owned());
                let unix = self.clock.unix();
                let signed = self.done(move || match &*provider {
                    Provider::Jwt(jwt) => jwt.sign(&name, revision, unix),
                    _ => Err(Error::AuthFailed),
                });
                Ok(Some(signed.await??))
            }
        }
    }
}
