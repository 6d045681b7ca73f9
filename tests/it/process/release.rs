//! A member that is another release of etcd 3.5 than the usual one: what it says, and what differs.

use super::daemon::{Member, free_port, members, single_with, start};
use rusd::pb::etcdserverpb as rpc;
use rusd::pb::etcdserverpb::watch_request::RequestUnion;

#[tokio::test]
async fn the_newest_release() {
    let member = single_with(&["--etcd-version=3.5"], "").await;
    assert_eq!(member.status().await.version, "3.5.37");

    let text = member.page("GET /readyz?verbose").await.unwrap();
    assert!(text.contains("[+]non_learner ok"), "{text}");

    let create = rpc::WatchCreateRequest {
        key: "a".into(),
        start_revision: -1,
        ..rpc::WatchCreateRequest::default()
    };
    let request = rpc::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests = tokio_stream::StreamExt::chain(
        tokio_stream::once(request),
        tokio_stream::pending::<rpc::WatchRequest>(),
    );
    let mut responses = member.watch().watch(requests).await.unwrap().into_inner();
    let refused = responses.message().await.unwrap().unwrap();
    assert!(refused.created && refused.canceled && refused.watch_id == -1, "{refused:?}");
    assert!(refused.cancel_reason.contains("required revision has been compacted"));
}

/// A store that differs is found late, by a checker that is off unless it is asked for.
#[tokio::test]
async fn members_that_go_by_other_rules_are_warned_of() {
    let mut members = members(2, &[]);
    members[1].more("--etcd-version", "3.5");
    let members = start(members, "").await;
    members[0].logged("\"remote-peer-server-version\":\"3.5.37\"").await;
    members[1].logged("\"remote-peer-server-version\":\"3.5.17\"").await;
}

/// What a member of this version says of versions: its own, the cluster's, and that of what it has
/// stored, by the client port's page and by Status.
async fn versions(member: &Member) -> [String; 4] {
    let page = member.page("GET /version").await.unwrap();
    let page: serde_json::Value = serde_json::from_str(page.lines().last().unwrap()).unwrap();
    let text = |key: &str| page[key].as_str().unwrap_or_default().to_owned();
    let stored = member.status().await.storage_version;
    [text("etcdserver"), text("etcdcluster"), text("storage"), stored]
}

/// Alone, a member goes up to 3.7 and down again on its own data, with SIGKILL between all steps.
#[tokio::test]
async fn up_to_3_7_and_down_again() {
    let mut member = single_with(&["--downgrade-check-time=1s"], "").await;
    member.put("a", "1").await.unwrap();
    for (flag, told) in [
        ("3.6", ["3.6.18", "3.6.0", "3.6.0", "3.6.0"]),
        ("3.7", ["3.7.5", "3.7.0", "3.7.0", "3.7.0"]),
    ] {
        member.kill();
        member.more("--etcd-version", flag);
        member.run("").await;
        member.until(flag, async || versions(&member).await == told).await;
    }
    let over = "the cluster has been downgraded";
    for (ended, (target, own, told)) in [
        ("3.6", "3.7.5", ["3.6.18", "3.6.0", "3.6.0", "3.6.0"]),
        ("3.5", "3.6.18", ["3.5.17", "3.5.0", "", ""]),
    ]
    .into_iter()
    .enumerate()
    {
        let decided = format!("{target}.0");
        let enable = rpc::DowngradeRequest { action: 1, version: target.to_owned() };
        member.maintenance().downgrade(enable).await.unwrap();
        let info = member.status().await.downgrade_info.unwrap();
        assert_eq!((info.enabled, info.target_version), (true, decided.clone()));
        let ready = format!("\"target-version\":\"{decided}\",\"server-version\":\"{own}\"");
        member.logged(&ready).await;
        assert_eq!(versions(&member).await[1..], [&decided[..]; 3]);
        member.kill();
        member.more("--etcd-version", if target == "3.5" { "3.5.17" } else { target });
        member.run("").await;
        assert_eq!(versions(&member).await, told);
        member.until(over, async || member.log().matches(over).count() > ended).await;
        // That line precedes the entry which ends the downgrade.
        let is_over = async || member.status().await.downgrade_info.is_none_or(|d| !d.enabled);
        member.until("the end of the downgrade", is_over).await;
    }
    let read = rpc::RangeRequest { key: "a".into(), ..Default::default() };
    assert_eq!(member.kv().range(read).await.unwrap().into_inner().count, 1);
}

