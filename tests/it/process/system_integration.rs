//! What monitoring, systemd and the system's certificate settings get from a member.

use super::command::rusd;
use super::daemon::{members, single_with};
use rusd::pb::etcdserverpb as rpc;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;
use tokio_stream::StreamExt as _;

#[tokio::test]
async fn keep_alive_hangup_counts_as_in_the_emulated_version() {
    for (version, code) in [("3.6", "Unavailable"), ("3.7", "Canceled")] {
        let member = single_with(&[&format!("--etcd-version={version}")], "").await;
        let requests = tokio_stream::once(rpc::LeaseKeepAliveRequest { id: 1 });
        let requests = requests.chain(tokio_stream::pending());
        // The connection lives on a runtime of its own, and is cut when that ends.
        std::thread::scope(|scope| {
            scope.spawn(|| {
                tokio::runtime::Runtime::new().unwrap().block_on(async {
                    let responses = member.lease().lease_keep_alive(requests).await.unwrap();
                    let mut responses = responses.into_inner();
                    responses.message().await.unwrap();
                    responses
                })
            });
        });
        let series = format!(
            "grpc_server_handled_total{{grpc_code=\"{code}\",grpc_method=\"LeaseKeepAlive\",\
             grpc_service=\"etcdserverpb.Lease\",grpc_type=\"bidi_stream\"}}"
        );
        member.measures(&series, "1").await;
    }
}

#[tokio::test]
async fn slow_start_extends_the_timeout_of_systemd() {
    // Without the other two it does not become ready.
    let mut member = members(3, &[]).remove(0);
    let path = member.data_dir().with_extension("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    manager.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    member.set("NOTIFY_SOCKET", path.to_str().unwrap());
    member.start("");
    let mut message = [0; 100];
    let length = manager.recv(&mut message).unwrap();
    assert_eq!(&message[..length], b"EXTEND_TIMEOUT_USEC=30000000");
}

#[tokio::test]
async fn system_roots_follow_the_variables_of_go() {
    let mut member = members(1, &["--auto-tls"]).remove(0);
    let url = format!("https://127.0.0.1:{}", member.client_port);
    member.more("--listen-client-urls", &url);
    member.start("");
    member.logged("ready to serve client requests").await;
    let directory = member.data_dir().join("fixtures/client");
    let (file, list) = (directory.join("cert.pem"), format!("/missing:{}", directory.display()));
    for variable in [("SSL_CERT_FILE", file.to_str().unwrap()), ("SSL_CERT_DIR", &list)] {
        let text = rusd(["check", "--endpoints", &url], &[variable]).text;
        assert!(text.contains("leads, and is rusd"), "{text}");
    }
    rusd(["check", "--endpoints", &url], &[]).expect(3, "not trusted");
}
