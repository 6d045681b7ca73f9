//! The former API of the driver and the node, which did their I/O through traits, as wrappers
//! around [`RaftEffect`]s. The server uses none of it.

#![allow(deprecated)]

pub mod leader_only;

use crate::driver::{Change, Driver, NodeStatus};
use crate::effect::{RaftEffect, StoreWork, WalWrite};
use crate::log::LogReader;
use crate::node::RaftNode;
use crate::ready::ReadyOutput;
use rusd_base::ids::MemberId;
use rusd_cluster::lifecycle::Event;
use rusd_cluster::space::{DiskState, Quorum};
use rusd_pb::raftpb::{ConfState, Entry, HardState, Message, Snapshot};
use std::time::Instant;

/// Modules of `rusd::raft`, with their items under the former names.
pub mod paths {
    pub mod driver {
        pub use crate::driver::{Change, Driver, Dropped, NodeStatus as Standing, Settings};
    }

    pub mod log {
        pub use crate::log::{Log, LogReader as Archive, LogStart, LogSummary};
    }

    pub mod node {
        pub use crate::deprecated::{Deed, Outside};
        pub use crate::effect::{CommittedBatch as Apply, StoreWork};
        pub use crate::node::{Acknowledged, Cancellation as Gone, Proposal, RaftNode};
    }

    pub mod ready {
        pub use crate::deprecated::World;
        pub use crate::ready::ReadyOutput as Turn;
    }
}

#[deprecated]
pub trait World {
    fn send(&mut self, messages: Vec<Message>);
    fn save_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), String>;
    /// Returns whether the write is durable already. If not, `saved` must follow.
    fn save(&mut self, number: u64, _: Option<&HardState>, _: &[Entry]) -> Result<bool, String>;
    fn sync(&mut self) -> Result<(), String>;
}

#[deprecated]
pub trait Outside: World {
    fn busy_since(&mut self) -> Option<Instant>;
    fn draw(&mut self) -> u64;
}

#[deprecated]
pub enum Deed<W, R> {
    Stands(NodeStatus),
    Tell(StoreWork<W>),
    ReadAt(u64, Vec<R>),
    LeaderChanged(Vec<R>),
    Dropped(Vec<W>),
}

/// `None` for I/O.
fn deed_of<W, R>(effect: RaftEffect<W, R>) -> Option<Deed<W, R>> {
    match effect {
        RaftEffect::PublishStatus(before) => Some(Deed::Stands(before)),
        RaftEffect::ToStore(work) => Some(Deed::Tell(work)),
        RaftEffect::ReadIndex(index, readers) => Some(Deed::ReadAt(index, readers)),
        RaftEffect::FailReads(readers) => Some(Deed::LeaderChanged(readers)),
        RaftEffect::FailProposals(waiters) => Some(Deed::Dropped(waiters)),
        _ => None,
    }
}

/// Does the I/O among `effects`, and returns the rest. `saved` gets each write that is durable at
/// once.
fn run<W, R, O: World>(
    effects: impl IntoIterator<Item = RaftEffect<W, R>>,
    world: &mut O,
    mut saved: impl FnMut(u64, &mut O),
) -> Result<Vec<Deed<W, R>>, String> {
    let mut deeds = Vec::new();
    for effect in effects {
        match effect {
            RaftEffect::Send(messages) => world.send(messages),
            RaftEffect::PersistSnapshot(snapshot) => world.save_snapshot(&snapshot)?,
            RaftEffect::Sync => world.sync()?,
            RaftEffect::Append(WalWrite { ready, hard_state, entries }) => {
                if world.save(ready, hard_state.as_ref(), &entries)? {
                    saved(ready, world);
                }
            }
            effect => deeds.extend(deed_of(effect)),
        }
    }
    Ok(deeds)
}

#[doc(hidden)]
impl<A: LogReader> Driver<A> {
    #[deprecated]
    pub fn standing(&self) -> NodeStatus {
        self.status()
    }

    #[deprecated]
    pub fn successor(&self) -> Option<MemberId> {
        let peers = self.raw.raft.prs();
        let is_other_voter = |id: u64| peers.conf().voters().contains(id) && id != self.member().0;
        let others = peers.iter().filter(|(id, it)| is_other_voter(**id) && it.recent_active);
        others.max_by_key(|(id, progress)| (progress.matched, **id)).map(|(id, _)| MemberId(*id))
    }

    #[deprecated]
    pub fn turn(&mut self, world: &mut impl World) -> Result<Option<ReadyOutput>, String> {
        let mut effects = Vec::new();
        let output = self.process_ready::<(), ()>(&mut effects);
        run(effects, world, |number, world| self.saved(number, world)).map(|_| output)
    }

    #[deprecated]
    pub fn saved(&mut self, number: u64, world: &mut impl World) {
        // Sending cannot fail.
        let _ = run(self.on_persisted::<(), ()>(number), world, |_, _| ());
    }

    #[deprecated]
    pub fn save_commit(&mut self, world: &mut impl World) -> Result<bool, String> {
        let append = self.persist_new_commit::<(), ()>();
        let is_new = append.is_some();
        run(append, world, |_, _| ()).map(|_| is_new)
    }

    #[deprecated]
    pub fn secure_commit(&mut self, world: &mut impl World) -> Result<(), String> {
        run([self.persist_commit::<(), ()>()], world, |_, _| ()).map(drop)
    }
}

#[doc(hidden)]
impl<A: LogReader, W, R> RaftNode<A, W, R> {
    #[deprecated]
    pub fn standing(&self) -> NodeStatus {
        self.status()
    }

