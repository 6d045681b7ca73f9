//! The walk over a transaction that the log and read-only transactions share: compares choose the
//! branches of all nested transactions first, then every request on the way is checked, then they
//! run.

use rpc::request_op::Request;
use rpc::response_op::Response;
use rusd_base::release;
use rusd_mvcc as mvcc;
use rusd_pb::etcdserverpb as rpc;

/// The outcome of each transaction's compares on the way, outermost first, in order.
pub(super) struct Path(Vec<bool>);

fn branch(txn: &rpc::TxnRequest, succeeded: bool) -> &[rpc::RequestOp] {
    if succeeded { &txn.success } else { &txn.failure }
}

impl Path {
    /// Evaluates compares; in each transaction those after the first that fails are not looked at.
    pub(super) fn choose<E>(
        txn: &rpc::TxnRequest,
        holds: &impl Fn(&rpc::Compare) -> Result<bool, E>,
    ) -> Result<Path, E> {
        let mut path = Vec::new();
        choose(txn, &mut path, holds)?;
        Ok(Path(path))
    }

    /// Empties the branches that are not on the way.
    pub(super) fn drop_other_branches(&self, txn: &mut rpc::TxnRequest) {
        drop_other_branches(txn, &mut self.0.iter().copied());
    }

    /// Applies a rule to every request on the way.
    pub(super) fn check<E>(
        &self,
        txn: &rpc::TxnRequest,
        rule: &impl Fn(&Request) -> Result<(), E>,
    ) -> Result<(), E> {
        check(txn, &mut self.0.iter().copied(), rule)
    }

    /// Applies both rules in the order of this release of etcd, which decides what error is
    /// reported if there are several (v3.6 `etcdserver/txn/txn.go` checkTxn).
    pub(super) fn check_puts_and_ranges<E>(
        &self,
        txn: &rpc::TxnRequest,
        put_rule: &impl Fn(&Request) -> Result<(), E>,
        range_rule: &impl Fn(&Request) -> Result<(), E>,
    ) -> Result<(), E> {
        if release::minor().checks_txn_in_order {
            return self.check(txn, &|op| put_rule(op).and_then(|()| range_rule(op)));
        }
        self.check(txn, put_rule)?;
        self.check(txn, range_rule)
    }

    /// Runs every request on the way. As in etcd, only the outermost transaction's header gets a
    /// revision, from the caller.
    pub(super) fn run<E>(
        &self,
        txn: &rpc::TxnRequest,
        one: &mut impl FnMut(&Request) -> Result<Option<Response>, E>,
    ) -> Result<rpc::TxnResponse, E> {
        run(txn, &mut self.0.iter().copied(), one)
    }
}

/// Combines the two checks of a put in the order of this release of etcd (v3.7
/// `etcdserver/txn/put.go` checkPut).
pub(super) fn first_put_error<E>(key: Result<(), E>, lease: Result<(), E>) -> Result<(), E> {
    if release::minor().checks_lease_first { lease.and(key) } else { key.and(lease) }
}

fn choose<E>(
    txn: &rpc::TxnRequest,
    path: &mut Vec<bool>,
    holds: &impl Fn(&rpc::Compare) -> Result<bool, E>,
) -> Result<(), E> {
    let mut succeeded = true;
    for compare in &txn.compare {
        if !holds(compare)? {
            succeeded = false;
            break;
        }
    }
    path.push(succeeded);
    for op in branch(txn, succeeded) {
        if let Some(Request::RequestTxn(nested)) = &op.request {
            choose(nested, path, holds)?;
        }
    }
    Ok(())
}

fn drop_other_branches(txn: &mut rpc::TxnRequest, path: &mut impl Iterator<Item = bool>) {
    match path.next().unwrap_or_default() {
        true => txn.failure.clear(),
        false => txn.success.clear(),
    }
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        if let Some(Request::RequestTxn(nested)) = &mut op.request {
            drop_other_branches(nested, path);
        }
    }
}

fn check<E>(
    txn: &rpc::TxnRequest,
    path: &mut impl Iterator<Item = bool>,
    rule: &impl Fn(&Request) -> Result<(), E>,
) -> Result<(), E> {
    for op in branch(txn, path.next().unwrap_or_default()) {
        match &op.request {
            Some(Request::RequestTxn(nested)) => check(nested, path, rule)?,
            Some(request) => rule(request)?,
            None => {}
        }
    }
    Ok(())
}

fn run<E>(
    txn: &rpc::TxnRequest,
    path: &mut impl Iterator<Item = bool>,
    one: &mut impl FnMut(&Request) -> Result<Option<Response>, E>,
) -> Result<rpc::TxnResponse, E> {
    let succeeded = path.next().unwrap_or_default();
    let ops = branch(txn, succeeded);
    let mut responses = Vec::with_capacity(ops.len());
    for op in ops {
        let response = match &op.request {
            Some(Request::RequestTxn(nested)) => {
                Some(Response::ResponseTxn(run(nested, path, one)?))
            }
            Some(request) => one(request)?,
            None => None,
        };
        responses.push(rpc::ResponseOp { response });
    }
    Ok(rpc::TxnResponse { header: Some(mvcc::header(0)), succeeded, responses })
}
