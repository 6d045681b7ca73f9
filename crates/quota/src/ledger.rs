//! One member's account of usage and of writes in flight, and its decision about each write.
//!
//! Applied writes are added as they happen. After a compaction, another store or other rules, the
//! key index is counted again by a [`Count`], and the writes of that time are added to its result.

use crate::automatic::{Automatic, StoreSize};
use crate::count::{Count, CountResult, Tables, layout_account, rule_account};
use crate::explicit;
use crate::in_flight::{Barrier, ChargedPrefix, InFlight, Reservation};
use crate::layout::{self, Content};
use crate::refusal::{Limit, Mode, Refusal};
use crate::report::{self, PrefixReport};
use crate::rules::Rules;
use crate::table::{Footprint, OTHER_PREFIXES, UsageTable};
use crate::write::{Charge, Write};
use bytes::Bytes;
use rusd_mvcc::usage::Usage;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The largest quota that is counted with. Multiples of it stay far from overflowing.
const QUOTA_BYTES_MAX: u64 = 1 << 50;

/// What is to become of a write.
#[derive(Debug)]
pub enum Decision {
    /// Propose it. It exceeds these rules, which only warn.
    Admit(Reservation, Vec<Refusal>),
    /// It depends on writes in flight. Ask again when one of them has ended. This is its prefix.
    Wait(Bytes),
    Refuse(Refusal),
}

/// See the module. Until the first count has finished, it admits everything.
pub struct Ledger {
    automatic: Option<Automatic>,
    tables: Tables,
    /// The changes since the running count began.
    since_count: Option<Tables>,
    /// The newest revision of the store.
    revision: i64,
    /// The newest compaction that this store has recorded.
    compacted: i64,
    is_counted: bool,
    is_replaced: bool,
    in_flight: InFlight,
}

/// The usage of prefixes.
impl Ledger {
    /// For a store at `revision`. `automatic_quota` is `--quota-backend-bytes` in automatic mode.
    pub fn new(automatic_quota: Option<u64>, revision: i64) -> Ledger {
        Ledger {
            automatic: automatic_quota.map(|it| Automatic::new(it.min(QUOTA_BYTES_MAX) as i64)),
            tables: Tables::default(),
            since_count: None,
            revision,
            compacted: -1,
            is_counted: false,
            is_replaced: false,
            in_flight: InFlight::default(),
        }
    }

    /// The rules that are in force.
    pub fn rules(&self) -> Arc<Rules> {
        self.tables.rules.clone()
    }

    /// Records a change that the store has committed.
    pub fn record(&mut self, revision: i64, key: &[u8], change: Usage) {
        self.revision = revision;
        let change = Footprint::of_change(key, change);
        if revision > self.tables.revision {
            self.tables.add_by_rule(key, change);
            if let Some((automatic, table)) = self.automatic_mut() {
                automatic.record(table, layout::locate(key), change);
            }
        }
        if let Some(tables) = self.since_count.as_mut().filter(|it| revision > it.revision) {
            tables.add_by_rule(key, change);
            if let Some(table) = &mut tables.by_layout {
                table.add(layout_account(key), change, |_| {});
            }
        }
    }

    /// Records a compaction. A count must follow, to find what it has freed.
    pub fn record_compaction(&mut self, revision: i64) {
        self.compacted = revision;
        if let Some((automatic, table)) = self.automatic_mut() {
            automatic.record_compaction(table);
        }
    }

    /// Records that the store is another one. A running count is void.
    pub fn record_replacement(&mut self, revision: i64) {
        (self.revision, self.is_replaced, self.since_count) = (revision, true, None);
        self.compacted = -1;
        self.automatic.iter_mut().for_each(Automatic::record_replacement);
    }

    /// Whether the usage is that of this store, after the compaction at `compacted`.
    pub fn is_current(&self, compacted: i64) -> bool {
        self.is_counted && !self.is_replaced && self.tables.compacted >= compacted
    }

    /// Whether a prefix that shares the overflow may have become one of the largest.
    pub fn has_overflow_grown(&self) -> bool {
        self.tables.by_rule.overflow_growth > 0
            || self
                .automatic()
                .is_some_and(|(automatic, table)| automatic.has_overflow_grown(table))
    }

    /// Begins a count, with which `rules` take effect.
    pub fn begin_count(&mut self, rules: Arc<Rules>, compacted: i64) -> Count {
        let (is_automatic, revision) = (self.automatic.is_some(), self.revision);
        self.since_count = Some(Tables::new(rules.clone(), is_automatic, revision, compacted));
        Count(Tables::new(rules, is_automatic, revision, compacted))
    }

