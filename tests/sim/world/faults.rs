//! What goes wrong, and how it is mended.

use super::{Event, Node, World};
use crate::bug::Bug;
use crate::clients::CLIENTS;
use crate::invariants::Check;
use crate::member::{Facts, Kept, Ports, Process, THREADS, Task};
use rusd_base::ids::MemberId;
use std::collections::BTreeSet;
use std::sync::Arc;

/// By how much a clock jumps at most, in microseconds.
const JUMP_MAX: u64 = 3_000_000;
/// How long a member whose start was refused stays away at most.
const REFUSED_MAX: u64 = 5_000_000;
/// The least and the most that each save of a slow leader takes: on both sides of the limits for a
/// hung write and for a stall.
const SLOW_LEADER_SAVE: (u64, u64) = (300_000, 2_500_000);

impl World {
    pub(super) fn fault(&mut self) -> Check {
        if !self.has_faults() {
            return Ok(());
        }
        let next = self.chance.between(20_000, 1_500_000);
        self.after(next, Event::Fault);
        let there = self.nodes.iter().filter(|(_, node)| !node.gone);
        let ids: Vec<u64> = there.map(|(id, _)| *id).collect();
        if self.plan.wipes && (ids.is_empty() || self.chance.one_in(3)) {
            let host = 1 + self.chance.below(self.plan.founders);
            self.wipe(host);
            return Ok(());
        }
        let leads = |id: &u64| self.process(*id).is_some_and(|process| process.status().is_leader);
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
        if self.plan.slow_leaders && !self.chance.one_in(8) {
            let delay = self.chance.between(SLOW_LEADER_SAVE.0, SLOW_LEADER_SAVE.1);
            self.say(|| format!("each save of {leader:?} takes {delay} µs"));
            for (id, node) in &mut self.nodes {
                node.save_delay = if leader == Some(*id) { delay } else { 0 };
            }
            self.net.heal();
            return Ok(());
        }
        match self.chance.below(13) {
            0 | 1 => self.crash(id),
            2 => ids.iter().for_each(|id| self.crash(*id)),
            3 | 4 => {
                let all = Vec::from_iter(ids.into_iter().chain(self.empty_host_addresses()));
                self.net.change(&all, &mut self.chance);
            }
            5 => self.net.heal(),
            6 | 12 => {
                let pause = self.chance.between(10_000, 6_000_000);
                let until = self.now + pause;
                let node = self.nodes.get_mut(&id).expect("an id of ours");
                let kind = self.chance.below(4);
                if kind < 2 {
                    // Raft's thread, whose pause deposes a leader, or any.
                    let thread = self.chance.below([1, THREADS as u64][kind as usize]) as usize;
                    node.threads[thread].1 = node.threads[thread].1.max(until);
                } else {
                    node.paused_until = node.paused_until.max(until);
                }
                if kind == 3 {
                    node.clock.stand_still(self.now, pause);
                    self.after(pause, Event::WakeUp(id));
                }
                self.say(|| format!("{id} pauses until {until}"));
            }
            7 => self.node(id).slow_disk ^= true,
            8 => {
                self.say(|| format!("LeaseKeeper and WatchHub of {id} are restarted"));
                if let Some(term) = self.process(id).and_then(|it| it.state().promoted_term()) {
                    self.checks.leases.keeper_crashed(term);
                }
                self.with(id, Process::restart_derived_actors)?;
            }
            9 => {
                let longest = if self.chance.one_in(2) { 50_000 } else { 4_000_000 };
                self.node(id).saves_fail_until = self.now + self.chance.between(10_000, longest);
            }
            10 if self.plan.jumps => {
                let ahead = self.chance.below(JUMP_MAX);
                self.node(id).clock.jump(ahead);
                self.checks.leases.jumped += ahead;
            }
            _ => {
                let to = ids[self.chance.below(ids.len() as u64) as usize];
                self.transfer(id, to)?;
            }
        }
        Ok(())
    }

