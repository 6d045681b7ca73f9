//! The admission policy as a pure state machine: claims and the time go in, events come out.

use super::{AdmissionError, CHUNK_BYTES};
use Pool::{LargeRead, Proposal, SmallRead, Snapshot, Upload, Worker, Write};
pub use rusd_base::fair_queue::TicketId;
use rusd_base::fair_queue::{FairQueue, FlowKey};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Longest wait for memory: less than the 5 s that most clients wait for a response.
pub const MEMORY_WAIT_MAX: Duration = Duration::from_secs(4);
/// Longest delay of a write, after which it goes ahead anyway. A cluster without a leader thus
/// still returns etcd's usual error.
pub const WRITE_WAIT_MAX: Duration = Duration::from_secs(2);
/// How long after its deadline a response is reset. The client's own timer must come first:
/// grpc-go reports a reset within a message as `Internal`, "unexpected EOF".
const DEADLINE_GRACE: Duration = Duration::from_secs(2);
/// A response stalled for this long gives way to waiters, before their own wait is over.
const STALL_MAX: Duration = Duration::from_secs(3);
/// The same for a snapshot, which is expensive to repeat.
const SNAPSHOT_STALL_MAX: Duration = Duration::from_secs(60);
/// The same for an upload, which has had no effect yet.
const UPLOAD_STALL_MAX: Duration = Duration::from_secs(2);
/// Bytes that a flow may have in the Raft log, unapplied, while others write too. A write counts
/// as at least a 1,024th of it, and at most half, so that one can follow while another is synced.
const PROPOSAL_WINDOW_BYTES: u64 = 1024 * 1024;
/// The same for all flows of a client together.
const PROPOSAL_CLIENT_WINDOW_BYTES: u64 = 4 * PROPOSAL_WINDOW_BYTES;
/// Reads cannot be interrupted. So that a long one blocks nobody, a client may have this many
/// workers more than one of its flows, and the member this many more than one client.
const SPARE_WORKERS: u64 = 2;
/// A flow with this many reads queued is flooding.
const FLOOD_READS: usize = 16;
/// The highest cost, which bounds the rounds that the queue turns for one request.
const COST_BYTES_MAX: u64 = 8192 * CHUNK_BYTES;

/// A resource with its own queue. Memory is divided so that small reads do not wait behind large
/// ones, nor writes behind reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pool {
    /// Bytes of memory for reads up to an eighth of this pool, such as streamed lists.
    SmallRead,
    LargeRead,
    Write,
    Snapshot,
    /// Bytes of large requests, from their beginning on the wire until they are executed.
    Upload,
    /// Bytes proposed and not yet applied.
    Proposal,
    /// Threads that read.
    Worker,
}

impl Pool {
    pub const ALL: [Pool; 7] = [SmallRead, LargeRead, Write, Snapshot, Upload, Proposal, Worker];
    pub const MEMORY: [Pool; 5] = [SmallRead, LargeRead, Write, Snapshot, Upload];
}

/// A request for `size` units of a pool, which costs its flow `cost_bytes` in the fair queue.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Claim {
    pub pool: Pool,
    pub size: u64,
    pub cost_bytes: u64,
}

impl Claim {
    pub fn memory(pool: Pool, bytes: u64) -> Claim {
        Claim { pool, size: bytes, cost_bytes: bytes }
    }

    pub fn proposal(bytes: u64) -> Claim {
        let size = bytes.clamp(PROPOSAL_WINDOW_BYTES / 1024, PROPOSAL_WINDOW_BYTES / 2);
        Claim { pool: Proposal, size, cost_bytes: size }
    }

    pub fn worker(scanned_bytes: u64) -> Claim {
        Claim { pool: Worker, size: 1, cost_bytes: scanned_bytes }
    }
}

/// A decision about a ticket. Durations are the time that it was queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Granted(Pool, Duration),
    /// The ticket no longer exists.
    Rejected(Pool, Duration),
    /// The response is to be dropped. Its memory counts until the ticket is released.
    Reset(ResetReason),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResetReason {
    Deadline,
    Stalled,
    Pinned,
}

/// The state of a pool, in its units.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Usage {
    pub capacity: u64,
    pub used: u64,
    pub queued_requests: u64,
    queued_size: u64,
}

