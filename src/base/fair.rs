//! Whose work is done next: that of the caller who has had the least time, and of theirs, that for
//! the prefix which has had the least. So it is of no use to ask for much at once.

use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Callers that are told apart, and prefixes of each. Further ones count as one.
const ACCOUNTS_MAX: usize = 64;
/// Work cannot be interrupted. So that nobody waits for a long piece of somebody else's, so many
/// more may run than usual for prefixes that have none running, and as many again for such callers.
const RUNNING_BEYOND_MAX: usize = 2;

/// Whose work it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Party {
    /// The name of a user or in a certificate; empty without one.
    pub caller: Bytes,
    pub prefix: Bytes,
}

/// Kept while there is work.
#[derive(Debug, Default)]
struct Account<T> {
    used: Duration,
    running: usize,
    work: T,
}

type Accounts<T> = BTreeMap<Bytes, Account<T>>;

/// Who is new begins level with who has had the least: a pause earns nothing.
fn open<T: Default>(accounts: &mut Accounts<T>, mut name: Bytes) -> &mut Account<T> {
    if accounts.len() >= ACCOUNTS_MAX && !accounts.contains_key(&name) {
        name = Bytes::new();
    }
    let used = accounts.values().map(|account| account.used).min().unwrap_or_default();
    accounts.entry(name).or_insert_with(|| Account { used, ..Account::default() })
}

/// Jobs that wait. Each belongs to a call under way, which bounds their number.
#[derive(Debug)]
pub struct FairQueue<J> {
    callers: Accounts<Accounts<VecDeque<J>>>,
    running: usize,
    usual: usize,
}

impl<J> FairQueue<J> {
    /// So many jobs usually run at a time.
    pub fn new(usual: usize) -> Self {
        Self { callers: Accounts::new(), running: 0, usual }
    }

    /// No more jobs ever run at a time.
    pub fn running_max(&self) -> usize {
        self.usual + 2 * RUNNING_BEYOND_MAX
    }

    pub fn push(&mut self, party: Party, job: J) {
        let caller = open(&mut self.callers, party.caller);
        open(&mut caller.work, party.prefix).work.push_back(job);
    }

    /// A job that may run now, and the party to name in [`FairQueue::end`].
    pub fn begin(&mut self) -> Option<(Party, J)> {
        let beyond = |running: usize| if running == 0 { RUNNING_BEYOND_MAX } else { 0 };
        let all = self.callers.iter().flat_map(|of| of.1.work.iter().map(move |to| (of, to)));
        let ready = all.filter(|((_, caller), (_, prefix))| {
            let most = self.usual + beyond(caller.running) + beyond(prefix.running);
            !prefix.work.is_empty() && self.running < most
        });
        let ((caller, _), (prefix, _)) =
            ready.min_by_key(|((_, caller), (_, prefix))| (caller.used, prefix.used))?;
        let party = Party { caller: caller.clone(), prefix: prefix.clone() };
        let caller = self.callers.get_mut(&party.caller)?;
        let prefix = caller.work.get_mut(&party.prefix)?;
        self.running += 1;
        caller.running += 1;
        prefix.running += 1;
        Some((party, prefix.work.pop_front()?))
    }

    /// Jobs of a party that have not begun.
    pub fn waiting(&self, party: &Party) -> usize {
        let prefix = self.callers.get(&party.caller).and_then(|of| of.work.get(&party.prefix));
        prefix.map_or(0, |prefix| prefix.work.len())
    }

    /// A job that was begun has taken so long.
    pub fn end(&mut self, party: &Party, took: Duration) {
        let caller = self.callers.get_mut(&party.caller).expect("it has a job running");
        let prefix = caller.work.get_mut(&party.prefix).expect("it has a job running");
        self.running -= 1;
        (caller.running, caller.used) = (caller.running - 1, caller.used + took);
        (prefix.running, prefix.used) = (prefix.running - 1, prefix.used + took);
        if prefix.running == 0 && prefix.work.is_empty() {
            caller.work.remove(&party.prefix);
        }
        if caller.work.is_empty() {
            self.callers.remove(&party.caller);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn party(caller: &str, prefix: &str) -> Party {
        Party { caller: caller.to_owned().into(), prefix: prefix.to_owned().into() }
    }

    #[test]
    fn time_is_shared_by_callers_and_then_by_prefixes() {
        let mut queue = FairQueue::new(1);
        let asked = [("a", "/pods/", 10), ("a", "/nodes/", 1), ("b", "/pods/", 2)];
        for (at, (caller, prefix, ms)) in asked.into_iter().enumerate() {
            (0..2000).for_each(|_| queue.push(party(caller, prefix), (at, ms)));
        }
        let mut had = [0u64; 3];
        while had.iter().sum::<u64>() < 4000 {
            let (party, (at, ms)) = queue.begin().unwrap();
            had[at] += ms;
            queue.end(&party, Duration::from_millis(ms));
        }
        for (got, want) in had.into_iter().zip([1000, 1000, 2000]) {
            assert!(got.abs_diff(want) <= 10, "{had:?}");
        }
    }

    #[test]
    fn nobody_waits_for_the_long_jobs_of_another() {
        let mut queue = FairQueue::new(2);
        let mut begun = |parties: &mut dyn Iterator<Item = Party>| {
            parties.for_each(|party| queue.push(party, ()));
            std::iter::from_fn(|| queue.begin()).count()
        };
        assert_eq!(begun(&mut (0..9).map(|_| party("a", "/pods/"))), 2);
        assert_eq!(begun(&mut (0..9).map(|n| party("a", &n.to_string()))), RUNNING_BEYOND_MAX);
        assert_eq!(begun(&mut (0..9).map(|n| party(&n.to_string(), ""))), RUNNING_BEYOND_MAX);
        assert_eq!(queue.running, queue.running_max());
    }

    #[test]
    fn accounts_are_few_and_go_with_their_work() {
        let mut queue = FairQueue::new(1);
        (0..500).for_each(|n| queue.push(party(&n.to_string(), &n.to_string()), ()));
        assert_eq!(queue.callers.len(), ACCOUNTS_MAX + 1);
        for _ in 0..500 {
            let (party, ()) = queue.begin().unwrap();
            queue.end(&party, Duration::from_millis(1));
        }
        assert!(queue.callers.is_empty());
    }
}