    /// Takes over the result of the count that was begun last, unless that is void.
    pub fn finish_count(&mut self, CountResult(mut tables): CountResult, size: StoreSize) {
        let Some(later) = self.since_count.take() else { return };
        tables.merge(&later);
        if let Some((automatic, table)) = self.automatic.as_mut().zip(tables.by_layout.as_mut()) {
            automatic.record_count(tables.compacted < self.compacted);
            match &self.tables.by_layout {
                Some(before) => automatic.inherit(table, before, self.is_replaced, size),
                None => automatic.start(table, size),
            }
            automatic.observe(table, size);
        }
        (self.tables, self.is_counted, self.is_replaced) = (tables, true, false);
    }

    /// Forgets all growth so far. To be called once a member has caught up after its start, since
    /// the entries until then may be of any age.
    pub fn start_measuring(&mut self, size: StoreSize) {
        if let Some((automatic, table)) = self.automatic_mut() {
            automatic.start(table, size);
        }
    }

    /// Takes note of the store's size, which changes also without writes to keys.
    pub fn observe(&mut self, size: StoreSize) {
        if let Some((automatic, table)) = self.automatic_mut() {
            automatic.observe(table, size);
        }
    }

    /// Every rule, the `rows` prefixes that are nearest to the limit of theirs, and the `rows`
    /// prefixes of the automatic mode that have grown most or are largest.
    pub fn report(&self, rows: usize) -> Vec<PrefixReport> {
        let mut report = report::of_rules(&self.tables.rules, &self.tables.by_rule, rows);
        if let Some((automatic, table)) = self.automatic() {
            report.extend(report::of_automatic(automatic, table, rows));
        }
        report
    }

    /// Bytes of the children that are too many to be counted one by one. They have no limit.
    pub fn untracked_bytes(&self) -> i64 {
        self.tables.by_rule.get(OTHER_PREFIXES).map_or(0, |it| it.footprint.usage.bytes())
    }

    fn automatic(&self) -> Option<(&Automatic, &UsageTable)> {
        self.automatic.as_ref().zip(self.tables.by_layout.as_ref())
    }

    fn automatic_mut(&mut self) -> Option<(&mut Automatic, &mut UsageTable)> {
        self.automatic.as_mut().zip(self.tables.by_layout.as_mut())
    }
}

/// The decision about a write, and its reservation.
impl Ledger {
    /// Decides about a write. It is never refused because of writes in flight, which may fail, or
    /// be counted twice for a moment.
    pub fn admit(&mut self, write: &Write<'_>, size: StoreSize) -> Decision {
        self.observe(size);
        let (charges, mut waits_for, mut warnings) = (self.charges(write), None, Vec::new());
        let automatic = charges.iter().filter(|((mode, _), _)| *mode == Mode::Automatic);
        let total_size: i64 = automatic.map(|(_, charge)| charge.size).sum();
        for (name @ (mode, prefix), charge) in &charges {
            let check = match mode {
                Mode::Rule => self.check_rule(name, charge),
                Mode::Automatic => {
                    self.check_automatic(name, charge, total_size - charge.size, write.raises_alarm)
                }
            };
            match check {
                Check { refusal: Some(refusal), is_enforced: true, .. } => {
                    return Decision::Refuse(refusal);
                }
                Check { must_wait: true, is_enforced: true, .. } => {
                    waits_for = Some(prefix.clone())
                }
                Check { refusal, .. } => warnings.extend(refusal),
            }
        }
        match waits_for {
            Some(prefix) => Decision::Wait(prefix),
            None => Decision::Admit(self.in_flight.reserve(charges), warnings),
        }
    }

    /// The rules that only warn, and that `write` would exceed.
    pub fn warnings(&self, write: &Write<'_>) -> Vec<Refusal> {
        let charges = self.charges(write).into_iter().filter(|((mode, _), _)| *mode == Mode::Rule);
        let checks = charges.map(|(name, charge)| self.check_rule(&name, &charge));
        checks.filter(|check| !check.is_enforced).filter_map(|check| check.refusal).collect()
    }

    /// Records that a client has got `refusal`. Its prefix is trying to grow, and is not excused.
    pub fn record_refusal(&mut self, refusal: &Refusal) {
        if let Some((_, table)) = self.automatic_mut().filter(|_| refusal.mode == Mode::Automatic) {
            table.update(&refusal.prefix, |account| account.is_growing = true);
        }
    }

