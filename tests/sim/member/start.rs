//! What a start makes of a disk.

use super::log_writer::LogWriter;
use super::snapshots::CATCHUP_ENTRIES;
use super::store::{Applied, NOON};
use super::{ELECTION_TICKS, Life};
use crate::bug::Bug;
use crate::disk::{Disk, Engine};
use rusd_base::ids::MemberId;
use rusd_cluster::lifecycle::Lifecycle;
use rusd_cluster::members::{Member as Listed, Members};
use rusd_cluster::state::Cluster;
use rusd_cluster::v2::Time;
use rusd_mvcc::watch::Watchers;
use rusd_pb::raftpb::Entry;
use rusd_raft::bootstrap::bootstrap;
use rusd_raft::driver::{Change, Driver, Settings};
use rusd_raft::node::{Gone, RaftNode};
use rusd_state::apply::{Machine, Options};
use rusd_state::lease::schedule::Schedule;
use rusd_state::replica::{Agreed, EntryContent, Recovery, Replica};
use rusd_testkit::{TestRng, mix};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

fn settings(id: u64, applied: u64) -> Settings {
    Settings { member: MemberId(id), election_ticks: ELECTION_TICKS, pre_vote: true, applied }
}

/// What a member is told of its world at a start.
#[derive(Clone, Copy)]
pub struct Facts {
    pub seed: u64,
    /// Counts its starts: what it draws is never the same twice.
    pub life: u64,
    /// It takes snapshots and releases its log.
    pub snapshots: bool,
    /// It campaigns when others do.
    pub ties: bool,
    /// Messages gather before raft's next turn.
    pub gathers: bool,
    /// Its store cannot be read.
    pub damaged: bool,
    /// What its store had applied before it stopped.
    pub applied_before: u64,
    pub bug: Option<Bug>,
}

/// The members that a cluster begins with; each tells its name once it runs.
fn founders(count: u64) -> Vec<Listed> {
    let listed =
        |id| Listed { id, peer_urls: vec![format!("http://host-{id}:2380")], ..Listed::default() };
    (1..=count).map(listed).collect()
}

/// Writes what a new member's disk begins with.
pub fn found(disk: &Disk, count: u64) {
    let (hard_state, entries) = bootstrap(&founders(count));
    disk.save(Some(&hard_state), &entries, Some(0));
}

