//! Three members, each with a real store and a real ledger, around a log that stands for Raft.

use rusd_mvcc::backend::MemBackend;
use rusd_mvcc::usage::{Usage, UsageObserver};
use rusd_mvcc::{Store, size};
use rusd_quota::{Barrier, Decision, Ledger, Put, Refusal, Reservation, Rules, StoreSize, Write};
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};

pub const MEMBERS: usize = 3;
/// What etcd's quota adds to the key and value of a put.
const PUT_OVERHEAD_BYTES: u64 = 256;
static VALUE: LazyLock<Vec<u8>> = LazyLock::new(|| vec![0; 2 << 20]);

#[derive(Clone, Debug)]
pub enum Entry {
    /// Keys with the lengths of their values.
    Puts(Vec<(String, usize)>),
    /// Keys with the ends of their ranges.
    Deletes(Vec<(String, String)>),
    Compaction(i64),
    Empty,
}

impl Entry {
    fn puts(&self) -> &[(String, usize)] {
        if let Entry::Puts(puts) = self { puts } else { &[] }
    }
}

#[derive(Debug)]
pub enum Outcome {
    Admitted,
    Waits,
    Refused(Refusal),
}

/// A store whose rows are dropped, since only its index is read.
pub struct Replica {
    pub store: Store,
    /// The size that NOSPACE follows. Only a defragmentation lowers it.
    file_bytes: u64,
}

impl Replica {
    fn new() -> Replica {
        Replica { store: Store::open(Arc::new(MemBackend::default())).unwrap().0, file_bytes: 0 }
    }

    pub fn in_use(&self) -> u64 {
        size::in_use([self.store.key_cost()].into_iter())
    }

    fn raises_alarm(&self, entry: &Entry, quota: u64) -> bool {
        let cost = |(key, bytes): &(String, usize)| PUT_OVERHEAD_BYTES + (key.len() + bytes) as u64;
        !entry.puts().is_empty()
            && self.file_bytes + entry.puts().iter().map(cost).sum::<u64>() >= quota
    }

    fn apply(&mut self, entry: &Entry) {
        let store = &mut self.store;
        match entry {
            Entry::Puts(puts) => {
                puts.iter().for_each(|(key, len)| _ = store.put(key.as_bytes(), &VALUE[..*len], 0));
            }
            Entry::Deletes(ranges) => {
                ranges.iter().for_each(|(a, b)| _ = store.delete_range(a.as_bytes(), b.as_bytes()));
            }
            // The only error is that of a revision which is compacted already.
            Entry::Compaction(revision) => _ = store.schedule_compaction(*revision),
            Entry::Empty => {}
        }
        store.commit();
        self.file_bytes = size::on_disk(self.in_use(), self.file_bytes);
    }
}

struct SharedLedger(Mutex<Ledger>);

impl UsageObserver for SharedLedger {
    fn changed(&self, revision: i64, key: &[u8], change: Usage) {
        self.0.lock().unwrap().record(revision, key, change);
    }

    fn compacted(&self, revision: i64) {
        self.0.lock().unwrap().record_compaction(revision);
    }

    fn replaced(&self, revision: i64) {
        self.0.lock().unwrap().record_replacement(revision);
    }
}

/// What a member does when it applies an entry that it has proposed.
enum Waiter {
    Call(Reservation),
    Barrier(Barrier),
}

pub struct Member {
    replica: Replica,
    ledger: Arc<SharedLedger>,
    /// Entries of the log that are applied.
    applied: usize,
    /// Proposals that have not reached the log, and their waiters, by request ID.
    outbox: Vec<(u64, Entry)>,
    waiters: BTreeMap<u64, Waiter>,
    /// A stalled member neither sends nor applies entries.
    pub is_stalled: bool,
}

impl Member {
    fn new() -> Member {
        Member {
            replica: Replica::new(),
            ledger: Arc::new(SharedLedger(Mutex::new(Ledger::new(None, 0)))),
            applied: 0,
            outbox: Vec::new(),
            waiters: BTreeMap::new(),
            is_stalled: false,
        }
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.0.lock().unwrap()
    }
}

