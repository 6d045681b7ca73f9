//! The ledger on a real store, by examples. `tests/model` has the seeded runs.

use crate::automatic::PREFIXES_MAX;
use crate::explicit::CHILDREN_MAX;
use crate::{Decision, Ledger, Mode, Put, Refusal, Rules, StoreSize, Write};
use rusd_mvcc::Store;
use rusd_mvcc::backend::MemBackend;
use rusd_mvcc::usage::{Usage, UsageObserver};
use std::sync::{Arc, Mutex, MutexGuard};

/// One percent of the quota.
const PERCENT: usize = 1_000_000;
const OBJECT: usize = PERCENT / 10;

struct Shared(Mutex<Ledger>);

impl UsageObserver for Shared {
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

/// A store with a ledger. Its rows are dropped, since only the index is read.
struct Member {
    store: Store,
    ledger: Arc<Shared>,
    rules: Arc<Rules>,
    file_bytes: u64,
    created: usize,
}

impl Member {
    fn automatic() -> Member {
        Member::new("[]", Some(100 * PERCENT as u64))
    }

    fn new(rules: &str, quota: Option<u64>) -> Member {
        let (store, _) = Store::open(Arc::new(MemBackend::default())).unwrap();
        let rules = Arc::new(Rules::parse(format!("rules: {rules}").as_bytes()).unwrap());
        let ledger = Arc::new(Shared(Mutex::new(Ledger::new(None, 1))));
        let mut member = Member { store, ledger, rules, file_bytes: 0, created: 0 };
        member.store.observe_usage(member.ledger.clone());
        member.restart(quota);
        member
    }

    fn restart(&mut self, quota: Option<u64>) {
        *self.ledger() = Ledger::new(quota, self.store.revision());
        self.count();
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.0.lock().unwrap()
    }

    fn size(&self) -> StoreSize {
        StoreSize { in_use: self.store.key_cost(), file: self.file_bytes }
    }

    fn percent_full(&self) -> usize {
        (self.size().in_use as usize + PERCENT / 2) / PERCENT
    }

    fn count(&self) {
        let count = self.ledger().begin_count(self.rules.clone(), self.store.compact_revision());
        let result = count.run(&self.store.reader());
        self.ledger().finish_count(result, self.size());
    }

    fn compact(&mut self) {
        self.store.schedule_compaction(self.store.revision()).unwrap();
        self.count();
    }

    fn admit(&self, key: &str, bytes: usize) -> Decision {
        self.admit_txn(&[key], bytes, &[])
    }

    /// Decides about a transaction that puts `keys` and deletes `ranges`.
    fn admit_txn(&self, keys: &[&str], bytes: usize, ranges: &[(&str, &str)]) -> Decision {
        let (reader, value_bytes) = (self.store.reader(), Some(bytes));
        let puts = keys.iter().map(|key| key.as_bytes());
        let puts = puts.map(|key| Put { key, value_bytes, replaced_bytes: reader.row_bytes(key) });
        let mut write = Write { puts: puts.collect(), ..Write::default() };
        let ranges = Vec::from_iter(ranges.iter().map(|(a, b)| (a.as_bytes(), b.as_bytes())));
        write.deleted = write.find_deleted(&ranges, &self.rules, &reader);
        self.ledger().admit(&write, self.size())
    }

    /// Writes as a member without quotas would.
    fn apply(&mut self, key: &str, bytes: usize) {
        self.store.put(key.as_bytes(), &vec![0; bytes], 0);
        self.store.commit();
    }

    fn delete(&mut self, key: &str, end: &str) {
        self.store.delete_range(key.as_bytes(), end.as_bytes());
        self.store.commit();
    }

    fn put(&mut self, key: &str, bytes: usize) -> Result<(), Refusal> {
        match self.admit(key, bytes) {
            Decision::Admit(reservation, _) => {
                self.apply(key, bytes);
                self.ledger().release(reservation);
                Ok(())
            }
            Decision::Refuse(refusal) => {
                self.ledger().record_refusal(&refusal);
                Err(refusal)
            }
            Decision::Wait(_) => panic!("nothing is in flight"),
        }
    }

