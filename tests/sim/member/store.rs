//! StoreActor's part: it tells the replica what raft has committed, and does what that says.

use super::start::open;
use super::watching::offer;
use super::{Deed, Env, Life};
use crate::bug::Bug;
use crate::disk::Engine;
use bytes::Bytes;
use rusd_base::error::Error;
use rusd_cluster::v2::Time;
use rusd_mvcc::watch::{Delivery, StreamId, Written};
use rusd_mvcc::{CompactProgress, Looked};
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::raftpb::Entry;
use rusd_raft::node::{Apply, StoreWork};
use rusd_state::apply::{Event, Machine, Reply};
use rusd_state::lease::Change;
use rusd_state::replica::{self, Done};
use std::sync::Arc;
use std::time::Duration;

/// Rows that one step of a compaction looks at; few, so that crashes come between.
const COMPACT_ROWS: usize = 7;
/// A member ends so long after its own removal was applied, in microseconds: others hear of the
/// removal from it.
const LEAVE_AFTER: u64 = 1_000_000;
/// What it takes at most to make a machine of a leader's snapshot, in microseconds.
const OPENING_MAX: u64 = 1_000_000;
/// The rows of members are compared after entries whose index this divides.
pub const HASHED: u64 = 32;
/// The time of day, which nothing here depends on.
pub(super) const NOON: Time = Time(0);

/// An entry that was applied.
pub struct Applied {
    pub entry: Entry,
    pub done: Done,
    /// Hash of the rows, now and then.
    pub hash: Option<u32>,
    /// The store has not taken it, or is wrong on purpose: what came of it tells nothing.
    pub is_void: bool,
}

impl Applied {
    pub(super) fn new(entry: &Entry, done: &Done) -> Applied {
        Applied {
            entry: entry.clone(),
            done: done.clone(),
            hash: None,
            is_void: done.result == Err(Error::Timeout),
        }
    }
}

/// What a member tells the world.
#[derive(Default)]
pub struct News {
    pub done: Vec<Applied>,
    /// To whom proposed here, in order.
    pub answers: Vec<(u64, Result<Reply, Error>)>,
    /// To watchers.
    pub told: Vec<(StreamId, Delivery)>,
    /// A leader's snapshot is in place: its index, and the hash of its rows.
    pub installed: Option<(u64, u32)>,
    /// Entries that another member's store has taken on its way to this one.
    pub caught_up: Vec<Applied>,
}

/// The same in batches that end where rows are compared.
fn pieces(told: StoreWork<u64>) -> Vec<StoreWork<u64>> {
    let StoreWork::Apply(Apply { mut waiters, entries, standing }) = told else {
        return vec![told];
    };
    let ends = |entry: &Entry, _: &Entry| !entry.index.is_multiple_of(HASHED);
    let batches = entries.chunk_by(ends).map(|entries| {
        let (waiters, entries) = (std::mem::take(&mut waiters), entries.to_vec());
        StoreWork::Apply(Apply { waiters, entries, standing })
    });
    batches.collect()
}

impl Life {
    /// As StoreActor's.
    pub fn take(&mut self, told: StoreWork<u64>, env: &mut Env<'_>) -> Result<News, String> {
        let mut news = News::default();
        for told in pieces(told) {
            self.take_into(told, &mut news, env)?;
        }
        self.snap_if_due(env);
        Ok(news)
    }

