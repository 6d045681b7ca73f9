//! The promises of prefix quotas, in seeded runs of three members.
//!
//! 1. No alarm is raised by writes that the quotas cover, nor by deleting what they admitted.
//! 2. An existing Kubernetes lease can be renewed, and Kubernetes can compact.
//! 3. After the culprits' keys are deleted and compacted, everyone writes.
//! 4. A prefix that is not growing is not refused while a growing one is admitted.
//! 5. One restart takes a culprit to at most 88%, and no number of them past the ceiling.
//!
//! The first three hold in automatic mode, if that was on before 80% and leases leave some of the
//! reserve. For the fourth, the steady prefixes have their size before the store is at 80%; one
//! that grew beyond is excused only as others grow, which `src/tests.rs` checks. With overlapping
//! writes, the percentages of the fifth allow for what the other members have in flight.
//!
//! `SEED=7` runs one seed, and `SEEDS=2000` that many, from `SEED` on.

mod cluster;
mod scenario;

use cluster::{Cluster, Entry, MEMBERS, Outcome};
use rusd_mvcc::usage::Usage;
use rusd_testkit::TestRng;
use scenario::{Behaviour, Compactions, Culprit, PERIOD, Scenario, TICKS, pick};
use std::collections::BTreeSet;

const SEEDS_DEFAULT: u64 = 12;

#[test]
fn prefix_quotas_keep_their_promises() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let first = number("SEED").unwrap_or(1);
    let seeds = number("SEEDS").or(number("SEED").map(|_| 1)).unwrap_or(SEEDS_DEFAULT);
    let (mut failures, mut seeds_with_refusals) = (Vec::new(), 0);
    for seed in first..first + seeds {
        let mut run = Run::new(seed);
        if let Err(violation) = run.play() {
            failures.push(format!("SEED={seed}, tick {}: {violation}", run.tick));
        }
        if seeds == 1 {
            println!("{:#?}", run.scenario);
        }
        seeds_with_refusals += u64::from(run.refusals > 0);
    }
    assert!(failures.is_empty(), "{} of {seeds} seeds:\n{}", failures.len(), failures.join("\n"));
    println!("{seeds_with_refusals} of {seeds} seeds had refusals");
    assert!(seeds < SEEDS_DEFAULT || seeds_with_refusals > seeds / 2, "the culprits are too weak");
}

/// The error describes the promise that was broken.
type Checked<T = ()> = Result<T, String>;

struct Run {
    scenario: Scenario,
    rng: TestRng,
    cluster: Cluster,
    tick: u64,
    /// The percentage that the store had when the quotas were switched on, and the one that it
    /// would have had after deleting every key.
    switched_on_at: Option<(f64, f64)>,
    /// How often members have lost their knowledge of growth, as by a restart.
    restarts: u64,
    /// The admitted writes of each culprit.
    writes: Vec<u64>,
    node_writes: u64,
    refusals: u64,
    /// The revision at the latest compaction.
    compacted_at: i64,
}

impl Run {
    fn new(seed: u64) -> Run {
        let mut rng = TestRng::new(seed);
        let scenario = Scenario::draw(&mut rng);
        Run {
            cluster: Cluster::new(scenario.quota),
            writes: vec![0; scenario.culprits.len()],
            scenario,
            rng,
            tick: 0,
            switched_on_at: None,
            restarts: 0,
            node_writes: 0,
            refusals: 0,
            compacted_at: 1,
        }
    }

    fn play(&mut self) -> Checked {
        self.import()?;
        while self.tick < TICKS {
            self.tick += 1;
            self.inject_faults();
            self.run_steady_clients()?;
            for culprit in 0..self.scenario.culprits.len() {
                self.run_culprit(culprit)?;
            }
            self.cluster.deliver();
            (0..MEMBERS).for_each(|id| self.cluster.poll(id));
            if self.cluster.alarm.is_some() {
                return self.check_alarm();
            }
            self.check_fairness()?;
        }
        self.check_rule()?;
        self.clean_up()
    }

    fn percent(&self, bytes: u64) -> f64 {
        bytes as f64 * 100.0 / self.scenario.quota as f64
    }

    fn percent_full(&self) -> f64 {
        self.percent(self.cluster.committed.in_use())
    }

