//! How far watchers are: what members tell of it, and what clients are told.

use super::{NO_WATCHER, Table};
use crate::grpcproxy::watch::client::ClientId;
use rusd_pb::etcdserverpb as rpc;
use std::sync::Arc;

impl Table {
    /// A member has told all joints of a link all there was when it was asked.
    pub(super) fn all_told(&mut self, token: &Arc<str>, revision: i64) {
        let Some(asked_at) = self.links.confirmed(token) else { return };
        let (mut told, mut is_late) = (Vec::new(), false);
        for (id, joint) in &mut self.joints {
            let Some(made_at) = joint.made_at.filter(|_| joint.token == *token) else { continue };
            // Those that it had then: what a later one has to tell may still be on its way.
            if made_at < asked_at {
                joint.next = joint.next.max(revision + 1);
                (joint.confirmed_at, joint.is_current) = (asked_at, true);
                told.push(*id);
            } else {
                is_late = true;
            }
        }
        told.into_iter().for_each(|id| self.unite(id));
        let asking = self.clients.iter().filter(|(_, client)| client.progress_asked.is_some());
        let asking: Vec<ClientId> = asking.map(|(id, _)| *id).collect();
        if is_late && !asking.is_empty() {
            self.links.ask_progress(token);
        }
        asking.into_iter().for_each(|id| self.tell_progress(id));
    }

    /// A client asks how far its watchers are.
    pub fn ask_progress(&mut self, id: ClientId) {
        let Some(client) = self.clients.get_mut(&id) else { return };
        client.progress_asked = Some(self.links.now());
        let joints = client.watchers.values().filter_map(|watcher| watcher.joint);
        let joints = joints.filter_map(|joint| self.joints.get(&joint));
        let mut tokens: Vec<_> = joints.map(|joint| joint.token.clone()).collect();
        tokens.sort();
        tokens.dedup();
        tokens.iter().for_each(|token| self.links.ask_progress(token));
    }

    /// Answers a client if all its watchers have been told everything since it asked.
    fn tell_progress(&mut self, id: ClientId) {
        let Some(client) = self.clients.get_mut(&id) else { return };
        let Some(asked_at) = client.progress_asked else { return };
        let mut revision = i64::MAX;
        for watcher in client.watchers.values() {
            let joint = watcher.joint.and_then(|joint| self.joints.get(&joint));
            // The watcher may have been created at a member that is ahead of the upstream watch's.
            match joint.filter(|joint| joint.confirmed_at > asked_at && joint.next >= watcher.next)
            {
                Some(joint) => revision = revision.min(joint.next - 1),
                None => return,
            }
        }
        client.progress_asked = None;
        // Like a member: who watches nothing hears nothing.
        if revision < i64::MAX {
            let header = Some(rpc::ResponseHeader { revision, ..self.latest });
            let watch_id = NO_WATCHER;
            client.outlet.push(rpc::WatchResponse { header, watch_id, ..Default::default() });
        }
    }

    /// Asks members for their progress where somebody waits for it, where a range has several
    /// joints, or everywhere: a joint that is far on outlives compactions when its member ends.
    pub fn look(&mut self, everywhere: bool) {
        if everywhere {
            self.links.silent().into_iter().for_each(|link| self.lost(link, None));
        }
        let waits = self.clients.values().any(|client| client.progress_asked.is_some());
        if everywhere || waits || self.spans.len() < self.joints.len() {
            self.links.ask_all();
        }
    }
}