    pub(super) fn take_into(
        &mut self,
        mut told: StoreWork<u64>,
        news: &mut News,
        env: &mut Env<'_>,
    ) -> Result<(), String> {
        if env.bug == Some(Bug::EntriesNotHeld) && self.replica.is_installing() {
            return Ok(());
        }
        let (tampered, before) = (self.tamper(&mut told), news.done.len());
        let applied = |entry: &Entry, done: &Done| news.done.push(Applied::new(entry, done));
        let deeds = self.replica.take(told, NOON, applied)?;
        self.mark_void(tampered, &mut news.done[before..]);
        deeds.into_iter().for_each(|deed| self.follow(deed, news, env));
        self.follow_up(env);
        if let Some(last) = news.done.last_mut().filter(|last| last.entry.index % HASHED == 0) {
            last.hash = Some(self.hash_of_entry());
            let reader = self.replica.state.machine.reader();
            reader.save_index(reader.next_part(), || true).map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Only the rows that entries have left: a compaction removes others at its own pace.
    fn hash_of_entry(&mut self) -> u32 {
        let machine = &self.replica.state.machine;
        if machine.compaction_pending().is_some() { 0 } else { self.hash() }
    }

    /// The machine is there that a leader's snapshot makes.
    pub fn opened(&mut self, index: u64, env: &mut Env<'_>) -> Result<News, String> {
        let state = self.disk.database(index);
        let engine = Arc::new(state.engine.copy(None));
        self.swap(open(&engine)?, engine, env)
    }

    /// Another machine takes the place of this one.
    pub(super) fn swap(
        &mut self,
        machine: Machine,
        engine: Arc<Engine>,
        env: &mut Env<'_>,
    ) -> Result<News, String> {
        (self.engine, self.fetched, self.is_wrong) = (engine, None, false);
        let (deeds, _, held) = self.replica.installed(machine);
        let mut news = News::default();
        deeds.into_iter().for_each(|deed| self.follow(deed, &mut news, env));
        self.follow_up(env);
        news.installed = Some((self.applied, self.hash_of_entry()));
        for told in held {
            self.take_into(told, &mut news, env)?;
        }
        Ok(news)
    }

    fn follow(&mut self, deed: replica::Deed<u64>, news: &mut News, env: &mut Env<'_>) {
        use replica::Deed as Does;
        match deed {
            Does::Members(_) => self.follow_name(),
            Does::Leases(changes) => {
                for change in changes {
                    match change {
                        Change::Granted { id, ttl } => self.schedule.granted(id, ttl, env.now),
                        Change::Revoked { id } => drop(self.schedule.revoked(id)),
                        Change::Checkpointed { .. } => {}
                    }
                }
            }
            Does::Promoted(term) => {
                self.promoted = term;
                self.schedule.promote(term, env.now, Duration::from_secs(1));
            }
            Does::Events(events) => events.into_iter().for_each(|(revision, events)| {
                self.tell_watchers(revision, events, news, env);
            }),
            Does::Applied(index, _) => self.applied = index,
            Does::Answers(answers) => news.answers.extend(answers),
            Does::Removed => env.deeds.push((env.took + LEAVE_AFTER, Deed::Leave)),
            Does::Changes(changes) => env.tell(Deed::Changed(changes)),
            Does::Compact => env.tell(Deed::Compact),
            Does::Open { index, .. } => {
                let opened = env.took + env.chance.below(OPENING_MAX);
                env.deeds.push((opened, Deed::Open(index)));
            }
            Does::Restored => {
                self.schedule.restart(self.replica.state.machine.lease_reader().granted());
                self.watchers.recover();
                self.watchers.live(self.revision());
                env.tell(Deed::Compact);
            }
            Does::Installed(index) => {
                self.snapped = index;
                if env.bug != Some(Bug::PeersForgotten) {
                    self.replace_peers();
                }
            }
            Does::Send(message, tree) => self.send_state(*message, &tree, env),
            Does::Healed => {
                if self.standing().is_leader && self.standing().term == self.promoted {
                    self.schedule.promote(self.promoted, env.now, Duration::from_secs(1));
                }
            }
            // Whoever asks looks at the machine.
            Does::Changed(_)
            | Does::GaveUp(_)
            | Does::Diverged(_)
            | Does::Alarms(_)
            | Does::Downgrade(_)
            | Does::Tokens(_)
            | Does::AuthChanged
            | Does::RaiseNoSpace => {}
        }
    }

    fn tell_watchers(
        &mut self,
        revision: i64,
        events: Vec<Event>,
        news: &mut News,
        env: &mut Env<'_>,
    ) {
        let written = |event: Event| Written { key: event.key, delete: event.delete, kv: event.kv };
        let written: Vec<Written> = events.into_iter().map(written).collect();
        let offer = &mut |stream, delivery| offer(stream, delivery, &mut news.told, env);
        self.watchers.events(revision, &written, offer);
    }

    /// Looks at some rows of a compaction.
    pub fn compact(&mut self, env: &mut Env<'_>) {
        if let Some(look) = self.replica.state.machine.compaction_look(COMPACT_ROWS) {
            env.tell(Deed::Looked(look.run()));
        }
    }

    /// Does what a look has found.
    pub fn looked(&mut self, looked: Looked, env: &mut Env<'_>) -> Result<(), String> {
        let progress = self.replica.state.machine.compacted(looked);
        if progress.map_err(|error| error.to_string())? == CompactProgress::More {
            env.tell(Deed::Compact);
        }
        self.follow_up(env);
        Ok(())
    }

    /// A read waits until the store has its index; who is due now.
    pub fn wait(&mut self, op: u64, index: u64) {
        self.next_reads.push((index, op));
    }

    pub fn due(&mut self) -> Vec<u64> {
        if !self.may_be_read() {
            self.next_reads.clear();
        }
        let applied = self.applied;
        let (due, later) = self.next_reads.drain(..).partition(|(index, _)| *index <= applied);
        self.next_reads = later;
        due.into_iter().map(|(_, op)| op).collect()
    }

    pub fn range(&self, key: &str) -> Result<rpc::RangeResponse, Error> {
        let key = Bytes::copy_from_slice(key.as_bytes());
        let reader = self.replica.state.machine.reader();
        reader.range(&rpc::RangeRequest { key, ..rpc::RangeRequest::default() })
    }
}
