//! `rusd top --once`. The live view is tested in a terminal, by `make e2e-run NAME=top`.

use super::auth::{QUICK, enable, log_in, with_token};
use super::command::{Finished, rusd};
use super::daemon::{Member, grpc_proxy, members, roles, single, single_with, start};
use rpc::alarm_request::AlarmAction;
use rusd::pb::etcdserverpb as rpc;
use serde_json::{Value, json};

fn top(member: &Member, flags: &[&str]) -> Finished {
    let endpoint = format!("--endpoints=127.0.0.1:{}", member.client_port);
    rusd([&["top", "--once", "--interval=100ms", &endpoint], flags].concat(), &[])
}

fn report(member: &Member, flags: &[&str]) -> Value {
    let output = top(member, &[flags, &["-w=json"]].concat());
    serde_json::from_str(output.expect(0, "").text.lines().last().unwrap()).unwrap()
}

#[tokio::test]
async fn top_shows_the_leader_alarms_and_a_lost_leader() {
    let mut all = start(members(3, &["--quota-backend-bytes=9000000"]), "").await;
    let [leader, survivor, other] = roles(&all).await;
    let row = |member: &Member, index: usize| report(member, &[])["members"][index].clone();
    let healthy = row(&all[leader], leader);
    let fields = json!([healthy["state"], healthy["role"], healthy["quota_bytes"]]);
    assert_eq!(fields, json!(["ok", "leader", 9e6]));
    assert!(healthy["db_bytes"].as_f64() > Some(0.0) && healthy["fsync_seconds"].is_number());

    // One member's alarm stops the writes of all.
    let (id, alarm) = (all[other].id().await, rpc::AlarmType::Nospace as i32);
    all[survivor].alarm(AlarmAction::Activate, id, alarm).await;
    assert_eq!(row(&all[survivor], survivor)["state"], "NOSPACE");

    all[leader].kill();
    all[other].kill();
    all[survivor].measures("etcd_server_has_leader", "0").await;
    assert_eq!(row(&all[survivor], survivor)["state"], "no leader,NOSPACE");
    let login = ["--user=a:b", "--dial-timeout=500ms", "--command-timeout=500ms"];
    top(&all[survivor], &login).expect(1, "needs a leader");
}

#[tokio::test]
async fn top_has_totals_a_filter_and_the_clients_of_a_prefix() {
    let member = single_with(QUICK, "").await;
    enable(&member).await;
    for (user, key) in [("u", "a/1"), ("u", "a/2"), ("root", "a/3"), ("root", "b/1")] {
        let put = rpc::PutRequest { key: key.into(), ..Default::default() };
        member.kv().put(with_token(&log_in(&member, user).await.unwrap(), put)).await.unwrap();
    }
    let rows = |flag: &str, view: &str, name: &str| -> Value {
        let flags = ["--user=root:root's password", "--totals", "--sort=calls", flag];
        let report = report(&member, &flags);
        let rows = report[view].as_array().unwrap().iter();
        rows.map(|row| json!([row.pointer(name), row["calls"]])).collect()
    };
    assert_eq!(rows("--filter=a/", "prefixes", "/prefix"), json!([["a/", 3.0]]));
    assert_eq!(rows("--prefix=a/", "clients", "/client/user"), json!([["u", 2.0], ["root", 1.0]]));
    assert_eq!(rows("--client=u@127.0.0.1", "prefixes", "/prefix"), json!([["a/", 2.0]]));
}

#[tokio::test]
async fn top_through_a_grpc_proxy_needs_a_member() {
    let all = [single("").await];
    let mut proxy = grpc_proxy(&all, &[]);
    proxy.more("--advertise-client-url", &format!("127.0.0.1:{}", proxy.client_port));
    proxy.run("").await;
    top(&proxy, &[]).expect(1, "gRPC proxy; top needs the address of a member");
    top(&proxy, &[&format!("--endpoints=127.0.0.1:{}", all[0].client_port)]).expect(0, "leader");
}
