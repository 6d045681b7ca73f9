//! What members have applied, held against the invariants.

use super::World;
use crate::invariants::Check;
use crate::member::{Applied, HASHED, News};
use rusd_mvcc::Row;
use rusd_state::apply::Effect;
use rusd_state::lease::Change;
use rusd_state::replica::EntryContent;

impl World {
    /// What a member has to say after it was told something.
    pub(super) fn heard(&mut self, id: u64, news: News) -> Check {
        let News { done, installed, caught_up } = news;
        let planted = self.process(id).and_then(|process| Some((id, process.planted?, self.now)));
        self.planted = self.planted.or(planted);
        caught_up.iter().try_for_each(|one| self.in_history(id, one))?;
        if let Some((index, hash)) = installed {
            self.count("installed");
            let node = self.node(id);
            if let (true, Some(process)) = (std::mem::take(&mut node.kept.damaged), &node.process) {
                // No crash brings the damaged store back.
                node.engine = process.ports.engine.clone();
            }
            self.checks.durable.starts(id, index);
            if hash != 0 && index % HASHED == 0 {
                self.checks.machines.has(id, index, hash)?;
            }
        }
        for one in &done {
            let synced = self.nodes[&id].disk.synced_index(self.now);
            self.checks.durable.applies(id, one.entry.index, synced)?;
            self.in_history(id, one)?;
        }
        Ok(())
    }

    /// An entry was applied, by a running member or at a start.
    pub(super) fn in_history(&mut self, id: u64, one: &Applied) -> Check {
        // Members change without a store, too.
        if let EntryContent::Change(changed) = &one.done.content {
            self.checks.members.has(id, one.entry.index, &changed.conf_state)?;
        }
        let Applied { entry, done, hash, is_void: false } = one else { return Ok(()) };
        let index = entry.index;
        let content = u64::from(crc32c::crc32c(&entry.data)) << 8 | entry.entry_type as u64;
        let first = self.checks.log.applied(id, index, (entry.term, content))?;
        let answer = crc32c::crc32c(format!("{:?}", done.result).as_bytes());
        self.note(index ^ u64::from(answer) << 32);
        self.checks.machines.applied(id, index, answer, hash.filter(|hash| *hash != 0))?;
        if first {
            self.checks.writes.logged(done.id);
            if let EntryContent::Change(changed) = &done.content
                && let Ok(change) = &changed.outcome
            {
                self.say(|| format!("the change at {index} is {change:?}"));
                self.members_changed(change);
            }
            if let EntryContent::V3(request) = &done.content
                && self.plan.users
            {
                let events = done.effects.iter().filter_map(|effect| match effect {
                    Effect::Events { events, .. } => Some(events),
                    _ => None,
                });
                let keys = events.flatten().map(|event| &event.key[..]);
                let permissions = &mut self.checks.permissions;
                permissions.applied(index, request, done.result.is_ok(), keys)?;
            }
            for effect in &done.effects {
                self.first_effect(done.id, entry.term, effect)?;
            }
        }
        Ok(())
    }

    pub(super) fn first_effect(&mut self, request: u64, term: u64, effect: &Effect) -> Check {
        match effect {
            Effect::Events { revision, events } => {
                for event in events {
                    let key = String::from_utf8_lossy(&event.key).into_owned();
                    let row = Row::parse(&event.kv).map_err(|_| format!("row of {key}"))?;
                    let value = (!event.delete).then(|| row.value.to_vec());
                    self.checks.reads.changed(&key, *revision, value);
                    self.checks.watches.changed(*revision, event.key.to_vec());
                }
            }
            Effect::Lease(Change::Granted { id, ttl }) => {
                self.say(|| format!("lease {} is granted for {ttl} s", id.0));
                self.checks.leases.granted(id.0, *ttl, self.now);
            }
            Effect::Lease(Change::Checkpointed { id, remaining }) => {
                self.say(|| {
                    format!("lease {} has a checkpoint of {remaining} s in term {term}", id.0)
                });
            }
            Effect::Lease(Change::Revoked { id }) => {
                // The IDs that members draw begin with their own.
                let expired = request >> 48 != 0;
                self.say(|| format!("lease {} is revoked, expired: {expired}", id.0));
                self.clients.forget(id.0);
                if expired {
                    self.checks.leases.expired_by(id.0, term, self.now)?;
                }
                self.checks.leases.revoked(id.0, self.now, expired)?;
            }
            _ => {}
        }
        Ok(())
    }
}
