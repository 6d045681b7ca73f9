//! The ledger on a real store.

use crate::automatic::PREFIXES_MAX;
use crate::explicit::CHILDREN_MAX;
use crate::{Decision, Ledger, Mode, Put, Refusal, Rules, StoreSize};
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

    /// Lets two intervals pass.
    fn rest(&self) {
        (0..2).for_each(|_| self.ledger().sample_growth(self.size()));
    }

    fn admit(&self, key: &str, bytes: usize) -> Decision {
        let (key, value_bytes) = (key.as_bytes(), Some(bytes));
        let put = Put { key, value_bytes, replaced_bytes: self.store.reader().row_bytes(key) };
        self.ledger().admit(&[put], self.size())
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
            Decision::Refuse(refusal) => Err(refusal),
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
        let report = self.ledger().report(self.size(), usize::MAX);
        let found = report.iter().find(|row| row.mode == mode && row.prefix == prefix.as_bytes());
        found.map(|row| row.usage).unwrap_or_default()
    }
}

const PODS: &str = "/registry/pods/default/";
const REPORTS: &str = "/registry/example.io/reports/";
const REPORT: &str = "/registry/example.io/reports/one";

#[test]
fn the_prefix_that_grows_is_refused_and_not_the_largest() {
    for pods in [1, 60, 74] {
        let mut member = Member::automatic();
        member.fill(PODS, pods);
        member.rest();
        let error = member.until_refused(|it| it.create(REPORTS));
        assert!(error.contains(&format!("{REPORTS:?} uses")), "{error}");
        assert!((80..=85).contains(&member.percent_full()), "{}", member.percent_full());
        member.rest();
        assert!(member.create(REPORTS).is_err());
        (0..30).for_each(|_| member.create(PODS).unwrap());
    }
}

#[test]
fn a_slow_leak_stops_halfway_to_the_ceiling() {
    let mut member = Member::automatic();
    member.until_refused(|it| {
        it.rest();
        it.create(REPORTS)
    });
    assert_eq!(member.percent_full(), 85);
    (0..30).for_each(|_| member.create(PODS).unwrap());
}

#[test]
fn a_rewriter_is_refused_until_each_compaction() {
    let mut member = Member::automatic();
    for _ in 0..4 {
        let error = member.until_refused(|it| it.put(REPORT, OBJECT));
        assert!(error.contains("85% full. The next compaction") || error.contains("84% full."));
        member.create(PODS).unwrap();
        member.compact();
        member.rest();
    }
}

#[test]
fn updates_have_a_reserve_and_leases_no_limit() {
    let mut member = Member::automatic();
    member.put(REPORT, OBJECT).unwrap();
    member.until_refused(|it| it.create(REPORTS));
    assert_eq!(member.percent_full(), 80);
    member.until_refused(|it| it.put(REPORT, OBJECT));
    assert_eq!(member.percent_full(), 85);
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
    for _ in 0..10 {
        member.restart(Some(100 * PERCENT as u64));
        member.until_refused(|it| it.create(REPORTS));
    }
    assert!(member.percent_full() <= 88, "{}", member.percent_full());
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
    assert_eq!(member.percent_full(), 71);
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
    for member in [Member::new("[{prefix: /a/, bytes: 10M}]", None), Member::automatic()] {
        let Decision::Admit(first, _) = member.admit("/a/1", PERCENT) else { panic!() };
        assert!(matches!(member.admit("/a/2", 1), Decision::Wait(_)));
        assert!(matches!(member.admit("/b/1", PERCENT), Decision::Admit(..)));
        member.ledger().release(first);
        assert!(matches!(member.admit("/a/2", 1), Decision::Admit(..)));
    }
}

#[test]
fn invented_prefixes_share_one_account_and_displace_no_large_one() {
    let mut member = Member::new("[{prefix: /t/, each-child: true, bytes: 1M}]", Some(1 << 30));
    (0..2 * CHILDREN_MAX).for_each(|number| member.apply(&format!("/t/{number}/k"), 1));
    member.apply("/t/z/k", PERCENT);
    assert!(member.ledger().has_overflow_grown());
    member.count();
    assert_eq!(
        member.ledger().report(member.size(), usize::MAX).len(),
        CHILDREN_MAX + PREFIXES_MAX + 1
    );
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
    assert!(error.contains("(other prefixes)") && member.percent_full() == 80, "{error}");
    member.create(PODS).unwrap();
    member.create("/registry/configmaps/").unwrap();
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
