//! `rusd check` on snapshot files, with and without `--to`.

use super::command::rusd;
use super::daemon::single;
use ring::digest::{SHA256, digest};

pub(super) fn with_checksum(database: &[u8]) -> Vec<u8> {
    [database, digest(&SHA256, database).as_ref()].concat()
}

#[tokio::test]
async fn check_verifies_a_snapshots_checksum_and_pages() {
    let member = single("").await;
    member.put("key", vec![b'v'; 20_000]).await.unwrap();
    let database = super::snapshot::snapshot(&member).await;
    let intact = with_checksum(&database);
    let flipped = |at: usize| {
        let mut file = intact.clone();
        file[at] ^= 1;
        file
    };
    let in_value = intact.windows(4).position(|bytes| bytes == b"vvvv").unwrap();
    let path = member.data_dir().with_extension("db");
    for (file, code, text) in [
        (intact.clone(), 0, "verdict"),
        (flipped(intact.len() - 1), 2, "checksum is wrong"),
        (flipped(in_value), 2, "checksum is wrong"),
        (intact[..intact.len() - 7].to_vec(), 2, "truncated"),
        (intact[..3 * 4096].to_vec(), 2, "verdict: damaged"),
        (with_checksum(&database[..3 * 4096]), 2, "verdict: damaged"),
        (Vec::new(), 2, "is empty"),
        (database.to_vec(), 1, "--skip-hash-check"),
        (b"name: default\n".to_vec(), 3, "not an etcd snapshot"),
    ] {
        std::fs::write(&path, file).unwrap();
        for flag in ["--", "--to=3.6"] {
            rusd(["check", flag, path.to_str().unwrap()], &[]).expect(code, text);
        }
    }
}
