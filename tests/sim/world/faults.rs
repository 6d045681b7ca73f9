//! What goes wrong, and how it is mended.

use super::{Event, World};
use crate::bug::Bug;
use crate::invariants::Check;
use crate::member::{Facts, Life};
use crate::plan::Plan;
use rusd_base::ids::MemberId;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// By how much a clock jumps at most, in microseconds.
const JUMP_MAX: u64 = 3_000_000;
/// How long a member whose start was refused stays away at most.
const REFUSED_MAX: u64 = 5_000_000;

impl World {
    pub(super) fn fault(&mut self) -> Check {
        if self.safe || self.is_calm() {
            return Ok(());
        }
        let next = self.chance.between(20_000, 1_500_000);
        self.after(next, Event::Fault);
        let there = self.nodes.iter().filter(|(_, node)| !node.gone);
        let ids: Vec<u64> = there.map(|(id, _)| *id).collect();
        let leads = |id: &u64| self.life(*id).is_some_and(|life| life.standing().is_leader);
        let leader = ids.iter().copied().find(leads);
        let any = ids[self.chance.below(ids.len() as u64) as usize];
        // Leaders have more to lose.
        let id = leader.filter(|_| self.chance.one_in(2)).unwrap_or(any);
        if self.plan.damage && self.chance.one_in(4) {
            self.damage(id);
            return Ok(());
        }
        if self.plan.lifecycle && self.chance.one_in(3) {
            return self.lifecycle_fault(any, &ids);
        }
        match self.chance.below(12) {
            0 | 1 => self.crash(id),
            2 => {
                // All lose power at once.
                ids.iter().for_each(|id| self.crash(*id));
            }
            3 | 4 => self.net.change(&ids, &mut self.chance),
            5 => self.net.heal(),
            6 => {
                let pause = self.chance.between(10_000, 6_000_000);
                let until = self.now + pause;
                let node = self.nodes.get_mut(&id).expect("an id of ours");
                match self.chance.below(4) {
                    0 => node.paused_until = node.paused_until.max(until),
                    1 => {
                        node.paused_until = node.paused_until.max(until);
                        node.clock.stand_still(self.now, pause);
                    }
                    2 => node.behind_until = node.behind_until.max(until),
                    // Raft's thread alone.
                    _ => node.busy_until = node.busy_until.max(until),
                }
                self.say(|| format!("{id} pauses until {until}"));
            }
            7 => {
                let node = self.nodes.get_mut(&id).expect("an id of ours");
                node.slow_disk = !node.slow_disk;
            }
            8 => self.nodes.get_mut(&id).expect("an id of ours").next_save_fails = true,
            9 => {
                let full = self.chance.between(10_000, 4_000_000);
                self.nodes.get_mut(&id).expect("an id of ours").disk_full_until = self.now + full;
            }
            10 if self.plan.jumps => {
                let ahead = self.chance.below(JUMP_MAX);
                self.nodes.get_mut(&id).expect("an id of ours").clock.jump(ahead);
                self.checks.leases.jumps(ahead);
            }
            _ => {
                let to = ids[self.chance.below(ids.len() as u64) as usize];
                if self.is_free(id) {
                    return self.with(id, |life, env| life.transfer_to(to, env));
                }
            }
        }
        Ok(())
    }

    /// A member loses power, and starts again after a while.
    pub(super) fn crash(&mut self, id: u64) {
        let longest = if self.chance.one_in(2) { 3_000_000 } else { 5_000 };
        self.crash_for(id, longest);
    }

    /// The same, with the longest time until it is there again.
    pub(super) fn crash_for(&mut self, id: u64, longest: u64) {
        if !self.stop(id) {
            return;
        }
        self.crashes += 1;
        self.say(|| format!("{id} loses power"));
        let now = self.now;
        let node = self.nodes.get_mut(&id).expect("an id of ours");
        node.disk.crash(now, &mut self.chance);
        if self.bug == Some(Bug::MembersNotSecured) {
            // The store's record of a change would make up for the log's.
            node.engine.forget_flushes();
            node.applied_before = 0;
        }
        node.engine = Arc::new(node.engine.after_crash(&mut self.chance));
        let pause = self.chance.between(100, longest);
        self.after(pause, Event::Start(id));
    }

    /// A member is there no more, and whoever talked to it finds out. False if it was not.
    pub(super) fn stop(&mut self, id: u64) -> bool {
        let node = self.nodes.get_mut(&id).expect("an id of ours");
        let Some(life) = node.life.take() else { return false };
        // An engine that a start has made from a snapshot is not kept here, and so is lost whole.
        let is_kept = life.has_store() && Arc::ptr_eq(&life.engine(), &node.engine);
        node.applied_before = if is_kept { life.applied } else { 0 };
        node.lost_entry = life.lost_entry().filter(|_| self.bug != Some(Bug::LostEntryForgotten));
        node.incarnation += 1;
        node.busy_until = 0;
        node.behind_until = 0;
        node.paused_until = 0;
        node.to_store.clear();
        node.to_raft.clear();
        node.from_disk.clear();
        node.next_save_fails = false;
        for op in self.clients.at(id) {
            self.finish(op, None);
        }
        self.lose_watchers(id);
        true
    }

    pub(super) fn start(&mut self, id: u64) -> Check {
        let node = self.nodes.get(&id).expect("an id of ours");
        if node.life.is_some() || node.gone {
            return Ok(());
        }
        if !node.disk.keeps_its_promise() && self.bug != Some(Bug::CutLogTrusted) {
            node.disk.put_back();
            self.cut_logs += 1;
            let away = self.chance.below(REFUSED_MAX);
            self.after(away, Event::Start(id));
            return Ok(());
        }
        let mut remotes = BTreeSet::new();
        if !node.joined {
            let Some(others) = self.join(id) else { return Ok(()) };
            remotes = others;
        }
        let node = self.nodes.get_mut(&id).expect("just seen");
        node.joined = true;
        let Plan { snapshots, ties, gathers, .. } = self.plan;
        let (seed, life, bug) = (self.seed, node.incarnation, self.bug);
        let (damaged, applied_before) = (node.damaged, node.applied_before);
        let facts = Facts { seed, life, snapshots, ties, gathers, bug, damaged, applied_before };
        let now = self.start + Duration::from_micros(node.clock.at(self.now));
        let (mut life, done) = Life::start(id, &node.disk, &node.engine, facts, remotes, now)?;
        node.lost_entry.into_iter().for_each(|entry| life.resume_lost_entry(entry));
        let (applied, members) = (life.applied, life.members());
        let members = members.conf_state();
        if life.members().is_removed(MemberId(id)) {
            self.after(1, Event::Leave(id, self.nodes[&id].incarnation));
        }
        self.say(|| format!("{id} starts at {applied} with {members:?}"));
        self.nodes.get_mut(&id).expect("just seen").life = Some(life);
        self.note(applied);
        for one in done {
            self.in_history(id, &one)?;
        }
        self.checks.members.begins(id, applied, &members)?;
        self.checks.durable.starts(id, applied);
        self.with(id, |life, env| life.begin(env))
    }

    pub(super) fn heal(&mut self) -> Check {
        self.safe = true;
        self.say(|| "everything heals".to_owned());
        self.net.heal();
        let ids: Vec<u64> = self.nodes.keys().copied().collect();
        for id in ids {
            let node = self.nodes.get_mut(&id).expect("an id of ours");
            node.slow_disk = false;
            node.next_save_fails = false;
            node.disk_full_until = 0;
            node.out_of_space_until = 0;
            self.start(id)?;
        }
        self.clients.rest();
        Ok(())
    }
}
