//! Who may do what, checked as `src/grpc/context.rs` does.

use super::Process;
use crate::bug::Bug;
use rusd_base::error::Error;
use rusd_pb::etcdserverpb as rpc;
use rusd_state::apply;
use rusd_state::auth::{Access, Caller};

impl Process {
    /// Before a request is proposed: the name of who makes it goes along, with the revision of
    /// users and roles at which a transaction was looked through.
    pub fn sign(&self, request: &mut rpc::InternalRaftRequest, name: &str) -> Result<(), Error> {
        if let Some(txn) = &mut request.txn {
            apply::seal_txn(txn);
        }
        let reader = self.machine().auth_reader();
        if !reader.is_enabled() {
            return Ok(());
        }
        let state = reader.state();
        let caller = Caller { name, revision: state.revision() };
        if let Some(txn) = &request.txn {
            apply::permit_txn(&state, &self.machine().lease_reader(), &caller, txn)?;
        }
        let header = request.header.get_or_insert_default();
        name.clone_into(&mut header.username);
        header.auth_revision = match self.facts.bug {
            Some(Bug::PermissionsKept) => u64::MAX,
            _ => caller.revision,
        };
        Ok(())
    }

    /// Whether a caller may be told of a key.
    pub fn may_read(&self, name: &str, key: &str) -> Result<(), Error> {
        let reader = self.machine().auth_reader();
        let state = reader.state();
        let caller = Caller { name, revision: state.revision() };
        state.permit(&caller, Access::Read, key.as_bytes(), &[])
    }
}
