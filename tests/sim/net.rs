//! The network between members: it loses, doubles, delays and cuts off, one way or both.

use rusd_testkit::TestRng;
use std::collections::BTreeSet;

/// Longest time that a message takes while the network is well, in microseconds.
const DELAY_MAX: u64 = 3_000;
/// The same while it is not.
pub const DELAY_MAX_SLOW: u64 = 2_500_000;

/// How the network is at the moment.
#[derive(Debug, Default)]
pub struct Net {
    /// (from, to) that hear nothing.
    cut: BTreeSet<(u64, u64)>,
    /// One message in so many is lost; 0 if none.
    loss: u64,
    /// One in so many comes twice; 0 if none.
    doubles: u64,
    slow: bool,
}

impl Net {
    /// After how long a message arrives: never, once, or twice.
    pub fn arrivals(&self, from: u64, to: u64, chance: &mut TestRng) -> Vec<u64> {
        if self.cut.contains(&(from, to)) || self.loss > 0 && chance.one_in(self.loss) {
            return Vec::new();
        }
        let slow = self.slow && chance.one_in(4);
        let max = if slow { DELAY_MAX_SLOW } else { DELAY_MAX };
        let is_doubled = self.doubles > 0 && chance.one_in(self.doubles);
        // The second may come late in any case.
        let longest = [max].into_iter().chain(is_doubled.then_some(DELAY_MAX_SLOW));
        longest.map(|max| chance.between(50, max)).collect()
    }

    /// Whether two hear each other at all.
    pub fn connects(&self, one: u64, other: u64) -> bool {
        !self.cut.contains(&(one, other)) && !self.cut.contains(&(other, one))
    }

    /// Nobody hears a member from now on, or only one other.
    pub fn mute(&mut self, id: u64, ids: &[u64], but: Option<u64>) {
        self.cut.extend(ids.iter().filter(|to| Some(**to) != but).map(|to| (id, *to)));
    }

    /// These members hear only each other from now on.
    pub fn deafen(&mut self, members: [u64; 2], ids: &[u64]) {
        let others = ids.iter().filter(|id| !members.contains(id));
        self.cut.extend(others.flat_map(|from| members.map(|to| (*from, to))));
    }

    /// Changes for the worse, or the better.
    pub fn change(&mut self, ids: &[u64], chance: &mut TestRng) {
        self.loss = [0, 0, 50, 10, 3][chance.below(5) as usize];
        self.doubles = [0, 20, 5][chance.below(3) as usize];
        self.slow = chance.one_in(3);
        let links = ids.iter().flat_map(|from| ids.iter().map(|to| (*from, *to)));
        self.cut = match chance.below(4) {
            0 => {
                // One member hears nothing, or is not heard, or both.
                let (alone, how) = (ids[chance.below(ids.len() as u64) as usize], chance.below(3));
                links.filter(|it| it.1 == alone && how != 1 || it.0 == alone && how != 0).collect()
            }
            1 => {
                let side = BTreeSet::from_iter(ids.iter().filter(|_| chance.one_in(2)));
                links.filter(|(from, to)| side.contains(from) != side.contains(to)).collect()
            }
            2 => links.filter(|_| chance.one_in(4)).collect(),
            _ => BTreeSet::new(),
        };
    }

    /// Heals all but the links of `broken` members. Half of the time these keep their cuts, and
    /// otherwise half of them are cut, in one direction or both.
    pub fn cut_only_links_of(&mut self, broken: &BTreeSet<u64>, ids: &[u64], chance: &mut TestRng) {
        let mut cut = std::mem::take(self).cut;
        cut.retain(|(from, to)| broken.contains(from) || broken.contains(to));
        if cut.is_empty() || chance.one_in(2) {
            let pairs = broken.iter().flat_map(|one| ids.iter().map(move |other| (*one, *other)));
            let links = pairs.filter(|(one, other)| one < other || !broken.contains(other));
            let cuts = links.flat_map(|(one, other)| match chance.below(8) {
                0 => vec![(one, other)],
                1 => vec![(other, one)],
                2 | 3 => vec![(one, other), (other, one)],
                _ => Vec::new(),
            });
            cut = cuts.collect();
        }
        self.cut = cut;
    }

    /// Everything is well again.
    pub fn heal(&mut self) {
        *self = Net::default();
    }
}
