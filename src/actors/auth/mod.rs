//! AuthActor is the one writer of the simple tokens and of the cache of verified passwords. Calls
//! read both directly. Hashing and signing run on threads of their own. Users and roles are
//! StoreActor's, which sends what each entry does to tokens. Both tables outlive a restart.
//!
//! The way of a login: its password is checked here and the login goes through the log, so that
//! every member gives the user the same simple token, whose last part follows from the entry's
//! index. Who comes with the token waits until that entry is applied. Name and auth revision travel
//! in the head of what the user asks for, and apply refuses an older revision. JSON web tokens are
//! signed after the entry and need no table.

mod client;
mod jwt;
mod key_files;
mod keys;
pub(crate) mod messages;
mod passwords;
mod proven;
mod provider;
#[cfg(test)]
mod tests;
mod tokens;

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::deprecated::auth_handle as handle;
pub(crate) use client::{AuthClient, AuthDeps};
pub(crate) use messages::TokenSink;
pub use messages::Work;
pub use passwords::Passwords;
pub use proven::Proven;
pub use provider::Provider;

use crate::actors::rt::{Handles, Life, Restartable, Supervised};
use actix::Addr;
use messages::{PasswordVerified, TokensChanged};
use rusd_base::clock::Clock;
use rusd_base::error::Error;
use rusd_base::failpoint;
use rusd_state::apply::TokenChange;
use std::sync::Arc;
use std::time::Duration;

/// How often tokens that are over are removed (etcd v3.5.17 `server/auth/simple_token.go`
/// simpleTokenTTLResolution).
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// See the module.
pub struct AuthActor {
    provider: Arc<Provider>,
    passwords: Passwords,
    clock: Arc<dyn Clock>,
    /// A change of tokens is being made, so a panic would lose it.
    is_changing: bool,
}

/// How others reach it.
pub type AuthAddr = Addr<Supervised<AuthActor>>;

impl AuthActor {
    /// Around what outlives it.
    pub fn new(provider: Arc<Provider>, passwords: Passwords, clock: Arc<dyn Clock>) -> AuthActor {
        AuthActor { provider, passwords, clock, is_changing: false }
    }

    fn arm(life: &mut Life<'_, Self>) {
        life.later(SWEEP_INTERVAL, |actor, life| {
            failpoint::hit(failpoint::AUTH_SWEEP);
            actor.provider.sweep(actor.clock.now());
            Self::arm(life);
        });
    }
}

impl Restartable for AuthActor {
    const NAME: &'static str = "AuthActor";

    fn inherit(&mut self, panicked: AuthActor) {
        // The lost change may have revoked tokens, and calls wait for it to be counted.
        if panicked.is_changing {
            self.provider.change(TokenChange::AllForgotten, self.clock.now());
        }
    }

    fn started(&mut self, life: &mut Life<'_, Self>) {
        Self::arm(life);
    }
}

impl Handles<Work> for AuthActor {
    fn handle(&mut self, Work { job, refused }: Work, _: &mut Life<'_, Self>) {
        failpoint::hit(failpoint::AUTH_WORK);
        if self.passwords.submit(job).is_err() {
            // A caller that has gone needs no answer.
            let _ = refused.send(Error::TooManyRequests);
        }
    }
}

impl Handles<TokensChanged> for AuthActor {
    fn handle(&mut self, TokensChanged(change): TokensChanged, _: &mut Life<'_, Self>) {
        self.is_changing = true;
        self.provider.change(change, self.clock.now());
        self.is_changing = false;
    }
}

impl Handles<PasswordVerified> for AuthActor {
    fn handle(&mut self, verified: PasswordVerified, _: &mut Life<'_, Self>) {
        verified.cache.proven(&verified.question, self.clock.now());
    }
}
