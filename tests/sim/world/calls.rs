//! Calls of clients, from their beginning to the answer.

use super::{Event, World};
use crate::bug::Bug;
use crate::clients::{Answer, Call, Op};
use crate::invariants::Check;
use crate::member::Thread;
use crate::users;
use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use prost::Message as _;
use rusd::simulation::{Lessor, RaftHandle};
use rusd_base::error::Error;
use rusd_base::ids::LeaseId;
use rusd_mvcc::Row;
use rusd_pb::etcdserverpb::{InternalRaftRequest, RangeRequest};

/// How long a client waits for an answer, in microseconds.
pub(super) const CALL_TIMEOUT: u64 = 3_000_000;

/// A call through the server's own handles. It gives `None` if its outcome is unknown.
pub(super) type Response = LocalBoxFuture<'static, Option<Answer>>;

async fn propose(raft: RaftHandle, id: u64, request: InternalRaftRequest) -> Option<Answer> {
    match raft.propose_encoded(id, request.encode_to_vec().into()).await {
        Err(Error::Timeout | Error::Unhealthy | Error::Stopped | Error::TooManyRequests) => None,
        result => Some(Answer::Applied(result)),
    }
}

async fn read(raft: RaftHandle, bug: Option<Bug>) -> Option<Answer> {
    let confirmed = match bug {
        Some(Bug::ReadNotAwaited) => raft.read_index().await.map(drop),
        _ => raft.linearizable_read().await,
    };
    confirmed.ok().map(|()| Answer::Read)
}

/// A renewal needs no quorum, so it is sure to count only if its member still led afterwards. But
/// no member may renew a lease that `has_expired` before the call.
async fn renew(lessor: Lessor, lease: i64, has_expired: bool, bug: Option<Bug>) -> Option<Answer> {
    let leadership = || lessor.raft.state().raft.status();
    let term = leadership().term;
    if bug == Some(Bug::RenewalWaitsForApply) {
        lessor.raft.state().wait_applied(leadership().committed).await.ok()?;
    }
    lessor.renew_here(LeaseId(lease)).await.ok()?;
    if has_expired {
        return Some(Answer::RenewedAfterExpiry(lease));
    }
    lessor.raft.read_index().await.ok()?;
    (leadership().is_leader && leadership().term == term).then_some(Answer::Renewed(lease))
}

impl World {
    /// A client begins something.
    pub(super) fn client(&mut self, client: u64) -> Check {
        let up = self.serving();
        let Some(mut id) = self.any_of(&up) else {
            self.after(50_000, Event::Client(client));
            return Ok(());
        };
        let Some((op, call)) = self.clients.begin(client, self.checks.reads.known, self.now) else {
            return Ok(());
        };
        if let Call::Renew(lease) = call {
            let leads = |id: &u64| self.process(*id).is_some_and(|it| it.status().is_leader);
            let leaders = Vec::from_iter(up.into_iter().filter(leads));
            id = self.any_of(&leaders).unwrap_or(id);
            // With tasks ahead of it, a pause of LeaseKeeper's thread delays the renewal's arrival.
            let is_next = self.nodes[&id].threads[Thread::LeaseKeeper as usize].0.is_empty();
            let term = self.process(id).and_then(|process| process.state().promoted_term());
            if let Some(term) = term.filter(|_| is_next) {
                self.checks.leases.renewal_arrived(lease, term, self.now);
            }
        }
        self.send_call(op, client, id, call)
    }

    /// Makes a client's call at a member that serves.
    pub(super) fn send_call(&mut self, op: u64, client: u64, id: u64, call: Call) -> Check {
        let process = self.process(id).expect("it serves");
        let raft = process.handle.clone();
        let response = match call {
            Call::Log(mut request) => {
                if self.plan.users && process.sign(&mut request, &users::name(client)).is_err() {
                    self.finish(op, None);
                    return Ok(());
                }
                propose(raft, op, request).boxed_local()
            }
            Call::Read => read(raft, self.bug).boxed_local(),
            Call::Renew(lease) => {
                let has_expired = self.checks.leases.has_expired(lease);
                renew(process.lessor.clone(), lease, has_expired, self.bug).boxed_local()
            }
        };
        self.call(op, id, response)
    }

