//! The gateway over a fake node: what becomes of answers and errors.

use super::Gateway;
use super::edition::Edition;
use crate::grpc::Services;
use crate::grpc::testing::{FakeNode, Notes, options, reads};
use axum::Router;
use axum::body::Body;
use axum::http::{Request, Response};
use http_body_util::BodyExt;
use rusd_base::error::Error;
use rusd_pb::etcdserverpb as rpc;
use rusd_state::apply::Reply;
use rusd_transport::http1::Signal;
use std::sync::Arc;
use tower::ServiceExt;

fn gateway(node: FakeNode) -> Router {
    gateway_of(Edition::First, node)
}

fn gateway_of(edition: Edition, node: FakeNode) -> Router {
    let options = options(Arc::new(Notes::default()));
    let services = Services::new(Arc::new(node), reads(), options);
    let never = Signal(tokio::sync::watch::channel(false).1);
    Gateway { edition, ..Gateway::new(services, u32::MAX, never) }.router()
}

async fn shown(response: Response<Body>) -> String {
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    format!("{status} {}", String::from_utf8_lossy(&body))
}

async fn post(gateway: &Router, path: &str, body: impl Into<Body>) -> String {
    let request = Request::post(path).body(body.into()).unwrap();
    shown(gateway.clone().oneshot(request).await.unwrap()).await
}

#[tokio::test]
async fn answers_and_errors() {
    let put = rpc::PutResponse {
        header: Some(rpc::ResponseHeader { revision: 42, ..<_>::default() }),
        ..<_>::default()
    };
    let header = r#"{"cluster_id":"34","member_id":"17","revision":"42","raft_term":"2"}"#;
    for (reply, said) in [
        (Ok(Reply::Put(put)), format!(r#"200 {{"header":{header}}}"#)),
        (
            Err(Error::LeaseNotFound),
            concat!(
                r#"404 {"error":"etcdserver: requested lease not found","code":5,"#,
                r#""message":"etcdserver: requested lease not found"}"#
            )
            .to_owned(),
        ),
    ] {
        let gateway = gateway(FakeNode { reply: Some(reply).into(), ..<_>::default() });
        assert_eq!(post(&gateway, "/v3/kv/put", r#"{"key":"aw=="}"#).await, said);
    }
}

#[tokio::test]
async fn a_stream_ends_with_its_error() {
    let gateway = gateway(FakeNode::default());
    let said = post(&gateway, "/v3/lease/keepalive", r#"{"ID":1}{"ID":"3"} {"ID":2}"#).await;
    let lines: Vec<&str> = said.lines().collect();
    assert!(lines[0].starts_with(r#"200 {"result":{"header":{"#), "{said}");
    assert!(lines[0].ends_with(r#""ID":"1","TTL":"60"}}"#), "{said}");
    assert!(lines[1].ends_with(r#""ID":"3"}}"#), "{said}");
    let timeout = concat!(
        r#"{"error":{"grpc_code":14,"http_code":503,"message":"etcdserver: request timed out","#,
        r#""http_status":"Service Unavailable"}}"#
    );
    assert_eq!(lines[2..], [timeout]);
    let at_once = post(&gateway, "/v3/lease/keepalive", r#"{"ID":2}"#).await;
    assert_eq!(at_once, format!("503 {timeout}"));
}

#[tokio::test]
async fn a_request_has_a_bound() {
    let gateway = gateway(FakeNode::default());
    let endless = std::iter::repeat_n(Ok::<_, std::convert::Infallible>(vec![b' '; 1 << 20]), 64);
    let body = Body::from_stream(futures_util::stream::iter(endless));
    let said = post(&gateway, "/v3/kv/put", body).await;
    assert!(said.starts_with("429 "), "{said}");
}

/// As etcd 3.6.17 answers.
#[tokio::test]
async fn errors_since_3_6() {
    let reply = Some(Err(Error::InvalidAuthToken));
    let node = FakeNode { reply: reply.into(), ..<_>::default() };
    let gateway = gateway_of(Edition::Second, node);
    for (path, body, said) in [
        ("/v3/kv/put", "{}", r#"400 {"code":3,"message":"etcdserver: key is not provided"}"#),
        (
            "/v3/kv/put",
            "<",
            r#"400 {"code":3,"message":"invalid character '<' looking for beginning of value"}"#,
        ),
        ("/v3/none", "{}", r#"404 {"code":5,"message":"Not Found"}"#),
        ("/v3/lease/keepalive", "{", "200 "),
        (
            "/v3/lease/keepalive",
            r#"{"ID":2}"#,
            "503 {\"error\":{\"code\":14,\"message\":\"etcdserver: request timed out\"}}\n",
        ),
    ] {
        assert_eq!(post(&gateway, path, body).await, said, "{path} {body}");
    }
    let request = || Request::get("/v3/kv/put").body(Body::empty()).unwrap();
    let said = shown(gateway.clone().oneshot(request()).await.unwrap()).await;
    assert_eq!(said, r#"501 {"code":12,"message":"Method Not Allowed"}"#);
    let request = Request::post("/v3/kv/put").body(Body::from(r#"{"key":"aw=="}"#)).unwrap();
    let response = gateway.oneshot(request).await.unwrap();
    assert_eq!(response.headers()["www-authenticate"], "etcdserver: invalid auth token");
}
