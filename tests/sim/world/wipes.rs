//! Lost volumes, and what must hold after them.

use super::self_join::Host;
use super::{Event, Node, World};
use crate::bug::Bug;
use crate::invariants::Check;
use crate::member::found;

/// How long a wiped host stays down at most, in microseconds.
const DOWN_MAX: u64 = 1_500_000;
/// One in this many new members is wiped again, within the time that a join takes.
const JOINS_PER_WIPE: u64 = 4;
const JOIN_TIME: u64 = 1_200_000;

impl World {
    /// Gives each founder a host, or starts all hosts on empty volumes.
    pub(super) fn create_hosts(&mut self) {
        if self.plan.starts_empty {
            self.nodes.clear();
        }
        for host in 1..=self.plan.founders {
            self.hosts.insert(host, Host::Member(host));
            if self.plan.starts_empty {
                self.restart_empty(host);
            }
        }
    }

    fn restart_empty(&mut self, host: u64) {
        self.hosts.insert(host, Host::Down);
        let down = self.chance.between(100, DOWN_MAX);
        self.after(down, Event::StartHost(host));
    }

    pub(super) fn disturb_join(&mut self, host: u64) {
        if self.chance.one_in(JOINS_PER_WIPE) {
            let delay = self.chance.below(JOIN_TIME);
            self.after(delay, Event::Wipe(host));
        }
    }

    pub(super) fn has_data(&self, id: u64) -> bool {
        self.nodes.get(&id).is_some_and(|node| !node.gone)
    }

    /// Whether a majority of the voters have their data, not counting one.
    fn keeps_quorum(&self, voters: &[u64], without: Option<u64>) -> bool {
        let intact = voters.iter().filter(|id| Some(**id) != without && self.has_data(**id));
        intact.count() > voters.len() / 2
    }

    /// Kills the process on a host and empties its volume.
    pub(super) fn wipe(&mut self, host: u64) {
        if self.safe {
            return;
        }
        let Host::Member(id) = self.hosts[&host] else { return self.restart_empty(host) };
        let voters = self.checks.members.newest().1.voters;
        if self.plan.spares_quorum && !self.keeps_quorum(&voters, Some(id)) {
            return;
        }
        self.say(|| format!("host {host} loses the volume of {id}"));
        self.count(if self.nodes[&id].is_joining { "wiped while joining" } else { "wiped" });
        self.stop(id);
        if self.bug == Some(Bug::WithoutSelfJoin) {
            return self.bootstrap_again(id);
        }
        self.node(id).gone = true;
        self.restart_empty(host);
    }

    /// A start without the flag, whose check for an earlier bootstrap gets no response.
    fn bootstrap_again(&mut self, id: u64) {
        let founders = self.plan.founders;
        let node = self.node(id);
        *node = Node { joined: true, incarnation: node.incarnation, ..Node::default() };
        found(&node.disk, founders);
        (1..=founders).for_each(|other| self.crash(other));
        self.after(1, Event::Start(id));
    }

    /// A second cluster is right only if no volume has data, and no minority of the volumes took
    /// acknowledged writes with it. It is not simulated: the invariants are those of one history.
    pub(super) fn check_second_founding(&mut self) -> Check {
        let intact = self.nodes.keys().find(|id| self.has_data(**id));
        ensure!(intact.is_none(), "second cluster: it is founded although {intact:?} has data");
        let is_loss = self.checks.writes.count > 0 && self.nodes.len() <= self.hosts.len() / 2;
        ensure!(!is_loss, "lost write: a second cluster follows the loss of a minority");
        Ok(())
    }

    /// Whether only an operator can help. A change that no survivor knows to be committed does not
    /// count, so the survivors' own configurations matter too.
    pub(super) fn is_quorum_lost(&self) -> bool {
        let survivors = self.nodes.keys().filter_map(|id| self.process(*id));
        let known = survivors.map(|process| process.members().conf_state());
        let mut all = known.chain([self.checks.members.newest().1]);
        let is_founded = !self.nodes.is_empty();
        is_founded && self.leader().is_none() && all.any(|it| !self.keeps_quorum(&it.voters, None))
    }

    /// Every host has a voter again.
    pub(super) fn check_hosts(&self) -> Check {
        let serves = |host: &Host| matches!(host, Host::Member(id) if self.serves(*id));
        match self.hosts.iter().find(|(_, host)| !serves(host)) {
            Some((host, _)) => Err(format!("liveness: host {host} has not joined")),
            None => Ok(()),
        }
    }
}