    /// The worst moment for a leader whose machine was suspended: before its next tick, a client
    /// renews a lease that it still has.
    pub(super) fn renew_at_wake_up(&mut self, id: u64) -> Check {
        let Some(process) = self.process(id).filter(|_| self.serving().contains(&id)) else {
            return Ok(());
        };
        let Some(lease) = process.lessor.leases.granted().iter().map(|it| it.id.0).min() else {
            return Ok(());
        };
        let op = self.clients.extra_op(0, self.now);
        self.send_call(op, 0, id, Call::Renew(lease))
    }

    /// A learner serves no linearizable read, but its Raft can ask for a read index all the same.
    pub(super) fn read_index_at_learner(&mut self, id: u64) -> Check {
        let is_wanted = self.plan.splits_readers && self.has_faults();
        let Some(process) = self.process(id).filter(|it| is_wanted && it.status().is_learner)
        else {
            return Ok(());
        };
        let (raft, op) = (process.handle.clone(), self.clients.extra_op(0, self.now));
        self.call(op, id, async move { raft.read_index().await.ok().and(None) }.boxed_local())
    }

    pub(super) fn call(&mut self, op: u64, id: u64, response: Response) -> Check {
        self.calls.insert(op, (id, response));
        self.after(CALL_TIMEOUT, Event::Timeout(op));
        self.poll_calls(id)
    }

    /// Lets the calls at a member go on, and checks those that have their answer.
    pub(super) fn poll_calls(&mut self, id: u64) -> Check {
        if self.calls.values().all(|(member, _)| *member != id) {
            return Ok(());
        }
        let mut calls = std::mem::take(&mut self.calls);
        let own = calls.iter_mut().filter(|(_, (member, _))| *member == id);
        let answers = own.filter_map(|(op, (_, response))| Some((*op, response.now_or_never()?)));
        let answers: Vec<_> = self.with(id, |_| Ok(answers.collect()))?;
        self.calls = calls;
        for (number, mut answer) in answers {
            match (&answer, self.clients.op(number).cloned()) {
                (Some(Answer::Applied(_)), _) => self.checks.writes.acknowledged(number)?,
                (Some(Answer::Read), Some(op)) => answer = self.read(id, &op)?,
                (Some(Answer::Renewed(lease)), Some(op)) => {
                    self.say(|| format!("lease {lease} was renewed by {id} at {}", op.asked));
                    self.checks.leases.renewed(*lease, op.asked);
                }
                (Some(Answer::RenewedAfterExpiry(lease)), _) => {
                    return Err(format!("lease {lease} is renewed by {id} after its expiry"));
                }
                _ => {}
            }
            self.finish(number, answer);
        }
        Ok(())
    }

    fn read(&mut self, id: u64, op: &Op) -> Result<Option<Answer>, String> {
        let Op { key, floor, asked, .. } = op;
        let process = self.process(id).expect("it answers");
        let name = users::name(op.client);
        if !process.may_be_read() || self.plan.users && process.may_read(&name, key).is_err() {
            return Ok(None);
        }
        let range = RangeRequest { key: key.clone().into(), ..RangeRequest::default() };
        let response = process.machine().reader().range(&range);
        let response = response.map_err(|error| format!("read of {key}: {error:?}"))?;
        let (leads, applied) = (process.status().is_leader, process.applied());
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        let row = response.kvs.first().map(|kv| Row::parse(kv).expect("a row"));
        let found = row.map(|row| (row.mod_revision, row.value.to_vec()));
        if self.plan.users {
            self.checks.permissions.told(applied, &name, key)?;
        }
        self.checks.members.answers(id, *asked, leads)?;
        self.checks.reads.read(key, *floor, revision, found)?;
        Ok(Some(Answer::Read))
    }

    pub(super) fn finish(&mut self, op: u64, answer: Option<Answer>) {
        self.calls.remove(&op);
        self.liveness.iter_mut().for_each(|phase| phase.call_ended(op, answer.as_ref()));
        let Some(op) = self.clients.end(op, answer.is_some()) else { return };
        if let Some(Answer::Applied(Ok(reply))) = &answer
            && let Some(revision) = self.clients.learns(reply)
        {
            self.checks.reads.told(revision);
        }
        if !op.is_extra {
            let pause = self.chance.between(500, 60_000);
            self.after(pause, Event::Client(op.client));
        }
    }
}
