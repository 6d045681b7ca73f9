//! The looks themselves: whom to ask, what to log, when to raise the alarm. What the answers mean
//! is `mvcc::corrupt`'s to say.

use crate::actors::handle::Answer;
use crate::actors::raft::handle::RaftHandle;
use rusd_base::error::{Error, Result};
use rusd_base::ids::{ClusterId, MemberId};
use rusd_base::release;
use rusd_base::threads;
use rusd_mvcc::Reader;
use rusd_obs::log::known;
use rusd_pb::etcdserverpb as rpc;
use rusd_rafthttp::{HashError, get_hash_kv};
use rusd_state::consistency::periodic::{self as corrupt, AtStart, Finding, KvHash, PeerHash};
use rusd_transport::tls::Connector;
use std::sync::Arc;
use std::time::Duration;

/// How a peer is asked, by one of its URLs, for its hash up to a revision.
pub type AskHash = Arc<
    dyn Fn(String, i64) -> Answer<'static, std::result::Result<PeerHash, HashError>> + Send + Sync,
>;

/// Asks over the peer port, and waits so long.
pub fn over_the_peer_port(connector: Connector, cluster: ClusterId, wait: Duration) -> AskHash {
    Arc::new(move |url, revision| {
        let connector = connector.clone();
        Box::pin(async move { get_hash_kv(&connector, &url, cluster, revision, wait).await })
    })
}

/// What a look needs.
#[derive(Clone)]
pub struct HashChecker {
    pub reader: Reader,
    pub raft: RaftHandle,
    pub ask_hash: AskHash,
    pub request_timeout: Duration,
}

struct PeerAnswer {
    id: MemberId,
    urls: Vec<String>,
    told: std::result::Result<PeerHash, HashError>,
}

impl HashChecker {
    /// Compares this member's store with everyone's before it serves; a difference is an error
    /// (etcd v3.5.17 `corrupt.go` InitialCheck).
    pub async fn at_start(&self) -> std::result::Result<(), String> {
        let own_id = self.raft.state().member_id;
        tracing::info!(
            "local-member-id" = %own_id,
            timeout = ?self.request_timeout,
            "starting initial corruption check"
        );
        let own = self.own_hash().await;
        let own = own.map_err(|error| format!("{own_id} failed to fetch hash ({error:?})"))?;
        let mut differ = false;
        for peer in self.ask(own.revision).await {
            let found = peer.told.as_ref().map(|told| corrupt::at_start(own, *told));
            differ |= found == Ok(AtStart::Differs);
            let what = match (&peer.told, found) {
                (_, Ok(AtStart::Same)) => continue,
                (_, Ok(AtStart::Differs)) => "found different hash values from remote peer",
                (_, Ok(AtStart::OtherCompaction)) => {
                    "found different compact revision values from remote peer"
                }
                (Err(HashError::FutureRev), _) => "cannot fetch hash from slow remote peer",
                (Err(HashError::Compacted), _) => {
                    "cannot fetch hash from remote peer; local member is behind"
                }
                (Err(HashError::ClusterIdMismatch), _) => "cluster ID mismatch",
                (Err(HashError::Other(_)) | Ok(_), _) => continue,
            };
            let told = peer.told.as_ref().ok();
            tracing::warn!(
                "local-member-id" = %own_id,
                "local-member-revision" = own.revision,
                "local-member-compact-revision" = own.compact_revision,
                "local-member-hash" = own.hash,
                "remote-peer-id" = %peer.id,
                "remote-peer-endpoints" = ?peer.urls,
                "remote-peer-revision" = told.map(|told| told.revision),
                "remote-peer-compact-revision" = told.map(|told| told.compact_revision),
                "remote-peer-hash" = told.map(|told| told.hash),
                error = peer.told.as_ref().err().map(tracing::field::display),
                "{what}"
            );
        }
        if differ {
            return Err(format!("{own_id} {}", known::INCONSISTENT));
        }
        tracing::info!(
            "local-member-id" = %own_id,
            "initial corruption checking passed; no corruption"
        );
        Ok(())
    }

    /// Compares the whole store (etcd v3.5.17 `corrupt.go` PeriodicCheck).
    pub async fn store(&self) -> Result<()> {
        let before = self.own_hash().await?;
        let asked = self.ask(before.revision).await;
        let caught_up =
            async { self.raft.state().wait_applied(self.raft.read_index().await?).await };
        tokio::time::timeout(self.request_timeout, caught_up)
            .await
            .unwrap_or(Err(Error::DeadlineExceeded))?;
        let after = self.own_hash().await?;
        let told: Vec<_> =
            asked.iter().filter_map(|peer| Some((peer.id, *peer.told.as_ref().ok()?))).collect();
        let findings = corrupt::periodic(before, &told, after);
        for finding in &findings {
            log_finding(finding, before, after);
        }
        if let Some(finding) = findings.first() {
            self.raise(&[finding.blamed(self.raft.state().member_id)]);
        }
        tracing::info!("number-of-peers-checked" = told.len(), "finished peer corruption check");
        Ok(())
    }

