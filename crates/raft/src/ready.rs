//! A turn of raft's work in the one order that is safe: send what may leave before the save, hand
//! the rest to the disk, and only when it is there send and hand on what the save sets free. Nobody
//! waits meanwhile: the next turns go on behind it.

use crate::driver::{Driver, Work};
use crate::log::Archive;
use crate::persist::Held;
use rusd_pb::raftpb::{Entry, HardState, Message, Snapshot};

/// Number of a save that belongs to no turn; theirs begin at 1.
const NO_TURN: u64 = 0;

/// What a turn does to the world.
pub trait World {
    /// Sends messages to peers; lost ones do no harm.
    fn send(&mut self, messages: Vec<Message>);

    /// Writes down, so that it is on disk when this returns, that a snapshot takes the place of the
    /// log from when a hard state follows that commits its index.
    fn save_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), String>;

    /// Writes down a hard state and entries, in one step and behind all that came before. Whether
    /// they are on disk when this returns; if not, [`Driver::saved`] follows when they are. After
    /// an error nothing more is asked of this world.
    fn save(
        &mut self,
        number: u64,
        hard_state: Option<&HardState>,
        entries: &[Entry],
    ) -> Result<bool, String>;

    /// Waits until everything that was saved is on disk.
    fn sync(&mut self) -> Result<(), String>;
}

/// What a finished turn leaves to do, in this order.
#[derive(Debug, Default)]
pub struct Turn {
    /// The state that takes the machine's place, before anything is applied.
    pub snapshot: Option<Snapshot>,
    /// Committed entries that this member has on disk; to be applied.
    pub committed: Vec<Entry>,
    /// Answers to read-index rounds: (context, index).
    pub read_states: Vec<(u64, u64)>,
}

impl<A: Archive> Driver<A> {
    /// Does the next round of work, if there is any. The error is the save's; the member must stop.
    pub fn turn(&mut self, world: &mut impl World) -> Result<Option<Turn>, String> {
        let Some(mut work) = self.work() else { return Ok(None) };
        if !work.messages.is_empty() {
            world.send(std::mem::take(&mut work.messages));
        }
        if let Some(snapshot) = &work.snapshot {
            world.save_snapshot(snapshot)?;
            // IMPORTANT: before entries that follow the snapshot, since until it is committed they
            // follow nothing in the log; and it commits none of them, since they are not there yet.
            let mut hard_state = self.hard_state();
            hard_state.commit = snapshot.get_metadata().index;
            world.save(NO_TURN, Some(&hard_state), &[])?;
            self.state_saved = hard_state;
        }
        let mut on_disk = true;
        if work.must_save {
            // A commit index that moved forward rides along, so that the log's stays close behind
            // the applied index; alone it is not worth a write.
            let hard_state = self.hard_state();
            let moved = hard_state != self.state_saved;
            on_disk = world.save(work.number, moved.then_some(&hard_state), &work.entries)?;
            self.state_saved = hard_state;
        }
        if work.snapshot.is_some() {
            world.sync()?;
            self.saving.end(work.number);
            on_disk = true;
        }
        let Work { number, term, later: messages, .. } = work;
        self.saving.turns.push_back(Held { number, term, messages, on_disk });
        self.free(world);
        if let Some(snapshot) = &work.snapshot {
            // Raft looks for changes of members among what is not applied, and there are no entries
            // to look at. Those that the snapshot has are raft's already.
            self.skip_to(snapshot.get_metadata().index);
        }
        let (committed, read_states) = (work.committed, work.read_states);
        Ok(Some(Turn { snapshot: work.snapshot, committed, read_states }))
    }

    /// What the turns up to `number` saved is on disk. There may be another turn's work now.
    pub fn saved(&mut self, number: u64, world: &mut impl World) {
        self.saving.end(number);
        self.free(world);
    }

    fn free(&mut self, world: &mut impl World) {
        let Some((number, messages)) = self.saving.over() else { return };
        self.persisted(number);
        if !messages.is_empty() {
            world.send(messages);
        }
    }

    /// Writes down a commit index that no turn has carried: for a member that is idle, and before
    /// it stops. Whether there was one.
    pub fn save_commit(&mut self, world: &mut impl World) -> Result<bool, String> {
        if self.hard_state().commit == self.state_saved.commit {
            return Ok(false);
        }
        self.secure_commit(world)?;
        Ok(true)
    }

    /// Writes the newest commit index down, whatever is on disk: who the members are must not be
    /// forgotten by a power cut once somebody has acted on it. One that was removed may be gone
    /// then, and with it the only vote for a majority of those before. It counts when the world has
    /// synced it.
    pub fn secure_commit(&mut self, world: &mut impl World) -> Result<(), String> {
        let hard_state = self.hard_state();
        world.save(NO_TURN, Some(&hard_state), &[])?;
        self.state_saved = hard_state;
        Ok(())
    }
}
