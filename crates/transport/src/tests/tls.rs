//! Who gets in with which certificate, and what a change of the files does.

use super::*;

#[tokio::test]
async fn client_certificates() {
    let (dir, _) = certs();
    let other = tempfile::tempdir().unwrap();
    let stranger = ca(other.path(), "ca");
    issue(other.path(), &stranger, "client", "eve", &NAMES, 1);
    let (log, _guard) = Log::capture();
    let server = run(Some(info(dir.path(), "server", Some("ca"))), false, false);
    let client = |cert| Some(info(dir.path(), cert, Some("ca")));
    assert_eq!(ask(client("client"), "https", &server.addr).await, Ok("alice true".into()));
    assert_eq!(ask(client("nocn"), "https", &server.addr).await, Ok("- true".into()));
    // Go takes a CA's own certificate as a leaf.
    assert_eq!(ask(client("ca"), "https", &server.addr).await, Ok("ca true".into()));
    let nothing =
        TlsInfo { trusted_ca_file: Some(dir.path().join("ca.pem")), ..TlsInfo::default() };
    let error = ask(Some(nothing), "https", &server.addr).await.unwrap_err();
    assert!(error.starts_with("remote error: tls: "), "{error}");
    log.has(&[
        "rejected connection on client endpoint",
        "remote-addr",
        "tls: client didn't provide a certificate",
    ])
    .await;
    let eve = TlsInfo {
        trusted_ca_file: Some(dir.path().join("ca.pem")),
        ..info(other.path(), "client", None)
    };
    let error = ask(Some(eve), "https", &server.addr).await.unwrap_err();
    assert!(error.starts_with("remote error: tls: "), "{error}");
    log.has(&["certificate signed by unknown authority"]).await;
    server.stop().await;
    // The CA as the server's own certificate, both roles.
    let server = run(Some(info(dir.path(), "ca", Some("ca"))), false, true);
    assert_eq!(ask(client("ca"), "https", &server.addr).await, Ok("ca true".into()));
    server.stop().await;
}

#[tokio::test]
async fn allowed_names_in_both_roles() {
    let (dir, _) = certs();
    let (log, _guard) = Log::capture();
    let allow = |cert, cns: &[&str], hosts: &[&str]| TlsInfo {
        allowed_cn: cns.iter().map(|cn| (*cn).to_owned()).collect(),
        allowed_hostname: hosts.iter().map(|host| (*host).to_owned()).collect(),
        ..info(dir.path(), cert, Some("ca"))
    };
    let server = run(Some(allow("server", &["alice", "carol"], &[])), false, true);
    let plain = |cert| Some(info(dir.path(), cert, Some("ca")));
    assert_eq!(ask(plain("client"), "https", &server.addr).await, Ok("alice true".into()));
    let error = ask(plain("nocn"), "https", &server.addr).await.unwrap_err();
    assert_eq!(error, "remote error: tls: bad certificate");
    log.has(&["rejected connection on peer endpoint", "client certificate authentication failed"])
        .await;
    // As client: the server's name is not allowed, and the server hears of it.
    let picky = allow("client", &["alice"], &[]);
    let error = ask(Some(picky), "https", &server.addr).await.unwrap_err();
    let said = "client certificate authentication failed (subject \"CN=example.com\", serial 0b,";
    assert!(error.starts_with(said), "{error}");
    log.has(&["rejected connection on peer endpoint", "remote error: tls: bad certificate"]).await;
    server.stop().await;
    let server = run(Some(allow("server", &[], &["localhost"])), false, true);
    assert_eq!(ask(plain("client"), "https", &server.addr).await, Ok("alice true".into()));
    server.stop().await;
    let server = run(Some(allow("server", &[], &["example2.com"])), false, true);
    assert!(ask(plain("client"), "https", &server.addr).await.is_err());
    server.stop().await;
    assert!(allow("server", &["a"], &["b"]).validate().is_err());
}

