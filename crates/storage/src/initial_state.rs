//! Where members and v2 tree begin before the log goes on: the newest `.snap` file, or etcd's
//! database file. etcd 3.7 starts without the first, and 3.8 is to write none.

use crate::{import, snap};
use rusd_base::ids::MemberId;
use rusd_cluster::members::{Member, add_change, remove_change};
use rusd_cluster::state::Cluster;
use rusd_cluster::version::CLUSTER_VERSION;
use rusd_pb::etcdserverpb::InternalRaftRequest;
use rusd_pb::membershippb::{Attributes, ClusterMemberAttrSetRequest, ClusterVersionSetRequest};
use rusd_raft::log::LogSummary;
use std::fs::File;
use std::path::Path;

/// Members and tree before the first entry that is fed; index and term of the entry before that, 0
/// for the beginning of the log.
#[derive(Default)]
pub struct Beginning {
    pub index: u64,
    pub term: u64,
    pub cluster: Cluster,
}

impl Beginning {
    /// That of the directory `snap_dir` with this log. `database` is given if it may stand in for a
    /// missing `.snap` file, which alone has keys of the v2 API.
    pub(super) fn find(
        snap_dir: &Path,
        database: Option<&File>,
        log: &LogSummary,
    ) -> Result<Beginning, String> {
        let recorded: Vec<(u64, u64)> = log.committed_snapshots().collect();
        let snap = snap::newest(snap_dir, &recorded).map_err(|error| error.to_string())?;
        if let Some(snap) = snap {
            let (index, term) = (snap.index, snap.term);
            let cluster = Cluster::from_snapshot(&snap.tree, &snap.conf_state)
                .map_err(|error| format!("the snapshot at index {index}: {error}"))?;
            tracing::info!(index, term, "the log follows a snapshot");
            return Ok(Beginning { index, term, cluster });
        }
        database.filter(|_| log.first_index > 1).map_or_else(
            || Ok(Beginning::default()),
            |database| {
                Beginning::of_database(database)
                    .map_err(|error| format!("{}: {error}", snap_dir.join("db").display()))
            },
        )
    }

    /// That of a directory without `.snap` file.
    pub fn of_database(database: &File) -> Result<Beginning, String> {
        let text = |error: import::ImportError| error.to_string();
        let mut cluster = Cluster::default();
        let mut change = |change| {
            let changed = cluster.change_within(&change, usize::MAX);
            changed.map(drop).map_err(|error| error.to_string())
        };
        let members = import::members(database).map_err(text)?;
        for member in members.values() {
            change(add_change(member))?;
        }
        for (id, _) in import::rows(database, b"members_removed").map_err(text)? {
            let id = std::str::from_utf8(&id).ok().and_then(|id| u64::from_str_radix(id, 16).ok());
            let id = id.ok_or("a removed member has no id")?;
            // Who was never there cannot be removed, nor the last one.
            change(add_change(&Member { id, ..Member::default() }))?;
            change(remove_change(MemberId(id)))?;
        }
        for Member { id: member_id, name, client_urls, .. } in members.into_values() {
            let attributes = Some(Attributes { name, client_urls });
            let set = ClusterMemberAttrSetRequest { member_id, member_attributes: attributes };
            cluster.apply_v3(&InternalRaftRequest {
                cluster_member_attr_set: Some(set),
                ..InternalRaftRequest::default()
            });
        }
        let rows = import::rows(database, b"cluster").map_err(text)?;
        if let Some((_, version)) = rows.into_iter().find(|(key, _)| key == CLUSTER_VERSION) {
            let set = ClusterVersionSetRequest { ver: String::from_utf8_lossy(&version).into() };
            cluster.apply_v3(&InternalRaftRequest {
                cluster_version_set: Some(set),
                ..InternalRaftRequest::default()
            });
        }
        let (index, term) = import::position(database).map_err(text)?;
        tracing::info!(index, term, "the log follows etcd's database file: there is no .snap file");
        Ok(Beginning { index, term, cluster })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_bbolt::testing;

    #[test]
    fn a_downgrade_that_ended_is_no_version() {
        let row = |key: &str, value: &str| (key.as_bytes().to_vec(), value.as_bytes().to_vec());
        let member =
            r#"{"id":10,"peerURLs":["http://a:1"],"name":"m","clientURLs":["http://a:2"]}"#;
        let ended = r#"{"target-version":"","enabled":false}"#;
        let buckets = [
            ("cluster", vec![row("clusterVersion", "3.6.0"), row("downgrade", ended)]),
            ("members", vec![row("a", member)]),
            ("members_removed", vec![row("b", "removed")]),
            ("meta", vec![]),
        ];
        let mut file = tempfile::tempfile().unwrap();
        std::io::Write::write_all(&mut file, &testing::file(1, &buckets)).unwrap();
        let members = Beginning::of_database(&file).unwrap().cluster.members().clone();
        assert_eq!(members.version(), Some("3.6.0"));
        assert_eq!(members.iter().map(|member| member.name.as_str()).collect::<Vec<_>>(), ["m"]);
        assert!(members.is_removed(MemberId(11)));
    }
}
