//! Tables of the decisions.

use super::*;
use crate::members::{add_change, promote_change};

fn url(name: &str) -> Vec<String> {
    vec![format!("http://{name}:2380")]
}

fn seed(name: &str, token: &str, nonce: u64) -> EmptyMember {
    let seeds = ["a", "b", "c"].map(|name| (name.to_owned(), url(name)));
    EmptyMember::new(name, seeds.into(), token, true, nonce)
}

fn empty(name: &str, nonce: u64) -> SeedState {
    SeedState::Empty(seed(name, "", nonce).report)
}

fn member(id: u64, name: &str) -> Member {
    Member { id, name: name.to_owned(), peer_urls: url(name), ..Member::default() }
}

fn in_cluster(id: u64) -> SeedState {
    SeedState::InCluster(ClusterId(id), vec![member(1, "a"), member(2, "b")])
}

/// The outcomes of rounds in which `b` has these states, and the third seed is empty.
fn outcomes(mut own: EmptyMember, states: &[SeedState]) -> String {
    let outcome = |b: &SeedState| {
        let round = match own.report.name.as_str() {
            "a" => [b.clone(), empty("c", 1)],
            _ => [empty("a", 1), b.clone()],
        };
        match own.after_probes(&round) {
            ProbeOutcome::Found => "found",
            ProbeOutcome::Join(..) => "join",
            ProbeOutcome::Wait(reason) => reason.label(),
        }
    };
    Vec::from_iter(states.iter().map(outcome)).join(" ")
}

#[test]
fn founding_needs_two_consecutive_rounds_of_the_same_empty_processes() {
    let silent = SeedState::Silent("refused".to_owned());
    let witness = EmptyReport { has_seen_cluster: true, ..seed("b", "", 1).report };
    for (states, expected) in [
        (vec![empty("b", 1); 2], "probing found"),
        (vec![empty("b", 1), empty("b", 2), empty("b", 2)], "probing probing found"),
        (vec![empty("b", 1), silent, empty("b", 1)], "probing seeds-silent probing"),
        (vec![empty("c", 1); 2], "seeds-differ seeds-differ"),
        (vec![SeedState::Empty(seed("b", "x", 1).report); 2], "seeds-differ seeds-differ"),
        (vec![SeedState::Empty(witness); 2], "cluster-lost cluster-lost"),
        (vec![in_cluster(7), empty("b", 1), empty("b", 1)], "join cluster-lost cluster-lost"),
    ] {
        assert_eq!(outcomes(seed("a", "", 1), &states), expected);
    }
}

#[test]
fn only_the_first_seed_founds_and_only_in_create_mode() {
    for own in [seed("c", "", 1), EmptyMember { may_found: false, ..seed("a", "", 1) }] {
        assert_eq!(outcomes(own, &[empty("b", 1), empty("b", 1)]), "no-cluster no-cluster");
    }
}

#[test]
fn joining_needs_one_cluster_id() {
    let mut own = seed("a", "", 1);
    let outcome = own.after_probes(&[in_cluster(7), SeedState::Silent(String::new())]);
    assert_eq!(outcome, ProbeOutcome::Join(ClusterId(7), vec![member(2, "b")]));
    let outcome = own.after_probes(&[in_cluster(7), in_cluster(8)]);
    assert!(matches!(outcome, ProbeOutcome::Wait(WaitReason::ClustersDiffer(_))));
}

#[test]
fn only_the_members_own_former_entry_is_removed() {
    let change = |name: &str, peer_urls| {
        let members = [member(2, "b"), Member { peer_urls, ..member(1, name) }];
        seed("a", "", 1).next_change(&members).map_err(|reason| reason.label())
    };
    assert_eq!(change("a", url("a")), Ok(JoinChange::Remove(MemberId(1))));
    assert_eq!(change("", url("a")), Ok(JoinChange::Remove(MemberId(1))));
    assert_eq!(change("c", url("c")), Ok(JoinChange::AddLearner));
    assert_eq!(change("a", url("x")), Err("conflict"));
    assert_eq!(change("x", url("a")), Err("conflict"));
    assert_eq!(change("", [url("a"), url("x")].concat()), Err("conflict"));
}

#[test]
fn a_new_member_serves_once_it_and_a_majority_of_the_seeds_vote() {
    let (own, mut members) = (MemberId(2), Members::default());
    members.apply(&add_change(&member(1, "a"))).unwrap();
    assert_eq!(JoinPhase::of(MemberId(1), &members, 1), None);
    assert_eq!(JoinPhase::of(MemberId(1), &members, 2), Some(JoinPhase::AwaitingVoters));
    members.apply(&add_change(&Member { is_learner: true, ..member(2, "") })).unwrap();
    assert_eq!(JoinPhase::of(own, &members, 3), Some(JoinPhase::CatchingUp));
    members.set_attributes(own, "b".to_owned(), Vec::new());
    assert_eq!(JoinPhase::of(own, &members, 3), Some(JoinPhase::Promoting));
    members.apply(&promote_change(own)).unwrap();
    assert_eq!(JoinPhase::of(own, &members, 3), None);
    assert_eq!(JoinPhase::of(own, &members, 5), Some(JoinPhase::AwaitingVoters));
}
