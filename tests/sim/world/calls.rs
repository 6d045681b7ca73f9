//! Calls of clients, from their beginning to the answer.

use super::{Event, World};
use crate::clients::{Answer, Call, Op};
use crate::invariants::Check;
use crate::users;
use prost::Message as _;
use rusd_base::ids::LeaseId;
use rusd_mvcc::Row;

/// How long a client waits for an answer, in microseconds.
const CALL_TIMEOUT: u64 = 3_000_000;

impl World {
    /// A client begins something.
    pub(super) fn client(&mut self, client: u64) -> Check {
        let up = self.free_to_serve();
        if up.is_empty() {
            self.after(50_000, Event::Client(client));
            return Ok(());
        }
        let mut id = up[self.chance.below(up.len() as u64) as usize];
        let known = self.checks.reads.known;
        let Some((op, call)) = self.clients.begin(client, id, known, self.now) else {
            return Ok(());
        };
        match call {
            Call::Log(mut request) => {
                let life = self.life(id).expect("it serves");
                if self.plan.users && life.sign(&mut request, &users::name(client)).is_err() {
                    self.finish(op, None);
                    return Ok(());
                }
                self.after(CALL_TIMEOUT, Event::Timeout(op));
                let data = request.encode_to_vec().into();
                self.with(id, |life, env| life.ask(op, data, env))
            }
            Call::Read => {
                self.after(CALL_TIMEOUT, Event::Timeout(op));
                self.with(id, |life, env| life.read_index(op, env))
            }
            Call::Renew(lease) => {
                let leads = |id: &u64| self.life(*id).is_some_and(|l| l.standing().is_leader);
                if let Some(leader) = up.iter().copied().find(leads) {
                    id = leader;
                }
                let renewed =
                    self.with_result(id, |life, env| Ok(life.renew(LeaseId(lease), env)))?;
                if !renewed {
                    self.finish(op, None);
                    return Ok(());
                }
                self.clients.renews(op, lease, self.now, id);
                self.after(CALL_TIMEOUT, Event::Timeout(op));
                self.with(id, |life, env| life.read_index(op, env))
            }
        }
    }

    /// Answers reads whose index the member has applied.
    pub(super) fn serve_reads(&mut self, id: u64) -> Check {
        let Some(life) = self.nodes.get_mut(&id).and_then(|node| node.life.as_mut()) else {
            return Ok(());
        };
        for number in life.due() {
            let Some(op) = self.clients.op(number).cloned() else { continue };
            let answer = match op.renews {
                None => self.read(id, &op)?,
                Some((lease, since, member)) => {
                    // The member that renewed it still led afterwards: the renewal counts.
                    if member == id {
                        self.say(|| format!("lease {lease} was renewed by {id} at {since}"));
                        self.checks.leases.renewed(lease, since);
                    }
                    Some(Answer::Renewed)
                }
            };
            self.finish(number, answer);
        }
        Ok(())
    }

    fn read(&mut self, id: u64, op: &Op) -> Result<Option<Answer>, String> {
        let Op { key, floor, asked, .. } = op;
        let life = self.life(id).expect("it answers");
        let response = life.range(key).map_err(|error| format!("read of {key}: {error:?}"))?;
        let name = users::name(op.client);
        if self.plan.users && life.may_read(&name, key).is_err() {
            return Ok(None);
        }
        let (leads, applied) = (life.standing().is_leader, life.applied);
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        let mut found = None;
        if let Some(kv) = response.kvs.first() {
            let row = Row::parse(kv).map_err(|_| format!("row of {key}"))?;
            found = Some((row.mod_revision, row.value.to_vec()));
        }
        if self.plan.users {
            self.checks.permissions.told(applied, &name, key)?;
        }
        self.checks.members.answers(id, *asked, leads)?;
        self.checks.reads.read(key, *floor, revision, found)?;
        Ok(Some(Answer::Read))
    }

    pub(super) fn finish(&mut self, op: u64, answer: Option<Answer>) {
        let Some(op) = self.clients.end(op, answer.is_some()) else { return };
        if let Some(Answer::Applied(Ok(reply))) = &answer
            && let Some(revision) = self.clients.learns(reply)
        {
            self.checks.reads.told(revision);
        }
        let pause = self.chance.between(500, 60_000);
        self.after(pause, Event::Client(op.client));
    }
}
