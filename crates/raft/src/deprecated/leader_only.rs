//! Holds entries until a later read index shows that this member still leads.
//! [`RaftNode::propose_as_leader`](crate::node::RaftNode::propose_as_leader) needs no such round.

use crate::driver::NodeStatus;
use bytes::Bytes;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// A round that is not answered within this time drops what waits for it; whoever proposed asks
/// again. Raft repeats the round with each heartbeat, so this only has to exceed any round trip.
const ROUND_TIMEOUT: Duration = Duration::from_secs(10);
/// Rounds in flight. They overlap, or a revoke would wait two round trips on a slow network.
const ROUNDS_MAX: usize = 32;

struct Round {
    context: u64,
    term: u64,
    asked_at: Instant,
    payloads: Vec<Bytes>,
}

#[deprecated = "use `RaftNode::propose_as_leader`"]
#[derive(Default)]
pub struct LeaderOnly {
    waiting: Vec<(u64, Bytes)>,
    /// In flight, oldest first.
    rounds: VecDeque<Round>,
}

impl LeaderOnly {
    /// Takes payloads that may be proposed only while this member leads in `term`.
    pub fn push(&mut self, term: u64, payloads: Vec<Bytes>) {
        self.waiting.extend(payloads.into_iter().map(|payload| (term, payload)));
    }

    /// Starts a round if something waits: raft must then be asked for a read index under `context`.
    /// Drops what is not for this leadership.
    pub fn ask(&mut self, status: NodeStatus, now: Instant, context: u64) -> bool {
        let current = |term: u64| status.is_leader && status.term == term;
        while let Some(round) = self.rounds.front()
            && (!current(round.term) || now.duration_since(round.asked_at) >= ROUND_TIMEOUT)
        {
            note_dropped(round.payloads.len(), round.term);
            self.rounds.pop_front();
        }
        if self.waiting.is_empty() {
            return false;
        }
        let before = self.waiting.len();
        self.waiting.retain(|(term, _)| current(*term));
        note_dropped(before - self.waiting.len(), status.term);
        if self.waiting.is_empty() || self.rounds.len() == ROUNDS_MAX {
            return false;
        }
        let payloads = self.waiting.drain(..).map(|(_, payload)| payload).collect();
        self.rounds.push_back(Round { context, term: status.term, asked_at: now, payloads });
        true
    }

    /// Whether [`LeaderOnly::ask`] has anything to do.
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.rounds.is_empty()
    }

    /// A quorum has answered the round of `context`: what may be proposed now, in this call.
    pub fn confirmed(&mut self, context: u64, status: NodeStatus) -> Vec<Bytes> {
        let at = self.rounds.iter().position(|round| round.context == context);
        let Some(round) = at.and_then(|at| self.rounds.remove(at)) else { return Vec::new() };
        if !status.is_leader || status.term != round.term {
            note_dropped(round.payloads.len(), round.term);
            return Vec::new();
        }
        round.payloads
    }
}

fn note_dropped(count: usize, term: u64) {
    if count > 0 {
        tracing::warn!(count, term, "dropped proposals that only the leader may make");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leading(term: u64) -> NodeStatus {
        NodeStatus { term, is_leader: true, ..NodeStatus::default() }
    }

    #[test]
    fn nothing_is_proposed_before_a_later_round_is_answered() {
        let (mut held, now) = (LeaderOnly::default(), Instant::now());
        assert!(held.is_idle() && !held.ask(leading(5), now, 1));
        held.push(5, vec!["a".into(), "b".into()]);
        assert!(held.ask(leading(5), now, 2));
        held.push(5, vec!["late".into()]);
        assert!(held.ask(leading(5), now, 3), "it does not wait for the first round");
        assert!(held.confirmed(1, leading(5)).is_empty(), "another round's answer");
        assert_eq!(held.confirmed(2, leading(5)), ["a", "b"]);
        assert!(held.confirmed(2, leading(5)).is_empty());
        assert_eq!(held.confirmed(3, leading(5)), ["late"]);
        assert!(held.is_idle());
    }

    #[test]
    fn rounds_in_flight_are_bounded() {
        let (mut held, now) = (LeaderOnly::default(), Instant::now());
        for context in 0..=ROUNDS_MAX {
            held.push(5, vec!["a".into()]);
            assert_eq!(held.ask(leading(5), now, context as u64), context < ROUNDS_MAX);
        }
        assert_eq!(held.confirmed(0, leading(5)), ["a"]);
        assert!(held.ask(leading(5), now, 99));
    }

    #[test]
    fn a_round_over_a_slow_link_is_confirmed() {
        let (mut held, now) = (LeaderOnly::default(), Instant::now());
        held.push(5, vec!["a".into()]);
        assert!(held.ask(leading(5), now, 1));
        assert!(!held.ask(leading(5), now + Duration::from_secs(5), 2));
        assert_eq!(held.confirmed(1, leading(5)), ["a"]);
    }

    #[test]
    fn another_term_a_lost_leadership_and_a_lost_round_drop_it() {
        let (mut held, now) = (LeaderOnly::default(), Instant::now());
        let follower = NodeStatus { is_leader: false, ..leading(5) };
        held.push(5, vec!["a".into()]);
        assert!(!held.ask(follower, now, 1) && held.is_idle());
        held.push(5, vec!["a".into()]);
        assert!(!held.ask(leading(6), now, 2) && held.is_idle());
        held.push(5, vec!["a".into()]);
        assert!(held.ask(leading(5), now, 3));
        assert!(held.confirmed(3, leading(6)).is_empty() && held.is_idle());
        held.push(5, vec!["a".into()]);
        assert!(held.ask(leading(5), now, 4));
        assert!(!held.ask(leading(5), now + ROUND_TIMEOUT, 5));
        assert!(held.confirmed(4, leading(5)).is_empty() && held.is_idle());
    }
}
