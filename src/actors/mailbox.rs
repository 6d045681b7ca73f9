//! The sending end of an actor's mailbox.

use actix::{Message, Recipient};
use std::sync::Arc;

/// Delivers messages to one actor, in order and without waiting. Each actor's handle wraps one.
///
/// It is a function, so that an actor's state can run without actix.
pub struct Mailbox<M>(Arc<dyn Fn(M) + Send + Sync>);

impl<M> Mailbox<M> {
    pub fn new(deliver: impl Fn(M) + Send + Sync + 'static) -> Mailbox<M> {
        Mailbox(Arc::new(deliver))
    }

    /// A message for an actor that has stopped is dropped, and its reply channel with it.
    pub fn send(&self, message: M) {
        (self.0)(message);
    }
}

impl<M> Clone for Mailbox<M> {
    fn clone(&self) -> Mailbox<M> {
        Mailbox(self.0.clone())
    }
}

impl<M: Message<Result = ()> + Send + 'static> From<Recipient<M>> for Mailbox<M> {
    fn from(recipient: Recipient<M>) -> Mailbox<M> {
        Mailbox::new(move |message| recipient.do_send(message))
    }
}