#[tokio::test]
async fn peers_must_come_from_their_names() {
    let (dir, _) = certs();
    let (log, _guard) = Log::capture();
    let base = info(dir.path(), "server", Some("ca"));
    let peer = |cert| Some(info(dir.path(), cert, Some("ca")));
    let server = run(Some(base.clone()), false, true);
    assert_eq!(ask(peer("client"), "https", &server.addr).await, Ok("alice true".into()));
    assert!(ask(peer("elsewhere"), "https", &server.addr).await.is_err());
    log.has(&["rejected connection on peer endpoint", "10.1.2.3", "ip-addresses"]).await;
    server.stop().await;
    let skipping = TlsInfo { skip_client_san_verify: true, ..base.clone() };
    let server = run(Some(skipping), false, true);
    assert_eq!(ask(peer("elsewhere"), "https", &server.addr).await, Ok("bob true".into()));
    server.stop().await;
    let key = KeyPair::generate().unwrap();
    let named = params("x", &["localhost", "*.nowhere.invalid"]).self_signed(&key).unwrap();
    // What DNS knows counts for wildcards, unless the hosts file knows the address.
    let dns = async |ip: std::net::IpAddr| match ip.to_string().as_str() {
        "192.0.2.1" | "127.0.0.1" => Ok(vec!["a.nowhere.invalid".to_owned()]),
        "192.0.2.2" => Ok(vec!["nowhere.invalid".to_owned(), "a.b.invalid".to_owned()]),
        _ => Err("lookup: no such host".to_owned()),
    };
    let check = async |address: &str| {
        check_san_by(named.der(), address.parse().unwrap(), dns).await.map_err(|e| e.to_string())
    };
    assert_eq!(check("127.0.0.1:1").await, Ok(()));
    assert_eq!(check("192.0.2.1:1").await, Ok(()));
    let wrong = |ip: &str, why: &str| {
        let names = "[\"localhost\" \"*.nowhere.invalid\"]";
        Err(format!("tls: {ip:?} does not match any of DNSNames {names}{why}"))
    };
    assert_eq!(check("192.0.2.2:1").await, wrong("192.0.2.2", ""));
    assert_eq!(check("192.0.2.3:1").await, wrong("192.0.2.3", " (lookup: no such host)"));
}

