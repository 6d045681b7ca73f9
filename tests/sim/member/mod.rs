//! One member: the parts that RaftActor, StoreActor, LeaseKeeper and WatchHub own, driven by hand.

mod access;
mod healing;
mod leases;
mod lifecycle;
mod log_writer;
mod membership;
mod snapshots;
mod start;
mod store;
mod turns;
mod watching;

use self::log_writer::LogWriter;

pub use self::start::{Facts, found};
pub use self::store::{Applied, HASHED, News};
pub use self::turns::TURN_LATE_MAX;

use crate::bug::Bug;
use crate::disk::{Disk, Engine, State};
use bytes::Bytes;
use rusd_base::ids::MemberId;
use rusd_cluster::lifecycle::Lifecycle;
use rusd_mvcc::Looked;
use rusd_mvcc::watch::{Outcome, StreamId, Watchers};
use rusd_pb::raftpb::Message;
use rusd_raft::driver::Standing;
use rusd_raft::node::{Proposal, RaftNode, StoreWork};
use rusd_state::lease::schedule::Schedule;
use rusd_state::replica::{AppliedChange, CatchUp, Replica};
use rusd_testkit::{TestRng, mix};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

/// etcd's defaults: ten ticks of 100 ms without a leader before an election.
const ELECTION_TICKS: usize = 10;
/// Bit of the ids that members draw for what they do by themselves.
const MEMBERS_OWN: u64 = 1 << 63;

/// Whether a member proposed a request by itself: the revoke of a lease whose time is over.
pub fn is_members(request: u64) -> bool {
    request & MEMBERS_OWN != 0
}

/// A number that no member has drawn before: each life counts from somewhere else.
fn draw(drawn: &mut u64) -> u64 {
    *drawn += 1;
    *drawn | MEMBERS_OWN
}

/// Changes of members that the store has applied, for raft.
type Changes = Vec<AppliedChange<u64>>;

/// What a member has its surroundings do, and after how many microseconds.
pub enum Deed {
    Send(Message),
    /// For the store, in order.
    Tell(StoreWork<u64>),
    /// A machine is to be made of the leader's snapshot at this index.
    Open(u64),
    /// The same of another member's store.
    Exchange(Box<State>, CatchUp),
    Changed(Changes),
    /// The same, once it is on disk that they are committed.
    Secured(Changes),
    /// What a turn of raft saved is on disk.
    Saved(u64),
    /// Raft is to take its next turn, with all that has come until then.
    Turn,
    /// It was removed, and ends.
    Leave,
    Read {
        op: u64,
        index: u64,
    },
    ReadFailed {
        op: u64,
    },
    Leads {
        term: u64,
        last: (u64, u64),
    },
    PassRead(Outcome),
    Drained(StreamId),
    Ended {
        stream: StreamId,
        compacted: i64,
    },
    Compact,
    Looked(Looked),
    Propose(Bytes),
    /// What only the leader of a term may propose.
    ProposeAsLeader(u64, Vec<Bytes>),
    /// A snapshot with what it holds, on its way.
    SendState(Message, Box<State>),
    /// What became of it.
    SnapStatus {
        to: u64,
        delivered: bool,
    },
    /// The next message in a mailbox is due.
    NextToStore,
    NextToRaft,
    NextFromDisk,
}

/// What a member sees of the world while it works.
pub struct Env<'a> {
    pub now: Instant,
    /// The same in microseconds.
    pub micros: u64,
    pub chance: &'a mut TestRng,
    pub bug: Option<Bug>,
    /// What a save takes, in microseconds.
    pub save_takes: u64,
    pub save_fails: bool,
    /// How long this call has taken.
    pub took: u64,
    pub deeds: Vec<(u64, Deed)>,
}

impl Env<'_> {
    fn tell(&mut self, deed: Deed) {
        self.deeds.push((self.took, deed));
    }
}