pub struct Cluster {
    pub members: [Member; MEMBERS],
    /// The store with the whole log applied.
    pub committed: Replica,
    /// The entry that raised NOSPACE.
    pub alarm: Option<Entry>,
    /// Bytes by which rusd's database file exceeds etcd's, until a defragmentation.
    pub file_excess: u64,
    log: Vec<(u64, Entry)>,
    quota: u64,
    is_automatic: bool,
    rules: Arc<Rules>,
    requests: u64,
}

impl Cluster {
    /// A cluster without prefix quotas.
    pub fn new(quota: u64) -> Cluster {
        Cluster {
            members: std::array::from_fn(|_| Member::new()),
            committed: Replica::new(),
            alarm: None,
            file_excess: 0,
            log: Vec::new(),
            quota,
            is_automatic: false,
            rules: Arc::default(),
            requests: 0,
        }
    }

    /// Restarts all members with prefix quotas.
    pub fn switch_on(&mut self, is_automatic: bool, rules: &str) {
        self.is_automatic = is_automatic;
        self.rules = Arc::new(Rules::parse(format!("rules: {rules}").as_bytes()).unwrap());
        (0..MEMBERS).for_each(|id| self.restart(id));
    }

    pub fn restart(&mut self, id: usize) {
        self.boot(id);
        self.become_ready(id);
    }

    /// Replaces a member by a new one, which gets the log or a snapshot.
    pub fn replace(&mut self, id: usize, gets_snapshot: bool) {
        self.members[id] = Member::new();
        self.boot(id);
        if gets_snapshot {
            self.install_snapshot(id);
        }
        self.become_ready(id);
    }

    /// Gives a member the committed store. Its waiters get no result for the entries in that.
    pub fn install_snapshot(&mut self, id: usize) {
        let (member, mut replica) = (&mut self.members[id], Replica::new());
        self.log.iter().for_each(|(_, entry)| replica.apply(entry));
        replica.file_bytes = self.committed.file_bytes;
        replica.store.replace(&member.replica.store);
        (member.replica, member.applied) = (replica, self.log.len());
    }

    fn boot(&mut self, id: usize) {
        let (member, quota) = (&mut self.members[id], self.is_automatic.then_some(self.quota));
        *member.ledger() = Ledger::new(quota, member.replica.store.revision());
        member.replica.store.observe_usage(member.ledger.clone());
        (member.outbox, member.waiters, member.is_stalled) = Default::default();
        self.poll(id);
    }

    fn become_ready(&mut self, id: usize) {
        self.catch_up(id);
        self.members[id].replica.file_bytes = self.committed.file_bytes;
        self.members[id].ledger().start_measuring(self.size(id));
    }

    fn size(&self, id: usize) -> StoreSize {
        let replica = &self.members[id].replica;
        StoreSize { in_use: replica.in_use(), file: replica.file_bytes + self.file_excess }
    }

    /// Does what QuotaKeeper does at intervals, apart from barriers.
    pub fn poll(&self, id: usize) {
        let (store, mut ledger) = (&self.members[id].replica.store, self.members[id].ledger());
        if !ledger.is_current(store.compact_revision()) || ledger.has_overflow_grown() {
            let count = ledger.begin_count(self.rules.clone(), store.compact_revision());
            ledger.finish_count(count.run(&store.reader()), self.size(id));
        }
        ledger.observe(self.size(id));
    }

    pub fn propose_barrier(&mut self, id: usize) {
        let barrier = self.members[id].ledger().barrier();
        self.propose(id, Entry::Empty, Some(Waiter::Barrier(barrier)));
    }

    fn propose(&mut self, id: usize, entry: Entry, waiter: Option<Waiter>) {
        self.requests += 1;
        self.members[id].outbox.push((self.requests, entry));
        self.members[id].waiters.extend(waiter.map(|waiter| (self.requests, waiter)));
    }