    pub(super) fn transfer(&mut self, from: u64, to: u64) -> Check {
        let transfer = |it: &mut Process| it.handle.transfer_leadership(MemberId(to));
        self.with(from, |process| transfer(process).map_err(|error| error.text().into()))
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
        self.count("crashes");
        self.say(|| format!("{id} loses power"));
        let node = self.nodes.get_mut(&id).expect("an id of ours");
        node.disk.crash(self.now, &mut self.chance);
        if self.bug == Some(Bug::MembersNotSecured) {
            // The store's record of a change would make up for the log's.
            node.engine.forget_flushes();
            node.kept.applied = 0;
        }
        node.engine = Arc::new(node.engine.after_crash(&mut self.chance));
        let pause = self.chance.between(100, longest);
        self.after(pause, Event::Start(id));
    }

    /// A member is there no more, and whoever talked to it finds out. False if it was not.
    pub(super) fn stop(&mut self, id: u64) -> bool {
        let node = self.nodes.get_mut(&id).expect("an id of ours");
        let Some(process) = node.process.take() else { return false };
        // An engine that a start has made from a snapshot is not kept here, and so is lost whole.
        let is_kept = process.has_store() && Arc::ptr_eq(&process.ports.engine, &node.engine);
        let Ports { lost_entry, is_marked, .. } = process.ports;
        let applied = if is_kept { process.applied() } else { 0 };
        node.kept = Kept { lost_entry, is_marked, applied, damaged: node.kept.damaged | is_marked };
        node.incarnation += 1;
        (node.threads, node.paused_until) = Default::default();
        node.clock.resume(self.now);
        let calls = self.calls.iter().filter(|(_, (member, _))| *member == id);
        for op in Vec::from_iter(calls.map(|(op, _)| *op)) {
            self.finish(op, None);
        }
        true
    }

    pub(super) fn start(&mut self, id: u64) -> Check {
        let node = self.nodes.get(&id).expect("an id of ours");
        if node.process.is_some() || node.gone || self.now < node.down_until {
            return Ok(());
        }
        if !node.disk.keeps_its_promise() && self.bug != Some(Bug::CutLogTrusted) {
            node.disk.put_back();
            self.count("cut logs");
            let away = self.chance.below(REFUSED_MAX);
            self.after(away, Event::Start(id));
            return Ok(());
        }
        let remotes = if node.joined { Some(BTreeSet::new()) } else { self.join(id) };
        let Some(remotes) = remotes else { return Ok(()) };
        self.node(id).joined = true;
        let (World { seed, plan, bug, .. }, node) = (&*self, &self.nodes[&id]);
        let Node { incarnation, kept, .. } = *node;
        let facts = Facts { id, seed: *seed, incarnation, plan: *plan, kept, bug: *bug };
        let (process, done) =
            Process::start(&node.disk, &node.engine, facts, remotes, self.clocks(id))?;
        let (applied, members) = (process.applied(), process.members().conf_state());
        if process.members().is_removed(MemberId(id)) {
            self.post_after(1, id, Task::Exit);
        }
        self.say(|| format!("{id} starts at {applied} with {members:?}"));
        self.node(id).process = Some(process);
        self.note(applied);
        done.iter().try_for_each(|one| self.in_history(id, one))?;
        self.checks.members.begins(id, applied, &members)?;
        self.checks.durable.starts(id, applied);
        self.with(id, Process::begin)?;
        self.finish_join(id)
    }

    pub(super) fn heal_network_and_disks(&mut self) -> Check {
        self.net.heal();
        for id in self.ids() {
            self.node(id).heal_disk();
            self.start(id)?;
        }
        Ok(())
    }

    /// Ends all faults, and gives the clients their last operations.
    pub(super) fn heal(&mut self) -> Check {
        self.say(|| "everything heals".to_owned());
        self.heal_network_and_disks()?;
        if self.liveness.take().is_some() {
            (0..CLIENTS).for_each(|client| self.after(1 + client, Event::Client(client)));
        }
        self.clients.rest();
        Ok(())
    }
}