    /// The same, after deleting every key.
    fn percent_full_after_deletion(&self) -> f64 {
        let (store, mut bytes) = (&self.cluster.committed.store, self.cluster.committed.in_use());
        store.reader().visit_usage(store.revision(), store.compact_revision(), |key, usage| {
            bytes += usage.keys as u64 * rusd_mvcc::size::row_cost(18, key.len() + 3);
        });
        self.percent(bytes)
    }

    fn switch_on(&mut self) {
        self.cluster.settle();
        let rules = match self.scenario.rule {
            Some(bytes) => ["/apps/", "/scattered-", self.scenario.root]
                .iter()
                .zip([bytes / 10, bytes / 10, bytes])
                .map(|(prefix, bytes)| format!("{{prefix: {prefix}, bytes: {bytes}}},"))
                .collect(),
            None => String::new(),
        };
        self.cluster.switch_on(self.scenario.rule.is_none(), &format!("[{rules}]"));
        self.switched_on_at = Some((self.percent_full(), self.percent_full_after_deletion()));
    }

    /// Whether the first three promises apply.
    fn is_protected(&self) -> bool {
        self.scenario.rule.is_none() && self.switched_on_at.is_some_and(|(full, _)| full < 80.0)
    }

    /// Whether the automatic mode has seen one culprit fill the store, and nothing else.
    fn has_one_culprit(&self) -> bool {
        let [culprit] = &self.scenario.culprits[..] else { return false };
        self.scenario.late_switch.is_none()
            && self.is_protected()
            && culprit.behaviour != Behaviour::Scatters
    }

    fn import(&mut self) -> Checked {
        let is_early = self.scenario.late_switch.is_none();
        if is_early && self.scenario.imports_with_quotas {
            self.switch_on();
        }
        let pods = self.scenario.pods.clone();
        let imports = (0..(self.scenario.import_bytes / pods.write_bytes()).max(1))
            .map(|write| pods.puts(write));
        for entry in self.scenario.renewals().into_iter().chain(imports) {
            self.require(&entry, "an import below 80%")?;
        }
        if is_early && !self.scenario.imports_with_quotas {
            self.switch_on();
        }
        Ok(())
    }

    fn inject_faults(&mut self) {
        let (id, cluster) = (self.rng.below(MEMBERS as u64) as usize, &mut self.cluster);
        if self.switched_on_at.is_some() && self.scenario.restarts.contains(&self.tick) {
            self.restarts += 1;
            match self.rng.below(6) {
                0 => cluster.replace(id, self.rng.one_in(2)),
                1 => cluster.install_snapshot(id),
                2 => (0..MEMBERS).for_each(|id| cluster.restart(id)),
                _ => cluster.restart(id),
            }
        }
        match self.rng.below(100) {
            0 => cluster.file_excess = self.rng.below(self.scenario.quota / 2),
            1..=10 => cluster.defragment(),
            _ => {}
        }
        if self.scenario.is_concurrent {
            match self.rng.below(10) {
                // One member is left for the steady clients.
                0 | 1 if id > 0 => cluster.members[id].is_stalled = true,
                2 => cluster.members[id].is_stalled = false,
                3 => cluster.lose_proposals(id),
                _ => {}
            }
            (0..MEMBERS).for_each(|id| cluster.propose_barrier(id));
        }
    }

    /// Writes at a member that works, and waits for the result.
    fn write(&mut self, entry: &Entry) -> Outcome {
        let id = self.rng.below(MEMBERS as u64) as usize;
        let id = if self.cluster.members[id].is_stalled { 0 } else { id };
        self.cluster.propose_barrier(id);
        self.cluster.deliver();
        let outcome = self.cluster.submit(id, entry, false);
        self.cluster.deliver();
        outcome
    }

    fn require(&mut self, entry: &Entry, what: &str) -> Checked {
        match self.write(entry) {
            Outcome::Admitted => Ok(()),
            Outcome::Waits => Err(format!("{what} waits, although nothing is in flight")),
            Outcome::Refused(refusal) => Err(format!("{what} is refused: {refusal}")),
        }
    }

    fn compact(&mut self, is_delayed: bool) -> Checked {
        let announcement = Entry::Puts(vec![("compact_rev_key".to_owned(), 8)]);
        self.require(&announcement, "promise 2: Kubernetes' compaction")?;
        let revision = self.cluster.committed.store.revision();
        let before = std::mem::replace(&mut self.compacted_at, revision);
        self.require(&Entry::Compaction(if is_delayed { before } else { revision }), "a compaction")
    }

