//! Certificates as people have them: what a real etcd took is taken, and what it refused is refused
//! in its words. `testdata/certificates/make.sh` makes them and asks it.

use super::tests::{Log, ask, run};
use super::tls::TlsInfo;
use std::path::{Path, PathBuf};
use std::sync::Arc;

fn testdata(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testdata/certificates").join(file)
}

struct Client {
    name: String,
    verdict: String,
    tls: TlsInfo,
}

/// The clients, their certificates and keys written to `dir`.
fn clients(dir: &Path) -> Vec<Client> {
    let all = "\n".to_owned() + &std::fs::read_to_string(testdata("clients.pem")).unwrap();
    let records = all.split("\nname: ").filter(|record| !record.is_empty());
    let client = |record: &str| {
        let (name, rest) = record.split_once("\nverdict: ").unwrap();
        let (verdict, pem) = rest.split_once('\n').unwrap();
        let file = Some(dir.join(name));
        std::fs::write(dir.join(name), pem).unwrap();
        let tls = TlsInfo {
            cert_file: file.clone(),
            key_file: file,
            trusted_ca_file: Some(testdata("roots.pem")),
            ..TlsInfo::default()
        };
        Client { name: name.to_owned(), verdict: verdict.to_owned(), tls }
    };
    records.map(client).collect()
}

fn server() -> TlsInfo {
    TlsInfo {
        cert_file: Some(testdata("server.pem")),
        key_file: Some(testdata("server.pem")),
        trusted_ca_file: Some(testdata("roots.pem")),
        ..TlsInfo::default()
    }
}

#[tokio::test]
async fn servers_take_the_clients_that_etcd_takes() {
    let dir = tempfile::tempdir().unwrap();
    let (log, _guard) = Log::capture();
    for version in ["TLS1.2", "TLS1.3"] {
        let tls = TlsInfo { max_version: Some(version.to_owned()), ..server() };
        let server = run(Some(tls), false, false);
        for Client { name, verdict, tls } in clients(dir.path()) {
            if name == "secp256k1" {
                // It has no client that could show it.
                assert!(tls.validate().is_err());
                continue;
            }
            let answer = ask(Some(tls), "https", &server.addr).await;
            if verdict == "taken" {
                assert_eq!(answer, Ok(format!("{name} true")), "{version}");
                continue;
            }
            answer.expect_err(&format!("{version} {name}: {verdict}"));
            // The time differs.
            let said = verdict.split("current time").next().unwrap();
            let quoted = serde_json::to_string(said).unwrap();
            let subject = format!("CN={name}");
            log.has(&["rejected connection", quoted.trim_matches('"'), &subject]).await;
        }
        server.stop().await;
    }
}

#[tokio::test]
async fn members_take_each_others_keys_and_certificates() {
    let dir = tempfile::tempdir().unwrap();
    let taken = clients(dir.path()).into_iter().filter(|client| client.verdict == "taken");
    for Client { name, tls, .. } in taken.filter(|client| client.name != "for-clients") {
        let server = run(Some(tls.clone()), false, false);
        // None is called by its address, so that the chain and the signature are all that fits.
        let error = ask(Some(tls), "https", &server.addr).await.unwrap_err();
        let names = error.contains("IP SANs") || error.contains("valid for 11.1.1.1");
        assert!(names, "{name}: {error}");
        assert!(error.contains(&format!("CN={name}")), "{error}");
        server.stop().await;
    }
}

/// A client that is told to expect `*.example.com` says so in its hello, and finds it in the
/// certificate letter by letter.
#[tokio::test]
async fn names_need_not_be_names_of_hosts() {
    let dir = tempfile::tempdir().unwrap();
    let mut params = rcgen::CertificateParams::new(vec!["*.example.com".to_owned()]).unwrap();
    params.distinguished_name.push(rcgen::DnType::CommonName, "wild");
    let key = rcgen::KeyPair::generate().unwrap();
    let file = dir.path().join("wild");
    let pem = params.self_signed(&key).unwrap().pem() + &key.serialize_pem();
    std::fs::write(&file, pem).unwrap();
    let wild = TlsInfo {
        cert_file: Some(file.clone()),
        key_file: Some(file.clone()),
        trusted_ca_file: Some(file),
        allowed_hostname: vec!["*.example.com".to_owned()],
        ..TlsInfo::default()
    };
    let server = run(Some(wild.clone()), false, false);
    for (name, fits) in [
        ("*.example.com", true),
        ("a.example.com", true),
        ("A.Example.com.", true),
        ("example.com", false),
        ("a.b.example.com", false),
        ("*.other.com", false),
    ] {
        let client = TlsInfo { server_name: Some(name.to_owned()), ..wild.clone() };
        let answer = ask(Some(client), "https", &server.addr).await;
        assert_eq!(answer.is_ok(), fits, "{name}: {answer:?}");
    }
    server.stop().await;
}

/// Whose certificate has expired since must not come in by an old session.
#[tokio::test]
async fn sessions_of_clients_with_certificates_are_not_resumed() {
    let server = run(Some(server()), false, false);
    let url = rusd_base::url::Url {
        scheme: "https".into(),
        host: server.addr.clone(),
        path: String::new(),
    };
    let dir = tempfile::tempdir().unwrap();
    let client = clients(dir.path()).swap_remove(0).tls;
    let mut config = Arc::unwrap_or_clone(client.client_config(&[]).unwrap());
    config.resumption = rustls::client::Resumption::in_memory_sessions(8);
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    for _ in 0..3 {
        let stream = tokio::net::TcpStream::connect(&url.host).await.unwrap();
        let name = rustls_pki_types::ServerName::try_from(url.hostname().to_owned()).unwrap();
        let mut stream = connector.connect(name, stream).await.unwrap();
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        stream.write_all(b"GET /who HTTP/1.0\r\n\r\n").await.unwrap();
        let _ = stream.read_to_end(&mut Vec::new()).await;
        assert_eq!(stream.get_ref().1.handshake_kind(), Some(rustls::HandshakeKind::Full));
    }
    server.stop().await;
}
