//! Compares this member's digests with the voters'. Each member decides only about itself.
//!
//! The first entry that differs opens a dispute, in which all voters are polled about that entry.
//! The digest of a majority of those with this version is right, if they are at least two.

use super::digest_log::{DigestLog, DigestRange, EntryDigest};
use rusd_base::ids::MemberId;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// The time between two calls of [`DigestCheck::requests`].
pub const ROUND: Duration = Duration::from_millis(200);
/// Rounds for which a member of another version is left alone: ten seconds.
const FOREIGN_ROUNDS: u32 = 50;

/// A voter's response to a request for digests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DigestResponse {
    /// Those that it has. The peer protocol calls them marks.
    Marks(DigestRange),
    /// It has lost its store.
    NoStore,
    /// It is an etcd, or of another version.
    Foreign,
}

/// A conclusion about the entry at an index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// It is the first with another digest on this other member.
    Differs(u64, MemberId),
    /// This member is wrong, and these are right.
    Outvoted(u64, Vec<MemberId>),
    /// All have responded, and there is no majority.
    NobodyRight(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Vote {
    Digest(u32),
    /// It cannot tell, and may be right.
    Abstains,
    /// It does not count.
    Foreign,
}

#[derive(Debug)]
struct Dispute {
    index: u64,
    own: EntryDigest,
    votes: BTreeMap<MemberId, Vote>,
}

#[derive(Debug, Default)]
struct Peer {
    /// The first entry that was not compared.
    next: u64,
    /// Rounds until it is asked again.
    pause: u32,
}

/// See the module.
#[derive(Debug)]
pub struct DigestCheck {
    own: MemberId,
    voters: BTreeMap<MemberId, Peer>,
    dispute: Option<Dispute>,
    agreed: u64,
}

impl DigestCheck {
    /// Nothing is compared yet.
    pub fn new(own: MemberId) -> DigestCheck {
        DigestCheck { own, voters: BTreeMap::new(), dispute: None, agreed: 0 }
    }

    /// Index of the newest entry that has the same digest on another member; 0: none.
    pub fn agreed(&self) -> u64 {
        self.agreed
    }

    /// Index of an entry that differs, while votes on it are missing.
    pub fn disputed(&self) -> Option<u64> {
        self.dispute.as_ref().map(|dispute| dispute.index)
    }

    /// The digests to request from each voter in this round: none while nothing is applied.
    /// Requests and responses may be lost, late or duplicated.
    pub fn requests(&mut self, log: &DigestLog, voters: &[u64]) -> Vec<(MemberId, Range<u64>)> {
        let before = self.voters.len();
        self.voters.retain(|id, _| voters.contains(&id.0));
        if self.voters.len() < before {
            // It may wait for one that has gone. If the difference counts, it is found again.
            self.dispute = None;
        }
        let (known, mut requests) = (log.indexes(), Vec::new());
        for id in voters.iter().copied().map(MemberId) {
            let peer = self.voters.entry(id).or_default();
            peer.pause = peer.pause.saturating_sub(1);
            let wanted = match &self.dispute {
                Some(dispute) if dispute.votes.contains_key(&id) => continue,
                Some(dispute) => dispute.index..dispute.index + 1,
                None if peer.pause > 0 => continue,
                None => peer.next.max(known.start)..known.end,
            };
            if id != self.own && !wanted.is_empty() {
                requests.push((id, wanted));
            }
        }
        requests
    }

    /// Handles a voter's response.
    pub fn on_response(
        &mut self,
        log: &DigestLog,
        from: MemberId,
        response: &DigestResponse,
    ) -> Vec<Finding> {
        let Some(peer) = self.voters.get_mut(&from) else { return Vec::new() };
        let mut findings = Vec::new();
        match response {
            DigestResponse::Foreign => peer.pause = FOREIGN_ROUNDS,
            DigestResponse::Marks(range) if self.dispute.is_none() => {
                findings.extend(self.compare(log, from, range));
            }
            DigestResponse::Marks(_) | DigestResponse::NoStore => {}
        }
        if let Some(dispute) = &mut self.dispute {
            dispute.votes.extend(dispute.vote_in(response).map(|vote| (from, vote)));
            findings.extend(self.decide(log));
        }
        findings
    }

    /// Opens a dispute at the first difference.
    fn compare(&mut self, log: &DigestLog, from: MemberId, range: &DigestRange) -> Option<Finding> {
        let is_voter = self.voters.contains_key(&self.own);
        let peer = self.voters.get_mut(&from)?;
        for (index, theirs) in range.iter().filter(|(index, _)| *index >= peer.next) {
            let Some(own) = log.get(index).filter(|own| own.entry == theirs.entry) else {
                continue;
            };
            if own.digest != theirs.digest {
                let votes =
                    BTreeMap::from_iter(is_voter.then_some((self.own, Vote::Digest(own.digest))));
                self.dispute = Some(Dispute { index, own, votes });
                return Some(Finding::Differs(index, from));
            }
            self.agreed = self.agreed.max(index);
        }
        peer.next = peer.next.max(range.end().min(log.indexes().end));
        None
    }

    /// Ends the dispute if no further vote can change its outcome.
    fn decide(&mut self, log: &DigestLog) -> Option<Finding> {
        let dispute = self.dispute.as_ref()?;
        let counted = self.voters.len() - dispute.voters_for(Vote::Foreign).len();
        let needed = (counted / 2 + 1).max(2);
        let mut digests = dispute.votes.values().filter(|vote| matches!(vote, Vote::Digest(_)));
        let own = Vote::Digest(dispute.own.digest);
        let finding = match digests.find(|vote| dispute.voters_for(**vote).len() >= needed) {
            Some(right) if *right == own => None,
            Some(right) => Some(Finding::Outvoted(dispute.index, dispute.voters_for(*right))),
            None if dispute.votes.len() < self.voters.len() => return None,
            None if dispute.voters_for(Vote::Abstains).is_empty() => {
                Some(Finding::NobodyRight(dispute.index))
            }
            // A later entry may tell.
            None => None,
        };
        for (id, peer) in &mut self.voters {
            // What has followed from this difference is no other one.
            if dispute.votes.get(id).is_some_and(|vote| *vote != own && *vote != Vote::Abstains) {
                peer.next = log.indexes().end;
            }
        }
        self.dispute = None;
        finding
    }
}

impl Dispute {
    fn voters_for(&self, vote: Vote) -> Vec<MemberId> {
        self.votes.iter().filter(|(_, other)| **other == vote).map(|(id, _)| *id).collect()
    }

    /// `None` if the response is about other entries.
    fn vote_in(&self, response: &DigestResponse) -> Option<Vote> {
        let range = match response {
            DigestResponse::Foreign => return Some(Vote::Foreign),
            DigestResponse::Marks(range) if !range.is_past(self.index) => range,
            DigestResponse::Marks(_) | DigestResponse::NoStore => return Some(Vote::Abstains),
        };
        let (_, theirs) = range.iter().find(|(index, _)| *index == self.index)?;
        Some(if theirs.entry == self.own.entry {
            Vote::Digest(theirs.digest)
        } else {
            Vote::Abstains
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A letter is what an entry has done, a capital one what an entry of another log has; a dot is
    /// an entry from before the member's start.
    fn log_of(text: &str) -> DigestLog {
        let mut log = DigestLog::after(0);
        for (index, letter) in (1..).zip(text.bytes()).filter(|(_, letter)| *letter != b'.') {
            let entry = letter.is_ascii_uppercase().into();
            log.push(index, EntryDigest { entry, digest: letter.into() });
        }
        log
    }

    /// What the first of these members finds, of which those from `first_voter` on vote.
    fn found(members: &str, first_voter: u64) -> String {
        let members: Vec<&str> = members.split(' ').collect();
        let voters: Vec<u64> = (first_voter..members.len() as u64).collect();
        let (own, mut check, mut all) =
            (log_of(members[0]), DigestCheck::new(MemberId(0)), Vec::new());
        for _ in 0..3 {
            for (id, wanted) in check.requests(&own, &voters) {
                let response = match members[id.0 as usize] {
                    "down" => continue,
                    "etcd" => DigestResponse::Foreign,
                    "ill" => DigestResponse::NoStore,
                    text => DigestResponse::Marks(log_of(text).range(wanted)),
                };
                all.extend(check.on_response(&own, id, &response));
            }
        }
        let word = |finding: &Finding| match finding {
            Finding::Differs(index, _) => format!("differs at {index}"),
            Finding::Outvoted(_, by) => format!("outvoted by {}", by.len()),
            Finding::NobodyRight(_) => "alarm".to_owned(),
        };
        all.iter().map(word).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn only_a_majority_of_one_version_outvotes() {
        for (members, finds) in [
            ("abc abc ab", ""),
            ("abc ..c abcd", ""),
            ("abc etcd etcd", ""),
            ("abc aXY aXY", ""),
            ("axy abc abc", "differs at 2, outvoted by 2"),
            ("abc axy abc", "differs at 2"),
            ("abc abc axy", "differs at 2"),
            ("axy abc down", "differs at 2"),
            ("axy abc a", "differs at 2"),
            ("axy abc ill", "differs at 2"),
            ("axc abc ..c", "differs at 2"),
            ("axy abc", "differs at 2, alarm"),
            ("axy abc etcd", "differs at 2, alarm"),
            ("ax ay az", "differs at 2, alarm"),
            ("ab ax ax down down", "differs at 2"),
            ("ax ab ab etcd etcd", "differs at 2, outvoted by 2"),
            ("ax ax ab ab ab", "differs at 2, outvoted by 3"),
        ] {
            assert_eq!(found(members, 0), finds, "{members}");
        }
    }

    #[test]
    fn a_learner_is_checked_and_has_no_vote() {
        assert_eq!(found("ax ab ab", 1), "differs at 2, outvoted by 2");
        assert_eq!(found("ax ax ab ab", 1), "differs at 2, outvoted by 2");
    }

    #[test]
    fn nobody_is_asked_while_nothing_is_applied() {
        let (own, mut check) = (log_of("abc"), DigestCheck::new(MemberId(0)));
        assert_eq!(check.requests(&own, &[0, 1]), [(MemberId(1), 1..4)]);
        check.on_response(&own, MemberId(1), &DigestResponse::Marks(own.range(1..4)));
        assert_eq!((check.requests(&own, &[0, 1]), check.agreed()), (vec![], 3));
    }
}
