//! Clients of a TLS port: those that say nothing, and those whose certificate is their user.

use super::auth::{QUICK, enable};
use super::daemon::{Member, free_port, members};
use super::self_join::write_certificates;
use rusd::pb::etcdserverpb as rpc;
use rusd::pb::etcdserverpb::{auth_client::AuthClient, kv_client::KvClient};
use rusd_client::{Client, ConnectOptions};
use std::path::Path;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

/// A member with a second client port, which demands a certificate from `dir`.
async fn with_tls_port(dir: &Path, version: &str) -> (Member, u16) {
    write_certificates(dir);
    let (mut member, port) = (members(1, QUICK).remove(0), free_port());
    let urls = format!("https://127.0.0.1:{port},http://127.0.0.1:{}", member.client_port);
    member.more("--listen-client-urls", &urls);
    member.more("--etcd-version", version);
    member.more("--client-cert-auth", "--peer-client-cert-auth=false");
    for (flag, file) in [("cert", "member.crt"), ("key", "member.key"), ("trusted-ca", "ca.crt")] {
        member.more(&format!("--{flag}-file"), &dir.join(file).display().to_string());
    }
    member.run("").await;
    (member, port)
}

#[tokio::test]
async fn a_silent_connection_is_closed_where_etcd_closes_it() {
    let is_closed = async |version| {
        let dir = tempfile::tempdir().unwrap();
        let (_member, port) = with_tls_port(dir.path(), version).await;
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        tokio::time::timeout(Duration::from_secs(14), stream.read_u8()).await.is_ok()
    };
    assert_eq!(tokio::join!(is_closed("3.5.32"), is_closed("3.7")), (false, true));
}

#[tokio::test]
async fn a_certificates_user_outlives_changes_of_other_users() {
    let dir = tempfile::tempdir().unwrap();
    let (member, port) = with_tls_port(dir.path(), "3.6").await;
    enable(&member).await;
    let options = ConnectOptions {
        endpoints: vec![format!("https://127.0.0.1:{port}")],
        cacert: Some(dir.path().join("ca.crt")),
        cert: Some(dir.path().join("root.crt")),
        key: Some(dir.path().join("root.key")),
        insecure_transport: false,
        insecure_skip_tls_verify: false,
        login: None,
        dial_timeout: Duration::from_secs(10),
        command_timeout: Duration::from_secs(10),
    };
    // Its members are used directly, since the client itself would repeat a call.
    let client = Client::connect(&options, &options.endpoints).unwrap();
    let operator = async {
        for number in 0..200 {
            let role = rpc::AuthRoleAddRequest { name: format!("r{number}") };
            AuthClient::new(client.members().clone()).role_add(role).await.unwrap();
        }
    };
    let tenant = async {
        let mut kv = KvClient::new(client.members().clone());
        for version in 1.. {
            kv.put(rpc::PutRequest { key: "k".into(), ..Default::default() }).await.unwrap();
            let range = rpc::RangeRequest { key: "k".into(), ..Default::default() };
            let row = kv.range(range).await.unwrap().into_inner().kvs.remove(0);
            assert_eq!(rusd::mvcc::Row::parse(&row).unwrap().version, version, "applied once");
        }
    };
    tokio::select! {
        () = operator => {}
        () = tenant => {}
    }
}
