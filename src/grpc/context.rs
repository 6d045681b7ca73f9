//! What the handlers share: response headers, the checks of a caller, and the way to Raft.
//!
//! DEVIATION: with authentication enabled, leases and members need a user, and alarms, compaction
//! and moving the leader need root, in every emulated version. etcd requires that since 3.5.33.

use super::activity::pending_write::{FinishOnDrop, PendingWrite};
use super::activity::{Activity, current_call};
use super::admission::Admission;
use super::middleware::{observer::Observer, traces::Tracer};
use super::validate;
use crate::actors::handle::auth::{Credentials, Identity};
use crate::actors::handle::{AuthClient, NodeHandle, PrefixQuotas};
use futures_util::FutureExt as _;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::error::Error;
use rusd_base::limits::GRPC_OVERHEAD_BYTES;
use rusd_mvcc::Reader;
use rusd_obs::metrics::metrics;
use rusd_pb::etcdserverpb as rpc;
use rusd_state::apply::{self, QuotaReader, Reply};
use rusd_state::auth::{Access, Caller};
use rusd_storage::image::Image;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tonic::Status;

/// Attempts at a call of a certificate's user, if its deadline does not come first.
const CERTIFICATE_ATTEMPTS_MAX: usize = 1000;

/// Read access to the store.
pub struct Reads {
    pub reader: Reader,
    pub quota: QuotaReader,
    /// Begins an image of the store as etcd's database file; blocks a moment.
    pub image: Box<dyn Fn() -> Result<Box<dyn Image>, String> + Send + Sync>,
}

impl Reads {
    /// Hash of the keys up to `rev` (0: now): the hash, the current and the compacted revision.
    pub fn hash_kv(&self, rev: i64) -> Result<(u32, i64, i64), Error> {
        let begin = SystemClock.now();
        let hash = self.reader.hash_kv(rev);
        metrics().hash_rev_duration.observe(begin.elapsed().as_secs_f64());
        hash
    }

    /// Hash of the whole backend.
    pub fn hash(&self) -> Result<u32, Error> {
        let begin = SystemClock.now();
        let hash = self.reader.hash();
        metrics().hash_duration.observe(begin.elapsed().as_secs_f64());
        hash
    }
}

/// The settings of the services.
#[derive(Clone)]
pub struct GrpcOptions {
    /// Largest raft request in bytes; a received message may be `GRPC_OVERHEAD_BYTES` larger.
    pub max_request_bytes: usize,
    /// The gate for requests, shared with the v2 API.
    pub admission: Arc<Admission>,
    /// Operations one transaction may hold.
    pub max_txn_ops: usize,
    /// How long an election may take; after three of them without a leader, streams that require
    /// one end.
    pub election_timeout: Duration,
    /// A read that takes longer is worth a warning (etcd: `--experimental-warning-apply-duration`).
    pub slow_read: Duration,
    /// Draws a candidate lease id; LeaseGrant clears the sign bit and draws again on 0.
    pub lease_ids: Arc<dyn Fn() -> u64 + Send + Sync>,
    /// How often watchers that want it get a progress notification when there are no events.
    pub watch_progress_interval: Duration,
    /// Counts the calls.
    pub observer: Arc<dyn Observer>,
    /// The statistics and the audit log.
    pub activity: Arc<Activity>,
    /// Exports spans of the calls, if tracing is enabled.
    pub tracer: Option<Arc<Tracer>>,
    /// The status in `grpc.health.v1` for the whole server; a dropped sender freezes it.
    pub serving: watch::Receiver<bool>,
}

/// The node, the reader and the options, shared by the services.
pub struct GrpcContext {
    pub node: NodeHandle,
    pub reads: Arc<Reads>,
    pub options: GrpcOptions,
}

impl GrpcContext {
    pub fn new(node: NodeHandle, reads: Arc<Reads>, options: GrpcOptions) -> Self {
        Self { node, reads, options }
    }

    pub fn admission(&self) -> &Arc<Admission> {
        &self.options.admission
    }

    /// Largest message a client may send.
    pub fn message_bytes_max(&self) -> usize {
        self.options.max_request_bytes.saturating_add(GRPC_OVERHEAD_BYTES)
    }

    /// A header with this member's ids and term.
    pub(super) fn header_at(&self, revision: i64) -> rpc::ResponseHeader {
        let (cluster_id, member_id) = (self.node.cluster_id().0, self.node.member_id().0);
        let raft_term = self.node.raft_status().term;
        rpc::ResponseHeader { cluster_id, member_id, revision, raft_term }
    }

