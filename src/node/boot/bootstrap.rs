//! The first step of a start: a member without a WAL founds a cluster, or joins one.

use super::error::{Result, StartError};
use super::survivor;
use crate::node::join::{self, Ask};
use crate::node::{discovery, resolve, settings};
use rusd_base::ids::MemberId;
use rusd_base::pinned_path;
use rusd_cluster::identity;
use rusd_cluster::members::Member;
use rusd_config::settings::{ClusterState, Config};
use rusd_storage::datadir::{DataDir, DataDirError};
use rusd_storage::import;
use rusd_storage::recovery::Refusal;
use rusd_storage::wal::{Metadata, Wal};
use std::path::{Path, PathBuf};

/// Creates the WAL unless there is one. Returns its pinned directory, and `Booted::remotes`.
pub(super) fn found_or_join(
    config: &Config,
    dir: &mut DataDir,
    ask: &dyn Ask,
) -> Result<(PathBuf, Option<Vec<Member>>)> {
    if dir.database().is_some_and(import::is_blank) {
        dir.forget_database();
    }
    let wal_dir = config.wal_dir.clone().unwrap_or_else(|| dir.wal());
    let (has_wal, mut remotes) = (Wal::exists(&wal_dir), None);
    rusd_obs::log::write_note(&settings::line(config, has_wal), &config.log);
    if !has_wal {
        refuse_database(dir, &wal_dir)?;
        if config.force_new_cluster {
            survivor::check_empty(dir).map_err(StartError::Flags)?;
        }
        let settled = discovery::settle(config).map_err(StartError::Bootstrap)?;
        remotes = Some(create_wal(&settled, &wal_dir, ask)?);
    } else if !(config.discovery.is_empty() && config.discovery_config.endpoints.is_empty()) {
        tracing::warn!(
            "wal-dir" = %pinned_path::resolve(&wal_dir.to_string_lossy()),
            "discovery token is ignored since cluster already initialized; valid logs are found"
        );
    }
    let pinned = pinned_path::pin(&wal_dir);
    Ok((pinned.map_err(|source| DataDirError::Io { path: wal_dir, source })?, remotes))
}

fn create_wal(config: &Config, wal_dir: &Path, ask: &dyn Ask) -> Result<Vec<Member>> {
    let resolves = |a: &_, b: &_| resolve::equal(a, b, join::RESOLVE_TIMEOUT);
    config.check_bootstrap(resolves).map_err(StartError::Flags)?;
    let (own, cluster, remotes, kind) = if config.initial_cluster_state == ClusterState::Existing {
        let joined = join::existing(config, ask).map_err(StartError::Bootstrap)?;
        Wal::create(wal_dir, Metadata { node_id: joined.own.0, cluster_id: joined.cluster.0 })?;
        (joined.own, joined.cluster, joined.members, "an existing")
    } else {
        let (name, mut members) = (&config.name, Vec::new());
        for (name, urls) in &config.initial_cluster {
            let peer_urls = Vec::from_iter(urls.iter().map(ToString::to_string));
            let id = identity::member_id(&peer_urls, &config.initial_cluster_token).0;
            members.push(Member { id, peer_urls, name: name.clone(), ..Member::default() });
        }
        let ids = Vec::from_iter(members.iter().map(|member| MemberId(member.id)));
        let missing = format!("couldn't find local name {name:?} in the initial cluster");
        let own = members.iter().position(|member| member.name == *name);
        let (own, cluster) =
            (ids[own.ok_or(StartError::Flags(missing))?], identity::cluster_id(&ids));
        join::not_bootstrapped(config, own, ask).map_err(StartError::Bootstrap)?;
        let (state, entries) = rusd_raft::bootstrap::bootstrap(&members);
        Wal::found(wal_dir, Metadata { node_id: own.0, cluster_id: cluster.0 }, &state, &entries)?;
        (own, cluster, Vec::new(), "a new")
    };
    tracing::info!(
        "local-member-id" = %own,
        "cluster-id" = %cluster,
        "starting local member of {kind} cluster"
    );
    Ok(remotes)
}

/// Refuses a database file that has no WAL.
fn refuse_database(dir: &DataDir, wal_dir: &Path) -> Result<(), Refusal> {
    let (db, own) = (dir.snap_db(), dir.wal());
    let mut text = format!("{} has no log beside it in {}", db.display(), wal_dir.display());
    // As after a restore without --wal-dir.
    if Wal::exists(&own) {
        text += &format!(", but one in {}: move that there, or leave out --wal-dir", own.display());
    }
    dir.database().map_or(Ok(()), |_| Err(Refusal::Other(text)))
}

/// Who starts a v2 proxy must not get an empty store instead. As in etcd, a directory that is a
/// member's already says what the process is.
pub(crate) fn refuse_proxy(config: &Config) -> Result<(), String> {
    let dir = config.data_dir.display();
    if config.data_dir.is_file() {
        return Err(format!("readdirent {dir}: not a directory"));
    }
    let is_member = config.data_dir.join("member").exists();
    match (is_member, config.data_dir.join("proxy").exists()) {
        (true, true) => Err(format!("{dir} has the data of a member and of a v2 proxy")),
        (false, true) => Err(format!("{dir} belongs to a v2 proxy, which this server cannot be")),
        (false, false) if config.proxy != "off" => {
            Err(format!("--proxy={}: this server cannot be a v2 proxy", config.proxy))
        }
        _ => Ok(()),
    }
}
