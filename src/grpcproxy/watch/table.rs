//! Which watchers share a watch of the members, and how far each has come.
//!
//! Each range has one *joint*: a watch of the members whose events go to all watchers of the range.
//! A watcher that begins in the past has a joint of its own until it has caught up. Every watcher
//! knows the revision it goes on from, and so does every joint, so that nothing is missed or told
//! twice when a joint moves to another member, when two become one, or when a client reads slowly.

use super::client::{Client, ClientId, Span, Watcher, WatcherKey};
use super::event::{Event, Taste};
use super::links::{Effect, Joint, Links};
use crate::grpc::status::{watch_needs_login, watch_refusal};
use rpc::watch_create_request::FilterType;
use rusd_base::error::Error;
use rusd_mvcc::watch::WatchRefusal;
use rusd_obs::metrics::metrics;
use rusd_pb::etcdserverpb as rpc;
use std::collections::HashMap;
use tonic::Status;

/// Where a range ends that has no end.
const NO_END: &[u8] = b"\0";
/// The id in an answer that is for no watcher, or for all of them.
pub(super) const NO_WATCHER: i64 = -1;

#[derive(Default)]
pub(super) struct Table {
    clients: HashMap<ClientId, Client>,
    joints: HashMap<i64, Joint>,
    spans: HashMap<Span, Vec<i64>>,
    links: Links,
    last_joint: i64,
    /// Who answers, and the revision that the store has reached at least.
    latest: rpc::ResponseHeader,
}

impl Table {
    /// What is to be done on the links.
    pub fn effects(&mut self) -> Vec<Effect> {
        self.links.effects()
    }

    pub fn open(&mut self, id: ClientId, client: Client) {
        self.clients.insert(id, client);
    }

    pub fn gone(&mut self, id: ClientId) {
        let Some(client) = self.clients.remove(&id) else { return };
        for (watcher, left) in client.watchers {
            self.leave(left.joint, (id, watcher));
        }
    }

    /// A client asks for a watcher. `checked` is the store's header when the range was found to be
    /// the client's to read, or why it is not.
    pub fn watch(
        &mut self,
        id: ClientId,
        asked: rpc::WatchCreateRequest,
        checked: Result<rpc::ResponseHeader, String>,
    ) {
        let Some(client) = self.clients.get_mut(&id) else { return };
        let mut response =
            rpc::WatchResponse { created: true, watch_id: NO_WATCHER, ..Default::default() };
        let span = (asked.key, asked.range_end);
        let is_empty = !span.1.is_empty() && *span.1 != *NO_END && span.1 <= span.0;
        let given = checked.and_then(|header| {
            let refused = |refusal| watch_refusal(refusal).to_owned();
            let id = if is_empty {
                Err(WatchRefusal::EmptyRange)
            } else {
                client.new_id(asked.watch_id)
            };
            response.header = Some(header);
            Ok((id.map_err(refused)?, header.revision))
        });
        let (watcher, revision) = match given {
            Ok(given) => given,
            Err(cancel_reason) => {
                response.header.get_or_insert_default();
                let refusal = rpc::WatchResponse { canceled: true, cancel_reason, ..response };
                return client.outlet.push(refusal);
            }
        };
        self.latest.revision = self.latest.revision.max(revision);
        let is_now = asked.start_revision == 0;
        let told = self.spans.get(&span).into_iter().flatten().map(|joint| self.joints[joint].next);
        // From now on is from any moment until the answer on.
        let now = told.max().unwrap_or_default().max(revision + 1);
        let next = if is_now { now } else { asked.start_revision.max(1) };
        let leaves_out = |kind: FilterType| asked.filters.contains(&(kind as i32));
        let taste = Taste {
            no_put: leaves_out(FilterType::Noput),
            no_delete: leaves_out(FilterType::Nodelete),
            prev_kv: asked.prev_kv,
        };
        let progress = asked.progress_notify;
        client.watchers.insert(watcher, Watcher { span, taste, progress, next, joint: None });
        response.watch_id = watcher;
        response.header.get_or_insert_default().revision = now - 1;
        client.outlet.push(response);
        self.join((id, watcher));
    }

    /// A client wants no more of a watcher.
    pub fn cancel(&mut self, id: ClientId, watcher: i64) {
        let Some(client) = self.clients.get_mut(&id) else { return };
        let Some(left) = client.watchers.remove(&watcher) else { return };
        client.outlet.push(rpc::WatchResponse {
            header: Some(self.latest),
            watch_id: watcher,
            canceled: true,
            ..Default::default()
        });
        self.leave(left.joint, (id, watcher));
    }

    /// A client has read most of what it was sent.
    pub fn go_on(&mut self, id: ClientId) {
        let Some(client) = self.clients.get(&id) else { return };
        let lagging = client.watchers.iter().filter(|(_, watcher)| watcher.joint.is_none());
        let lagging: Vec<i64> = lagging.map(|(id, _)| *id).collect();
        lagging.into_iter().for_each(|watcher| self.join((id, watcher)));
    }

