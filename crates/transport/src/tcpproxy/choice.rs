//! Which server a connection goes to: the preferred ones that can be reached, in turns, as often as
//! their weights say.

use crate::dns::Target;
use parking_lot::Mutex;

/// Turns of a server for each unit of its weight, beside the one that every server has: those
/// without weight among others get few connections, and equal ones equally many.
const TURNS_PER_WEIGHT: i64 = 100;

struct Server {
    target: Target,
    is_out: bool,
    /// Turns that it is owed, less those that it had before its time.
    credit: i64,
}

pub(super) struct Choice(Mutex<Vec<Server>>);

impl Choice {
    pub(super) fn new(targets: Vec<Target>) -> Choice {
        let server = |target| Server { target, is_out: false, credit: 0 };
        Choice(Mutex::new(targets.into_iter().map(server).collect()))
    }

    /// The next one's place; `None` if all are left out.
    pub(super) fn pick(&self) -> Option<(usize, Target)> {
        let mut servers = self.0.lock();
        let preferred = |server: &&mut Server| !server.is_out;
        let best =
            servers.iter_mut().filter(preferred).map(|server| server.target.priority).min()?;
        let mut turns = 0;
        let mut next: Option<(usize, i64)> = None;
        for (place, server) in servers.iter_mut().enumerate() {
            if server.is_out || server.target.priority != best {
                continue;
            }
            let own = i64::from(server.target.weight) * TURNS_PER_WEIGHT + 1;
            turns += own;
            server.credit += own;
            if next.is_none_or(|(_, credit)| server.credit > credit) {
                next = Some((place, server.credit));
            }
        }
        let (place, _) = next?;
        servers[place].credit -= turns;
        Some((place, servers[place].target.clone()))
    }

    /// A server that cannot be reached.
    pub(super) fn leave_out(&self, place: usize) {
        self.0.lock()[place].is_out = true;
    }

    /// A server that can be reached again.
    pub(super) fn take_in(&self, place: usize) {
        let server = &mut self.0.lock()[place];
        (server.is_out, server.credit) = (false, 0);
    }

    pub(super) fn left_out(&self) -> Vec<(usize, Target)> {
        let servers = self.0.lock();
        let all = servers.iter().enumerate().filter(|(_, server)| server.is_out);
        all.map(|(place, server)| (place, server.target.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choice(targets: &[(&str, u16, u16)]) -> Choice {
        let target = |&(host, priority, weight): &(&str, u16, u16)| Target {
            host: host.to_owned(),
            port: 1,
            priority,
            weight,
        };
        Choice::new(targets.iter().map(target).collect())
    }

    fn picked(choice: &Choice, count: usize) -> String {
        let host = |_| choice.pick().map_or("-".to_owned(), |(_, target)| target.host);
        (0..count).map(host).collect()
    }

    #[test]
    fn equal_ones_in_turns() {
        let choice = choice(&[("a", 0, 0), ("b", 0, 0), ("c", 0, 0)]);
        assert_eq!(picked(&choice, 7), "abcabca");
        choice.leave_out(1);
        assert_eq!(picked(&choice, 4).replace(['a', 'c'], ""), "");
        choice.take_in(1);
        assert!(picked(&choice, 3).contains('b'));
    }

    #[test]
    fn by_priority_and_weight() {
        let choice = choice(&[("a", 1, 9), ("b", 0, 3), ("c", 0, 1), ("d", 0, 0)]);
        let picked = |count| picked(&choice, count);
        let hundred = picked(100);
        let times = |host: char| hundred.matches(host).count();
        assert_eq!(times('a'), 0);
        assert!((74..=76).contains(&times('b')) && times('d') <= 1, "{hundred}");
        for place in 1..4 {
            choice.leave_out(place);
        }
        assert_eq!(picked(2), "aa");
        choice.leave_out(0);
        assert_eq!(picked(1), "-");
        assert_eq!(choice.left_out().len(), 4);
    }
}