/// A running member.
pub struct Life {
    id: u64,
    /// Who waits is known by the id of the request, for a read by that of the operation.
    node: RaftNode<Disk, u64, u64>,
    replica: Replica<u64>,
    disk: Disk,
    engine: Arc<Engine>,
    /// The newest context of a read index.
    last_context: u64,
    schedule: Schedule,
    pub applied: u64,
    writer: LogWriter,
    /// Whom the transport dials.
    peers: BTreeSet<u64>,
    /// Whom it answers although the log has not told of them yet.
    remotes: BTreeSet<u64>,
    /// It has published its name, and serves clients since.
    serving: bool,
    lifecycle: Lifecycle,
    next_reads: Vec<(u64, u64)>,
    watchers: Watchers,
    /// See [`draw`].
    drawn: u64,
    ticks: u64,
    /// For the next turn.
    tick_is_due: bool,
    turn_is_due: bool,
    facts: Facts,
    /// Of the newest snapshot.
    snapped: u64,
    /// The term in which the store has seen it lead.
    promoted: u64,
    /// Another member's store, until this one's log is as far.
    fetched: Option<State>,
    /// The entry that it has applied in another way than it should, and whether it still shows.
    planted: Option<u64>,
    is_wrong: bool,
}

impl Life {
    /// Raft draws its election timeouts itself; here they follow from the seed.
    fn settle_timeout(&mut self) {
        let (term, turn) = (self.node.driver.standing().term, self.ticks / 16);
        let tie = self.facts.ties && term % 2 == 1;
        let own = if tie { 0 } else { mix(self.id) ^ turn };
        let drawn = mix(self.facts.seed ^ own ^ mix(term << 20));
        let ticks = ELECTION_TICKS + (drawn % ELECTION_TICKS as u64) as usize;
        self.node.driver.set_election_timeout(ticks);
    }

    /// Where it stands.
    pub fn standing(&self) -> Standing {
        self.node.driver.standing()
    }

    /// The newest revision.
    pub fn revision(&self) -> i64 {
        self.replica.state.machine.revision()
    }

    /// Hash of all rows.
    pub fn hash(&mut self) -> u32 {
        self.replica.state.machine.flush_position();
        self.engine.hash()
    }

    pub fn refused_by(&mut self, leader: u64) {
        self.node.driver.report_refusal(MemberId(leader));
    }

    pub fn tick(&mut self, env: &mut Env<'_>) -> Result<(), String> {
        self.tick_is_due = true;
        self.turn_comes(env)
    }

    fn draw(&mut self) -> u64 {
        draw(&mut self.drawn)
    }

    pub fn step(&mut self, message: Message, env: &mut Env<'_>) -> Result<(), String> {
        self.meet(message.from);
        // A refusal is as good as a lost message.
        let _ = self.node.step(message);
        self.turn_comes(env)
    }

    /// Proposes a request whose outcome somebody waits for.
    pub fn ask(&mut self, id: u64, data: Bytes, env: &mut Env<'_>) -> Result<(), String> {
        self.hand_in(Proposal { id, data, waiter: Some(id) })?;
        self.flush(env)
    }

    pub fn propose(&mut self, data: Bytes, env: &mut Env<'_>) -> Result<(), String> {
        self.hand_in(Proposal { id: 0, data, waiter: None })?;
        self.flush(env)
    }

    fn hand_in(&mut self, proposal: Proposal<u64>) -> Result<(), String> {
        let refused = self.node.propose(proposal, self.applied).err();
        refused.map_or(Ok(()), |_| Err(format!("member {} takes no proposal", self.id)))
    }

    pub fn propose_as_leader(
        &mut self,
        term: u64,
        payloads: Vec<Bytes>,
        env: &mut Env<'_>,
    ) -> Result<(), String> {
        self.node.propose_as_leader(term, payloads);
        self.flush(env)
    }

    pub fn read_index(&mut self, op: u64, env: &mut Env<'_>) -> Result<(), String> {
        self.node.read_index(op).map_err(|_| format!("member {} takes no read", self.id))?;
        self.flush(env)
    }

    pub fn transfer_to(&mut self, to: u64, env: &mut Env<'_>) -> Result<(), String> {
        self.node.driver.transfer_leader(MemberId(to));
        self.flush(env)
    }
}