    fn decide(&self, id: usize, entry: &Entry) -> Decision {
        let member = &self.members[id];
        let reader = member.replica.store.reader();
        let puts = entry.puts().iter().map(|(key, bytes)| {
            let key = key.as_bytes();
            Put { key, value_bytes: Some(*bytes), replaced_bytes: reader.row_bytes(key) }
        });
        let raises_alarm = member.replica.raises_alarm(entry, self.quota);
        let write = Write { puts: puts.collect(), deleted: Vec::new(), raises_alarm };
        member.ledger().admit(&write, self.size(id))
    }

    /// Returns what would become of a write now, and changes nothing.
    pub fn probe(&self, id: usize, entry: &Entry) -> Outcome {
        match self.decide(id, entry) {
            Decision::Admit(reservation, _) => {
                self.members[id].ledger().release(reservation);
                Outcome::Admitted
            }
            Decision::Wait(_) => Outcome::Waits,
            Decision::Refuse(refusal) => Outcome::Refused(refusal),
        }
    }

    /// Handles a client's call up to its proposal, as the gRPC handler does.
    pub fn submit(&mut self, id: usize, entry: &Entry, is_abandoned: bool) -> Outcome {
        let mut decision = self.decide(id, entry);
        if let Decision::Refuse(_) = decision {
            // A refusal waits for a read index.
            if self.members[id].is_stalled {
                return Outcome::Waits;
            }
            self.catch_up(id);
            decision = self.decide(id, entry);
        }
        let member = &self.members[id];
        match decision {
            Decision::Admit(mut reservation, _) => {
                member.ledger().record_proposal(&mut reservation);
                let waiter = (!is_abandoned).then_some(Waiter::Call(reservation));
                self.propose(id, entry.clone(), waiter);
                Outcome::Admitted
            }
            Decision::Wait(_) => Outcome::Waits,
            Decision::Refuse(refusal) => {
                member.ledger().record_refusal(&refusal);
                Outcome::Refused(refusal)
            }
        }
    }

    /// Loses a member's proposals that are not in the log, as a change of leader does.
    pub fn lose_proposals(&mut self, id: usize) {
        self.members[id].outbox.clear();
    }

    /// Commits and applies all that the members which are not stalled have proposed.
    pub fn deliver(&mut self) {
        for member in self.members.iter_mut().filter(|member| !member.is_stalled) {
            for (request, entry) in member.outbox.drain(..) {
                if self.committed.raises_alarm(&entry, self.quota) {
                    self.alarm.get_or_insert_with(|| entry.clone());
                }
                self.committed.apply(&entry);
                self.log.push((request, entry));
            }
        }
        for id in 0..MEMBERS {
            if !self.members[id].is_stalled {
                self.apply_log(id);
            }
        }
    }

    fn apply_log(&mut self, id: usize) {
        let member = &mut self.members[id];
        for (request, entry) in &self.log[member.applied..] {
            member.replica.apply(entry);
            match member.waiters.remove(request) {
                Some(Waiter::Call(reservation)) => member.ledger().release(reservation),
                Some(Waiter::Barrier(barrier)) => member.ledger().release_before(barrier),
                None => {}
            }
        }
        member.applied = self.log.len();
    }

    /// Whether a member is more than one compaction behind. It will apply them without a count in
    /// between, so it cannot know what grew meanwhile.
    pub fn has_lost_track(&self) -> bool {
        self.members.iter().any(|member| {
            let missed = self.log[member.applied..].iter();
            missed.filter(|(_, entry)| matches!(entry, Entry::Compaction(_))).count() > 1
        })
    }

    fn catch_up(&mut self, id: usize) {
        self.apply_log(id);
        self.poll(id);
    }

    /// Ends all faults, and lets every write in flight end.
    pub fn settle(&mut self) {
        for id in 0..MEMBERS {
            self.members[id].is_stalled = false;
            self.propose_barrier(id);
        }
        self.deliver();
        (0..MEMBERS).for_each(|id| self.poll(id));
    }

    pub fn defragment(&mut self) {
        self.file_excess = 0;
        let replicas = self.members.iter_mut().map(|member| &mut member.replica);
        for replica in replicas.chain([&mut self.committed]) {
            replica.file_bytes = size::on_disk(replica.in_use(), 0);
        }
    }
}