    fn renew_leases(&mut self) -> Checked {
        let renewals = self.scenario.renewals();
        renewals.iter().try_for_each(|renewal| self.require(renewal, "promise 2: a lease"))
    }

    fn run_steady_clients(&mut self) -> Checked {
        // So rarely that they take under 0.5% of the smallest store, if it is never compacted.
        if self.tick % PERIOD == PERIOD / 2 {
            self.renew_leases()?;
        }
        if self.tick.is_multiple_of(PERIOD) && self.scenario.compactions != Compactions::Never {
            self.compact(self.scenario.compactions == Compactions::Delayed)?;
            self.restarts += u64::from(self.cluster.has_lost_track());
        }
        while self.node_writes < self.scenario.node_writes * self.tick / PERIOD {
            self.node_writes += 1;
            let update = self.scenario.nodes.puts(0);
            // After a restart its old revisions count as growth, and only a few fit into its share.
            let churn = self.percent(self.scenario.node_writes * self.scenario.nodes.write_bytes());
            match self.has_one_culprit() && self.restarts <= u64::from(churn <= 1.0) {
                true => self.require(&update, "promise 4: a steady client beside one culprit")?,
                false => _ = self.write(&update),
            }
        }
        Ok(())
    }

    fn run_culprit(&mut self, number: usize) -> Checked {
        let Culprit { objects, behaviour, first_tick, pause, burst } =
            self.scenario.culprits[number].clone();
        if self.tick < first_tick || !self.rng.one_in(pause) {
            return Ok(());
        }
        for _ in 0..burst {
            let next = self.cluster.committed.in_use() + objects.write_bytes();
            if self.switched_on_at.is_none() && Some(next) >= self.scenario.late_switch {
                self.switch_on();
            }
            let write = self.writes[number];
            let entry = match behaviour {
                Behaviour::Creates | Behaviour::Queues => objects.puts(write),
                Behaviour::Rewrites => objects.puts(write % 3),
                Behaviour::Scatters => objects.scattered_puts(write),
            };
            let id = self.rng.below(MEMBERS as u64) as usize;
            let is_concurrent = self.scenario.is_concurrent && self.switched_on_at.is_some();
            match self.cluster.submit(id, &entry, is_concurrent && self.rng.one_in(3)) {
                Outcome::Admitted => self.writes[number] += 1,
                Outcome::Waits => continue,
                Outcome::Refused(_) => {
                    self.refusals += 1;
                    break;
                }
            }
            if behaviour == Behaviour::Queues && write > 0 {
                self.cluster.submit(id, &objects.deletes(write - 1), false);
            }
            if self.switched_on_at.is_none() {
                self.cluster.settle();
            } else if !is_concurrent || self.rng.one_in(3) {
                self.cluster.deliver();
            }
            self.check_fill(&self.scenario.culprits[number])?;
        }
        Ok(())
    }

    /// What members can admit without knowing of each other, in percent: the manual's bound.
    fn overshoot(&self) -> f64 {
        let largest = self.scenario.culprits.iter().map(|it| it.objects.write_bytes()).max();
        let of_member = 1.0 + self.percent(largest.unwrap_or(0));
        if self.scenario.is_concurrent { (MEMBERS - 1) as f64 * of_member } else { 0.0 }
    }

    /// Promise 5, after a culprit's write was admitted.
    fn check_fill(&self, culprit: &Culprit) -> Checked {
        if self.scenario.rule.is_some() || self.switched_on_at.is_none() {
            return Ok(());
        }
        let limit = if self.has_one_culprit() && self.restarts <= 1 { 88.0 } else { 95.0 };
        let full = self.percent_full() - self.overshoot();
        if full <= limit {
            return Ok(());
        }
        // An update may be the step of a deletion, while its prefix has few old revisions.
        let old_bytes = self.usage(&culprit.objects.directory).old_bytes as u64;
        let old = self.percent(old_bytes.saturating_sub(culprit.objects.write_bytes()));
        match culprit.behaviour == Behaviour::Rewrites
            && old - self.overshoot() < 2.0
            && full < 98.0
        {
            true => Ok(()),
            false => Err(format!("promise 5: {full:.1}% full after {} restarts", self.restarts)),
        }
    }