    /// Gives a watcher the joint that is the furthest without having told what the watcher wants,
    /// or a new one.
    fn join(&mut self, place: WatcherKey) {
        let Some(client) = self.clients.get_mut(&place.0) else { return };
        let Some(watcher) = client.watchers.get_mut(&place.1) else { return };
        let of_span = self.spans.entry(watcher.span.clone()).or_default();
        let fits = of_span.iter().filter(|joint| self.joints[joint].next <= watcher.next);
        let id = match fits.max_by_key(|joint| self.joints[joint].next) {
            Some(joint) => *joint,
            None => {
                self.last_joint += 1;
                of_span.push(self.last_joint);
                let joint = Joint {
                    span: watcher.span.clone(),
                    token: client.token.clone(),
                    // One that begins in the future would be of no use to others.
                    next: watcher.next.min(self.latest.revision + 1),
                    made_at: None,
                    confirmed_at: 0,
                    is_current: false,
                    watchers: Vec::new(),
                };
                self.links.add(self.last_joint, &joint, self.latest.revision);
                self.joints.insert(self.last_joint, joint);
                self.last_joint
            }
        };
        watcher.joint = Some(id);
        if let Some(joint) = self.joints.get_mut(&id) {
            if !joint.watchers.is_empty() {
                metrics().grpc_proxy_watchers.inc();
            }
            joint.watchers.push(place);
        }
    }

    /// Takes a watcher from its joint, which ends with its last one.
    fn leave(&mut self, joint: Option<i64>, place: WatcherKey) {
        let Some(id) = joint else { return };
        let Some(joint) = self.joints.get_mut(&id) else { return };
        joint.watchers.retain(|one| *one != place);
        if joint.watchers.is_empty() {
            self.end(id, true);
        } else {
            metrics().grpc_proxy_watchers.dec();
        }
    }

    /// Ends a joint and tells who was there. Its member may know already.
    fn end(&mut self, id: i64, tells_member: bool) -> Vec<WatcherKey> {
        let Some(joint) = self.joints.remove(&id) else { return Vec::new() };
        if let Some(of_span) = self.spans.get_mut(&joint.span) {
            of_span.retain(|one| *one != id);
            if of_span.is_empty() {
                self.spans.remove(&joint.span);
            }
        }
        self.links.remove(id, &joint.token, tells_member);
        let others = joint.watchers.len().saturating_sub(1);
        metrics().grpc_proxy_watchers.sub(i64::try_from(others).unwrap_or_default());
        for (client, watcher) in &joint.watchers {
            let client = self.clients.get_mut(client);
            if let Some(left) = client.and_then(|client| client.watchers.get_mut(watcher)) {
                left.next = left.next.max(joint.next);
                left.joint = None;
            }
        }
        joint.watchers
    }

    /// A member's answer.
    pub fn answered(&mut self, link: u64, mut answer: rpc::WatchResponse) {
        let Some(token) = self.links.token(link) else { return };
        self.links.heard(&token);
        let header = answer.header.unwrap_or_default();
        let revision = header.revision;
        let reached = self.latest.revision.max(revision).max(answer.compact_revision);
        self.latest = rpc::ResponseHeader { revision: reached, ..header };
        let made = if answer.created { self.links.made(&token) } else { None };
        let id = made.unwrap_or(answer.watch_id);
        if answer.canceled {
            return self.refused(id, answer);
        }
        if answer.created {
            let now = self.links.now();
            if let Some(joint) = self.joints.get_mut(&id) {
                joint.made_at = Some(now);
                joint.is_current = revision < joint.next;
            }
            return self.unite(id);
        }
        if answer.watch_id == NO_WATCHER {
            return self.all_told(&token, revision);
        }
        let Ok(events) = Event::read(std::mem::take(&mut answer.events)) else {
            let cancel_reason = "grpcproxy: a member sent an event that cannot be read".to_owned();
            return self
                .refused(id, rpc::WatchResponse { canceled: true, cancel_reason, ..answer });
        };
        match events.last() {
            Some(last) => self.tell(id, header, &events, last.revision + 1),
            None => self.progressed(id, header),
        }
        self.unite(id);
    }

    fn tell(&mut self, id: i64, header: rpc::ResponseHeader, events: &[Event], next: i64) {
        let Some(joint) = self.joints.get_mut(&id) else { return };
        let told = joint.next;
        joint.next = told.max(next);
        let others = joint.watchers.len().saturating_sub(1);
        metrics().grpc_proxy_events.inc_by(others as u64);
        let (mut lagging, mut free) = (Vec::new(), Vec::new());
        for &(client_id, watcher_id) in &joint.watchers {
            let Some(client) = self.clients.get_mut(&client_id) else { continue };
            let Some(watcher) = client.watchers.get_mut(&watcher_id) else { continue };
            let from = watcher.next.max(told);
            if client.outlet.is_full() {
                (watcher.next, watcher.joint) = (from, None);
                lagging.push((client_id, watcher_id));
                if client.outlet.lag() {
                    free.push(client_id);
                }
                continue;
            }
            let events = watcher.taste.choose(events, from);
            if !events.is_empty() {
                client.outlet.push(rpc::WatchResponse {
                    header: Some(header),
                    watch_id: watcher_id,
                    events,
                    ..Default::default()
                });
            }
        }
        lagging.into_iter().for_each(|place| self.leave(Some(id), place));
        free.into_iter().for_each(|client| self.go_on(client));
    }

