//! Snapshots: where one of this state is taken, and the state that a leader sent in the place of
//! this one, with readers, watchers and tokens going on.

use super::{Agreed, Deed, Replica};
use crate::apply::{Machine, TokenChange};
use rusd_cluster::state::Cluster;
use rusd_cluster::v2::Image;
use rusd_pb::raftpb::{ConfState, Message, Snapshot, SnapshotMetadata};
use rusd_raft::node::StoreWork;

/// The state after an entry, but for the rows, of which the engine has a view.
#[derive(Debug)]
pub struct Point {
    pub index: u64,
    pub term: u64,
    pub conf_state: ConfState,
    pub tree: Image,
}

/// A machine on its way, and what waits for it, in order.
pub(super) struct Installing<W> {
    pub index: u64,
    pub term: u64,
    /// Of a leader's snapshot; `None` where the store alone is exchanged.
    pub cluster: Option<Cluster>,
    pub held: Vec<StoreWork<W>>,
}

impl<W> Replica<W> {
    /// Whether a leader's snapshot is on its way into the machine.
    pub fn is_installing(&self) -> bool {
        self.installing.is_some()
    }

    /// Keeps what has to wait for a machine that is on its way.
    pub(super) fn hold(&mut self, told: StoreWork<W>) -> Option<StoreWork<W>> {
        match &mut self.installing {
            Some(installing) => {
                installing.held.push(told);
                None
            }
            None => Some(told),
        }
    }

    pub(super) fn install(&mut self, snapshot: &Snapshot) -> Result<Vec<Deed<W>>, String> {
        let metadata = snapshot.get_metadata();
        let (index, term) = (metadata.index, metadata.term);
        let cluster = Cluster::from_snapshot(&snapshot.data, metadata.get_conf_state())
            .map_err(|error| format!("the snapshot at index {index}: {error}"))?;
        self.installing =
            Some(Installing { index, term, cluster: Some(cluster), held: Vec::new() });
        Ok(vec![Deed::Open { index, term }])
    }

    /// The machine that [`Deed::Open`] asked for is there. What to do, the machine before, which
    /// may take a while to drop, and what has waited: to be told again, one after another.
    pub fn installed(&mut self, machine: Machine) -> (Vec<Deed<W>>, Machine, Vec<StoreWork<W>>) {
        let Some(Installing { index, term, cluster, held }) = self.installing.take() else {
            unreachable!("a machine is made when it is asked for");
        };
        let auth_before = self.state.machine.auth_reader().revision();
        let before = self.state.machine.replace(machine);
        let is_snapshot = cluster.is_some();
        if let Some(cluster) = cluster {
            self.state.cluster = cluster;
        }
        (self.applied, self.store_ahead) = ((index, term), None);
        self.forget_trail();
        let Agreed { machine, cluster } = &mut self.state;
        machine.skip(index, term);
        machine.flush_position();
        // The database of an etcd's snapshot may be ahead of its message, with newer members.
        // Damage shows with the next entry.
        if machine.position().0 == index
            && let Ok(rows @ 1..) = machine.mend_members(cluster.members())
        {
            tracing::info!(rows, "wrote membership rows that the leader's database lacked");
        }
        let mut deeds = vec![
            Deed::Members(Box::new(cluster.members().clone())),
            Deed::Alarms(machine.alarms()),
            Deed::Downgrade(machine.downgrade().map(str::to_owned)),
        ];
        if machine.auth_reader().revision() != auth_before {
            // Nobody knows whose were made void meanwhile.
            deeds.push(Deed::Tokens(TokenChange::AllForgotten));
        }
        deeds.extend([Deed::AuthChanged, Deed::Restored, Deed::Applied(index, term)]);
        deeds.extend(is_snapshot.then_some(Deed::Installed(index)));
        if !std::mem::replace(&mut self.has_store, true) {
            deeds.push(Deed::Healed);
        }
        (deeds, before, held)
    }

    /// Where the state is now, once the engine has been told of it: a view of the engine from now
    /// on has no less.
    pub fn point(&mut self) -> Point {
        self.state.machine.flush_position();
        let (index, term) = self.applied;
        let cluster = &self.state.cluster;
        let conf_state = cluster.members().conf_state();
        Point { index, term, conf_state, tree: cluster.tree().image() }
    }

    /// As of now, which is no earlier than what raft asked for.
    pub(super) fn send(&mut self, mut message: Box<Message>) -> Deed<W> {
        let Point { index, term, conf_state, tree } = self.point();
        let metadata = Some(SnapshotMetadata { conf_state: Some(conf_state), index, term });
        message.snapshot = Some(Snapshot { metadata, ..Snapshot::default() });
        Deed::Send(message, tree)
    }
}
