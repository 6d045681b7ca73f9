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
    SeedState::InCluster(ClusterId(id), vec![member(1, "a"), member(2, "b"), member(3, "c")])
}

fn foreign() -> SeedState {
    SeedState::InCluster(ClusterId(9), vec![member(9, "x")])
}

fn silent() -> SeedState {
    SeedState::Silent("timed out".to_owned())
}

/// A dial by a member that is no seed.
fn dial(host: &str, to: u64) -> RaftDial {
    let (to, authority) = (MemberId(to), format!("{host}:2380"));
    RaftDial { cluster: ClusterId(7), to, authority, caller_urls: url("x") }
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
    let witness = EmptyReport { has_seen_cluster: true, ..seed("b", "", 1).report };
    for (states, expected) in [
        (vec![empty("b", 1); 2], "probing found"),
        (vec![empty("b", 1), empty("b", 2), empty("b", 2)], "probing probing found"),
        (vec![empty("b", 1), silent(), empty("b", 1)], "probing seeds-silent probing"),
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
    assert_eq!(outcome, ProbeOutcome::Join(ClusterId(7), vec![member(2, "b"), member(3, "c")]));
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
    assert!(has_caught_up(MemberId(1), &members) && !has_caught_up(own, &members));
    members.set_attributes(own, "b".to_owned(), Vec::new());
    assert!(has_caught_up(own, &members));
    assert_eq!(JoinPhase::of(own, &members, 3), Some(JoinPhase::Promoting));
    members.apply(&promote_change(own)).unwrap();
    assert_eq!(JoinPhase::of(own, &members, 3), None);
    assert_eq!(JoinPhase::of(own, &members, 5), Some(JoinPhase::AwaitingVoters));
}

#[test]
fn a_cluster_that_does_not_list_the_probed_url_is_silence() {
    let states = [foreign(), empty("b", 1), empty("b", 1)];
    assert_eq!(outcomes(seed("a", "", 1), &states), "seeds-silent probing found");
    let outcome = seed("a", "", 1).after_probes(&[foreign(), in_cluster(7)]);
    assert!(matches!(outcome, ProbeOutcome::Join(ClusterId(7), _)));
}

#[test]
fn a_dial_prevents_a_founding_and_is_remembered_if_it_names_this_member() {
    let states = [empty("b", 1), empty("b", 1)];
    for (host, afterwards) in [("a", "cluster-lost cluster-lost"), ("stale", "probing found")] {
        let mut own = seed("a", "", 1);
        own.set_dials(vec![dial(host, 1)]);
        assert_eq!(outcomes(own.clone(), &states), "seeds-incomplete seeds-incomplete");
        own.set_dials(Vec::new());
        assert_eq!(outcomes(own, &states), afterwards);
    }
}

#[test]
fn a_founder_needs_the_snapshot_and_the_password_of_any_seed() {
    let flags = |has_snapshot, has_password| Some(FoundingFlags { has_snapshot, has_password });
    for (name, founder, other, expected) in [
        ("a", flags(false, true), flags(true, true), "seeds-differ"),
        ("a", flags(true, false), flags(false, true), "seeds-differ"),
        ("a", flags(true, true), flags(false, false), "probing"),
        ("a", flags(false, false), None, "probing"),
        ("c", flags(false, false), flags(true, false), "seeds-differ"),
        ("c", None, flags(true, false), "no-cluster"),
    ] {
        let mut own = seed(name, "", 1);
        own.set_flags("a", founder);
        own.set_flags("c", other);
        assert_eq!(outcomes(own, &[empty("b", 1)]), expected, "{founder:?} {other:?}");
    }
}

#[test]
fn only_the_process_at_the_peer_url_changes_anything() {
    let (remove, add) = (Some(JoinChange::Remove(MemberId(1))), Some(JoinChange::AddLearner));
    for (state, dialled, change, expected) in [
        (empty("a", 1), None, remove, Ok(())),
        (in_cluster(7), Some(1), remove, Err("url-in-use")),
        (in_cluster(7), None, None, Err("url-in-use")),
        (empty("a", 2), None, add, Err("url-in-use")),
        (silent(), None, remove, Err("url-unconfirmed")),
        (foreign(), Some(9), remove, Err("url-unconfirmed")),
        (silent(), Some(1), remove, Ok(())),
        (silent(), None, add, Ok(())),
        (silent(), None, None, Ok(())),
    ] {
        let (mut own, states) = (seed("a", "", 1), [state]);
        own.set_dials(Vec::from_iter(dialled.map(|to| dial("a", to))));
        let result = own.check_own_urls(&states, change).map_err(|reason| reason.label());
        assert_eq!(result, expected, "{states:?} {change:?}");
    }
}

#[test]
fn a_password_is_sent_in_the_clear_only_to_a_member_without_tls() {
    let contact =
        |(id, url): (u64, &str)| Member { client_urls: vec![url.into()], ..member(id, "") };
    let contacts =
        [(2, "http://b"), (2, "https://b"), (3, "http://c"), (3, "http://c")].map(contact);
    assert_eq!(contact_urls(&contacts, true), ["https://b", "http://c"]);
    assert_eq!(contact_urls(&contacts, false), ["http://b", "https://b", "http://c"]);
}

#[test]
fn a_forced_cluster_is_advised_only_after_responses() {
    let pair = |name: &str| {
        let own = Member { name: name.to_owned(), ..member(1, "a") };
        SeedState::InCluster(ClusterId(7), vec![own, member(2, "b")])
    };
    let (timeout, no_leader) = ("b: context deadline exceeded", "b: etcdserver: no leader");
    for (round, error, expected) in [
        ([in_cluster(7), in_cluster(7)], timeout, ("unreachable", false)),
        ([in_cluster(7), in_cluster(7)], no_leader, ("unreachable", false)),
        ([in_cluster(7), silent()], timeout, ("no-quorum", false)),
        ([in_cluster(7), empty("b", 1)], timeout, ("no-quorum", false)),
        ([in_cluster(7), silent()], no_leader, ("no-quorum", true)),
        ([in_cluster(7), empty("c", 1)], timeout, ("no-quorum", true)),
        ([pair("a"), silent()], timeout, ("no-quorum", true)),
        ([pair("a"), in_cluster(7)], timeout, ("unreachable", false)),
        ([pair(""), silent()], no_leader, ("added-as-voter", false)),
    ] {
        let reason = seed("a", "", 1).diagnose(&round, &[error.to_owned()]);
        let advises_force = reason.to_string().contains("--force-new-cluster");
        assert_eq!((reason.label(), advises_force), expected, "{round:?} {error}");
    }
}

#[test]
fn a_root_without_a_password_is_a_matter_of_credentials() {
    let error = rusd_base::error::Error::NoPasswordUser.text().to_owned();
    assert_eq!(WaitReason::of_failed_call(error, WaitReason::Unreachable).label(), "credentials");
}
