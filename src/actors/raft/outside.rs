//! What a turn of raft's work is done to: the WAL by its thread, snapshot files, peers.

use super::log_writer::LogWriter;
use super::{Parts, RaftActor, Reader};
use crate::actors::messages::Waiter;
use crate::actors::published::Published;
use crate::actors::rt;
use rusd_base::clock::Clock;
use rusd_base::failpoint;
use rusd_pb::raftpb::{Entry, HardState, Message as RaftMessage, Snapshot, SnapshotMetadata};
use rusd_raft::node::{Outside, RaftNode};
use rusd_raft::ready::World;
use rusd_rafthttp::Transport;
use rusd_storage::snap::{self, Snap};
use rusd_storage::wal::WalReader;
use std::path::Path;
use std::time::Instant;

pub(super) struct Surroundings<'a> {
    transport: &'a Transport,
    log: &'a LogWriter,
    snap_dir: &'a Path,
    shared: &'a Published,
    clock: &'a dyn Clock,
    /// See [`RaftActor::saves_here`].
    here: Option<Instant>,
}

impl World for Surroundings<'_> {
    fn send(&mut self, messages: Vec<RaftMessage>) {
        self.transport.send(messages);
    }

    /// In etcd's order (v3.5.17 `etcdserver/storage.go` SaveSnap): the file, then the record.
    fn save_snapshot(&mut self, snapshot: &Snapshot) -> std::result::Result<(), String> {
        failpoint::hit(failpoint::INSTALL_SAVE);
        let SnapshotMetadata { conf_state, index, term } = snapshot.get_metadata().clone();
        let conf_state = conf_state.unwrap_or_default();
        let tree = snapshot.data.clone();
        let file = Snap { index, term, conf_state: conf_state.clone(), tree };
        snap::save(self.snap_dir, &file).map_err(|error| error.to_string())?;
        self.log.wait(move |wal| wal.install_snapshot(index, term, &conf_state));
        failpoint::hit(failpoint::INSTALL_RECORDED);
        Ok(())
    }

    fn save(
        &mut self,
        number: u64,
        hard_state: Option<&HardState>,
        entries: &[Entry],
    ) -> std::result::Result<bool, String> {
        if self.here.is_some_and(|until| self.clock.now() < until)
            && self
                .log
                .save_here(hard_state, entries, self.shared)
                .map_err(|error| format!("failed to write the WAL: {error}"))?
        {
            return Ok(true);
        }
        self.log.save(number, hard_state, entries);
        Ok(false)
    }

    fn sync(&mut self) -> std::result::Result<(), String> {
        self.log.wait(|_| Ok(()));
        Ok(())
    }
}

impl Outside for Surroundings<'_> {
    fn busy_since(&mut self) -> Option<Instant> {
        self.log.busy_since()
    }

    fn draw(&mut self) -> u64 {
        self.shared.ids.next()
    }
}

impl RaftActor {
    /// Work that may write; a failed write ends the member.
    pub(super) fn with_node<T, W>(&mut self, work: W) -> T
    where
        W: FnOnce(
            &mut RaftNode<WalReader, Waiter, Reader>,
            &mut Surroundings<'_>,
        ) -> std::result::Result<T, String>,
    {
        let Parts { transport, clock, snap_dir, shared, .. } = &self.parts;
        let outside = &mut Surroundings {
            transport,
            log: &self.log,
            snap_dir,
            shared,
            clock: &**clock,
            here: self.saves_here,
        };
        work(&mut self.node, outside).unwrap_or_else(|error| rt::fatal(&error))
    }
}