impl Life {
    /// Recovers from what a crash has left, as a start does. What it applies anew comes too.
    pub fn start(
        id: u64,
        disk: &Disk,
        engine: &Arc<Engine>,
        facts: Facts,
        remotes: BTreeSet<u64>,
        now: Instant,
    ) -> Result<(Life, Vec<Applied>), String> {
        let snapshot = disk.snapshot();
        let mut engine = Arc::clone(engine);
        let mut machine = open(&engine)?;
        if facts.damaged {
            engine = Arc::default();
            machine = open(&engine)?;
            let state = disk.read().hard_state;
            machine.skip(
                state.commit.max(snapshot.as_ref().map_or(0, |state| state.index)),
                state.term,
            );
        } else if let Some(state) =
            snapshot.as_ref().filter(|state| state.index > machine.position().0)
        {
            engine = Arc::new(state.engine.copy(None));
            machine = open(&engine)?;
        }
        let at = match &snapshot {
            _ if facts.bug == Some(Bug::OnePosition) => machine.position(),
            Some(state) => (state.index, state.term),
            None => (0, 0),
        };
        let log = disk.read();
        let entries = log.tail.clone();
        let of_member = |gap| format!("member {id}: {gap}");
        let mut recovery = Recovery::new(log, at).map_err(of_member)?;
        recovery.reach(machine.position().0.max(at.0)).map_err(of_member)?;
        let cluster = snapshot.map_or_else(Cluster::default, |state| state.cluster);
        let mut state = Agreed { machine, cluster };
        let ahead = recovery.ahead();
        let replayed = entries.iter().filter(|entry| ahead.contains(&entry.index));
        let with_other_flags = match facts.damaged {
            true => None,
            false => replay_with_other_flags(&engine, &state.cluster, replayed, facts)?,
        };
        let mut done = Vec::new();
        for entry in entries.iter().filter(|entry| ahead.contains(&entry.index)) {
            let anew = entry.index > state.machine.position().0;
            let one = recovery.feed(&mut state, entry, NOON)?;
            if anew {
                done.push(Applied::new(entry, &one));
            } else if facts.damaged {
                done.push(Applied { is_void: true, ..Applied::new(entry, &one) });
            } else if let (Some(Bug::AppliedTwice), EntryContent::V3(request)) =
                (facts.bug, &one.asked)
            {
                // As if the store had not said how far it is.
                let next = state.machine.position().0 + 1;
                state.machine.apply(next, entry.term, request);
            }
        }
        let members = state.cluster.members();
        if let Some(other) = with_other_flags.filter(|other| other != members) {
            return Err(format!("other flags: {id} restarts with {other:?}, and not {members:?}"));
        }
        recovery.mend(&mut state).map_err(|error| error.to_string())?;
        let commit = recovery.hard_state().commit;
        let start = recovery.finish(&state, CATCHUP_ENTRIES);
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let mut driver = Driver::new(settings(id, commit), start, disk.clone(), &logger)
            .map_err(|error| error.to_string())?;
        // A third of all starts respond as etcd does. So do all with a planted bug: some of those
        // show in one seed of 10,000, and the seeds that `main.rs` names assume these messages.
        if facts.bug.is_some() || (facts.seed + facts.life + id).is_multiple_of(3) {
            driver.ack_commits();
        }
        let leases = state.machine.lease_reader().granted();
        let schedule = Schedule::new(leases, None, Arc::default());
        let mut watchers = Watchers::default();
        watchers.live(state.machine.revision());
        let gone = Gone { proposer: |_| false, reader: |_| false };
        let mut life = Life {
            id,
            node: RaftNode::new(driver, gone, now),
            replica: Replica::new(MemberId(id), state),
            disk: disk.clone(),
            engine,
            last_context: 0,
            schedule,
            applied: commit,
            writer: LogWriter::default(),
            peers: BTreeSet::new(),
            remotes,
            serving: false,
            lifecycle: Lifecycle::default(),
            next_reads: Vec::new(),
            watchers,
            drawn: mix(facts.seed ^ mix(id ^ facts.life << 32)),
            ticks: 0,
            tick_is_due: false,
            turn_is_due: false,
            facts,
            snapped: at.0,
            promoted: 0,
            fetched: None,
            planted: None,
            is_wrong: false,
        };
        if facts.damaged {
            life.give_up();
        }
        life.replace_peers();
        life.settle_timeout();
        Ok((life, done))
    }
}

/// The members after a start on a copy of the store, with other values for every flag that apply
/// reads, and another time of day. `None` if a membership change is among the entries that the
/// member never applied: that one may depend on the flags.
fn replay_with_other_flags<'a>(
    engine: &Engine,
    cluster: &Cluster,
    entries: impl Iterator<Item = &'a Entry> + Clone,
    facts: Facts,
) -> Result<Option<Members>, String> {
    let mut changes = entries.clone().filter(|entry| Change::of(entry).is_some());
    if changes
        .next()
        .is_none_or(|first| changes.last().unwrap_or(first).index > facts.applied_before)
    {
        return Ok(None);
    }
    let mut chance = TestRng::new(mix(facts.seed ^ facts.life));
    let options = Options {
        learners_max: [0, 2, 9][chance.below(3) as usize],
        patch: chance.below(37) as u32,
        min_ttl: chance.between(1, 9) as i64,
        quota_bytes: chance.below(100_000) as i64,
        persist_checkpoints: chance.one_in(2),
        ..Options::default()
    };
    let machine = Machine::open(Arc::new(engine.copy(None)), options).map_err(|e| e.to_string())?;
    let mut state = Agreed { machine, cluster: cluster.clone() };
    for entry in entries {
        state.apply(entry, Time(chance.below(1 << 60) as i64))?;
    }
    Ok(Some(state.cluster.members().clone()))
}

pub(super) fn open(engine: &Arc<Engine>) -> Result<Machine, String> {
    let backend = Arc::<Engine>::clone(engine);
    Machine::open(backend, Options::default()).map_err(|error| error.to_string())
}
