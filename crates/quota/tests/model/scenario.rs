//! What a seed decides: the store, its clients and the faults.

use crate::cluster::Entry;
use rusd_mvcc::size::row_cost;
use rusd_testkit::TestRng;

/// Ticks from one compaction to the next.
pub const PERIOD: u64 = 20;
/// Culprits begin after this many ticks, when the steady clients have been through two compactions.
pub const WARM_UP: u64 = 3 * PERIOD;
pub const TICKS: u64 = 10 * PERIOD;

/// Values of the API server's `--etcd-prefix`.
const ROOTS: [&str; 6] = [
    "/registry",
    "/clusters/prod",
    "/kubernetes.io",
    "/registry/tenant-7",
    "/org/services/eu/blue",
    "/clusters/prod.example.com",
];
/// The directories of the culprits, below the root. Some namespaces look like resources.
const CULPRIT_DIRECTORIES: [&str; 5] = [
    "secrets/default",
    "example.io/reports/pods",
    "configmaps/leases",
    "events/masterleases",
    "example.io/clusterreports",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Behaviour {
    Creates,
    Rewrites,
    /// Creates keys and deletes them again.
    Queues,
    /// Creates each key under a new prefix.
    Scatters,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compactions {
    Never,
    /// Up to the current revision.
    Immediate,
    /// Up to the revision at the compaction before, as Kubernetes does.
    Delayed,
}

/// The keys and values of one client.
#[derive(Clone, Debug)]
pub struct Objects {
    /// Ends with a slash.
    pub directory: String,
    name_bytes: usize,
    value_bytes: usize,
    /// Keys in one write.
    pub batch: u64,
}

impl Objects {
    pub fn key(&self, number: u64) -> String {
        format!("{}{number:0width$}", self.directory, width = self.name_bytes)
    }

    /// The puts of the write with this number.
    pub fn puts(&self, write: u64) -> Entry {
        Entry::Puts(self.keys(write).map(|key| (key, self.value_bytes)).collect())
    }

    /// The same, with a prefix for each key.
    pub fn scattered_puts(&self, write: u64) -> Entry {
        let key = |number| (format!("{}{number}/k", self.directory), self.value_bytes);
        Entry::Puts((write * self.batch..(write + 1) * self.batch).map(key).collect())
    }

    pub fn deletes(&self, write: u64) -> Entry {
        Entry::Deletes(self.keys(write).map(|key| (key, String::new())).collect())
    }

    pub fn delete_all(&self) -> Entry {
        Entry::Deletes(vec![(self.directory.clone(), format!("{}~", self.directory))])
    }

    /// An upper bound of the bytes that one write and its deletion take in the database file.
    pub fn write_bytes(&self) -> u64 {
        let key = self.directory.len() + self.name_bytes;
        self.batch * (row_cost(17, key + self.value_bytes + 32) + row_cost(18, key + 3))
    }

    fn keys(&self, write: u64) -> impl Iterator<Item = String> {
        (write * self.batch..(write + 1) * self.batch).map(|number| self.key(number))
    }
}

/// A client that would fill the store.
#[derive(Clone, Debug)]
pub struct Culprit {
    pub objects: Objects,
    pub behaviour: Behaviour,
    pub first_tick: u64,
    /// It writes at one of this many ticks, on average.
    pub pause: u64,
    /// Writes that it tries at such a tick.
    pub burst: u64,
}

#[derive(Debug)]
pub struct Scenario {
    pub quota: u64,
    pub root: &'static str,
    /// The limit of bytes of a rule for the root. Without it the mode is automatic.
    pub rule: Option<u64>,
    pub compactions: Compactions,
    /// Pods are imported until they take this many bytes, and are not written again.
    pub pods: Objects,
    pub import_bytes: u64,
    pub imports_with_quotas: bool,
    /// Nodes are rewritten at a constant rate, of this many writes from compaction to compaction.
    pub nodes: Objects,
    pub node_writes: u64,
    pub culprits: Vec<Culprit>,
    /// With `Some`, the quotas are switched on only when culprits have filled this many bytes.
    pub late_switch: Option<u64>,
    /// Ticks at which a member restarts, is replaced or gets a snapshot.
    pub restarts: Vec<u64>,
    /// Whether writes overlap, with stalls, abandoned calls and lost proposals.
    pub is_concurrent: bool,
}

impl Scenario {
    pub fn draw(rng: &mut TestRng) -> Scenario {
        let is_concurrent = rng.one_in(2);
        // The quota goes with the values, so that a few thousand keys fill it.
        let (quota, values): (u64, &[usize]) = match rng.below(16) {
            0 if is_concurrent => (256_000_000, &[300_000, 1_000_000]),
            0..=3 if !is_concurrent => (16_000_000, &[4_200, 40_000, 400_000, 1_000_000]),
            0..=7 => (16_000_000, &[1_300, 2_100, 4_200, 40_000]),
            _ => (1_000_000, &[50, 50, 200, 700, 2_100]),
        };
        let (percent, root) = (quota / 100, pick(rng, &ROOTS));
        let objects = |rng: &mut TestRng, directory: String, values: &[usize]| {
            let (name_bytes, value_bytes) = (pick(rng, &[8, 36, 200]), pick(rng, values));
            let one = Objects { directory, name_bytes, value_bytes, batch: 1 };
            Objects { batch: (percent * rng.between(1, 5) / 10 / one.write_bytes()).max(1), ..one }
        };
        let culprit = |rng: &mut TestRng, number: usize| {
            use Behaviour::*;
            let behaviour = match rng.one_in(12) {
                true => Scatters,
                false => pick(rng, &[Creates, Creates, Rewrites, Queues]),
            };
            let directory = match CULPRIT_DIRECTORIES.get(number) {
                _ if behaviour == Scatters => format!("/scattered-{number}/"),
                Some(directory) if !rng.one_in(5) => format!("{root}/{directory}/"),
                _ => format!("/apps/app-{number}/jobs/"),
            };
            let (pause, burst) = pick(rng, &[(1, 2), (1, 40), (15, 300)]);
            let first_tick = WARM_UP + rng.below(3 * PERIOD);
            Culprit {
                objects: objects(rng, directory, values),
                behaviour,
                first_tick,
                pause,
                burst,
            }
        };
        let (first, count) = (rng.below(5) as usize, pick(rng, &[1, 1, 1, 2, 3, 12]));
        let culprits = (first..first + count).map(|number| culprit(rng, number)).collect();

        let compactions =
            pick(rng, &[Compactions::Never, Compactions::Immediate, Compactions::Delayed]);
        let nodes = objects(rng, format!("{root}/minions/"), &values[..1]);
        let churn_percent = match compactions {
            Compactions::Never => 0,
            _ => pick(rng, &[0, 1, 3, 8]),
        };
        let rule = rng.one_in(8).then(|| rng.between(40, 60) * percent);
        // Up to two periods of the nodes' old revisions, and the leases, come on top.
        let import_max = if rule.is_some() { 30 } else { 76 } - 2 * churn_percent;
        let import_percent = if rng.one_in(2) { import_max } else { rng.between(1, import_max) };
        let restarts = pick(rng, &[0, 1, 1, 3, 15]);
        Scenario {
            quota,
            root,
            rule,
            compactions,
            pods: objects(rng, format!("{root}/pods/default/"), &values[..2]),
            import_bytes: import_percent * percent,
            imports_with_quotas: rng.one_in(2),
            node_writes: churn_percent * percent / nodes.write_bytes(),
            nodes,
            culprits,
            late_switch: (rule.is_none() && rng.one_in(4)).then(|| rng.between(1, 99) * percent),
            restarts: (0..restarts).map(|_| rng.between(WARM_UP, TICKS)).collect(),
            is_concurrent,
        }
    }

    /// A renewal of each kind of lease.
    pub fn renewals(&self) -> [Entry; 2] {
        ["leases/kube-node-lease/node-1", "masterleases/10.0.0.1"]
            .map(|name| Entry::Puts(vec![(format!("{}/{name}", self.root), 50)]))
    }
}

pub fn pick<T: Copy>(rng: &mut TestRng, all: &[T]) -> T {
    all[rng.below(all.len() as u64) as usize]
}
