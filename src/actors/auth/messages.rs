//! What AuthActor receives.

use super::proven::Question;
use super::{AuthAddr, Proven, passwords};
use crate::actors::mailbox::Mailbox;
use actix::Message;
use rusd_base::error::Error;
use rusd_state::apply::TokenChange;
use tokio::sync::oneshot;

/// A job that hashes or signs, and sends its own result. `refused` is told if the queue is full.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Work {
    pub(super) job: passwords::Job,
    pub(super) refused: oneshot::Sender<Error>,
}

/// What an applied entry does to tokens.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct TokensChanged(pub(super) TokenChange);

/// bcrypt has accepted a password, which is to be cached.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct PasswordVerified {
    pub(super) cache: Proven,
    pub(super) question: Question,
}

/// Where StoreActor sends changes of tokens.
pub type TokenSink = Mailbox<TokenChange>;

pub fn token_sink(actor: AuthAddr) -> TokenSink {
    Mailbox::new(move |change| actor.do_send(TokensChanged(change)))
}
