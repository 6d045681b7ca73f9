//! RaftActor's part: it drives the node of consensus, and does what that says.

use super::log_writer::LogWriter;
use super::{Changes, Deed, Env, Life, draw};
use crate::bug::Bug;
use crate::disk::Disk;
use crate::world::SAVE_FAILED;
use rusd_cluster::members::PeerChange;
use rusd_pb::raftpb::{Entry, HardState, Message, Snapshot, SnapshotMetadata};
use rusd_raft::node::{self, Outside, RaftNode};
use rusd_raft::ready::World;
use rusd_state::replica::AppliedChange;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Microseconds by which raft's thread comes late at most where messages gather.
pub const TURN_LATE_MAX: u64 = 20_000;

/// What raft's turns are done to.
pub(super) struct Surroundings<'a, 'b> {
    disk: &'a Disk,
    writer: &'a mut LogWriter,
    dialled: [&'a BTreeSet<u64>; 2],
    drawn: &'a mut u64,
    last_context: &'a mut u64,
    env: &'a mut Env<'b>,
}

impl Surroundings<'_, '_> {
    /// Whatever the log has.
    fn save_commit(&mut self, commit: u64) -> Result<bool, String> {
        let state = HardState { commit, ..self.disk.read().hard_state };
        self.save(0, Some(&state), &[])
    }
}

impl World for Surroundings<'_, '_> {
    fn send(&mut self, messages: Vec<Message>) {
        for message in messages {
            if self.dialled.iter().any(|ids| ids.contains(&message.to)) {
                self.env.tell(Deed::Send(message));
            }
        }
    }

    fn save_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), String> {
        let SnapshotMetadata { index, term, .. } = snapshot.get_metadata();
        if self.env.save_fails {
            return Err(SAVE_FAILED.to_owned());
        }
        let done = self.writer.done(self.env.micros + self.env.took, self.env.save_takes);
        self.disk.install(*index, *term, done);
        self.env.took = done - self.env.micros;
        Ok(())
    }

    fn save(
        &mut self,
        number: u64,
        hard_state: Option<&HardState>,
        entries: &[Entry],
    ) -> Result<bool, String> {
        let mut state = hard_state.copied();
        if self.env.bug == Some(Bug::VoteNotSaved)
            && let Some(state) = &mut state
        {
            state.vote = 0;
        }
        if self.env.save_fails {
            // A part of it may have been written.
            let part = self.env.chance.below(entries.len() as u64 + 1) as usize;
            self.disk.save(None, &entries[..part], None);
            return Err(SAVE_FAILED.to_owned());
        }
        let done = self.writer.done(self.env.micros + self.env.took, self.env.save_takes);
        self.disk.save(state.as_ref(), entries, Some(done));
        if self.env.bug == Some(Bug::SaveNotAwaited) {
            return Ok(true);
        }
        self.env.deeds.push((done - self.env.micros, Deed::Saved(number)));
        Ok(false)
    }

    fn sync(&mut self) -> Result<(), String> {
        let done = self.writer.idle_from();
        self.env.took = self.env.took.max(done.saturating_sub(self.env.micros));
        Ok(())
    }
}

impl Outside for Surroundings<'_, '_> {
    fn busy_since(&mut self) -> Option<Instant> {
        let now = self.env.micros + self.env.took;
        let since = self.writer.busy_since(now)?;
        Some(self.env.now - Duration::from_micros(self.env.micros.saturating_sub(since)))
    }

    fn draw(&mut self) -> u64 {
        if self.env.bug != Some(Bug::ReadContextReused) || *self.last_context == 0 {
            *self.last_context = draw(self.drawn);
        }
        *self.last_context
    }
}

