//! A closed receive window stands in for a dead link, since dropping packets needs root.

use super::*;
use crate::http1::{Ended, WriteOn};
use crate::listen::{ServeOptions, bind, serve};
use crate::tests::{certs, info};
use crate::tls::{Connector, Io};
use axum::body::Body;
use axum::extract::Request;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use rusd_base::url::Url;
use std::sync::Arc;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_millis(300);
const PATIENCE: Duration = Duration::from_secs(20);
/// Long enough for the timeout to have struck, with the kernel's back-off.
const SEVERAL_TIMEOUTS: Duration = TIMEOUT.saturating_mul(7);

/// Requests an endless response from a new server. The sender closes when its body is dropped.
async fn request(
    scheme: &str,
    ack_timeout: Option<AckTimeout>,
) -> (Box<dyn Io>, watch::Sender<()>) {
    let response = watch::Sender::new(());
    let for_page = response.clone();
    let page = move |request: Request| async move {
        let alive = for_page.subscribe();
        let chunks = stream::repeat_with(move || {
            let _held = &alive;
            io::Result::Ok(Bytes::from_static(&[0; 16 * 1024]))
        });
        let body = Body::from_stream(chunks.take_until(Ended::wait(request.extensions())));
        (axum::Extension(WriteOn(Handle::current())), ack_timeout.map(axum::Extension), body)
    };
    let (dir, _ca) = certs();
    let tls = (scheme == "https").then(|| Arc::new(info(dir.path(), "server", None)));
    let options = ServeOptions { plain: tls.is_none(), tls, ..ServeOptions::default() };
    let listener = bind(&Url::parse("http://127.0.0.1:0").unwrap()).unwrap();
    let url = Url::parse(&format!("{scheme}://{}", listener.local_addr())).unwrap();
    let app = axum::Router::new().route("/", axum::routing::get(page));
    tokio::spawn(serve(listener, options, app, std::future::pending()));

    let connector = Connector::new(Arc::new(info(dir.path(), "client", Some("ca"))), Vec::new());
    let mut client = connector.connect(&url).await.unwrap();
    client.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
    client.read_exact(&mut [0; 100]).await.unwrap();
    (client, response)
}

#[tokio::test]
async fn a_response_that_is_not_acknowledged_ends() {
    for scheme in ["http", "https"] {
        let (_client, response) = request(scheme, Some(AckTimeout(TIMEOUT))).await;
        assert_eq!(timeout(PATIENCE, response.closed()).await, Ok(()), "{scheme}");
    }
}

#[tokio::test]
async fn a_response_without_the_extension_waits() {
    let (_client, response) = request("http", None).await;
    assert!(timeout(SEVERAL_TIMEOUTS, response.closed()).await.is_err());
}

#[tokio::test]
async fn a_client_that_resumes_within_the_timeout_gets_the_rest() {
    let (client, _response) = request("http", Some(AckTimeout(PATIENCE))).await;
    tokio::time::sleep(SEVERAL_TIMEOUTS).await;
    // More than the buffers of both sockets hold.
    let bytes = 32 << 20;
    let read = tokio::io::copy(&mut client.take(bytes), &mut tokio::io::sink()).await;
    assert_eq!(read.unwrap(), bytes);
}

#[test]
fn any_duration_and_a_unix_socket_are_accepted() {
    let tcp = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    AckTimeout(Duration::MAX).set_on(&tcp).unwrap();
    assert!(socket2::SockRef::from(&tcp).tcp_user_timeout().unwrap() > Some(PATIENCE));
    AckTimeout(TIMEOUT).set_on(&std::os::unix::net::UnixStream::pair().unwrap().0).unwrap();
}