    /// A member has told a joint all there was.
    fn progressed(&mut self, id: i64, header: rpc::ResponseHeader) {
        let Some(joint) = self.joints.get_mut(&id) else { return };
        joint.next = joint.next.max(header.revision + 1);
        for (client, watcher_id) in &joint.watchers {
            let Some(client) = self.clients.get(client) else { continue };
            let is_due = |watcher: &Watcher| watcher.progress && joint.next >= watcher.next;
            if client.watchers.get(watcher_id).is_some_and(is_due) {
                let (header, watch_id) = (Some(header), *watcher_id);
                client.outlet.push(rpc::WatchResponse { header, watch_id, ..Default::default() });
            }
        }
    }

    /// Makes one of two joints of a range that are equally far, or that have both nothing older to
    /// tell.
    fn unite(&mut self, id: i64) {
        let Some(joint) = self.joints.get(&id) else { return };
        let Some(of_span) = self.spans.get(&joint.span) else { return };
        let other = of_span.iter().find(|&&other| {
            let with = &self.joints[&other];
            let are_current = joint.is_current && with.is_current;
            other != id && (with.next == joint.next && with.made_at.is_some() || are_current)
        });
        let Some(&other) = other else { return };
        // What has been told further can wait; the other way round events would be missed.
        let further = if self.joints[&other].next > joint.next { other } else { id };
        let moved = self.end(further, true);
        moved.into_iter().for_each(|place| self.join(place));
    }

    /// A joint is not made, or ended by its member.
    fn refused(&mut self, id: i64, answer: rpc::WatchResponse) {
        let Some(joint) = self.joints.get(&id) else { return };
        let token = joint.token.clone();
        let compacted = answer.compact_revision;
        // Each watcher passed a permission check, so authentication was enabled since.
        let denials = [Error::UserEmpty, Error::PermissionDenied];
        let needs_login = token.is_empty()
            && answer.created
            && denials.iter().any(|denial| answer.cancel_reason.ends_with(denial.text()));
        for place in self.end(id, false) {
            let Some(client) = self.clients.get_mut(&place.0) else { continue };
            let Some(watcher) = client.watchers.get(&place.1) else { continue };
            let goes_on = match compacted {
                // It was refused to the one in whose name it was asked for.
                0 => client.token != token,
                _ => watcher.next >= compacted,
            };
            if goes_on {
                self.join(place);
                continue;
            }
            if needs_login {
                self.end_for_login(place.0);
                continue;
            }
            client.watchers.remove(&place.1);
            let answer = rpc::WatchResponse { created: false, ..answer.clone() };
            client.outlet.push(rpc::WatchResponse { watch_id: place.1, ..answer });
        }
    }

    /// Ends a client's stream, so that it logs in and resumes. Each watcher first gets a progress
    /// notification, since the revision of its last event may be compacted.
    fn end_for_login(&mut self, id: ClientId) {
        let Some(client) = self.clients.get(&id) else { return };
        for (&watch_id, watcher) in &client.watchers {
            let upstream = watcher.joint.and_then(|joint| self.joints.get(&joint));
            let revision = watcher.next.max(upstream.map_or(0, |joint| joint.next)) - 1;
            if (1..=self.latest.revision).contains(&revision) {
                let header = Some(rpc::ResponseHeader { revision, ..self.latest });
                client.outlet.push(rpc::WatchResponse { header, watch_id, ..Default::default() });
            }
        }
        client.outlet.fail(watch_needs_login());
        self.gone(id);
    }

    /// A link is lost; its joints go on over a new one. `is_leaderless` if no member has a leader.
    pub fn lost(&mut self, link: u64, is_leaderless: Option<&Status>) {
        let Some(token) = self.links.token(link) else { return };
        let mut joints: Vec<(i64, &Joint)> = Vec::new();
        for (id, joint) in &mut self.joints {
            if joint.token != token {
                continue;
            }
            (joint.made_at, joint.is_current) = (None, false);
            for (client, _) in &joint.watchers {
                if let Some(client) = self.clients.get(client).filter(|client| client.needs_leader)
                    && let Some(status) = is_leaderless
                {
                    client.outlet.fail(status.clone());
                }
            }
            joints.push((*id, joint));
        }
        joints.sort_by_key(|(id, _)| *id);
        self.links.renew(&token, &joints, self.latest.revision);
    }
}

mod progress;
#[cfg(test)]
mod tests;
