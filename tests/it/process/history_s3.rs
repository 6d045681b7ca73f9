//! `rusd history` with a bucket. Every endpoint is the mock, including the metadata service.

use super::command::{Finished, rusd};
use super::daemon::{Member, recorder, single};
use super::s3_mock::Mock;

const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "env"), ("AWS_SECRET_ACCESS_KEY", "s")];

fn show(mock: &Mock, env: &[(&str, &str)], flags: &[&str]) -> Finished {
    let base = [("AWS_ENDPOINT_URL", &*mock.url), ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &mock.url)];
    rusd([&["history", "show", "--from=s3://bucket/h"], flags].concat(), &[&base, env].concat())
}

fn recorder_to(mock: &Mock, member: &Member) -> Member {
    let mut recorder = recorder(member);
    recorder.more("--to", "s3://bucket/h");
    let endpoint = [("AWS_ENDPOINT_URL_S3", &*mock.url), ("AWS_EC2_METADATA_DISABLED", "true")];
    for (name, value) in KEYS.into_iter().chain(endpoint) {
        recorder.set(name, value);
    }
    recorder
}

#[tokio::test]
async fn recorder_sends_checksums_and_retries_conflicts() {
    let (mock, member) = (Mock::start(), single("").await);
    member.put("key", "value").await.unwrap();
    let mut recorder = recorder_to(&mock, &member);
    recorder.start("");
    recorder.logged("the history has a snapshot").await;
    assert!(!recorder.log().contains("failed to take"), "{}", recorder.log());
    show(&mock, &KEYS, &["--at=latest"]).expect(0, "key value");
}

#[tokio::test]
async fn recorder_asks_for_server_side_encryption_with_every_put() {
    let (mock, member) = (Mock::start(), single("").await);
    let mut recorder = recorder_to(&mock, &member);
    recorder.set("AWS_SERVER_SIDE_ENCRYPTION", "aws:kms");
    recorder.set("AWS_SSE_KMS_KEY_ID", "alias/etcd");
    recorder.set("AWS_SSE_BUCKET_KEY_ENABLED", "true");
    recorder.start("");
    recorder.logged("the history has a snapshot").await;
    let requests = mock.state.lock().requests.clone();
    let puts: Vec<_> = requests.iter().filter(|head| head.starts_with("PUT")).collect();
    for header in [": aws:kms", "-aws-kms-key-id: alias/etcd", "-bucket-key-enabled: true"] {
        let header = format!("x-amz-server-side-encryption{header}");
        assert!(puts.len() > 3 && puts.iter().all(|head| head.contains(&header)), "{puts:?}");
    }
}

#[test]
fn missing_bucket_or_directory_is_named() {
    let mock = Mock::start();
    show(&mock, &KEYS, &["--from=s3://gone/h"]).expect(1, "the bucket does not exist");
    show(&mock, &KEYS, &["--from=no/such"]).expect(1, "the directory no/such does not exist");
}

#[tokio::test]
async fn recorder_exits_if_its_first_snapshot_fails_locally() {
    let (mock, mut member) = (Mock::start(), single("").await);
    member.stop().await;
    let scratch = member.data_dir().with_extension("tmp");
    let mut recorder = recorder_to(&mock, &member);
    recorder.set("TMPDIR", scratch.to_str().unwrap());
    recorder.fails("the directory for temporary snapshots").await;
    // It waits for the cluster, and finds the directory gone only at the snapshot.
    std::fs::create_dir(&scratch).unwrap();
    recorder.start("");
    recorder.logged("not recording").await;
    std::fs::remove_dir(&scratch).unwrap();
    member.run("").await;
    assert_eq!(recorder.ended().await, Some(1), "{}", recorder.log());
}

#[test]
fn credentials_come_from_the_sources_of_the_sdks() {
    let (mock, dir) = (Mock::start(), tempfile::tempdir().unwrap());
    let file = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name).display().to_string()
    };
    let shared = file("shared", "[p]\naws_access_key_id=profile\naws_secret_access_key=s\n");
    let (token, broken) = (file("token", "sesame\n"), file("broken", "ses\name"));
    let (agent, newline) = (format!("{}/container", mock.url), format!("{}/newline", mock.url));
    const URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
    const TOKEN_FILE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
    for (id, env) in [
        ("container", [(URI, &*agent), (TOKEN_FILE, &token)]),
        ("container", [(URI, &agent), ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "sesame")]),
        ("profile", [("AWS_SHARED_CREDENTIALS_FILE", &shared), ("AWS_PROFILE", "p")]),
        ("instance", KEYS.map(|(name, _)| (name, ""))),
        ("env", KEYS),
    ] {
        show(&mock, &env, &[]).expect(1, "holds no history");
        let request = mock.state.lock().requests.pop().unwrap();
        assert!(request.contains(&format!("Credential={id}/")), "{id}: {request}");
    }
    show(&mock, &[(URI, &agent), (TOKEN_FILE, &broken)], &[]).expect(1, "invalid token");
    show(&mock, &[(URI, &newline)], &[]).expect(1, "a line's end");
    show(&mock, &[("AWS_EC2_METADATA_DISABLED", "true")], &[]).expect(1, "no credentials");
}

#[tokio::test]
async fn https_proxy_gets_the_connections_to_a_bucket() {
    let (mock, member) = (Mock::start(), single("").await);
    let mut recorder = recorder_to(&mock, &member);
    recorder.set("AWS_ENDPOINT_URL_S3", "https://127.0.0.1:1");
    recorder.set("HTTPS_PROXY", &mock.url);
    recorder.set("NO_PROXY", "example.invalid");
    recorder.start("");
    let is_connect = |head: &String| head.starts_with("CONNECT 127.0.0.1:1 ");
    recorder.until("CONNECT", async || mock.state.lock().requests.iter().any(is_connect)).await;
}
