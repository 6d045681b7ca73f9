//! StoreActor's part of comparing stores: it has tasks ask the other members, answers theirs, and
//! acts on what `replica::consistency_check` finds.

use super::StoreActor;
use crate::actors::rt;
use actix::{AsyncContext, Context, Handler, Message};
use rusd_base::ids::MemberId;
use rusd_mvcc::backend::BackendError;
use rusd_obs::metrics::metrics;
use rusd_pb::etcdserverpb::{AlarmType, alarm_request::AlarmAction};
use rusd_rafthttp::stores::Asked;
use rusd_state::replica::consistency_check::{Finding, Heard};
use rusd_storage::image::StoreImage;

/// A member has answered, or will not.
#[derive(Message)]
#[rtype(result = "()")]
struct Answered(MemberId, Option<Heard>);

impl StoreActor {
    /// One round of questions.
    pub(super) fn compare(&mut self, ctx: &mut Context<Self>) {
        if self.verification.is_some() {
            return;
        }
        for (id, wanted) in self.store.replica.questions() {
            let Some(member) = self.store.replica.state.cluster.members().get(id).cloned() else {
                continue;
            };
            let (stores, to) = (self.snapshots.stores.clone(), ctx.address());
            if stores.reaches(id) && self.asking.insert(id) {
                self.snapshots.stores.runtime().spawn(async move {
                    to.do_send(Answered(id, stores.marks(&member, wanted).await));
                });
            }
        }
        let agreement = self.store.replica.agreement();
        metrics().store_agreed_index.set(agreement.agreed() as i64);
        metrics().store_disputed_index.set(agreement.disputed().unwrap_or(0) as i64);
    }

    /// Who has asked may have gone.
    pub(super) fn answer(&mut self, asked: Asked) {
        match asked {
            Asked::Marks(wanted, reply) => match &self.verification {
                None => drop(reply.send(self.store.replica.answer(wanted))),
                // It only repeats its donor, so it does not count as a voter.
                Some(verification) if verification.differs => drop(reply.send(Heard::Foreign)),
                // Without a reply a dispute waits, as for a voter that is down.
                Some(_) => {}
            },
            Asked::Store(index_min, reply) => {
                let replica = &mut self.store.replica;
                let is_sound = replica.has_store()
                    && !replica.is_installing()
                    && replica.state.machine.flaw().is_none()
                    && replica.agreement().disputed().is_none();
                if is_sound
                    && replica.point().index >= index_min
                    && let Ok(view) = (self.snapshots.view)()
                {
                    drop(reply.send(Box::new(StoreImage::new(view))));
                }
            }
        }
    }

    /// Notes on the disk that the store is wrong, so that a restart does not serve it.
    pub(super) fn mark_store_wrong(&self, reason: &str) {
        if let Err(error) = self.snapshots.outvoted.write(reason) {
            tracing::error!(%error, "cannot note on the disk that the store is wrong");
        }
    }

    fn found(&mut self, finding: Finding, ctx: &mut Context<Self>) {
        match finding {
            Finding::Differs(index, id) => {
                metrics().store_differences.inc();
                tracing::error!(
                    index,
                    "remote-peer-id" = %id,
                    "stores differ: an entry has done something else on another member"
                );
            }
            _ if self.snapshots.has_periodic_checks => {
                tracing::warn!("the difference is left to etcd's periodic checks, which are on");
            }
            // A leader's snapshot is about to take its place.
            Finding::Outvoted(..) if self.store.replica.is_installing() => {}
            Finding::Outvoted(index, right) => {
                let names: Vec<String> = right.iter().map(ToString::to_string).collect();
                let names = names.join(", ");
                let reason = format!("entry {index} has done something else on members {names}");
                self.healing.take_only_from(right);
                self.store.links.state.publish_divergence();
                self.give_up(BackendError(reason.clone()), ctx);
                self.mark_store_wrong(&reason);
            }
            // A learner's store serves no quorum, and must not stop the cluster's writes.
            Finding::NobodyRight(index) if self.shared.raft.standing().is_learner => {
                tracing::error!(index, "no majority of stores agrees; a learner raises no alarm");
            }
            Finding::NobodyRight(index) => {
                if self
                    .shared
                    .store
                    .alarms()
                    .iter()
                    .all(|raised| raised.alarm() != AlarmType::Corrupt)
                {
                    tracing::error!(
                        index,
                        "no majority of stores agrees: raising the CORRUPT alarm"
                    );
                    let raft = &self.store.links.raft;
                    raft.submit_alarm(AlarmAction::Activate, MemberId(0), AlarmType::Corrupt);
                }
            }
        }
    }
}

impl Handler<Answered> for StoreActor {
    type Result = ();

    fn handle(&mut self, Answered(id, heard): Answered, ctx: &mut Self::Context) {
        rt::or_abort("StoreActor", || {
            self.asking.remove(&id);
            let findings =
                heard.map(|heard| self.store.replica.hear(id, &heard)).unwrap_or_default();
            findings.into_iter().for_each(|finding| self.found(finding, ctx));
        });
    }
}
