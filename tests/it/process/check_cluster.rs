//! `rusd check --endpoints`, asked about members that run. It passes with etcd as the members, too
//! (`RUSD_IT_BINARY`).

use super::command::rusd;
use super::corruption::corrupt;
use super::daemon::{Member, joiner, members, single, start};
use super::membership::try_add;
use rusd::pb::etcdserverpb as rpc;
use rusd::pb::rusdpb::learner_client::LearnerClient;
use std::process::Command;

/// Waits until a check by way of this member says all of that; its exit code.
async fn says(member: &Member, texts: &[&str]) -> Option<i32> {
    let endpoints = format!("--endpoints=127.0.0.1:{}", member.client_port);
    let mut code = None;
    let has_said = async || {
        let output =
            Command::new(env!("CARGO_BIN_EXE_rusd")).args(["check", &endpoints]).output().unwrap();
        code = output.status.code();
        texts.iter().all(|text| String::from_utf8_lossy(&output.stdout).contains(text))
    };
    member.until(&format!("said: {texts:?}"), has_said).await;
    code
}

#[tokio::test]
async fn all_members_are_found_by_one_and_what_is_wrong_is_said() {
    let mut all = start(members(3, &["--strict-reconfig-check=false"]), "").await;
    all[0].put("key", "value").await.unwrap();
    says(&all[0], &["m1", "m2", "hold the same up to revision 2"]).await;

    corrupt(&mut all[2]).await;
    all[2].more("--quota-backend-bytes", "8192");
    all[2].run("").await;
    let peer_urls = vec![members(1, &[])[0].peer_url.clone()];
    all[0]
        .cluster()
        .member_add(rpc::MemberAddRequest { peer_ur_ls: peer_urls, is_learner: true })
        .await
        .unwrap();
    let troubles = ["the store of m2 differs", "of its quota", "it has never started"];
    assert_eq!(says(&all[0], &troubles).await, Some(2));

    all[0].kill();
    assert_eq!(says(&all[0], &["verdict: unknown"]).await, Some(3));
}

#[tokio::test]
async fn check_reports_a_missing_leader_although_it_cannot_log_in() {
    let password = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&password, "secret").unwrap();
    // The later release returns neither its status nor the members without a login.
    for release in ["3.5.17", "3.5.36"] {
        let mut all = members(2, &["--bcrypt-cost=4"]);
        all.iter_mut().for_each(|member| member.set("RUSD_ETCD_VERSION", release));
        let mut all = start(all, "").await;
        let endpoint = format!("127.0.0.1:{}", all[0].client_port);
        let env = [("ETCDCTL_ENDPOINTS", endpoint.as_str())];
        let file = password.path().to_str().unwrap();
        rusd(["cluster", "enable-auth", "--root-password-file", file], &env).expect(0, "");
        all[1].kill();
        all[0].measures("etcd_server_has_leader", "0").await;
        rusd(["check", "--user=root:secret"], &env).expect(2, "has no leader");
    }
}

#[tokio::test]
async fn a_learner_joins_with_the_advised_release_and_is_compared_with_the_voters() {
    let flags = ["--etcd-version=3.6.5", "--strict-reconfig-check=false", "--bcrypt-cost=4"];
    let voter = start(members(1, &flags), "").await.remove(0);
    voter.put("key", "value").await.unwrap();
    let mut learner = joiner("trial", &[&voter]);
    try_add(&voter, &learner.peer_url, true).await.unwrap();
    learner.fails("Set --etcd-version=3.6.5").await;
    learner.more("--etcd-version", "3.6.5");
    learner.start("");
    learner.logged("ready to serve client requests").await;
    let same = "the learner trial holds the same as m0 up to revision 2";
    assert_eq!(says(&voter, &[same, "as a learner, 0 entries behind"]).await, Some(1));
    let rejected = learner.maintenance().hash_kv(rpc::HashKvRequest::default()).await.unwrap_err();
    assert!(rejected.message().contains("not supported for learner"), "{rejected}");

    corrupt(&mut learner).await;
    learner.start("");
    let differs = "the store of the learner trial differs";
    assert_eq!(says(&voter, &[differs]).await, Some(2));

    // The learner accepts no login, and no call without one.
    let password = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&password, "secret").unwrap();
    let endpoint = format!("127.0.0.1:{}", voter.client_port);
    let env = [("ETCDCTL_ENDPOINTS", endpoint.as_str())];
    let file = password.path().to_str().unwrap();
    rusd(["cluster", "enable-auth", "--root-password-file", file], &env).expect(0, "");
    rusd(["check", "--user=root:secret"], &env).expect(2, differs);
    let anonymous =
        LearnerClient::new(learner.channel()).hash_kv(rpc::HashKvRequest::default()).await;
    assert!(anonymous.unwrap_err().message().contains("user name is empty"));
}

#[test]
fn check_without_arguments_means_a_cluster() {
    // The missing file ends the check before it connects to the default port.
    let env = [("ETCDCTL_CACERT", "missing.crt")];
    rusd(["check"], &env).expect(3, "verdict: unknown").expect(3, "missing.crt");
    rusd(["check-data"], &env).expect(3, "takes either");
}

#[tokio::test]
async fn commands_explain_a_tls_mismatch() {
    let mut secure = members(1, &["--auto-tls"]).remove(0);
    let address = format!("127.0.0.1:{}", secure.client_port);
    secure.more("--listen-client-urls", &format!("https://{address}"));
    secure.start("");
    secure.logged("ready to serve client requests").await;
    let check = |endpoint: &str| rusd(["check", "--endpoints", endpoint], &[]);
    check(&address).expect(3, "the port speaks TLS");
    check(&format!("https://{address}")).expect(3, "--cacert");
    let from = concat!("--from=", env!("CARGO_MANIFEST_DIR"), "/testdata/history-1");
    let undo = ["history", "undo", from, "--at=latest", "b", "--endpoints", &address];
    rusd(undo, &[]).expect(1, "the port speaks TLS");
    let plain = single("").await;
    check(&format!("https://127.0.0.1:{}", plain.client_port)).expect(3, "does not speak TLS");
}