    /// Compares what compactions have hashed, the newest first, until all members agree on one.
    /// Compactions up to `checked` are passed over; the new value of that comes back
    /// (etcd v3.5.17 `corrupt.go` CompactHashCheck).
    pub async fn compactions(&self, checked: i64) -> i64 {
        tracing::info!(
            "local-member-id" = %self.raft.state().member_id,
            timeout = ?self.request_timeout,
            "starting compact hash check"
        );
        let hashes = corrupt::unchecked(self.reader.hashes(), checked);
        let mut looked_at = 0;
        for own in hashes {
            looked_at += 1;
            let asked = self.ask(own.revision).await;
            if asked.is_empty() {
                continue;
            }
            let told: Vec<_> = asked.iter().map(|peer| (peer.id, peer.told.clone().ok())).collect();
            let compared = corrupt::compacted(own, &told);
            for id in &compared.same {
                tracing::info!(
                    revision = own.revision,
                    "peer-id" = %id,
                    "successfully checked hash on follower"
                );
            }
            if let Some((id, differing)) = compared.differs {
                self.raise(&corrupt::minority(self.raft.state().member_id, own, &told));
                tracing::error!(
                    revision = own.revision,
                    "leader-compact-revision" = own.compact_revision,
                    "leader-hash" = own.hash,
                    "follower-compact-revision" = differing.compact_revision,
                    "follower-hash" = differing.hash,
                    "follower-peer-id" = %id,
                    "failed compaction hash check"
                );
                return checked;
            }
            let same = compared.same.len();
            if same == asked.len() {
                tracing::info!(
                    "number-of-peers-checked" = same,
                    revision = own.revision,
                    "successfully checked hash on whole cluster"
                );
                finished_compactions(looked_at);
                return own.revision;
            }
            tracing::warn!(
                "number-of-peers-checked" = same,
                "number-of-peers" = asked.len(),
                revision = own.revision,
                "skipped revision in compaction hash check; was not able to check all peers"
            );
        }
        finished_compactions(looked_at);
        checked
    }

    /// The hash of the whole store, made on a thread that may block.
    async fn own_hash(&self) -> Result<KvHash> {
        self.raft.state().require_store()?;
        let reader = self.reader.clone();
        let hash = threads::blocking(move || reader.hash_kv(0));
        let (hash, revision, compact_revision) = hash.await.map_err(|_| Error::Stopped)??;
        Ok(KvHash { hash, revision, compact_revision })
    }

    /// Asks all other members at once, each at its URLs in turn, and waits for all of them.
    async fn ask(&self, revision: i64) -> Vec<PeerAnswer> {
        let own_id = self.raft.state().member_id;
        let members = self.raft.state().store.members();
        let others = members.iter().filter(|member| member.id != own_id.0);
        let mut asking = Vec::new();
        for member in others.filter(|member| !member.peer_urls.is_empty()) {
            let (id, urls) = (MemberId(member.id), member.peer_urls.clone());
            let ask_hash = Arc::clone(&self.ask_hash);
            let asked = urls.clone();
            let answer = tokio::spawn(async move {
                let mut last = HashError::Other("the member has no URL".to_owned());
                for url in asked {
                    match ask_hash(url.clone(), revision).await {
                        Ok(told) => return Ok(told),
                        Err(error) => last = error,
                    }
                    tracing::warn!(
                        "local-member-id" = %own_id,
                        "requested-revision" = revision,
                        "remote-peer-endpoint" = %url,
                        error = %last,
                        "failed hash kv request"
                    );
                }
                Err(last)
            });
            asking.push((id, urls, answer));
        }
        let mut asked = Vec::new();
        for (id, urls, answer) in asking {
            let told =
                answer.await.unwrap_or_else(|error| Err(HashError::Other(error.to_string())));
            asked.push(PeerAnswer { id, urls, told });
        }
        asked
    }

    /// Raises the alarm for these members. Where it is not clear who is right, or by the rule of
    /// etcd 3.5, it names nobody.
    fn raise(&self, blamed: &[MemberId]) {
        let named =
            Some(blamed).filter(|blamed| release::minor().names_the_corrupt && !blamed.is_empty());
        for member in named.unwrap_or(&[MemberId(0)]) {
            let raise = rpc::alarm_request::AlarmAction::Activate;
            self.raft.submit_alarm(raise, *member, rpc::AlarmType::Corrupt);
        }
    }
}

fn finished_compactions(looked_at: usize) {
    tracing::info!("number-of-hashes-checked" = looked_at, "{}", known::COMPACTIONS_COMPARED);
}

fn log_finding(finding: &Finding, before: KvHash, after: KvHash) {
    match finding {
        Finding::OwnChanged => tracing::warn!(
            "revision-1" = before.revision,
            "compact-revision-1" = before.compact_revision,
            "hash-1" = before.hash,
            "revision-2" = after.revision,
            "compact-revision-2" = after.compact_revision,
            "hash-2" = after.hash,
            "found hash mismatch"
        ),
        Finding::RevisionAhead(id, told) => tracing::warn!(
            "leader-revision" = after.revision,
            "follower-revision" = told.revision,
            "follower-peer-id" = %id,
            "revision from follower must be less than or equal to leader's"
        ),
        Finding::CompactedAhead(id, told) => tracing::warn!(
            "leader-compact-revision" = after.compact_revision,
            "follower-compact-revision" = told.compact_revision,
            "follower-peer-id" = %id,
            "compact revision from follower must be less than or equal to leader's"
        ),
        Finding::HashDiffers(id, told) => tracing::warn!(
            "leader-compact-revision" = after.compact_revision,
            "leader-hash" = before.hash,
            "follower-compact-revision" = told.compact_revision,
            "follower-hash" = told.hash,
            "follower-peer-id" = %id,
            "same compact revision then hashes must match"
        ),
    }
}
