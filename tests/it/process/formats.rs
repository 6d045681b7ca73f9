//! Directories written by each format that there was: every later release opens them whole. They
//! are of a member that was killed after 113 revisions, with a compaction, a lease and a user.

use super::daemon::{Member, members};
use rusd::pb::etcdserverpb as rpc;
use std::path::Path;
use std::process::Command;

/// What HashKV said of the store.
const HASH: u32 = 1_681_660_829;
const REVISION: i64 = 113;
const COMPACTED: i64 = 73;

/// A member in the directory of such an archive.
fn member_of(archive: &str) -> Member {
    let member = members(1, &[]).remove(0);
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/formats").join(archive);
    let data = member.data_dir();
    let parent = data.parent().unwrap();
    let status = Command::new("tar").arg("-xzf").arg(root).current_dir(parent).status().unwrap();
    assert!(status.success());
    std::fs::rename(parent.join("d"), &data).unwrap();
    member
}

async fn assert_whole(member: &Member, what: &str) {
    let found = member.hash_kv(0).await;
    let header = found.header.as_ref().unwrap();
    let seen = (found.hash, header.revision, found.compact_revision);
    assert_eq!(seen, (HASH, REVISION, COMPACTED), "{what}: {}", member.log());
    let leases = member.lease().lease_leases(rpc::LeaseLeasesRequest {}).await.unwrap();
    assert_eq!(leases.into_inner().leases.len(), 1, "{what}");
    let users = member.auth().user_list(rpc::AuthUserListRequest {}).await.unwrap();
    assert_eq!(users.into_inner().users, ["root"], "{what}");
}

#[tokio::test]
async fn every_format_opens_whole() {
    for archive in ["format-1.tar.gz", "format-2.tar.gz"] {
        let mut member = member_of(archive);
        for start in ["first", "second"] {
            member.run("").await;
            assert_whole(&member, &format!("{archive}, {start} start")).await;
            member.kill();
        }
        // The file and the log have everything.
        let mut member = member_of(archive);
        std::fs::remove_dir_all(member.data_dir().join("member/fjall")).unwrap();
        member.run("").await;
        assert_whole(&member, archive).await;
    }
}

/// The sample is of a single member that has repaired a damaged page.
#[tokio::test]
async fn format_3_keeps_a_lost_value_from_clients() {
    let mut member = member_of("format-3.tar.gz");
    member.run("").await;
    let get = |key: &'static str| rpc::RangeRequest { key: key.into(), ..Default::default() };
    assert_eq!(member.kv().range(get("lost")).await.unwrap_err().code(), tonic::Code::DataLoss);
    let intact = member.kv().range(get("intact")).await.unwrap().into_inner();
    assert!(intact.header.unwrap().revision == 7 && intact.kvs[0].ends_with(b"newest"));
}
