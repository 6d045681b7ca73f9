//! `AuthHandle`, the former `AuthClient`.

use super::published::Published;
use crate::actors::auth::{AuthAddr, AuthClient, AuthDeps, Proven, Provider};
use crate::actors::handle::auth::{Credentials, Identity};
use bytes::Bytes;
use rusd_base::clock::Clock;
use rusd_base::error::Result;
use rusd_state::auth::AuthReader;
use rusd_state::lease::LeaseReader;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

#[deprecated = "use `Node::auth`"]
pub struct AuthHandle {
    pub view: AuthReader,
    pub leases: LeaseReader,
    pub provider: Arc<Provider>,
    pub proven: Proven,
    pub actor: AuthAddr,
    pub shared: Arc<Published>,
    pub clock: Arc<dyn Clock>,
    pub certificates: bool,
    pub bcrypt_cost: u32,
    pub patience: Duration,
}

impl AuthHandle {
    pub(super) fn client(&self) -> AuthClient {
        AuthClient(Arc::new(AuthDeps {
            view: self.view.clone(),
            leases: self.leases.clone(),
            provider: self.provider.clone(),
            proven: self.proven.clone(),
            actor: self.actor.clone(),
            shared: self.shared.state.clone(),
            clock: self.clock.clone(),
            certificates: self.certificates,
            bcrypt_cost: self.bcrypt_cost,
            patience: self.patience,
        }))
    }

    pub fn changes(&self) -> watch::Receiver<u64> {
        self.client().changes()
    }

    pub async fn identify(&self, credentials: &Credentials) -> Result<Option<Identity>> {
        self.client().identify(credentials).await
    }

    pub fn name_in(&self, token: &str) -> Option<Arc<str>> {
        self.client().name_in(token)
    }

    pub async fn check_password(&self, name: &str, password: String) -> Result<u64> {
        self.client().check_password(name, password).await
    }

    pub async fn verify(&self, password: String, hash: Bytes) -> Result<bool> {
        self.client().verify(password, hash).await
    }

    pub async fn hash(&self, password: String) -> Result<String> {
        self.client().hash(password).await
    }

    pub async fn hash_password(&self, password: String) -> Result<String> {
        self.client().hash_password(password).await
    }

    pub fn token_seed(&self) -> Result<String> {
        self.client().token_seed()
    }

    pub async fn sign(&self, name: &str, revision: u64) -> Result<Option<String>> {
        self.client().sign(name, revision).await
    }
}