#[tokio::test]
async fn revocations_are_read_per_connection() {
    let (dir, ca) = certs();
    let (log, _guard) = Log::capture();
    let crl_file = dir.path().join("revoke.crl");
    let crl = |serials: &[u64]| {
        let revoked = |serial: &u64| RevokedCertParams {
            serial_number: SerialNumber::from(*serial),
            revocation_time: rcgen::date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        CertificateRevocationListParams {
            // Long expired: etcd does not care.
            this_update: rcgen::date_time_ymd(2020, 1, 1),
            next_update: rcgen::date_time_ymd(2021, 1, 1),
            crl_number: SerialNumber::from(1u64),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        }
        .signed_by(&ca)
        .unwrap()
    };
    std::fs::write(&crl_file, crl(&[1]).der()).unwrap();
    let server = run(
        Some(TlsInfo {
            crl_file: Some(crl_file.clone()),
            ..info(dir.path(), "server", Some("ca"))
        }),
        false,
        false,
    );
    let mallory = || Some(info(dir.path(), "revoked", Some("ca")));
    assert_eq!(ask(mallory(), "https", &server.addr).await, Ok("mallory true".into()));
    let open = held(mallory().unwrap(), &server).await;
    std::fs::write(&crl_file, crl(&[1, 0xabcd]).pem().unwrap()).unwrap();
    ends(open).await;
    std::fs::write(&crl_file, "half of a list").unwrap();
    assert!(!ask(mallory(), "https", &server.addr).await.is_ok_and(|text| text.contains("true")));
    log.has(&["transport: certificate serial abcd revoked"]).await;
    let alice = Some(info(dir.path(), "client", Some("ca")));
    assert_eq!(ask(alice, "https", &server.addr).await, Ok("alice true".into()));
    server.stop().await;
}

#[tokio::test]
async fn certificates_are_re_read() {
    let (dir, ca) = certs();
    let server = run(Some(info(dir.path(), "server", None)), false, false);
    let only = |cn: &str| {
        Some(TlsInfo {
            trusted_ca_file: Some(dir.path().join("ca.pem")),
            allowed_cn: vec![cn.to_owned()],
            ..TlsInfo::default()
        })
    };
    assert!(ask(only("example.com"), "https", &server.addr).await.is_ok());
    tokio::time::sleep(Duration::from_millis(20)).await;
    issue(dir.path(), &ca, "server", "renewed.example.com", &NAMES, 99);
    assert!(ask(only("renewed.example.com"), "https", &server.addr).await.is_ok());
    std::fs::remove_file(dir.path().join("server.pem")).unwrap();
    assert!(ask(only("renewed.example.com"), "https", &server.addr).await.is_ok());
    server.stop().await;
}

/// A connection that the server has answered on, and keeps.
async fn held(tls: TlsInfo, server: &Running) -> Box<dyn Io> {
    let connector = Connector::new(Arc::new(tls), Vec::new());
    let mut stream = connector.connect(&url("https", &server.addr)).await.unwrap();
    stream.write_all(b"GET /who HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    stream.read_u8().await.unwrap();
    stream
}

async fn ends(mut stream: Box<dyn Io>) {
    let ended =
        tokio::time::timeout(Duration::from_secs(30), stream.read_to_end(&mut Vec::new())).await;
    assert!(ended.is_ok(), "the connection stays");
}

#[tokio::test]
async fn a_half_written_key_keeps_no_new_authority_out() {
    let (tmp, _) = certs();
    let dir = tmp.path();
    issue(dir, &ca(dir, "next"), "newcomer", "carol", &NAMES, 1);
    std::fs::copy(dir.join("ca.pem"), dir.join("trusted.pem")).unwrap();
    let server = run(Some(info(dir, "server", Some("trusted"))), false, false);
    held(info(dir, "client", Some("ca")), &server).await;
    std::fs::rename(dir.join("next.pem"), dir.join("trusted.pem")).unwrap();
    std::fs::write(dir.join("server.key"), "-----BEGIN").unwrap();
    let newcomer = Some(info(dir, "newcomer", Some("ca")));
    assert_eq!(ask(newcomer, "https", &server.addr).await, Ok("carol true".into()));
    server.stop().await;
}

#[tokio::test]
async fn connections_end_with_their_authority_on_both_sides() {
    let (tmp, _) = certs();
    let dir = tmp.path();
    issue(dir, &ca(dir, "next"), "newcomer", "carol", &NAMES, 1);
    let [old, next] = ["ca.pem", "next.pem"].map(|name| std::fs::read(dir.join(name)).unwrap());
    std::fs::write(dir.join("both.pem"), [&old[..], &next].concat()).unwrap();
    let server = run(Some(info(dir, "server", Some("both"))), false, false);
    let of_the_old = held(info(dir, "client", Some("ca")), &server).await;
    let to_the_old = held(info(dir, "newcomer", Some("both")), &server).await;
    let stays = held(info(dir, "newcomer", Some("ca")), &server).await;

    std::fs::write(dir.join("both.pem"), &next[..next.len() / 2]).unwrap();
    held(info(dir, "client", Some("ca")), &server).await;
    std::fs::write(dir.join("both.pem"), next).unwrap();
    ends(of_the_old).await;
    ends(to_the_old).await;
    assert_eq!(request(stays, "").await.unwrap().matches("carol true").count(), 2);
    server.stop().await;
}

const NOT_APPLIED: &str = "the changed CA file is not applied";
/// Many times the interval at which tests check the files.
const SETTLED: Duration = Duration::from_millis(300);

/// Replaces `trusted.pem` with a bundle of these CAs.
fn trust(dir: &Path, cas: &[&str]) {
    let bundle = cas.iter().flat_map(|ca| std::fs::read(dir.join(format!("{ca}.pem"))).unwrap());
    std::fs::write(dir.join("trusted.new"), bundle.collect::<Vec<u8>>()).unwrap();
    std::fs::rename(dir.join("trusted.new"), dir.join("trusted.pem")).unwrap();
}

/// Whether a client with this certificate gets in. It accepts any server.
async fn admits(dir: &Path, server: &Running, cert: &str) -> bool {
    let client = TlsInfo { insecure_skip_verify: true, ..info(dir, cert, None) };
    ask(Some(client), "https", &server.addr).await.is_ok()
}

#[tokio::test]
async fn staged_client_ca_cuts_no_client_off_and_a_rotation_does() {
    let (tmp, _) = certs();
    let (dir, (log, _guard)) = (tmp.path(), Log::capture());
    issue(dir, &ca(dir, "next"), "newcomer", "carol", &NAMES, 1);
    trust(dir, &["ca"]);
    let server = run(Some(info(dir, "server", Some("trusted"))), false, false);
    let open = held(info(dir, "client", Some("ca")), &server).await;
    trust(dir, &["next"]);
    assert!(admits(dir, &server, "client").await);
    log.has(&[NOT_APPLIED, "trusted.pem"]).await;
    tokio::time::sleep(SETTLED).await;
    assert_eq!(request(open, "").await.unwrap().matches("alice true").count(), 2);

    // No connection is open or made between the steps.
    trust(dir, &["ca", "next"]);
    tokio::time::sleep(SETTLED).await;
    trust(dir, &["next"]);
    assert!(!admits(dir, &server, "client").await && admits(dir, &server, "newcomer").await);
    server.stop().await;
}

#[tokio::test]
async fn peer_ca_is_removed_only_when_the_member_and_a_quorum_do_without_it() {
    let (tmp, old) = certs();
    let dir = tmp.path();
    let next = ca(dir, "next");
    issue(dir, &next, "newcomer", "carol", &NAMES, 1);
    trust(dir, &["ca", "next"]);
    std::fs::copy(dir.join("trusted.pem"), dir.join("both.pem")).unwrap();
    let peers = ["second", "third"].map(|name| {
        issue(dir, &old, name, name, &NAMES, 2);
        run(Some(info(dir, name, Some("both"))), false, true)
    });
    trust(dir, &["ca"]);
    let own = Arc::new(info(dir, "server", Some("trusted")));
    let connector = Connector::for_peers(own.clone());
    let listener = bind(&url("http", "127.0.0.1:0")).unwrap();
    let member = start(listener, ServeOptions { tls: Some(own), peer: true, ..Default::default() });
    let voters: Vec<_> = peers.iter().map(|peer| vec![url("https", &peer.addr)]).collect();
    let (follower, urls) = (connector.clone(), voters.clone());
    let following = tokio::spawn(async move { follower.follow_peer_cas(|| urls.clone()).await });
    let incoming = held(info(dir, "client", Some("ca")), &member).await;
    let failures = || rusd_obs::metrics::metrics().credential_failures.get();
    let before = failures();

    trust(dir, &["next"]);
    tokio::time::sleep(SETTLED).await;
    assert!(admits(dir, &member, "client").await && !admits(dir, &member, "newcomer").await);
    assert!(failures() > before);

    issue(dir, &next, "server", "first", &NAMES, 3);
    tokio::time::sleep(SETTLED).await;
    assert!(admits(dir, &member, "client").await && admits(dir, &member, "newcomer").await);
    assert!(connector.connect(&voters[1][0]).await.is_ok());

    issue(dir, &next, "second", "second", &NAMES, 4);
    ends(incoming).await;
    assert!(!admits(dir, &member, "client").await);
    assert!(connector.connect(&voters[0][0]).await.is_ok());
    assert!(connector.connect(&voters[1][0]).await.is_err());
    following.abort();
}

#[test]
fn suites_and_versions() {
    let (dir, _) = certs();
    let with = |suites: &[&str], min: Option<&str>, max: Option<&str>| TlsInfo {
        cipher_suites: suites.iter().map(|name| (*name).to_owned()).collect(),
        min_version: min.map(str::to_owned),
        max_version: max.map(str::to_owned),
        ..info(dir.path(), "server", None)
    };
    let error = with(&["TLS_NOPE"], None, None).validate().unwrap_err();
    assert_eq!(error.to_string(), "unexpected TLS cipher suite \"TLS_NOPE\"");
    assert!(with(&["TLS_RSA_WITH_AES_128_CBC_SHA"], None, None).validate().is_err());
    let mixed = ["TLS_RSA_WITH_AES_128_CBC_SHA", "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305"];
    let config = with(&mixed, None, None).server_config().unwrap();
    assert_eq!(config.crypto_provider().cipher_suites.len(), 4);
    assert!(with(&[], Some("TLS1.3"), Some("TLS1.2")).validate().is_err());
    assert!(with(&[], Some("TLS1.1"), None).validate().is_err());
    assert!(with(&[], Some("TLS1.2"), Some("TLS1.3")).validate().is_ok());
    let half = TlsInfo { key_file: None, ..info(dir.path(), "server", None) };
    assert!(half.validate().unwrap_err().to_string().contains("must both be present"));
    let missing = info(dir.path(), "absent", None).validate().unwrap_err();
    assert!(missing.to_string().contains("no such file or directory"), "{missing}");
}

#[tokio::test]
async fn versions_on_the_wire() {
    let (dir, _) = certs();
    let (log, _guard) = Log::capture();
    let new = TlsInfo { min_version: Some("TLS1.3".into()), ..info(dir.path(), "server", None) };
    let server = run(Some(new), false, false);
    let old = TlsInfo {
        max_version: Some("TLS1.2".into()),
        insecure_skip_verify: true,
        ..TlsInfo::default()
    };
    let error = ask(Some(old), "https", &server.addr).await.unwrap_err();
    assert_eq!(error, "remote error: tls: protocol version not supported");
    log.has(&["offered only unsupported versions"]).await;
    server.stop().await;
}

#[tokio::test]
async fn self_signed_pairs() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("fixtures/peer");
    let hosts = ["127.0.0.1:2380".to_owned(), "localhost:2380".to_owned()];
    assert!(self_cert(&path, &hosts, 0, true).is_err());
    let made = self_cert(&path, &hosts, 1, true).unwrap();
    let first = std::fs::read(path.join("cert.pem")).unwrap();
    assert_eq!(self_cert(&path, &hosts, 1, true).unwrap(), made);
    assert_eq!(std::fs::read(path.join("cert.pem")).unwrap(), first);
    let server = run(Some(made.clone()), false, true);
    assert_eq!(ask(Some(made.clone()), "https", &server.addr).await, Ok("- true".into()));
    server.stop().await;
    std::fs::write(path.join("key.pem"), "junk").unwrap();
    assert!(self_cert(&path, &hosts, 1, true).unwrap().validate().is_ok());
}

/// With `RUSD_ETCD_FIXTURES` set to etcd's `tests/fixtures`: every certificate there behaves.
#[tokio::test]
#[ignore = "needs etcd's certificates: make test-ignored"]
async fn etcds_own_fixtures() {
    let dir = std::env::var("RUSD_ETCD_FIXTURES").expect("RUSD_ETCD_FIXTURES is set");
    let dir = PathBuf::from(dir);
    let fixture = |name: &str, ca: &str| TlsInfo {
        cert_file: Some(dir.join(format!("{name}.crt"))),
        key_file: Some(dir.join(format!("{name}.key.insecure"))),
        trusted_ca_file: Some(dir.join(ca)),
        ..TlsInfo::default()
    };
    let crl = TlsInfo { crl_file: Some(dir.join("revoke.crl")), ..fixture("server", "ca.crt") };
    let server = run(Some(crl), false, true);
    for (name, good) in [
        ("server", true),
        ("server2", true),
        ("server3", true),
        ("server-ecdsa", true),
        ("client-nocn", true),
        ("client-clientusage", true),
        ("server-serverusage", false),
        ("server-revoked", false),
    ] {
        let result = ask(Some(fixture(name, "ca.crt")), "https", &server.addr).await;
        assert_eq!(result.as_ref().is_ok_and(|t| t.contains("true")), good, "{name} {result:?}");
    }
    server.stop().await;
    let root = TlsInfo {
        key_file: Some(dir.join("CommonName-root.key")),
        ..fixture("CommonName-root", "CommonName-root.crt")
    };
    let server = run(Some(root.clone()), false, true);
    assert_eq!(ask(Some(root), "https", &server.addr).await, Ok("root true".into()));
    server.stop().await;
}
