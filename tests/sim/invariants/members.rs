//! The same members after the same entry, for everybody; who was removed does not come to lead any
//! more, and whoever leads when it is removed answers nobody who asks after that.

use super::Check;
use rusd_pb::raftpb::ConfState;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Configurations {
    /// By index of the entry that made them.
    all: BTreeMap<u64, ConfState>,
    /// Who has applied its own removal, and when.
    left: BTreeMap<u64, u64>,
    count: usize,
}

impl Configurations {
    /// A member has these members after the entry at an index. Whether nobody had them before.
    pub fn has(&mut self, member: u64, index: u64, members: &ConfState) -> Result<bool, String> {
        match self.all.get(&index) {
            None => {
                self.all.insert(index, members.clone());
                Ok(true)
            }
            Some(known) if known == members => Ok(false),
            Some(known) => Err(format!(
                "members: after {index} {member} has {members:?}, others have {known:?}"
            )),
        }
    }

    /// A member starts, or goes on from a snapshot, with these members at an index.
    pub fn begins(&self, member: u64, index: u64, members: &ConfState) -> Check {
        match self.all.range(..=index).next_back() {
            Some((_, known)) if known != members => Err(format!(
                "members: {member} begins at {index} with {members:?}, others have {known:?}"
            )),
            _ => Ok(()),
        }
    }

    /// A member has applied its own removal.
    pub fn leaves(&mut self, member: u64, now: u64) {
        self.left.entry(member).or_insert(now);
        self.count += 1;
    }

    /// A member has come to lead.
    pub fn leads(&self, member: u64) -> Check {
        match self.left.get(&member) {
            Some(_) => Err(format!("members: {member} comes to lead after its removal")),
            None => Ok(()),
        }
    }

    /// A member answers a read that was asked at some moment, after asking the leader or as such.
    /// One that was removed may still have the word of a leader who has not applied that yet.
    pub fn answers(&self, member: u64, asked: u64, leads: bool) -> Check {
        match self.left.get(&member) {
            Some(left) if *left < asked && leads => {
                Err(format!("members: {member} answers a read that came after its removal"))
            }
            _ => Ok(()),
        }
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

    /// How many times members changed, and how often one applied its own removal.
    pub fn count(&self) -> (usize, usize) {
        (self.all.len(), self.count)
    }
}