    #[deprecated]
    pub fn tick(&mut self, now: Instant, outside: &mut impl Outside) -> Result<bool, String> {
        let effects = self.on_tick(now, outside.busy_since())?;
        let retries = effects.iter().any(|effect| matches!(effect, RaftEffect::CountSlowRead));
        run(effects, outside, |_, _| ()).map(|_| retries)
    }

    #[deprecated]
    pub fn turn(
        &mut self,
        now: Instant,
        applied: u64,
        outside: &mut impl Outside,
    ) -> Result<Option<Vec<Deed<W, R>>>, String> {
        let effects = self.ready(now, applied, outside.busy_since(), || outside.draw());
        effects
            .map(|it| run(it, outside, |number, outside| self.saved(number, outside)))
            .transpose()
    }

    #[deprecated]
    pub fn saved(&mut self, number: u64, outside: &mut impl Outside) {
        // Sending cannot fail.
        let _ = run(self.on_persisted(number), outside, |_, _| ());
    }

    #[deprecated]
    pub fn secure_changes(&mut self, outside: &mut impl Outside) -> Result<(), String> {
        self.driver.secure_commit(outside)
    }

    #[deprecated]
    pub fn take_changes<'a>(
        &mut self,
        changes: impl IntoIterator<Item = (u64, &'a Change, &'a ConfState)>,
        applied: u64,
    ) -> Result<Vec<Deed<W, R>>, String> {
        Ok(self.apply_changes(changes, applied)?.into_iter().filter_map(deed_of).collect())
    }

    #[deprecated]
    pub fn stand_by(&mut self, successors: &[MemberId]) {
        let full = Event::Disk(DiskState::Full, Quorum::WithoutMember);
        self.follow_lifecycle(self.lifecycle.after(full), successors);
    }

    #[deprecated]
    pub fn resume(&mut self) {
        let has_space = Event::Disk(DiskState::HasSpace, Quorum::WithoutMember);
        self.follow_lifecycle(self.lifecycle.after(has_space), &[]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::tests::{led, node};
    use crate::node::{Proposal, tests::wrap};

    /// Notes each call. Writes are durable at once unless it is slow.
    #[derive(Default)]
    struct Recorder {
        calls: Vec<String>,
        is_slow: bool,
        last_write: u64,
    }

    impl World for Recorder {
        fn send(&mut self, messages: Vec<Message>) {
            self.calls.push(format!("{:?}", messages[0].get_msg_type()));
        }

        fn save_snapshot(&mut self, _: &Snapshot) -> Result<(), String> {
            Err("no snapshot is expected".to_owned())
        }

        fn save(&mut self, n: u64, _: Option<&HardState>, all: &[Entry]) -> Result<bool, String> {
            self.calls.push(format!("save {}", all.len()));
            self.last_write = n;
            Ok(!self.is_slow)
        }

        fn sync(&mut self) -> Result<(), String> {
            Ok(())
        }
    }

    impl Outside for Recorder {
        fn busy_since(&mut self) -> Option<Instant> {
            None
        }

        fn draw(&mut self) -> u64 {
            1
        }
    }

    #[test]
    fn driver_acknowledges_only_what_was_saved() {
        let (mut follower, mut world) = (led(3).remove(1), Recorder::default());
        assert!(follower.save_commit(&mut world).unwrap());
        assert!(!follower.save_commit(&mut world).unwrap());
        follower.secure_commit(&mut world).unwrap();
        let (index, term) = follower.last_entry();
        let entries = vec![Entry { index: index + 1, term, ..Entry::default() }];
        let mut append = Message { from: 1, to: 2, term, index, entries, ..Message::default() };
        append.set_msg_type(rusd_pb::raftpb::MessageType::MsgAppend);
        follower.step(Message { log_term: term, ..append }).unwrap();
        world.is_slow = true;
        assert!(follower.turn(&mut world).unwrap().is_some());
        assert_eq!(world.calls, ["save 0", "save 0", "save 1"]);
        follower.saved(world.last_write, &mut world);
        assert_eq!(world.calls[3..], ["MsgAppendResponse"]);
    }

    #[test]
    fn node_commits_reads_and_saves_its_commit_index() {
        let (mut node, mut world, now) =
            (wrap(node(1, 1), Instant::now()), Recorder::default(), Instant::now());
        node.begin();
        assert!(node.propose(Proposal { id: 5, data: "x".into(), waiter: Some(5) }, 1).is_ok());
        node.read_index('r').unwrap();
        let mut deeds = Vec::new();
        while let Some(next) = node.turn(now, 1, &mut world).unwrap() {
            deeds.extend(next);
        }
        let applies =
            |deed: &_| matches!(deed, Deed::Tell(StoreWork::Apply(it)) if it.waiters == [(5, 5)]);
        assert!(matches!(deeds[0], Deed::Stands(_)) && deeds.iter().any(applies));
        assert!(deeds.iter().any(|deed| matches!(deed, Deed::ReadAt(3, it) if *it == ['r'])));
        assert_eq!(node.tick(now + std::time::Duration::from_secs(1), &mut world), Ok(false));
        assert_eq!(world.calls, ["save 2", "save 0"]);
    }

    #[test]
    fn node_stands_by_and_resumes() {
        let mut node = wrap(led(3).remove(1), Instant::now());
        node.stand_by(&[]);
        let deeds = node.take_changes([], 0).unwrap();
        assert!(matches!(deeds[..], [Deed::Stands(_)]) && node.standing().leader == MemberId(0));
        node.resume();
        assert_eq!(node.lifecycle.rules(), rusd_cluster::lifecycle::Lifecycle::default().rules());
    }
}