    /// A header at the current revision.
    pub fn header(&self) -> Option<rpc::ResponseHeader> {
        Some(self.header_at(self.reads.reader.revision()))
    }

    /// Fills in cluster, member and term; a revision that apply left at 0 becomes the current one.
    pub fn fill(&self, header: &mut Option<rpc::ResponseHeader>) {
        *header = match header.map_or(0, |header| header.revision) {
            0 => self.header(),
            revision => Some(self.header_at(revision)),
        };
    }

    /// Users and tokens, while authentication is enabled.
    pub(super) fn enabled_auth(&self) -> Option<Cow<'_, AuthClient>> {
        self.node.auth().filter(|auth| auth.view.is_enabled())
    }

    /// The caller's identity; `None` for an anonymous call, and while authentication is disabled.
    pub async fn identify(&self, credentials: &Credentials) -> Result<Option<Identity>, Error> {
        let Some(auth) = self.enabled_auth() else { return Ok(None) };
        current_call::identify(&auth, credentials).await
    }

    /// Like [`Self::identify`], but also rejects a caller who fails `check`.
    pub(super) async fn authorize(
        &self,
        credentials: &Credentials,
        check: impl FnOnce(&AuthClient, &Caller<'_>) -> Result<(), Error>,
    ) -> Result<Option<Identity>, Error> {
        let Some(auth) = self.enabled_auth() else { return Ok(None) };
        let identity = current_call::identify(&auth, credentials).await?;
        check(&auth, &identity.as_ref().map_or(Caller::default(), Identity::caller))?;
        Ok(identity)
    }

    /// Rejects an anonymous call.
    pub(crate) async fn permit_user(
        &self,
        credentials: &Credentials,
    ) -> Result<Option<Identity>, Error> {
        let Some(auth) = self.enabled_auth() else { return Ok(None) };
        current_call::identify(&auth, credentials).await?.ok_or(Error::UserEmpty).map(Some)
    }

    /// Rejects a caller who lacks the root role.
    pub(crate) async fn permit_admin(
        &self,
        credentials: &Credentials,
    ) -> Result<Option<Identity>, Error> {
        self.authorize(credentials, |auth, caller| auth.view.state().permit_admin(caller)).await
    }

    /// Rejects a caller who may not read this range.
    pub async fn permit_range(
        &self,
        credentials: &Credentials,
        range: &rpc::RangeRequest,
    ) -> Result<Option<Identity>, Error> {
        self.authorize(credentials, |auth, caller| {
            auth.view.state().permit(caller, Access::Read, &range.key, &range.range_end)
        })
        .await
    }

    /// Rejects a caller who lacks a permission for a compare or an operation of `txn`.
    pub(super) async fn permit_operations(
        &self,
        credentials: &Credentials,
        txn: &rpc::TxnRequest,
    ) -> Result<Option<Identity>, Error> {
        self.authorize(credentials, |auth, caller| {
            apply::permit_txn(&auth.view.state(), &auth.leases, caller, txn)
        })
        .await
    }

    /// Rejects a write transaction for its permissions or for NOSPACE where apply would not: apply
    /// must agree with members of other versions. If users or roles change before the transaction
    /// is applied, apply rejects it by the returned identity's revision.
    pub async fn permit_txn(
        &self,
        credentials: &Credentials,
        entry: &rpc::InternalRaftRequest,
    ) -> Result<Option<Identity>, Error> {
        // etcd checks the token, then the size, and the rest when it applies.
        let identity = self.identify(credentials).await?;
        let Some(txn) = &entry.txn else { return Ok(identity) };
        self.check_size(entry)?;
        if self.is_full() && apply::txn_cost(txn) > 0 {
            return Err(Error::NoSpace);
        }
        if let Ok(identity) = self.permit_operations(credentials, txn).await {
            return Ok(identity);
        }
        // This member's roles may be stale; a rejection must not be.
        self.wait_linearizable().await?;
        self.permit_operations(credentials, txn).await
    }

    /// Rejects the result of a read if users or roles have changed since its caller was permitted
    /// (etcd v3.5.17 `v3_server.go` doSerialize).
    pub fn require_unchanged_auth(&self, identity: &Option<Identity>) -> Result<(), Error> {
        let Some((identity, auth)) = identity.as_ref().zip(self.node.auth()) else { return Ok(()) };
        if identity.revision != 0 && identity.revision != auth.view.revision() {
            return Err(Error::AuthOldRevision);
        }
        Ok(())
    }

    /// Makes a call, and for a certificate's user repeats it while users or roles change under it.
    /// `call` must authenticate anew, and have had no effect if it fails for that reason.
    ///
    /// DEVIATION: etcd fails such a call, although its client has no token to renew.
    pub(super) async fn repeat_on_auth_change<
        T: Clone,
        R,
        F: Future<Output = Result<R, Status>>,
    >(
        &self,
        credentials: &Credentials,
        request: T,
        call: impl Fn(T) -> F,
    ) -> Result<R, Status> {
        let has_certificate = credentials.token.is_none() && credentials.common_name.is_some();
        if has_certificate && self.enabled_auth().is_some() {
            for _ in 1..CERTIFICATE_ATTEMPTS_MAX {
                match call(request.clone()).await {
                    Err(status) if status.message() == Error::AuthOldRevision.text() => {}
                    result => return result,
                }
            }
        }
        call(request).await
    }

    /// Rejects a request that exceeds the space quota, and raises this member's alarm. It comes
    /// before any other check (etcd v3.5.17 `api/v3rpc/quota.go`).
    pub async fn check_quota(&self, cost: u64) -> Result<(), Status> {
        if cost > 0 && !self.node.state().disk.status().needed.is_empty() {
            return Err(Error::NoSpace.into());
        }
        if cost == 0 || self.reads.quota.fits(cost) {
            return Ok(());
        }
        // The automatic mode refuses those who enlarge the file, and has it defragmented.
        let is_automatic = self.node.prefix_quotas().is_some_and(PrefixQuotas::is_automatic);
        if is_automatic && self.reads.quota.fits_estimate(cost) {
            return Ok(());
        }
        let (member_id, alarm) = (self.node.member_id().0, rpc::AlarmType::Nospace as i32);
        // Raising it again would only make the log longer.
        if !self.node.alarms().contains(&rpc::AlarmMember { member_id, alarm }) {
            let action = rpc::alarm_request::AlarmAction::Activate as i32;
            let raise = rpc::AlarmRequest { action, member_id, alarm };
            let entry = rpc::InternalRaftRequest { alarm: Some(raise), ..Default::default() };
            if let Err(status) = self.propose_by(None, entry).await {
                tracing::warn!(error = %status.message(), "failed to raise the NOSPACE alarm");
            }
        }
        Err(Error::NoSpace.into())
    }

    /// Whether some member has raised the NOSPACE alarm.
    pub fn is_full(&self) -> bool {
        self.node.alarms().iter().any(|raised| raised.alarm() == rpc::AlarmType::Nospace)
    }

    /// Rejects an entry that is too large for the Raft log.
    pub fn check_size(&self, entry: &rpc::InternalRaftRequest) -> Result<(), Error> {
        validate::raft_request_size(entry, self.node.member_id(), self.options.max_request_bytes)
    }

    /// Checks the size of `entry`, proposes it in the caller's name, and waits until it is applied.
    ///
    /// Not an `async fn`: its future, and each one around it, would hold the entry's 1.4 KB.
    pub fn propose_by(
        &self,
        identity: Option<Identity>,
        mut entry: rpc::InternalRaftRequest,
    ) -> impl Future<Output = Result<Reply, Status>> + Send {
        if let Some(identity) = identity {
            let header = entry.header.get_or_insert_default();
            header.username = identity.name.as_ref().to_owned();
            header.auth_revision = identity.revision;
        }
        let proposal = self.check_size(&entry).map(|()| {
            // After the check: it adds the length of a key, which the caller did not send.
            if let Some(txn) = &mut entry.txn {
                apply::seal_txn(txn);
            }
            let (reply, write) = match PendingWrite::begin(&self.node, &self.reads.reader, &entry) {
                // The audit log needs the result even if the client goes away.
                Some(write) if write.is_audited() => {
                    let (node, entry) = (self.node.clone(), Box::new(entry));
                    let proposal =
                        async move { write.end(&node, node.propose(*entry).await) }.boxed();
                    (FinishOnDrop(Some(proposal)).boxed(), None)
                }
                write => (self.node.propose(entry), write),
            };
            // Not an `async` block, which would hold both twice while the call waits.
            current_call::raft_wait(reply).map(move |reply| match write {
                Some(write) => write.end(&self.node, reply),
                None => reply,
            })
        });
        async { proposal?.await.map_err(Status::from) }
    }

    /// Waits until this member has applied all that was committed before the call.
    pub(super) fn wait_linearizable(&self) -> impl Future<Output = Result<(), Error>> + Send {
        current_call::raft_wait(self.node.linearizable_read_notify())
    }
}
