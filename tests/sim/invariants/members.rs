//! The same members after the same entry, for everybody; who was removed does not come to lead any
//! more, and whoever leads when it is removed answers nobody who asks after that.

use super::Check;
use rusd_pb::raftpb::ConfState;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Configurations {
    /// By index of the entry that made them.
    pub all: BTreeMap<u64, ConfState>,
    /// Who has applied its own removal, and when.
    pub left: BTreeMap<u64, u64>,
}

impl Configurations {
    /// A member has these members after the change at an index.
    pub fn has(&mut self, member: u64, index: u64, members: &ConfState) -> Check {
        self.all.entry(index).or_insert_with(|| members.clone());
        self.begins(member, index, members)
    }

    /// A member starts, or goes on from a snapshot, with these members at an index.
    pub fn begins(&self, member: u64, index: u64, members: &ConfState) -> Check {
        let known = self.all.range(..=index).next_back().map_or(members, |(_, known)| known);
        ensure!(known == members, "members: at {index} {member} has {members:?}, not {known:?}");
        Ok(())
    }

    /// A member has applied its own removal.
    pub fn leaves(&mut self, member: u64, now: u64) {
        self.left.entry(member).or_insert(now);
    }

    /// A member has come to lead.
    pub fn leads(&self, member: u64) -> Check {
        ensure!(!self.left.contains_key(&member), "members: {member} leads after its removal");
        Ok(())
    }

    /// A member answers a read that was asked at some moment, after asking the leader or as such.
    /// One that was removed may still have the word of a leader who has not applied that yet.
    pub fn answers(&self, member: u64, asked: u64, leads: bool) -> Check {
        let is_late = leads && self.left.get(&member).is_some_and(|left| *left < asked);
        ensure!(!is_late, "members: {member} answers a read that came after its removal");
        Ok(())
    }

    /// Whether somebody is a member now.
    pub fn is_one(&self, id: u64) -> bool {
        let newest = self.all.last_key_value();
        newest.is_some_and(|(_, now)| now.voters.contains(&id) || now.learners.contains(&id))
    }

    /// The newest members.
    pub fn newest(&self) -> (u64, ConfState) {
        let newest = self.all.last_key_value();
        newest.map_or_else(Default::default, |(index, members)| (*index, members.clone()))
    }
}
