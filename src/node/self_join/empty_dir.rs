//! Gives an empty data directory its first log. Everything here blocks.

use super::data_paths::DataPaths;
use super::membership_client::ROOT;
use super::random;
use crate::node::boot;
use bytes::Bytes;
use prost::Message as _;
use rusd_base::ids::{ClusterId, MemberId};
use rusd_cluster::identity;
use rusd_cluster::members::Member;
use rusd_config::Config;
use rusd_pb::etcdserverpb as rpc;
use rusd_state::auth::password;
use rusd_storage::datadir::DataDir;
use rusd_storage::founding::Founding;
use rusd_storage::import;
use rusd_storage::markers::{JoiningMarker, WaitingMarker};
use rusd_storage::wal::{Metadata, SEGMENT_BYTES, Wal};
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Free space without which a new member could not run: its WAL's first segment and the next.
const FREE_BYTES_MIN: u64 = 2 * SEGMENT_BYTES;

/// A locked data directory with neither a WAL nor a database.
#[derive(Clone)]
pub struct EmptyDir {
    dir: Arc<DataDir>,
    wal_dir: PathBuf,
    paths: DataPaths,
}

impl EmptyDir {
    /// `None` if the directory has data, even data from which no member can start.
    pub fn open(config: &Config) -> Result<Option<EmptyDir>, String> {
        boot::refuse_proxy(config)?;
        let dir = DataDir::open(&config.data_dir).map_err(|error| error.to_string())?;
        let wal_dir = config.wal_dir.clone().unwrap_or_else(|| dir.wal());
        if Wal::exists(&wal_dir) || !dir.database().is_none_or(import::is_blank) {
            return Ok(None);
        }
        // Such files may be all that is left of acknowledged writes.
        let leftovers =
            [(Wal::exists(&dir.wal()), dir.wal()), (dir.engine().exists(), dir.engine())];
        if let Some((_, path)) = leftovers.iter().find(|(exists, _)| *exists) {
            return Err(format!(
                "{} has no log, but {} has data: put the missing files back, or empty the data \
                 directory to join as a new member",
                wal_dir.display(),
                path.display()
            ));
        }
        // `Wal::exists` takes a directory that it cannot read for an empty one.
        let readable = DirBuilder::new().mode(0o700).recursive(true).create(&wal_dir);
        let readable = readable.and_then(|()| std::fs::read_dir(&wal_dir));
        readable.map_err(|error| format!("{}: {error}", wal_dir.display()))?;
        if let Err(error) = WaitingMarker::of(&dir.member()).write() {
            tracing::warn!(%error, "failed to write rusd.waiting");
        }
        Ok(Some(EmptyDir { dir: Arc::new(dir), wal_dir, paths: DataPaths::of(config) }))
    }

    /// Fails unless the configured paths still lead to this directory, and it is still empty.
    pub fn check_unchanged(&self) -> Result<(), String> {
        if self.paths.has_data() || !self.paths.lead_to(&self.dir.snap()) {
            return Err("the data directory has changed".to_owned());
        }
        Ok(())
    }

    /// Fails if a WAL cannot be created.
    pub fn check_writable(&self) -> Result<(), String> {
        self.check_unchanged()?;
        let dir = self.wal_dir.display();
        let space = tempfile::tempfile_in(&self.wal_dir)
            .and_then(|file| Ok(rustix::fs::fstatvfs(file)?))
            .map_err(|error| format!("{dir}: {error}"))?;
        let free = space.f_bavail.saturating_mul(space.f_frsize);
        // Some file systems report no size.
        if space.f_blocks > 0 && free < FREE_BYTES_MIN {
            return Err(format!("{dir} has {free} bytes free, and needs {FREE_BYTES_MIN}"));
        }
        Ok(())
    }

    /// IMPORTANT: before the WAL, or a crash would leave a learner that nobody promotes.
    fn mark_joining(&self) -> Result<(), String> {
        self.check_unchanged()?;
        let member = self.dir.member();
        JoiningMarker::of(&member).write().map_err(|error| format!("{}: {error}", member.display()))
    }

    /// Begins the log of a learner that the cluster has just added.
    pub fn join(&self, cluster: ClusterId, id: MemberId) -> Result<(), String> {
        self.mark_joining()?;
        let metadata = Metadata { node_id: id.0, cluster_id: cluster.0 };
        Wal::create(&self.wal_dir, metadata).map_err(|error| error.to_string())?;
        tracing::info!(
            "local-member-id" = %id,
            "cluster-id" = %cluster,
            "self-join: joining the cluster as a learner"
        );
        Ok(())
    }

    /// Begins the log of a cluster of one. `requests` are its first entries.
    pub fn found(
        &self,
        peer_urls: Vec<String>,
        snapshot: Option<&Path>,
        requests: Vec<Bytes>,
    ) -> Result<(), String> {
        self.check_writable()?;
        // New IDs, so that a volume of an earlier cluster with the same flags is rejected.
        let salt = u128::from_ne_bytes(random()?);
        let id = identity::member_id(&peer_urls, &salt.to_string());
        // Without a name: it counts as started only once it has published its client URLs.
        let founder = &Member { id: id.0, peer_urls, ..Member::default() };
        self.mark_joining()?;
        let metadata = Founding { founder, snapshot, requests }
            .write(&self.dir.snap(), &self.wal_dir)
            .map_err(|error| error.to_string())?;
        tracing::info!(
            "local-member-id" = %id,
            "cluster-id" = %ClusterId(metadata.cluster_id),
            snapshot = snapshot.map(|path| path.display().to_string()),
            "self-join: all members are empty; founded a new cluster"
        );
        Ok(())
    }
}

/// The requests that give root this password and enable authentication. On a snapshot that has it
/// enabled already they are denied, and change nothing.
pub fn enable_auth(root_password: &str, bcrypt_cost: u32) -> Result<Vec<Bytes>, String> {
    let hash = password::hash(root_password.as_bytes(), bcrypt_cost, random()?)
        .map_err(|error| format!("--self-join-password-file: {}", error.text()))?;
    let hashed_password = password::to_request(&hash);
    let mut requests: [rpc::InternalRaftRequest; 5] = Default::default();
    let [delete_user, add_user, add_role, grant, enable] = &mut requests;
    // A snapshot's root is replaced: one that was created without a password cannot be given one.
    delete_user.auth_user_delete = Some(rpc::AuthUserDeleteRequest { name: ROOT.into() });
    add_user.auth_user_add =
        Some(rpc::AuthUserAddRequest { name: ROOT.into(), hashed_password, ..Default::default() });
    add_role.auth_role_add = Some(rpc::AuthRoleAddRequest { name: ROOT.into() });
    grant.auth_user_grant_role =
        Some(rpc::AuthUserGrantRoleRequest { user: ROOT.into(), role: ROOT.into() });
    enable.auth_enable = Some(rpc::AuthEnableRequest {});
    let encode = |(request, id)| {
        let header = Some(rpc::RequestHeader { id, ..Default::default() });
        rpc::InternalRaftRequest { header, ..request }.encode_to_vec().into()
    };
    Ok(requests.into_iter().zip(1..).map(encode).collect())
}
