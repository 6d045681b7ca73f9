//! Whether the caller may: what services ask before they do anything.
//!
//! DEVIATION: doors that etcd has closed since are closed here too (3.5.33): leases and members
//! need a user, alarms, compaction and moving the leader need root, once authentication is on.

use super::activity::current_call;
use super::context::GrpcContext;
use crate::actors::handle::AuthClient;
use crate::actors::handle::auth::{Credentials, Identity};
use futures_util::future::Either;
use rusd_base::error::{Error, Result as Answer};
use rusd_pb::etcdserverpb as rpc;
use rusd_state::apply::{self, Reply};
use rusd_state::auth::{Access, Caller};
use std::borrow::Cow;
use tonic::Status;

impl GrpcContext {
    /// Who decides, while authentication is on.
    pub(super) fn authority(&self) -> Option<Cow<'_, AuthClient>> {
        self.node.auth().filter(|authority| authority.view.is_enabled())
    }

    /// Who makes a call; `None` if it does not say, and while authentication is off.
    pub async fn identify(&self, credentials: &Credentials) -> Answer<Option<Identity>> {
        match self.authority() {
            None => Ok(None),
            Some(authority) => current_call::identify(&authority, credentials).await,
        }
    }

    /// Refuses a call that does not say who makes it.
    pub async fn require_user(&self, credentials: &Credentials) -> Answer<()> {
        if self.authority().is_none() || self.identify(credentials).await?.is_some() {
            return Ok(());
        }
        Err(Error::UserEmpty)
    }

    /// Refuses everyone but root and those with its role.
    pub async fn require_admin(&self, credentials: &Credentials) -> Answer<()> {
        let Some(authority) = self.authority() else { return Ok(()) };
        let identity = current_call::identify(&authority, credentials).await?;
        let caller = identity.as_ref().map_or(Caller::default(), Identity::caller);
        authority.view.state().permit_admin(&caller)
    }

    /// Rejects a caller who may not read this range, and returns who the caller is.
    pub async fn permit_range(
        &self,
        credentials: &Credentials,
        range: &rpc::RangeRequest,
    ) -> Answer<Option<Identity>> {
        let Some(authority) = self.authority() else { return Ok(None) };
        let identity = current_call::identify(&authority, credentials).await?;
        let caller = identity.as_ref().map_or(Caller::default(), Identity::caller);
        authority.view.state().permit(&caller, Access::Read, &range.key, &range.range_end)?;
        Ok(identity)
    }

    /// Rejects the result of a read if users or roles have changed since its caller was permitted
    /// (etcd v3.5.17 `v3_server.go` doSerialize).
    pub fn require_unchanged_auth(&self, identity: &Option<Identity>) -> Answer<()> {
        let Some((identity, auth)) = identity.as_ref().zip(self.node.auth()) else { return Ok(()) };
        if identity.revision != 0 && identity.revision != auth.view.revision() {
            return Err(Error::AuthOldRevision);
        }
        Ok(())
    }

    /// Refuses a transaction that its caller may not have done, or that is no longer taken, where
    /// apply would let it through: there all members, also those of another version, must agree.
    /// Who the caller is; proposed in that name, the transaction is refused by apply if users or
    /// roles have changed meanwhile.
    pub async fn permit_txn(
        &self,
        credentials: &Credentials,
        request: &rpc::InternalRaftRequest,
    ) -> Answer<Option<Identity>> {
        let Some(txn) = &request.txn else { return self.identify(credentials).await };
        // etcd looks at the token, then at the size, and at the rest when it applies.
        self.identify(credentials).await?;
        self.check_size(request)?;
        if self.is_full() && apply::txn_cost(txn) > 0 {
            return Err(Error::NoSpace);
        }
        match self.may_txn(credentials, txn).await {
            Ok(identity) => Ok(identity),
            Err(_) => {
                // What is known here may be old; a refusal must not be.
                self.read_index().await?;
                self.may_txn(credentials, txn).await
            }
        }
    }

    /// Refuses a put under the NOSPACE alarm as apply would, but before it takes room in the log of
    /// a member whose disk is full.
    pub(super) async fn refuse_if_full(&self, put: rpc::PutRequest) -> Answer<()> {
        self.check_size(&rpc::InternalRaftRequest { put: Some(put), ..Default::default() })?;
        // What is known here may be old; a refusal must not be.
        self.read_index().await?;
        let kinds = self.node.alarms().into_iter().map(|raised| raised.alarm());
        // CORRUPT comes first, and is apply's to tell.
        if kinds.max() == Some(rpc::AlarmType::Nospace) { Err(Error::NoSpace) } else { Ok(()) }
    }

    /// Rejects a caller who lacks a permission for this transaction, and returns who the caller is.
    pub(super) async fn may_txn(
        &self,
        credentials: &Credentials,
        txn: &rpc::TxnRequest,
    ) -> Answer<Option<Identity>> {
        let Some(authority) = self.authority() else { return Ok(None) };
        let identity = current_call::identify(&authority, credentials).await?;
        let caller = identity.as_ref().map_or(Caller::default(), Identity::caller);
        apply::permit_txn(&authority.view.state(), &authority.leases, &caller, txn)?;
        Ok(identity)
    }

    /// Checks the size and proposes, in the name of a caller. See [`GrpcContext::propose`] for why this is
    /// not an `async fn`.
    pub fn propose_as(
        &self,
        credentials: &Credentials,
        request: rpc::InternalRaftRequest,
    ) -> impl Future<Output = Result<Reply, Status>> + Send {
        if self.authority().is_none() {
            return Either::Left(self.propose(request));
        }
        let request = Box::new(request);
        Either::Right(async move {
            // Apart, since it is over when the proposal waits.
            let identity = Box::pin(self.identify(credentials)).await?;
            self.propose_by(identity, *request).await
        })
    }

    /// The same for a caller who is known.
    pub fn propose_by(
        &self,
        identity: Option<Identity>,
        mut request: rpc::InternalRaftRequest,
    ) -> impl Future<Output = Result<Reply, Status>> + Send {
        if let Some(identity) = identity {
            let header = request.header.get_or_insert_default();
            header.username = identity.name.as_ref().to_owned();
            header.auth_revision = identity.revision;
        }
        self.propose(request)
    }
}