#[tokio::test]
async fn a_directory_of_another_version_names_it() {
    let mut member = single_with(&["--etcd-version=3.7"], "").await;
    member.until("3.7", async || versions(&member).await[1] == "3.7.0").await;
    member.kill();
    member.more("--etcd-version", "3.6");
    member.fails("--etcd-version=3.7 would fit").await;
    let mut member = single_with(&[], "").await;
    member.kill();
    member.more("--etcd-version", "3.7");
    member.fails("--etcd-version=3.6 would fit").await;
}

#[tokio::test]
async fn an_unknown_patch_release_is_reported_as_given_with_one_warning() {
    let member = single_with(&["--etcd-version=3.7.99"], "").await;
    assert_eq!(member.status().await.version, "3.7.99");
    member.logged("does not know the etcd release").await;
    assert_eq!(member.log().matches("does not know the etcd release").count(), 1);
}

#[tokio::test]
async fn without_a_version_only_a_single_member_starts_as_its_directory() {
    for minor in ["3.6", "3.7"] {
        let mut all = members(1, &[]);
        all[0].more("--etcd-version", minor);
        let member = &mut start(all, "").await[0];
        member.until(minor, async || versions(member).await[1].starts_with(minor)).await;
        member.stop().await;
        member.less("--etcd-version");
        member.run("").await;
        assert!(member.status().await.version.starts_with(minor));
        member.logged("starting as the version of the data directory").await;

        let peer_ur_ls = vec![format!("http://127.0.0.1:{}", free_port())];
        let learner = rpc::MemberAddRequest { peer_ur_ls, is_learner: true };
        member.cluster().member_add(learner).await.unwrap();
        member.kill();
        member.fails(&format!("--etcd-version={minor} would fit")).await;
    }
    let mut all = members(2, &[]);
    all.iter_mut().for_each(|member| member.more("--etcd-version", "3.6"));
    let member = &mut start(all, "").await[0];
    member.until("3.6", async || versions(member).await[1] == "3.6.0").await;
    member.stop().await;
    member.less("--etcd-version");
    member.fails("name their exact release: `etcdctl endpoint status`").await;
}

/// What members of these versions answer otherwise than those of 3.5.
#[tokio::test]
async fn answers_since_3_6_and_3_7() {
    for (version, metric) in [
        ("3.6", "etcd_server_range_duration_seconds_count"),
        ("3.7", "etcd_server_request_duration_seconds_count{success=\"true\",type=\"Put\"} 1"),
    ] {
        let member = single_with(&[&format!("--etcd-version={version}")], "").await;
        member.put("a", "1").await.unwrap();
        let page = member.page("GET /metrics").await.unwrap();
        let enabled = "etcd_server_feature_enabled{name=\"TxnModeWriteWithSharedBuffer\",\
                       stage=\"BETA\"} 1";
        for line in [metric, enabled, "etcd_network_known_peers{"] {
            assert!(page.contains(line), "{version} has no {line}");
        }
        assert!(!page.contains("etcd_debugging_mvcc_range_total"), "{version}");
        let none = member.page("POST /v3/none").await.unwrap();
        assert!(none.ends_with(r#"{"code":5,"message":"Not Found"}"#), "{none}");
        let name = "root".to_owned();
        let options = Some(rusd::pb::authpb::UserAddOptions { no_password: true });
        let user = rpc::AuthUserAddRequest { name: name.clone(), options, ..<_>::default() };
        member.auth().user_add(user).await.unwrap();
        let role = rpc::AuthRoleAddRequest { name: name.clone() };
        member.auth().role_add(role).await.unwrap();
        let grant = rpc::AuthUserGrantRoleRequest { user: name.clone(), role: name };
        member.auth().user_grant_role(grant).await.unwrap();
        member.auth().auth_enable(rpc::AuthEnableRequest {}).await.unwrap();
        let mut stream = member.maintenance().snapshot(rpc::SnapshotRequest {}).await;
        let refused = match &mut stream {
            Ok(stream) => stream.get_mut().message().await.unwrap_err(),
            Err(refused) => refused.clone(),
        };
        assert_eq!(refused.message(), "etcdserver: user name is empty");
    }
}

#[tokio::test]
async fn the_root_role_shows_all_permissions_since_3_6() {
    for (version, expected) in [("3.5", vec![]), ("3.6", vec![(2, vec![], vec![0])])] {
        let member = single_with(&["--etcd-version", version], "").await;
        member.auth().role_add(rpc::AuthRoleAddRequest { name: "root".into() }).await.unwrap();
        let role = member.auth().role_get(rpc::AuthRoleGetRequest { role: "root".into() }).await;
        let shown = role.unwrap().into_inner().perm.into_iter();
        let shown = shown.map(|it| (it.perm_type, it.key.to_vec(), it.range_end.to_vec()));
        assert_eq!(Vec::from_iter(shown), expected, "{version}");
    }
}
