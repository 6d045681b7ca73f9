//! A downgrade of the cluster: what is refused, and who may start while it is under way.

use super::daemon::{Member, members, roles, single, single_with, start};
use rusd::pb::etcdserverpb as rpc;
use rusd::pb::etcdserverpb::downgrade_request::DowngradeAction;
use tonic::{Code, Status};

async fn ask(at: &Member, action: DowngradeAction, version: &str) -> Result<String, Status> {
    let request = rpc::DowngradeRequest { action: action as i32, version: version.to_owned() };
    let answer = at.maintenance().downgrade(request).await?.into_inner();
    assert_ne!(answer.header.unwrap().member_id, 0);
    Ok(answer.version)
}

async fn refused(at: &Member, action: DowngradeAction, version: &str) -> (Code, String) {
    let status = ask(at, action, version).await.unwrap_err();
    (status.code(), status.message().to_owned())
}

#[tokio::test]
async fn a_downgrade_is_the_clusters_and_outlives_a_stop() {
    use DowngradeAction::{Cancel, Enable, Validate};
    let mut members = start(members(3, &[]), "").await;
    let [at, gone, other] = roles(&members).await;
    members[at].logged("set the cluster version").await;
    let format = "etcdserver: wrong downgrade target version format".to_owned();
    assert_eq!(refused(&members[0], Validate, "x").await, (Code::InvalidArgument, format));
    let target = "etcdserver: invalid downgrade target version".to_owned();
    assert_eq!(refused(&members[0], Enable, "3.3").await, (Code::InvalidArgument, target));
    let none = (Code::FailedPrecondition, "etcdserver: no inflight downgrade job".to_owned());
    assert_eq!(refused(&members[0], Cancel, "").await, none);
    assert_eq!(ask(&members[1], Validate, "3.4").await.unwrap(), "3.5.0");
    assert_eq!(ask(&members[1], Enable, "3.4.0").await.unwrap(), "3.5.0");
    // Another member knows at once.
    let under_way = "etcdserver: cluster has a downgrade job in progress".to_owned();
    let under_way = (Code::FailedPrecondition, under_way);
    assert_eq!(refused(&members[2], Validate, "3.4").await, under_way);
    // Only a member of the target's version may start. A stop writes down what is committed.
    members[gone].stop().await;
    let refusal = "server version is not allowed to join when downgrade is enabled";
    members[gone].fails(refusal).await;
    assert_eq!(ask(&members[other], Cancel, "").await.unwrap(), "3.5.0");
    assert_eq!(refused(&members[at], Cancel, "").await, none);
}

#[tokio::test]
async fn downgrade_responses_have_no_patch_number_since_3_6() {
    use DowngradeAction::{Cancel, Enable, Validate};
    for (version, target) in [("3.6", "3.5.0"), ("3.7", "3.6.0")] {
        let member = single_with(&["--etcd-version", version], "").await;
        assert_eq!(ask(&member, Validate, target).await.unwrap(), version);
        assert_eq!(ask(&member, Cancel, "").await.unwrap(), version);
        // The cluster version may have fallen by the time of the response.
        let enabled = ask(&member, Enable, target).await.unwrap();
        assert!([version, &target[..3]].contains(&enabled.as_str()), "{enabled}");
    }
}

#[tokio::test]
async fn a_member_alone_that_was_downgraded_waits_for_the_older_server() {
    let mut members = start(members(1, &[]), "").await;
    ask(&members[0], DowngradeAction::Enable, "3.4").await.unwrap();
    // A stop writes down that it is committed.
    members[0].stop().await;
    for store_is_there in [true, false] {
        if !store_is_there {
            std::fs::remove_dir_all(members[0].data_dir().join("member/fjall")).unwrap();
        }
        members[0].fails("invalid downgrade").await;
    }
}

#[tokio::test]
async fn a_member_alone_has_a_version_before_it_has_clients() {
    let member = single("").await;
    member.logged("ready to serve client requests").await;
    let log = member.log();
    let at = |line| log.find(line).unwrap_or_else(|| panic!("{line} is not in\n{log}"));
    assert!(at("set the cluster version") < at("ready to serve client requests"), "{log}");
}