    /// The committed usage of a prefix, without the keys that are deleted.
    fn usage(&self, prefix: &str) -> Usage {
        let (store, mut sum) = (&self.cluster.committed.store, Usage::default());
        store.reader().visit_usage(store.revision(), store.compact_revision(), |key, usage| {
            if key.starts_with(prefix.as_bytes()) && usage.keys > 0 {
                sum += usage;
            }
        });
        sum
    }

    fn check_alarm(&self) -> Checked {
        match &self.cluster.alarm {
            Some(Entry::Puts(puts)) if self.is_protected() => {
                Err(format!("promise 1: NOSPACE at {:.1}%, by {}", self.percent_full(), puts[0].0))
            }
            _ => Ok(()),
        }
    }

    /// Promise 4. A write under the pods must pass if an equal one under a culprit's prefix does.
    fn check_fairness(&mut self) -> Checked {
        let id = self.rng.below(MEMBERS as u64) as usize;
        let (creates, percent) = (self.rng.one_in(2), self.scenario.quota as usize / 100);
        let bytes = pick(&mut self.rng, &[1, 10, 30, 100, 300]) * percent / 100;
        // Too large for the step of a deletion, and with room for keys of different lengths.
        let put = |key: String| Entry::Puts(vec![(key, bytes.min(1 << 20))]);
        let number = if creates { u64::from(u32::MAX) } else { 0 };
        let pod = self.scenario.pods.key(number);
        let Outcome::Refused(refusal) = self.cluster.probe(id, &put(pod.clone())) else {
            return Ok(());
        };
        let reader = self.cluster.committed.store.reader();
        let is_tracked = refusal.prefix != rusd_quota::OTHER_PREFIXES;
        let directories = self.scenario.culprits.iter().map(|it| &it.objects);
        let keys = BTreeSet::from_iter(directories.map(|objects| match creates {
            true => format!("{:0<width$}", objects.key(number), width = pod.len()),
            false => objects.key(number),
        }));
        for key in keys.into_iter().filter(|_| self.scenario.rule.is_none() && is_tracked) {
            let replaced = reader.row_bytes(key.as_bytes());
            let is_step = replaced.is_some_and(|old| bytes + key.len() <= old as usize + 512);
            // The longer value makes up for a shorter key.
            let value = bytes.min(1 << 20) + pod.len().saturating_sub(key.len());
            if replaced.is_none() == creates
                && !is_step
                && let Outcome::Admitted =
                    self.cluster.probe(id, &Entry::Puts(vec![(key.clone(), value)]))
            {
                return Err(format!("promise 4: {key} is admitted, but not a pod: {refusal}"));
            }
        }
        Ok(())
    }

    /// A rule holds, with its reserve of a tenth, and a tenth and one write for each other member.
    fn check_rule(&mut self) -> Checked {
        self.cluster.settle();
        let Some(limit) = self.scenario.rule else { return Ok(()) };
        let used = self.usage(self.scenario.root).bytes() as u64;
        let largest = self.scenario.culprits.iter().map(|it| it.objects.write_bytes()).max();
        let (write, others) = (largest.unwrap_or(0), MEMBERS as u64 - 1);
        let overshoot = if self.scenario.is_concurrent { others * (limit / 10 + write) } else { 0 };
        // One percent is for the leases.
        match used <= limit + limit / 10 + write + overshoot + self.scenario.quota / 100 {
            true => Ok(()),
            false => Err(format!("a rule of {limit} bytes has let its prefix reach {used}")),
        }
    }

    /// Deletes all that the culprits have written at once, as an operator would.
    fn clean_up(&mut self) -> Checked {
        // Keys from before the quotas may be too many to be deleted at once.
        let Some((_, after_deletion)) = self.switched_on_at else { return Ok(()) };
        if after_deletion > 98.0 {
            return Ok(());
        }
        let (culprits, pods) = (self.scenario.culprits.clone(), self.scenario.pods.clone());
        let all = Vec::from_iter(culprits.iter().map(|it| &it.objects));
        let also_pods = self.rng.one_in(2).then_some(&pods);
        for objects in all.iter().copied().chain(also_pods) {
            self.require(&objects.delete_all(), "a deletion")?;
        }
        self.renew_leases()?;
        self.compact(false)?;
        self.cluster.settle();
        self.cluster.defragment();
        for objects in all.into_iter().chain([&pods, &self.scenario.nodes.clone()]) {
            let small = Entry::Puts(vec![(objects.key(0), 500)]);
            self.require(&small, "promise 3: a write after the clean-up")?;
        }
        self.check_alarm()
    }
}
