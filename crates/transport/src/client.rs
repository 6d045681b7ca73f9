//! A connection of HTTP/1.1 to a server.

use super::tls::Io;
use http_body::Body;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use std::io;
use tokio::task::AbortHandle;

/// Dropping it closes the connection, whatever is on its way.
pub struct Client<B> {
    pub sender: SendRequest<B>,
    driver: AbortHandle,
}

impl<B> Client<B>
where
    B: Body<Data: Send, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
{
    pub async fn over(io: impl Io + 'static) -> io::Result<Client<B>> {
        let (sender, driver) =
            http1::handshake(TokioIo::new(io)).await.map_err(io::Error::other)?;
        // Its errors reach the request or the body.
        let driver = tokio::spawn(driver.with_upgrades()).abort_handle();
        Ok(Client { sender, driver })
    }
}

impl<B> Drop for Client<B> {
    fn drop(&mut self) {
        self.driver.abort();
    }
}
