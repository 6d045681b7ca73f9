//! `rusd cluster`.

use super::command::{Finished, rusd};
use super::daemon::{Member, cluster, free_port, members, roles, single, start};
use super::membership::{once_healthy, try_add};

/// Runs an action as a hook would: with credentials, whether or not they are needed.
fn run(all: &[Member], line: &str) -> Finished {
    let endpoints = Vec::from_iter(all.iter().map(|it| format!("127.0.0.1:{}", it.client_port)));
    let env = [("ETCDCTL_ENDPOINTS", &*endpoints.join(",")), ("ETCDCTL_USER", "root:secret")];
    rusd(["cluster"].into_iter().chain(line.split(' ')), &env)
}

#[tokio::test]
async fn ready_checks_each_voter_at_its_own_url() {
    let mut all = members(3, &[]);
    let urls = [2, 0].map(|index| format!("http://127.0.0.1:{}", all[index].client_port));
    all[2].more("--advertise-client-urls", &urls.join(","));
    let mut all = start(all, "").await;
    run(&all, "ready").expect(0, "Healthy: m0, m1, m2");
    all[2].kill();
    run(&all, "ready --members m0,m1,m7").expect(0, "Healthy: m0, m1\n");
    run(&all, "ready --timeout=1ms").expect(1, "m2 is unhealthy");
    run(&all[..1], "ready --members m7 --timeout=1ms").expect(1, "none of --members");
}

#[tokio::test]
async fn ready_waits_for_a_third_member_that_runs() {
    let all = cluster(2, "").await;
    let third = std::net::TcpListener::bind(("127.0.0.1", free_port())).unwrap();
    let line = format!(
        "ready --members m0,m1,localhost --timeout=1ms --endpoints=127.0.0.1:{},localhost:{}",
        all[0].client_port,
        third.local_addr().unwrap().port()
    );
    run(&all, &line).expect(1, "localhost runs but has not joined");
    drop(third);
    run(&all, &line).expect(0, "Healthy: m0, m1");
}

#[tokio::test]
async fn an_unstarted_learner_is_named_by_its_host() {
    let all = [single("").await];
    try_add(&all[0], &format!("http://localhost:{}", free_port()), true).await.unwrap();
    run(&all, "ready").expect(0, "Healthy: m0");
    run(&all, "ready --members m0,localhost --timeout=1ms").expect(1, "still a learner");
    run(&all, "shrink --keep localhost").expect(1, "none of --keep is a voter");
    run(&all, "shrink --keep m0,localhost,m7").expect(0, "Members: localhost, m0");
    run(&all, "shrink --keep m0").expect(0, "Removed localhost");
}

#[tokio::test]
async fn shrink_keeps_the_quorum_and_moves_the_leadership() {
    let mut all = cluster(3, "").await;
    let [leader, kept, dead] = roles(&all).await;
    all[dead].kill();
    run(&all, &format!("shrink --keep m{kept},m{dead} --timeout=1ms")).expect(1, "no quorum");
    assert_eq!(all[kept].member_list().await.len(), 3);

    let output = run(&all, &format!("shrink --keep m{kept}"));
    let steps = [
        format!("leadership to m{kept}"),
        format!("Removed m{dead}"),
        format!("Removed m{leader}"),
    ];
    assert!(steps.map(|step| output.expect(0, &step).text.rfind(&step)).is_sorted());
    all[kept].put("key", "value").await.unwrap();
}

#[tokio::test]
async fn ready_and_shrink_wait_for_a_member_that_is_joining() {
    let mut all = cluster(2, "").await;
    let mut empty = members(1, &["--self-join", "join"]).remove(0);
    empty.start("");
    empty.measures("rusd_self_join_waiting{reason=\"no-cluster\"}", "1").await;
    all.push(empty);
    run(&all, "ready --timeout=2s").expect(1, "runs but has not joined");
    run(&all, "shrink --keep m0 --timeout=2s").expect(1, "is about to join");

    all[2].kill();
    once_healthy(async || try_add(&all[0], &all[2].peer_url, true).await).await;
    run(&all[..2], "ready --timeout=1s").expect(1, "still a learner");
    run(&all[..2], "ready --members m0,m1,m2 --timeout=1s").expect(1, "still a learner");
    run(&all[..2], "shrink --keep m0,m1,m2 --timeout=1s").expect(1, "may be m2");
    assert_eq!(all[0].member_list().await.len(), 3);
}

#[tokio::test]
async fn shrink_needs_no_quorum_to_do_nothing() {
    let mut all = cluster(2, "").await;
    all[1].kill();
    let line = "shrink --timeout=1ms --command-timeout=1s --dial-timeout=1s --keep";
    run(&all[..1], &format!("{line} m0,m1")).expect(0, "Members: m0, m1");
    run(&all[..1], &format!("{line} m0")).expect(1, "timed out");
}

#[tokio::test]
async fn enable_auth_is_idempotent_and_verifies_the_password() {
    let all = [members(1, &[]).remove(0), single("").await];
    let file = tempfile::NamedTempFile::new().unwrap();
    let enable = |password: &str| {
        std::fs::write(&file, password).unwrap();
        run(&all, &format!("enable-auth --root-password-file {}", file.path().display()))
    };
    enable("\n").expect(1, "the password is empty");
    enable("secret\n").expect(0, "Created the user root");
    all[1].put("key", "value").await.unwrap_err();
    assert!(!enable("secret").expect(0, "is correct").text.contains("Created"));
    enable("other").expect(1, "root has another password");
    run(&all[1..], "ready").expect(0, "Healthy");
}

#[tokio::test]
async fn cluster_rejects_invalid_input() {
    let all = [single("").await, single("").await];
    run(&all, "shrink --keep m0 --timeout=1ms").expect(1, "different clusters");
    run(&all, "shrink --keep m0,").expect(1, "a member name is empty");
    run(&all, "ready --timeout=5").expect(1, "such as 90s");
    run(&all, "ready --cacert=missing.crt").expect(1, "missing.crt");
    run(&all, "enable-auth --root-password-file=/dev/zero").expect(1, "larger than");
}