    /// Records that the write is in Raft's queue. If its fate stays unknown, the reservation may
    /// be dropped, and a later barrier releases it.
    pub fn record_proposal(&mut self, reservation: &mut Reservation) {
        self.in_flight.record_proposal(reservation);
    }

    /// Ends a reservation, when its write was applied or can never be.
    pub fn release(&mut self, reservation: Reservation) {
        self.in_flight.release(reservation);
    }

    /// The point after the proposals so far.
    pub fn barrier(&self) -> Barrier {
        self.in_flight.barrier()
    }

    /// Whether a write that was proposed before `barrier` still has its reservation.
    pub fn has_proposal_before(&self, barrier: Barrier) -> bool {
        self.in_flight.has_proposal_before(barrier)
    }

    /// Ends the reservations before `barrier`, when an entry that was proposed after it is applied.
    pub fn release_before(&mut self, barrier: Barrier) {
        self.in_flight.release_before(barrier);
    }

    fn charges(&self, write: &Write<'_>) -> Vec<(ChargedPrefix, Charge)> {
        let (rules, table) = (&self.tables.rules, self.tables.by_layout.as_ref());
        let mut charges = BTreeMap::<_, Charge>::new();
        for put in write.puts.iter().filter(|put| !put.precedes_compaction()) {
            let (prefix, content) = layout::locate(put.key);
            let is_lease = put.is_lease(content);
            let is_renewal = is_lease && put.replaced_bytes.is_some();
            let of_rule = rule_account(rules, put.key).filter(|_| !is_renewal);
            let automatic = table.filter(|_| !is_lease);
            let names = [
                of_rule.map(|(prefix, _)| (Mode::Rule, prefix)),
                automatic
                    .map(|it| (Mode::Automatic, it.resolve((prefix, content != Content::Other)))),
            ];
            for name in names.into_iter().flatten() {
                charges.entry(name).or_default().add(&Charge::of(put, is_lease), 1);
            }
        }
        for key in &write.deleted {
            let names = [
                rule_account(rules, key).map(|(prefix, _)| (Mode::Rule, prefix)),
                table.map(|table| (Mode::Automatic, table.resolve(layout_account(key)))),
            ];
            for name in names.into_iter().flatten() {
                charges.entry(name).and_modify(|charge| charge.deleted_keys += 1);
            }
        }
        let owned = |((mode, prefix), charge)| ((mode, Bytes::copy_from_slice(prefix)), charge);
        charges.into_iter().map(owned).collect()
    }

    fn check_rule(&self, name: &ChargedPrefix, charge: &Charge) -> Check {
        let Some((rule, _)) = self.tables.rules.find(&name.1) else { return Check::default() };
        let usage = self.tables.by_rule.get(&name.1).map(|it| it.footprint.usage);
        let (usage, in_flight) = (usage.unwrap_or_default(), self.in_flight.of(name));
        let limit = explicit::exceeded(rule, usage, &Charge::default(), charge);
        Check {
            refusal: limit.map(|limit| refusal(name, usage, limit, charge.bytes)),
            is_enforced: rule.is_enforced,
            must_wait: explicit::is_busy(rule, &in_flight, charge)
                || explicit::exceeded(rule, usage, &in_flight, charge).is_some(),
        }
    }

    /// `rest` is the size of the same write's charges for other prefixes.
    fn check_automatic(
        &self,
        name: &ChargedPrefix,
        charge: &Charge,
        rest: i64,
        raises_alarm: bool,
    ) -> Check {
        let Some((automatic, table)) = self.automatic() else { return Check::default() };
        let account = table.get(&name.1).copied().unwrap_or_default();
        let (own, all) = (self.in_flight.of(name).size, self.in_flight.total_size());
        let limit = automatic.exceeded(table, &account, (0, rest), charge);
        let limit = limit.or_else(|| raises_alarm.then(|| automatic.alarm_limit(table, charge)));
        Check {
            refusal: limit.map(|limit| refusal(name, account.footprint.usage, limit, charge.size)),
            is_enforced: true,
            must_wait: automatic.is_busy((own, all))
                || automatic.exceeded(table, &account, (own, all + rest), charge).is_some(),
        }
    }
}

/// What one limit says about a write.
#[derive(Default)]
struct Check {
    refusal: Option<Refusal>,
    is_enforced: bool,
    must_wait: bool,
}

fn refusal((mode, prefix): &ChargedPrefix, usage: Usage, limit: Limit, bytes: i64) -> Refusal {
    Refusal { mode: *mode, prefix: prefix.clone(), usage, limit, bytes }
}