    fn create(&mut self, prefix: &str) -> Result<(), Refusal> {
        self.created += 1;
        self.put(&format!("{prefix}{}", self.created), OBJECT)
    }

    fn fill(&mut self, prefix: &str, percent: usize) {
        while self.percent_full() < percent {
            self.create(prefix).unwrap();
        }
    }

    fn until_refused(&mut self, mut write: impl FnMut(&mut Self) -> Result<(), Refusal>) -> String {
        (0..2000).find_map(|_| write(self).err()).expect("a refusal").to_string()
    }

    fn usage(&self, mode: Mode, prefix: &str) -> Usage {
        let report = self.ledger().report(usize::MAX);
        let found = report.iter().find(|row| row.mode == mode && row.prefix == prefix.as_bytes());
        found.map(|row| row.usage).unwrap_or_default()
    }
}

const PODS: &str = "/registry/pods/default/";
const REPORTS: &str = "/registry/example.io/reports/";
const REPORT: &str = "/registry/example.io/reports/one";

#[test]
fn the_prefix_that_grows_is_refused_and_not_the_largest() {
    for pods in [1, 60, 79] {
        let mut member = Member::automatic();
        member.fill(PODS, pods);
        let error = member.until_refused(|it| it.create(REPORTS));
        assert!(error.contains(&format!("{REPORTS:?} uses")), "{error}");
        assert!((83..=84).contains(&member.percent_full()), "{}", member.percent_full());
        assert!(member.create(REPORTS).is_err());
        (0..25).for_each(|_| member.create(PODS).unwrap());
    }
}

#[test]
fn clients_that_begin_beside_a_culprit_have_room_for_their_old_revisions() {
    let mut member = Member::automatic();
    member.until_refused(|it| it.create(REPORTS));
    // Pods grow by 2.6% and the others by 3.9%, before the first compaction.
    for number in 0..26 {
        member.create(PODS).unwrap();
        member.delete(PODS, "/registry/pods/e");
        (0..15).for_each(|_| member.put(&format!("/registry/r{}/k", number % 3), 9000).unwrap());
        assert!(member.create(REPORTS).is_err());
    }
}

#[test]
fn a_prefix_that_stopped_at_its_limit_is_excused_when_another_grows() {
    let mut member = Member::automatic();
    member.until_refused(|it| it.create(PODS));
    member.until_refused(|it| it.create(REPORTS));
    (0..4).for_each(|_| member.create(PODS).unwrap());
}

#[test]
fn culprits_that_take_turns_do_not_excuse_each_other_up_to_the_ceiling() {
    let mut member = Member::automatic();
    for prefix in [REPORTS, "/a/", "/b/"].repeat(20) {
        member.until_refused(|it| it.create(prefix));
    }
    assert!(member.percent_full() <= 93, "{}", member.percent_full());
    (0..8).for_each(|_| member.create(PODS).unwrap());
}

#[test]
fn a_culprit_is_excused_neither_by_leases_nor_while_it_keeps_trying() {
    let mut member = Member::automatic();
    member.until_refused(|it| it.create(REPORTS));
    for _ in 0..25 {
        member.create(PODS).unwrap();
        assert!(member.create(REPORTS).is_err());
    }
    while member.percent_full() < 92 {
        member.put("/registry/leases/a/b", 4000).unwrap();
    }
    assert!(member.create(REPORTS).is_err());
}

#[test]
fn what_a_member_applies_before_it_is_ready_is_no_growth() {
    let mut member = Member::automatic();
    (0..90).for_each(|number| member.apply(&format!("{PODS}old-{number}"), PERCENT - 9000));
    assert!(member.create(PODS).is_err());
    member.ledger().start_measuring(member.size());
    member.until_refused(|it| it.create(REPORTS));
    member.create(PODS).unwrap();
}

#[test]
fn a_full_store_names_what_fills_it_and_ranks_that_first() {
    let mut member = Member::automatic();
    (0..60).for_each(|number| member.apply(&format!("/registry/r{number}/k"), 2000));
    (0..94).for_each(|number| member.apply(&format!("{PODS}{number}"), PERCENT - 9000));
    member.restart(Some(100 * PERCENT as u64));
    member.apply("/registry/leases/a/b", 600);
    let first = |member: &Member| member.ledger().report(2)[0].prefix.clone();
    assert_eq!(first(&member), "/registry/pods/");
    member.apply(REPORT, 3 * PERCENT);
    assert_eq!(first(&member), REPORTS);
    for row in member.ledger().report(usize::MAX) {
        assert_eq!(row.bytes_limit, Some(row.usage.bytes()));
    }
    let refusal = member.put("/registry/r1/new", 10).unwrap_err();
    assert_eq!(
        refusal.to_string(),
        "rusd: prefix quota exceeded: the store is full (96% of the quota), and has no room for a \
         write of 161 B. \"/registry/example.io/reports/\" has grown most, to 2.9 MiB. \
         \"/registry/pods/\" is the largest, with 88.8 MiB. The next compaction frees old \
         revisions and deleted keys"
    );
    assert!(!refusal.text(|prefix| prefix == b"/registry/r1/").contains("/registry/"));
}

#[test]
fn keys_from_before_the_quotas_that_are_too_many_to_delete_at_once_stop_nobody() {
    let mut member = Member::new("[]", None);
    while member.size().in_use < 700_000 {
        member.apply(&format!("/small/keys/{:060}", member.store.revision()), 1);
    }
    member.restart(Some(1_000_000));
    (0..30).for_each(|number| member.put(&format!("{PODS}{number}"), 1000).unwrap());
    member.put("/small/keys/more", 1).unwrap();
}

#[test]
fn a_transaction_over_many_prefixes_stays_below_the_ceiling() {
    let mut member = Member::automatic();
    member.fill(PODS, 79);
    let keys = Vec::from_iter((0..17).map(|number| format!("/{number}/k")));
    let keys = Vec::from_iter(keys.iter().map(String::as_str));
    assert!(matches!(member.admit_txn(&keys, PERCENT, &[]), Decision::Refuse(_)));
}

#[test]
fn a_rewriter_is_refused_until_each_compaction() {
    let mut member = Member::automatic();
    for _ in 0..4 {
        let error = member.until_refused(|it| it.put(REPORT, OBJECT));
        assert!(error.contains("85% full. The next compaction") || error.contains("84% full."));
        member.create(PODS).unwrap();
        member.compact();
    }
}

#[test]
fn updates_have_a_reserve_and_leases_no_limit() {
    let mut member = Member::automatic();
    member.put(REPORT, OBJECT).unwrap();
    member.until_refused(|it| it.create(REPORTS));
    assert_eq!(member.percent_full(), 84);
    member.until_refused(|it| it.put(REPORT, OBJECT));
    assert_eq!(member.percent_full(), 86);
    while member.percent_full() < 99 {
        member.apply(REPORT, PERCENT);
    }
    for key in ["compact_rev_key", "/registry/leases/a/b", "/registry/masterleases/a"] {
        member.put(key, 600).unwrap();
        assert!(member.put(key, OBJECT).is_err(), "{key} is no way around the limit");
    }
}

#[test]
fn many_culprits_and_restarts_stay_below_the_ceiling() {
    let mut member = Member::automatic();
    member.until_refused(|it| it.create(REPORTS));
    for percent in [87, 89, 90, 91] {
        member.restart(Some(100 * PERCENT as u64));
        member.until_refused(|it| it.create(REPORTS));
        assert!((percent - 1..=percent).contains(&member.percent_full()));
    }
    member.create(PODS).unwrap();
    (0..200).for_each(|number| _ = member.until_refused(|it| it.create(&format!("/{number}/"))));
    assert_eq!(member.percent_full(), 95);
}

#[test]
fn room_stays_for_what_others_write_until_the_next_compaction() {
    let mut member = Member::automatic();
    let churn = |member: &mut Member| (0..90).for_each(|_| member.put(PODS, OBJECT).unwrap());
    churn(&mut member);
    member.compact();
    member.until_refused(|it| it.create(REPORTS));
    assert_eq!(member.percent_full(), 75);
    churn(&mut member);
}

#[test]
fn a_store_that_is_already_too_full_can_be_emptied() {
    let mut member = Member::automatic();
    (0..94).for_each(|number| member.apply(&format!("{REPORTS}{number}"), PERCENT - 9000));
    member.restart(Some(100 * PERCENT as u64));
    let key = format!("{REPORTS}1");
    assert!(member.put(&key, PERCENT).is_err());
    member.put(&key, PERCENT - 8900).unwrap();
}

#[test]
fn a_full_file_stops_only_those_who_fill_it() {
    let mut member = Member::automatic();
    member.file_bytes = 96 * PERCENT as u64;
    assert!(member.until_refused(|it| it.create(REPORTS)).contains("A defragmentation frees"));
    member.create(PODS).unwrap();
}

#[test]
fn a_rule_limits_each_child_and_keeps_a_reserve_for_updates() {
    let mut member = Member::new("[{prefix: /t/, each-child: true, bytes: 10000, keys: 20}]", None);
    (0..9).for_each(|number| member.put(&format!("/t/a/{number}"), 1000).unwrap());
    assert_eq!(
        member.put("/t/a/9", 1000).unwrap_err().to_string(),
        "rusd: prefix quota exceeded: \"/t/a/\" uses 8.9 KiB (0 B in old revisions), the write \
         needs 1.0 KiB, and its limit is 9.8 KiB. The next compaction frees old revisions and \
         deleted keys"
    );
    member.put("/t/a/0", 1000).unwrap();
    assert!(member.put("/t/a/0", 1000).is_err());
    member.put("/t/a/leases/node", 1000).unwrap();
    member.delete("/t/a/1", "/t/a/4");
    assert!(member.put("/t/a/9", 1000).is_err());
    member.compact();
    member.put("/t/a/9", 1000).unwrap();

    (0..20).for_each(|number| member.put(&format!("/t/b/{number}"), 1).unwrap());
    assert!(member.put("/t/b/more", 1).unwrap_err().to_string().contains("has 20 keys"));
    member.put("/t/b/0", 1).unwrap();
    member.delete("/t/b/0", "");
    member.put("/t/b/more", 1).unwrap();
    member.put("/elsewhere", OBJECT).unwrap();
}

#[test]
fn a_rule_caps_new_leases_and_never_their_renewals() {
    let mut member = Member::new("[{prefix: /a/, bytes: 10000}]", None);
    let lease = |number: usize| format!("/a/b/leases/kube-node-lease/{number}");
    (0..19).for_each(|number| member.put(&lease(number), 1000).unwrap());
    assert!(member.put(&lease(19), 1000).is_err());
    (0..100).for_each(|_| member.put(&lease(0), 1000).unwrap());
    assert!(member.put(&lease(0), 5000).is_err());
}

#[test]
fn deletions_make_up_for_creations_under_the_same_limit() {
    let mut member = Member::new("[{prefix: /q/, each-child: true, keys: 2}]", None);
    ["/q/a/1", "/q/a/2", "/q/a/3", "/q/b/1"].iter().for_each(|key| member.apply(key, 1));
    member.apply("/q/a/gone", 1);
    member.delete("/q/a/gone", "");
    for (puts, ranges, passes) in [
        (&["/q/a/x"][..], &[("/q/a/1", "")][..], true),
        (&["/q/a/x", "/q/a/y"], &[("/q/a/1", "/q/a/3")], true),
        (&["/q/a/x", "/q/a/y", "/q/b/x", "/q/b/y"], &[("/", "\0")], true),
        (&["/q/a/x"], &[], false),
        (&["/q/a/x"], &[("/q/a/gone", ""), ("/q/a/never", "")], false),
        (&["/q/a/x"], &[("/q/b/1", "")], false),
        (&["/q/a/x", "/q/a/y"], &[("/q/a/1", ""), ("/q/a/0", "/q/a/2")], false),
        (&["/q/a/x", "/q/a/3"], &[("/q/a/3", "/q/a/4")], false),
    ] {
        match member.admit_txn(puts, 1, ranges) {
            Decision::Admit(reservation, _) if passes => member.ledger().release(reservation),
            Decision::Refuse(_) if !passes => {}
            decision => panic!("{puts:?} and {ranges:?}: {decision:?}"),
        }
    }
}

#[test]
fn two_writes_at_the_limit_cannot_count_the_same_deletion() {
    let mut member = Member::new("[{prefix: /q/, keys: 50}]", None);
    (0..50).for_each(|number| member.apply(&format!("/q/{number}"), 1));
    assert!(matches!(member.admit_txn(&["/q/x"], 1, &[("/q/0", "")]), Decision::Admit(..)));
    assert!(matches!(member.admit_txn(&["/q/y"], 1, &[("/q/0", "")]), Decision::Wait(_)));
}

#[test]
fn every_rule_is_reported() {
    let rules = "[{prefix: /a/, each-child: true, keys: 9}, {prefix: /b/, each-child: true, \
                 keys: 90}, {prefix: /c/*, keys: 1}]";
    let mut member = Member::new(rules, None);
    ["/a/1/k", "/a/2/k", "/a/3/k", "/b/1/k", "/c/k"].iter().for_each(|key| member.apply(key, 1));
    let report = member.ledger().report(2);
    let rows = Vec::from_iter(report.into_iter().map(|row| (row.prefix, row.usage.keys)));
    let expected = [("/a/1/", 1), ("/a/2/", 1), ("/b/1/", 1), ("/c/*", 0)];
    assert_eq!(rows, expected.map(|(prefix, keys)| (prefix.into(), keys)));
}

#[test]
fn keys_beyond_a_lowered_limit_can_take_the_steps_of_a_deletion() {
    let mut member = Member::new("[{prefix: /a/, bytes: 1000}]", None);
    member.apply("/a/1", 5000);
    assert!(member.put("/a/1", 6000).is_err());
    member.put("/a/1", 5100).unwrap();
    assert!(member.put("/a/1", 5100).is_err());
    member.compact();
    member.put("/a/1", 5100).unwrap();
}

#[test]
fn a_rule_that_warns_admits() {
    let member = Member::new("[{prefix: /a/, keys: 0, action: warn}]", None);
    for _ in 0..3 {
        assert!(matches!(member.admit("/a/1", 1), Decision::Admit(_, warned) if warned.len() == 1));
    }
}

#[test]
fn writes_in_flight_delay_their_own_prefix_and_refuse_nobody() {
    for member in [Member::new("[{prefix: /a/, bytes: 5M}]", None), Member::automatic()] {
        let Decision::Admit(first, _) = member.admit("/a/1", PERCENT * 6 / 10) else { panic!() };
        assert!(matches!(member.admit("/a/2", 1), Decision::Wait(_)));
        assert!(matches!(member.admit("/b/1", 1), Decision::Admit(..)));
        member.ledger().release(first);
        assert!(matches!(member.admit("/a/2", 1), Decision::Admit(..)));
    }
}

#[test]
fn writes_in_flight_are_bounded_over_all_prefixes_except_leases() {
    let member = Member::automatic();
    let is_admitted = |key: &str, bytes| matches!(member.admit(key, bytes), Decision::Admit(..));
    assert_eq!((0..100).filter(|it| is_admitted(&format!("/{it}/k"), OBJECT)).count(), 10);
    assert!(is_admitted("/registry/leases/a/b", 600));
}

#[test]
fn a_barrier_releases_the_writes_that_were_proposed_before_it() {
    let member = Member::new("[{prefix: /t/, each-child: true, keys: 1}]", None);
    let propose = |key| {
        let Decision::Admit(mut reservation, _) = member.admit(key, 1) else { panic!() };
        member.ledger().record_proposal(&mut reservation);
        reservation
    };
    let waits = |key| matches!(member.admit(key, 1), Decision::Wait(_));
    let (before, _unproposed) = (propose("/t/before/1"), member.admit("/t/unproposed/1", 1));
    let barrier = member.ledger().barrier();
    propose("/t/after/1");
    assert!(waits("/t/before/2") && member.ledger().has_proposal_before(barrier));
    member.ledger().release_before(barrier);
    assert!(waits("/t/after/2") && waits("/t/unproposed/2"));
    propose("/t/before/2");
    // Its call may still end later, and must not release anything twice.
    member.ledger().release(before);
    assert!(waits("/t/before/3"));
}

#[test]
fn invented_prefixes_share_one_account_and_displace_no_large_one() {
    let mut member = Member::new("[{prefix: /t/, each-child: true, bytes: 1M}]", Some(1 << 30));
    (0..2 * CHILDREN_MAX).for_each(|number| member.apply(&format!("/t/{number}/k"), 1));
    member.apply("/t/z/k", PERCENT);
    assert!(member.ledger().has_overflow_grown());
    member.count();
    assert_eq!(member.ledger().report(usize::MAX).len(), CHILDREN_MAX + PREFIXES_MAX + 1);
    assert!(member.ledger().untracked_bytes() > 0 && member.put("/t/z/more", 1).is_err());
    assert_eq!(
        member.usage(Mode::Automatic, "(other prefixes)").keys as usize,
        2 * CHILDREN_MAX + 1 - PREFIXES_MAX
    );
}

#[test]
fn a_client_that_invents_prefixes_is_refused_and_small_pods_are_not() {
    let mut member = Member::automatic();
    member.put(PODS, 100).unwrap();
    let error = member.until_refused(|it| {
        if it.ledger().has_overflow_grown() {
            it.count();
        }
        it.create(&format!("/jobs/{}/", it.created))
    });
    assert!(error.contains("(other prefixes)") && member.percent_full() == 84, "{error}");
    member.create(PODS).unwrap();
    member.create("/registry/configmaps/").unwrap();
}

#[test]
fn a_culprit_takes_its_growth_along_when_it_leaves_the_overflow() {
    let mut member = Member::automatic();
    (0..=PREFIXES_MAX).for_each(|number| member.apply(&format!("/small/{number}/k"), 100));
    member.fill(PODS, 80);
    assert!(member.until_refused(|it| it.create(REPORTS)).contains("(other prefixes)"));
    member.count();
    assert!(member.create(REPORTS).unwrap_err().to_string().contains(REPORTS));
    member.create("/small/new/").unwrap();
}

#[test]
fn a_count_joins_the_keys_of_a_prefix_that_others_interrupt() {
    let mut member = Member::automatic();
    for key in ["/c/pods/x/secrets/a/1", "/c/pods/x/secrets/b/c/jobs/1", "/c/pods/x/secrets/d/1"] {
        member.apply(key, 10);
    }
    let recorded = member.ledger().report(usize::MAX);
    member.count();
    assert_eq!((recorded.len(), member.ledger().report(usize::MAX)), (2, recorded));
}

#[test]
fn writes_during_a_count_are_counted_once() {
    let mut member = Member::new("[{prefix: /a/, keys: 9}]", Some(1 << 30));
    for key in ["/a/1", "/a/b/1", "/a/c"] {
        member.apply(key, 10);
    }
    let count = member.ledger().begin_count(member.rules.clone(), -1);
    member.apply("/a/1", 20);
    member.delete("/a/c", "");
    let result = count.run(&member.store.reader());
    member.apply("/a/d", 30);
    let usage = |it: &Member| [Mode::Rule, Mode::Automatic].map(|mode| it.usage(mode, "/a/"));
    let expected = usage(&member);
    assert_eq!(expected.map(|usage| usage.keys), [3, 2]);
    member.ledger().finish_count(result, member.size());
    assert_eq!(usage(&member), expected);
    member.count();
    assert_eq!(usage(&member), expected);
}
