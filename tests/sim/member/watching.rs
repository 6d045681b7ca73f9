//! WatchHub's part.

use super::{Deed, Env, Life};
use rusd_mvcc::watch::{Delivery, Outcome, Spec, StreamId};

/// Watchers are refused events once in so many times, as if their client did not read.
const OFFERS_REFUSED: u64 = 5;

impl Life {
    /// A watcher of everything from a revision on.
    pub fn watch(&mut self, stream: StreamId, start: i64, env: &mut Env<'_>) {
        let spec = Spec::new(&[0], &[0], false, false).expect("all keys are a range");
        self.watchers.open(stream);
        self.watchers.create(stream, 0, spec, start).expect("the first of its stream");
        self.follow_up(env);
    }

    pub fn unwatch(&mut self, stream: StreamId) {
        self.watchers.close(stream);
    }

    pub fn drained(&mut self, stream: StreamId, env: &mut Env<'_>) {
        self.watchers.drained(stream);
        self.follow_up(env);
    }

    pub fn pass_read(&mut self, outcome: Outcome, env: &mut Env<'_>) -> Vec<(StreamId, Delivery)> {
        let (mut told, compacted) = (Vec::new(), outcome.compacted());
        let offer = &mut |stream, delivery| offer(stream, delivery, &mut told, env);
        for (stream, _) in self.watchers.finish_pass(outcome, offer) {
            env.tell(Deed::Ended { stream, compacted });
        }
        self.follow_up(env);
        told
    }

    pub(super) fn follow_up(&mut self, env: &mut Env<'_>) {
        let reader = self.replica.state.machine.reader();
        let compacted = reader.compact_revision();
        for (stream, _) in self.watchers.compacted(compacted) {
            env.tell(Deed::Ended { stream, compacted });
        }
        if let Some(pass) = self.watchers.start_pass(usize::MAX) {
            let outcome = pass.read(&reader).expect("rows in memory can be read");
            env.tell(Deed::PassRead(outcome));
        }
    }
}

pub(super) fn offer(
    stream: StreamId,
    delivery: Delivery,
    told: &mut Vec<(StreamId, Delivery)>,
    env: &mut Env<'_>,
) -> bool {
    if env.chance.one_in(OFFERS_REFUSED) {
        env.deeds.push((env.took + env.chance.between(1_000, 300_000), Deed::Drained(stream)));
        return false;
    }
    told.push((stream, delivery));
    true
}