#[derive(Debug, PartialEq)]
struct PoolState {
    usage: Usage,
    /// Units from which on a client, or a flow, is granted no more.
    client_window: u64,
    flow_window: u64,
    queue: FairQueue,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Phase {
    Queued { since: Instant },
    Executing,
    Transferring { deadline: Option<Instant>, stalled_since: Option<Instant> },
    Reset,
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct TicketState {
    flow: FlowKey,
    claim: Claim,
    phase: Phase,
}

#[derive(Debug, PartialEq)]
pub struct Policy {
    /// In the order of [`Pool::ALL`].
    pools: [PoolState; 7],
    tickets: BTreeMap<TicketId, TicketState>,
    pub(super) last_id: TicketId,
    events: Vec<(TicketId, Event)>,
}

impl Policy {
    /// A policy for `memory_bytes`, in which one flow may use `workers` threads.
    pub fn new(memory_bytes: u64, workers: u64) -> Policy {
        let memory = |parts: u64| (memory_bytes / 24 * parts, u64::MAX, u64::MAX);
        let pools = Pool::ALL.map(|pool| {
            let (capacity, client_window, flow_window) = match pool {
                SmallRead => memory(3),
                LargeRead => memory(16),
                Write | Upload => memory(2),
                Snapshot => memory(1),
                Proposal => (u64::MAX, PROPOSAL_CLIENT_WINDOW_BYTES, PROPOSAL_WINDOW_BYTES),
                Worker => (workers + 2 * SPARE_WORKERS, workers + SPARE_WORKERS, workers),
            };
            let usage = Usage { capacity, ..Usage::default() };
            PoolState { usage, client_window, flow_window, queue: FairQueue::default() }
        });
        Policy { pools, tickets: BTreeMap::new(), last_id: 0, events: Vec::new() }
    }

    pub fn usage(&self, pool: Pool) -> Usage {
        self.pools[pool as usize].usage
    }

    pub fn take_events(&mut self) -> impl Iterator<Item = (TicketId, Event)> {
        self.events.drain(..)
    }

    /// The claim of a read that holds `bytes`. While its own pool is full, a small one borrows
    /// what large ones are not asking for.
    pub fn read_claim(&self, bytes: u64) -> Result<Claim, AdmissionError> {
        let (small, large) = (self.usage(SmallRead), self.usage(LargeRead));
        if bytes > large.capacity {
            return Err(AdmissionError::TooLarge { bytes, max: large.capacity });
        }
        let fits = |pool: Usage| pool.queued_requests == 0 && pool.used + bytes <= pool.capacity;
        let is_small = bytes <= small.capacity / 8 && (fits(small) || !fits(large));
        Ok(Claim::memory(if is_small { SmallRead } else { LargeRead }, bytes))
    }

    /// The claim of a write. A request that `--max-request-bytes` allows is never too large: it
    /// takes the whole pool. A response that is too large is rejected now, before the proposal.
    pub fn write_claim(&self, request: u64, response: u64) -> Result<Claim, AdmissionError> {
        self.read_claim(response)?;
        let is_mostly_read = response > self.usage(Write).capacity / 8;
        let pool = if is_mostly_read { LargeRead } else { Write };
        Ok(Claim::memory(pool, (request + response).min(self.usage(pool).capacity)))
    }

    /// Queues a claim that arrived `at` some time. It gets one `Granted` or `Rejected` event.
    pub fn request(&mut self, flow: FlowKey, claim: Claim, at: Instant, now: Instant) -> TicketId {
        let id = self.insert(TicketState { flow, claim, phase: Phase::Queued { since: at } });
        let pool = &mut self.pools[claim.pool as usize];
        pool.queue.push(flow, id, claim.cost_bytes.clamp(1, COST_BYTES_MAX));
        pool.usage.queued_requests += 1;
        pool.usage.queued_size += claim.size;
        self.dispatch(claim.pool, now);
        id
    }

    /// Charges `bytes` that are already in memory, whether the pool has them or not.
    pub fn overdraw(&mut self, flow: FlowKey, bytes: u64) -> TicketId {
        let claim = Claim::memory(self.read_claim(bytes).map_or(LargeRead, |c| c.pool), 0);
        let id = self.insert(TicketState { flow, claim, phase: Phase::Executing });
        self.grow(id, bytes);
        id
    }

    /// Raises a granted ticket to at least `bytes`, whether the pool has them or not.
    pub fn grow(&mut self, id: TicketId, bytes: u64) {
        let ticket = self.tickets.get_mut(&id).expect("a granted ticket exists until released");
        let (before, after) = (ticket.claim.size, ticket.claim.size.max(bytes));
        ticket.claim.size = after;
        self.pools[ticket.claim.pool as usize].set_held(ticket.flow, before, after);
    }

    /// Puts a granted ticket under the timer. It counts as stalled until its body is first polled.
    pub fn begin_transfer(&mut self, id: TicketId, deadline: Option<Instant>, now: Instant) {
        if let Some(ticket) = self.tickets.get_mut(&id) {
            ticket.phase = Phase::Transferring { deadline, stalled_since: Some(now) };
        }
    }

    /// Records since when a transfer has been waiting for its client; `None` if it is not.
    pub fn set_stalled_since(&mut self, id: TicketId, since: Option<Instant>) {
        if let Some(Phase::Transferring { stalled_since, .. }) = self.phase(id) {
            *stalled_since = since;
        }
    }

    /// Resets a response, once. A ticket that has no response yet is left alone.
    pub fn reset(&mut self, id: TicketId, reason: ResetReason) {
        if let Some(phase @ Phase::Transferring { .. }) = self.phase(id) {
            *phase = Phase::Reset;
            self.events.push((id, Event::Reset(reason)));
        }
    }

    /// Ends a ticket in any phase. Unknown ones are ignored.
    pub fn release(&mut self, id: TicketId, now: Instant) {
        let Some(ticket) = self.tickets.remove(&id) else { return };
        let pool = &mut self.pools[ticket.claim.pool as usize];
        match ticket.phase {
            Phase::Queued { .. } => pool.dequeue(id, &ticket, false),
            _ => pool.set_held(ticket.flow, ticket.claim.size, 0),
        }
        self.dispatch(ticket.claim.pool, now);
    }

    /// Whether the flow of this read has [`FLOOD_READS`] more queued.
    pub fn is_flooding(&self, id: TicketId) -> bool {
        let queue = &self.pools[Worker as usize].queue;
        self.tickets.get(&id).is_some_and(|ticket| queue.flow_len(ticket.flow) >= FLOOD_READS)
    }

    /// Ends the waits and the responses whose time is up.
    pub fn tick(&mut self, now: Instant) {
        for id in self.tickets.keys().copied().collect::<Vec<_>>() {
            let TicketState { claim: Claim { pool, .. }, phase, .. } = self.tickets[&id];
            match (phase, pool) {
                (Phase::Queued { .. }, Worker) => {}
                (Phase::Queued { since }, Proposal) if now >= since + WRITE_WAIT_MAX => {
                    self.grant(id, now);
                }
                (Phase::Queued { since }, _) if now >= since + MEMORY_WAIT_MAX => {
                    self.events.push((id, Event::Rejected(pool, now - since)));
                    self.release(id, now);
                }
                (Phase::Transferring { deadline: Some(deadline), .. }, _)
                    if now.saturating_duration_since(deadline) >= DEADLINE_GRACE =>
                {
                    self.reset(id, ResetReason::Deadline);
                }
                _ => {}
            }
        }
        Pool::MEMORY.into_iter().for_each(|pool| self.reset_stalled(pool, now));
    }

    /// Resets as many stalled transfers as the waiters need, the longest stalled first.
    fn reset_stalled(&mut self, pool: Pool, now: Instant) {
        let usage = self.usage(pool);
        if usage.queued_requests == 0 {
            return;
        }
        let stall_max = match pool {
            Snapshot => SNAPSHOT_STALL_MAX,
            Upload => UPLOAD_STALL_MAX,
            _ => STALL_MAX,
        };
        let mut missing = (usage.used + usage.queued_size).saturating_sub(usage.capacity);
        let mut stalled = Vec::new();
        for (id, ticket) in self.tickets.iter().filter(|(_, ticket)| ticket.claim.pool == pool) {
            match ticket.phase {
                Phase::Reset => missing = missing.saturating_sub(ticket.claim.size),
                Phase::Transferring { stalled_since: Some(at), .. } if now >= at + stall_max => {
                    stalled.push((at, *id, ticket.claim.size));
                }
                _ => {}
            }
        }
        stalled.sort_unstable();
        for (_, id, size) in stalled {
            if missing > 0 {
                self.reset(id, ResetReason::Stalled);
            }
            missing = missing.saturating_sub(size);
        }
    }

    /// Grants in fair order. A claim that does not fit blocks those after it, or it would starve.
    fn dispatch(&mut self, pool: Pool, now: Instant) {
        loop {
            let PoolState { usage, client_window, flow_window, queue } =
                &mut self.pools[pool as usize];
            let free = usage.capacity.saturating_sub(usage.used);
            let next = (free > 0).then(|| queue.next(*client_window, *flow_window)).flatten();
            let Some(id) = next.filter(|id| self.tickets[id].claim.size <= free) else { return };
            self.grant(id, now);
        }
    }

    fn grant(&mut self, id: TicketId, now: Instant) {
        let ticket = self.tickets.get_mut(&id).expect("a queued ticket exists");
        let Phase::Queued { since } = ticket.phase else { unreachable!("granted twice") };
        ticket.phase = Phase::Executing;
        let pool = &mut self.pools[ticket.claim.pool as usize];
        pool.set_held(ticket.flow, 0, ticket.claim.size);
        pool.dequeue(id, ticket, true);
        self.events.push((id, Event::Granted(ticket.claim.pool, now - since)));
    }

    fn insert(&mut self, ticket: TicketState) -> TicketId {
        self.last_id += 1;
        self.tickets.insert(self.last_id, ticket);
        self.last_id
    }

    fn phase(&mut self, id: TicketId) -> Option<&mut Phase> {
        self.tickets.get_mut(&id).map(|ticket| &mut ticket.phase)
    }
}

impl PoolState {
    fn set_held(&mut self, flow: FlowKey, before: u64, after: u64) {
        self.usage.used = self.usage.used - before + after;
        self.queue.set_held(flow, before, after);
    }

    fn dequeue(&mut self, id: TicketId, ticket: &TicketState, is_granted: bool) {
        self.queue.remove(ticket.flow, id, is_granted);
        self.usage.queued_requests -= 1;
        self.usage.queued_size -= ticket.claim.size;
    }
}
