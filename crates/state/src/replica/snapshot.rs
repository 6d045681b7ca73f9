//! Takes snapshots of the replica, and replaces its state by a leader's. Readers, watchers and
//! tokens outlast that.

use super::Replica;
use super::effect::StoreEffect;
use super::entry::{ApplyError, ReplicatedState};
use crate::apply::{Machine, TokenChange};
use rusd_cluster::state::Cluster;
use rusd_cluster::v2::Image;
use rusd_pb::raftpb::{ConfState, Message, Snapshot, SnapshotMetadata};
use rusd_raft::effect::StoreWork;

/// The state after an entry, except for the store, which is read from the engine.
#[derive(Debug)]
pub struct SnapshotState {
    pub index: u64,
    pub term: u64,
    pub conf_state: ConfState,
    pub tree: Image,
}

/// A store that is being opened, and the work that waits for it.
pub(super) struct Installing<W> {
    pub index: u64,
    pub term: u64,
    /// That of a leader's snapshot; `None` in a repair.
    pub cluster: Option<Cluster>,
    pub waiting: Vec<StoreWork<W>>,
}

impl<W> Replica<W> {
    /// Whether a leader's snapshot, or the copy of a repair, is being opened.
    pub fn is_installing(&self) -> bool {
        self.installing.is_some()
    }

    pub(super) fn install(&mut self, snapshot: &Snapshot) -> Result<StoreEffect<W>, ApplyError> {
        let metadata = snapshot.get_metadata();
        let (index, term) = (metadata.index, metadata.term);
        let cluster = Cluster::from_snapshot(&snapshot.data, metadata.get_conf_state())
            .map_err(|error| ApplyError::BadSnapshot(index, error.to_string()))?;
        self.installing =
            Some(Installing { index, term, cluster: Some(cluster), waiting: Vec::new() });
        Ok(StoreEffect::OpenSnapshot { index, term })
    }

    /// Ends an installation. Returns the effects; the old store, which may be slow to drop; and the
    /// work that has waited, to be passed to [`Replica::apply`] again.
    pub fn replace_store(
        &mut self,
        machine: Machine,
    ) -> (Vec<StoreEffect<W>>, Machine, Vec<StoreWork<W>>) {
        let Some(Installing { index, term, cluster, waiting }) = self.installing.take() else {
            unreachable!("a store is opened only during an installation");
        };
        let auth_before = self.state.machine.auth_reader().revision();
        let before = self.state.machine.replace(machine);
        let is_snapshot = cluster.is_some();
        if let Some(cluster) = cluster {
            self.state.cluster = cluster;
        }
        (self.applied, self.store_ahead) = ((index, term), None);
        self.reset_digests();
        let ReplicatedState { machine, cluster } = &mut self.state;
        machine.skip(index, term);
        machine.flush_position();
        // The database of an etcd's snapshot may be ahead of its message, with newer members.
        // Damage shows with the next entry.
        if machine.position().0 == index
            && let Ok(rows @ 1..) = machine.write_member_rows(cluster.members())
        {
            tracing::info!(rows, "wrote membership rows that the leader's database lacked");
        }
        let mut effects = vec![
            StoreEffect::PublishMembers(Box::new(cluster.members().clone())),
            StoreEffect::PublishAlarms(machine.alarms()),
            StoreEffect::PublishDowngrade(machine.downgrade().map(str::to_owned)),
        ];
        if machine.auth_reader().revision() != auth_before {
            // The skipped entries may have invalidated any token.
            effects.push(StoreEffect::ToAuthActor(TokenChange::AllForgotten));
        }
        effects.extend([
            StoreEffect::PublishAuthChange,
            StoreEffect::StoreReplaced,
            StoreEffect::PublishApplied(index, term),
        ]);
        effects.extend(is_snapshot.then_some(StoreEffect::SnapshotInstalled(index)));
        if !std::mem::replace(&mut self.has_store, true) {
            effects.push(StoreEffect::StoreRepaired);
        }
        (effects, before, waiting)
    }

    /// The current state. A view of the engine that is taken afterwards has all its entries.
    pub fn snapshot_state(&mut self) -> SnapshotState {
        self.state.machine.flush_position();
        let (index, term) = self.applied;
        let cluster = &self.state.cluster;
        let conf_state = cluster.members().conf_state();
        SnapshotState { index, term, conf_state, tree: cluster.tree().image() }
    }

    /// Sends the current state, which is at least as new as Raft has asked for.
    pub(super) fn send(&mut self, mut message: Box<Message>) -> StoreEffect<W> {
        let SnapshotState { index, term, conf_state, tree } = self.snapshot_state();
        let metadata = Some(SnapshotMetadata { conf_state: Some(conf_state), index, term });
        message.snapshot = Some(Snapshot { metadata, ..Snapshot::default() });
        StoreEffect::SendSnapshot(message, tree)
    }
}