impl Life {
    /// Work that may write.
    pub(super) fn with_node<T, W>(&mut self, env: &mut Env<'_>, work: W) -> Result<T, String>
    where
        W: FnOnce(&mut RaftNode<Disk, u64, u64>, &mut Surroundings<'_, '_>) -> Result<T, String>,
    {
        let Life { node, disk, writer, peers, remotes, drawn, last_context, .. } = self;
        let dialled: [&BTreeSet<u64>; 2] = [peers, remotes];
        work(node, &mut Surroundings { disk, writer, dialled, drawn, last_context, env })
    }

    /// Raft starts. A compaction that a crash interrupted goes on.
    pub fn begin(&mut self, env: &mut Env<'_>) -> Result<(), String> {
        env.tell(Deed::Compact);
        self.node.begin();
        self.flush(env)
    }

    /// What a turn saved is on disk.
    pub fn saved(&mut self, number: u64, env: &mut Env<'_>) -> Result<(), String> {
        self.with_node(env, |node, outside| {
            node.saved(number, outside);
            Ok(())
        })?;
        self.flush(env)
    }

    /// Raft takes its turn, at once or when its thread comes to it.
    pub(super) fn turn_comes(&mut self, env: &mut Env<'_>) -> Result<(), String> {
        if !self.facts.gathers {
            return self.turn(env);
        }
        if !std::mem::replace(&mut self.turn_is_due, true) {
            env.deeds.push((env.took + env.chance.below(TURN_LATE_MAX), Deed::Turn));
        }
        Ok(())
    }

    /// As RaftActor does it: a tick that is due comes before what the messages have left to do.
    pub fn turn(&mut self, env: &mut Env<'_>) -> Result<(), String> {
        self.turn_is_due = false;
        if std::mem::take(&mut self.tick_is_due) {
            self.ticks += 1;
            let now = env.now;
            self.with_node(env, |node, outside| {
                if outside.env.bug == Some(Bug::CommitBeforeEntries) {
                    outside.save_commit(node.driver.standing().committed)?;
                }
                node.tick(now, outside)
            })?;
            self.publish()?;
        }
        self.flush(env)
    }

    pub fn flush(&mut self, env: &mut Env<'_>) -> Result<(), String> {
        self.settle_timeout();
        let (now, applied) = (env.now, self.applied);
        while let Some(deeds) =
            self.with_node(env, |node, outside| node.turn(now, applied, outside))?
        {
            self.do_all(deeds, env);
        }
        self.settle_timeout();
        Ok(())
    }

    fn do_all(&mut self, deeds: Vec<node::Deed<u64, u64>>, env: &mut Env<'_>) {
        use node::Deed as Does;
        for deed in deeds {
            match deed {
                Does::Stands(before) => {
                    let standing = self.node.standing();
                    if standing.is_leader && (!before.is_leader || before.term != standing.term) {
                        let last = self.node.driver.last_entry();
                        env.tell(Deed::Leads { term: standing.term, last });
                    }
                    if before.is_leader && !standing.is_leader {
                        self.schedule.demote(before.term);
                    }
                }
                Does::Tell(told) => env.tell(Deed::Tell(told)),
                Does::ReadAt(index, ops) => {
                    ops.into_iter().for_each(|op| env.tell(Deed::Read { op, index }));
                }
                Does::LeaderChanged(ops) => {
                    ops.into_iter().for_each(|op| env.tell(Deed::ReadFailed { op }));
                }
                // As good as lost on the way.
                Does::Dropped(_) => {}
            }
        }
    }

    /// The store has changes; raft takes them when it is on disk that they are committed.
    pub fn changed(&mut self, changes: Changes, env: &mut Env<'_>) -> Result<(), String> {
        if env.bug != Some(Bug::MembersNotSecured) {
            self.with_node(env, |node, outside| node.secure_changes(outside))?;
        }
        let done = self.writer.idle_from().max(env.micros);
        env.deeds.push((done - env.micros, Deed::Secured(changes)));
        Ok(())
    }

    /// Raft takes changes.
    pub fn secured(&mut self, changes: Changes, env: &mut Env<'_>) -> Result<(), String> {
        let news = changes.iter().map(|c| (c.index, &c.changed.change, &c.changed.conf_state));
        let deeds = self.node.take_changes(news, self.applied)?;
        for AppliedChange { index, changed, .. } in changes {
            if !self.node.is_overtaken(index) {
                self.follow_peer(&changed.outcome.unwrap_or(PeerChange::None));
            }
        }
        self.do_all(deeds, env);
        self.flush(env)
    }
}
