//! Tests of the driver: members whose mail is carried by hand.

use super::*;
use crate::bootstrap::bootstrap;
use crate::effect::{RaftEffect, WalWrite};
use crate::ready::ReadyOutput;
use raft::Storage as _;
use rusd_cluster::members::{Member, Members};
use rusd_pb::raftpb::{ConfChangeType, Snapshot, SnapshotMetadata};

pub(crate) struct NoArchive;
impl LogReader for NoArchive {
    fn entries(&self, _: u64, _: u64, _: u64) -> Result<Vec<Entry>, String> {
        Err("nothing archived".to_owned())
    }
}

pub(crate) fn node(id: u64, count: u64) -> Driver<NoArchive> {
    let members: Vec<Member> = (1..=count)
        .map(|id| Member { id, peer_urls: vec![format!("http://{id}:1")], ..Member::default() })
        .collect();
    let (hard_state, entries) = bootstrap(&members);
    let mut table = Members::default();
    for entry in &entries {
        let Some(Change::V1(change)) = Change::of(entry) else { panic!("a conf change") };
        table.apply(&change).unwrap();
    }
    let start = LogStart {
        hard_state,
        conf_state: table.conf_state(),
        floor: 0,
        last_index: entries.len() as u64,
        term_runs: vec![(1, 1)],
        tail: entries,
    };
    let settings =
        Settings { member: MemberId(id), election_ticks: 10, pre_vote: true, applied: count };
    Driver::new(settings, start, NoArchive, &slog::Logger::root(slog::Discard, slog::o!())).unwrap()
}

/// A disk that is quick, or that does not finish, and the mail of one node.
#[derive(Default)]
pub(crate) struct Outside {
    pub(crate) mail: Vec<Message>,
    pub(crate) stalls: bool,
    /// When the write in progress began.
    pub(crate) busy_since: Option<std::time::Instant>,
    pub(crate) saved: Vec<u64>,
    /// The newest commit index that was written down.
    committed: u64,
}

impl Outside {
    /// Runs an effect that is I/O. Returns the number of a Ready that is durable at once.
    pub(crate) fn io<W, R>(&mut self, effect: &RaftEffect<W, R>) -> Option<u64> {
        match effect {
            RaftEffect::Send(messages) => self.mail.extend_from_slice(messages),
            RaftEffect::Append(WalWrite { ready, hard_state, .. }) => {
                self.saved.push(*ready);
                self.committed = hard_state.map_or(self.committed, |state| state.commit);
                return (!self.stalls).then_some(*ready);
            }
            _ => {}
        }
        None
    }

    fn run<A: LogReader>(&mut self, node: &mut Driver<A>, effect: Option<RaftEffect<(), ()>>) {
        if let Some(ready) = effect.and_then(|effect| self.io(&effect)) {
            self.persisted(node, ready);
        }
    }

    fn persisted<A: LogReader>(&mut self, node: &mut Driver<A>, ready: u64) {
        let effect = node.on_persisted(ready);
        self.run(node, effect);
    }

    fn process<A: LogReader>(&mut self, node: &mut Driver<A>) -> Option<ReadyOutput> {
        let mut effects = Vec::new();
        let output = node.process_ready(&mut effects);
        effects.into_iter().for_each(|effect| self.run(node, Some(effect)));
        output
    }
}

/// Everything that a node has to do, applied at once.
pub(crate) fn run(node: &mut Driver<NoArchive>, outside: &mut Outside) -> ReadyOutput {
    let mut all = ReadyOutput::default();
    while let Some(turn) = outside.process(node) {
        turn.committed.iter().for_each(|entry| node.applied(entry.index));
        all.committed.extend(turn.committed);
        all.read_states.extend(turn.read_states);
        all.snapshot = turn.snapshot.or(all.snapshot);
    }
    all
}

/// The messages that a node sends while it does all that.
pub(crate) fn sent(node: &mut Driver<NoArchive>) -> Vec<Message> {
    let mut outside = Outside::default();
    run(node, &mut outside);
    outside.mail
}

pub(crate) fn message(kind: MessageType, from: u64, to: u64, term: u64) -> Message {
    Message { msg_type: kind as i32, from, to, term, ..Message::default() }
}

pub(crate) fn deliver(nodes: &mut [Driver<NoArchive>], mail: Vec<Message>) {
    for message in mail {
        nodes[(message.to - 1) as usize].step(message).unwrap();
    }
}

/// Delivers what the nodes say until nobody says anything; `lose` ends a message's way. What each
/// applied, and the snapshots that were installed.
pub(crate) fn talk(
    nodes: &mut [Driver<NoArchive>],
    lose: impl Fn(&Message) -> bool,
) -> (Vec<Vec<Entry>>, Vec<Snapshot>) {
    let (mut applied, mut snapshots) = (vec![Vec::new(); nodes.len()], Vec::new());
    for _ in 0..100 {
        let mut outside = Outside::default();
        for (node, applied) in nodes.iter_mut().zip(&mut applied) {
            let turn = run(node, &mut outside);
            applied.extend(turn.committed);
            snapshots.extend(turn.snapshot);
        }
        outside.mail.retain(|message| !lose(message));
        if outside.mail.is_empty() {
            return (applied, snapshots);
        }
        deliver(nodes, outside.mail);
    }
    panic!("no rest after 100 rounds");
}

/// Runs every node until nobody has work; returns what each applied.
fn settle(nodes: &mut [Driver<NoArchive>]) -> Vec<Vec<Entry>> {
    talk(nodes, |_| false).0
}

/// So many members, of which the first leads.
pub(crate) fn led(count: u64) -> Vec<Driver<NoArchive>> {
    let mut nodes: Vec<_> = (1..=count).map(|id| node(id, count)).collect();
    nodes[0].campaign().unwrap();
    settle(&mut nodes);
    nodes
}

#[test]
fn a_single_member_leads_at_term_2_and_commits_after_its_save() {
    let mut nodes = [node(1, 1)];
    assert!(nodes[0].is_single_voter());
    assert!(nodes[0].status().is_alone);
    nodes[0].campaign().unwrap();
    settle(&mut nodes);
    assert_eq!(nodes[0].status().term, 2);
    assert!(nodes[0].status().is_leader);
    nodes[0].propose(vec!["a".into(), "b".into()]).unwrap();
    let mut outside = Outside { stalls: true, ..Outside::default() };
    assert!(run(&mut nodes[0], &mut outside).committed.is_empty());
    let [number] = outside.saved[..] else { panic!("{:?}", outside.saved) };
    outside.persisted(&mut nodes[0], number);
    assert_eq!(run(&mut nodes[0], &mut outside).committed.len(), 2);
}

#[test]
fn a_voter_whose_disk_hangs_acknowledges_a_new_leader_by_its_heartbeat_response() {
    let mut nodes: Vec<_> = (1..=3).map(|id| node(id, 3)).collect();
    nodes[0].campaign().unwrap();
    talk(&mut nodes, |message| message.to == 3);
    let mut stalled = nodes.pop().unwrap();
    assert!(nodes[0].status().is_leader && !nodes[0].is_known_as_leader());
    let (mut leader, mut disk) =
        (Outside::default(), Outside { stalls: true, ..Outside::default() });
    nodes[0].tick();
    run(&mut nodes[0], &mut leader);
    leader.mail.into_iter().filter(|it| it.to == 3).for_each(|it| stalled.step(it).unwrap());
    run(&mut stalled, &mut disk);
    disk.mail.into_iter().for_each(|response| nodes[0].step(response).unwrap());
    assert_eq!(nodes[0].progress(MemberId(3)).unwrap().0, 0);
    assert!(nodes[0].is_known_as_leader() && !nodes[1].is_known_as_leader());
}

#[test]
fn neither_a_learner_nor_a_voter_leaves_a_member_alone() {
    for kind in [ConfChangeType::AddLearnerNode, ConfChangeType::AddNode] {
        let mut nodes = led(1);
        let mut change = ConfChange { node_id: 2, ..ConfChange::default() };
        change.set_change_type(kind);
        nodes[0].apply_conf_change(&Change::V1(change)).unwrap();
        assert!(!nodes[0].status().is_alone, "{kind:?}");
    }
    assert!(!node(1, 3).status().is_alone);
}

#[test]
fn three_members_replicate_and_a_follower_forwards() {
    let mut nodes = [node(1, 3), node(2, 3), node(3, 3)];
    assert!(nodes[1].propose(vec!["early".into()]).is_err());
    nodes[0].campaign().unwrap();
    settle(&mut nodes);
    assert!(nodes[0].status().is_leader);
    nodes[1].propose(vec!["x".into()]).unwrap();
    let applied = settle(&mut nodes);
    for entries in &applied {
        assert_eq!(entries.last().unwrap().data, "x");
    }
    nodes[2].read_index(7);
    let mut seen = None;
    for _ in 0..10 {
        let mut outside = Outside::default();
        for node in &mut nodes {
            seen = seen.or(run(node, &mut outside).read_states.first().copied());
        }
        deliver(&mut nodes, outside.mail);
    }
    assert_eq!(seen, Some((7, 5)));
}

#[test]
fn who_needs_what_the_log_has_released_gets_a_snapshot_and_then_the_log() {
    let mut nodes = led(3);
    for n in 0..8 {
        nodes[0].propose(vec![format!("{n}").into()]).unwrap();
        talk(&mut nodes, |message| message.to == 3 || message.from == 3);
    }
    nodes[0].compact(10);
    assert_eq!(nodes[0].raw.store().first_index().unwrap(), 11);
    // The first snapshot is lost, which raft is told; it sends another.
    let lost = |message: &Message| message.get_msg_type() == MessageType::MsgSnapshot;
    nodes[0].tick();
    talk(&mut nodes, lost);
    nodes[0].tick();
    assert_eq!(talk(&mut nodes, lost).1, [], "one is on its way");
    nodes[0].report_snapshot(MemberId(3), false);
    nodes[0].tick();
    let (_, installed) = talk(&mut nodes, |_| false);
    assert_eq!(installed.len(), 1);
    let metadata = installed[0].get_metadata();
    assert_eq!((metadata.index, metadata.term), (12, 2));
    assert_eq!(metadata.get_conf_state().voters, [1, 2, 3]);
    nodes[0].report_snapshot(MemberId(3), true);
    nodes[0].propose(vec!["after".into()]).unwrap();
    talk(&mut nodes, |_| false);
    assert_eq!(nodes[2].last_entry(), (13, 2));
    assert_eq!(nodes[2].status().committed, 13);
    // It may campaign although the snapshot is not in the machine yet.
    nodes[0].transfer_leader(MemberId(3));
    talk(&mut nodes, |_| false);
    assert!(nodes[2].status().is_leader);
}

/// Raft knows of a commit with the message that brings the entries, or the snapshot. Who writes it
/// down before those, and is killed, has a log that ends before its commit index, or other entries
/// up to there.
#[test]
fn a_commit_index_waits_for_what_it_commits() {
    let mut nodes = led(3);
    let (last, term) = nodes[1].last_entry();
    let entry = |index| Entry { index, term, ..Entry::default() };
    let from_leader = |kind| Message { log_term: term, index: last, ..message(kind, 1, 2, term) };
    let entries = vec![entry(last + 1), entry(last + 2)];
    let append = Message { commit: last + 2, entries, ..from_leader(MessageType::MsgAppend) };
    let conf_state = nodes[0].raw.store().initial_state().unwrap().conf_state;
    let metadata = SnapshotMetadata { conf_state: Some(conf_state), index: last + 50, term };
    let snapshot = Snapshot { metadata: Some(metadata), ..Snapshot::default() };
    let install = Message { snapshot: Some(snapshot), ..from_leader(MessageType::MsgSnapshot) };
    let follower = &mut nodes[1];
    let mut outside = Outside::default();
    follower.persist_new_commit::<(), ()>().map(|append| outside.io(&append));
    for (message, before, after) in [(append, last, last + 2), (install, last + 2, last + 50)] {
        follower.step(message).unwrap();
        follower.persist_new_commit::<(), ()>().map(|append| outside.io(&append));
        outside.io(&follower.persist_commit::<(), ()>());
        assert_eq!(outside.committed, before);
        run(follower, &mut outside);
        follower.persist_new_commit::<(), ()>().map(|append| outside.io(&append));
        assert_eq!(outside.committed, after);
    }
}

#[test]
fn leadership_is_handed_over_to_a_voter() {
    let mut nodes = [node(1, 3), node(2, 3), node(3, 3)];
    assert!(!nodes[0].takes_proposals());
    nodes[0].campaign().unwrap();
    settle(&mut nodes);
    nodes[0].transfer_leader(MemberId(9));
    nodes[0].transfer_leader(MemberId(1));
    nodes[1].transfer_leader(MemberId(1));
    settle(&mut nodes);
    assert!(nodes[0].status().is_leader && nodes[0].takes_proposals());
    nodes[0].transfer_leader(MemberId(3));
    assert!(!nodes[0].takes_proposals());
    assert!(nodes[0].propose(vec!["x".into()]).is_err());
    settle(&mut nodes);
    assert!(nodes[2].status().is_leader && nodes[0].takes_proposals());
    assert_eq!(nodes[0].status().leader, MemberId(3));
    assert_eq!(nodes[0].status().term, 3);
}

#[test]
fn a_request_that_has_missed_the_leader_is_dropped_and_not_refused() {
    let mut nodes = led(3);
    let entries = vec![Entry { data: vec![0; 8].into(), ..Entry::default() }];
    let own_read = Message { entries, ..message(MessageType::MsgReadIndex, 1, 1, 0) };
    let term = nodes[0].status().term;
    let transfer = |from, to| message(MessageType::MsgTransferLeader, from, to, term);
    for (at, request) in [(0, own_read), (0, transfer(1, 1)), (1, transfer(3, 2))] {
        assert_eq!(nodes[at].step(request), Ok(()));
        assert_eq!(sent(&mut nodes[at]), []);
    }
}

/// With proposals on their way, at whose commit the crate would panic: in a message, or not
/// even saved.
#[test]
fn a_leader_that_is_removed_goes_on_and_commits_nothing() {
    for unsaved in [false, true] {
        let mut nodes = led(3);
        let change = rusd_cluster::members::remove_change(MemberId(1));
        nodes[0].propose_change(&change).unwrap();
        settle(&mut nodes);
        nodes[0].propose(vec!["x".into()]).unwrap();
        let mut outside = Outside::default();
        outside.process(&mut nodes[0]);
        let late = outside.mail;
        if unsaved {
            nodes[0].propose(vec!["y".into()]).unwrap();
        }
        nodes[0].apply_conf_change(&Change::V1(change.clone())).unwrap();
        assert_eq!(nodes[0].status().is_leader, !unsaved);
        assert!(!nodes[0].takes_proposals() && !nodes[0].can_read_index());
        let committed = nodes[0].status().committed;
        deliver(&mut nodes, late);
        settle(&mut nodes);
        assert_eq!(nodes[0].status().committed, committed);
    }
}

/// A follower of etcd 3.5.17 retries a read index under the same context (etcd#20418).
#[test]
fn a_repeated_read_context_lets_no_old_heartbeat_confirm_a_later_read() {
    let mut nodes = led(3);
    nodes[1].read_index(7);
    let request = sent(&mut nodes[1]);
    deliver(&mut nodes, request.clone());
    let heartbeats = sent(&mut nodes[0]);
    deliver(&mut nodes, heartbeats);
    let (prompt, late) = (sent(&mut nodes[1]), sent(&mut nodes[2]));
    deliver(&mut nodes, prompt);
    let response = sent(&mut nodes[0]);
    assert_eq!(response[0].entries, request[0].entries, "the follower gets its own context");
    nodes[0].read_index(8);
    deliver(&mut nodes, [request, late].concat());
    assert_eq!(run(&mut nodes[0], &mut Outside::default()).read_states, []);
}

/// The crate would answer at once, because the other is the only voter.
#[test]
fn a_leader_that_is_removed_from_two_answers_no_read() {
    let mut nodes = led(2);
    let change = rusd_cluster::members::remove_change(MemberId(1));
    nodes[0].propose_change(&change).unwrap();
    settle(&mut nodes);
    nodes[0].apply_conf_change(&Change::V1(change)).unwrap();
    nodes[1].read_index(7);
    for at in [1, 0, 1, 0, 1] {
        let mut outside = Outside::default();
        assert_eq!(run(&mut nodes[at], &mut outside).read_states, []);
        deliver(&mut nodes, outside.mail);
    }
}

/// The disk of one does not finish: it answers heartbeats, and counts for no entry until it
/// does.
#[test]
fn what_a_disk_has_not_finished_is_not_said_and_all_else_is() {
    let (mut nodes, mut stalled) = (led(3), Outside { stalls: true, ..Outside::default() });
    nodes[0].propose(vec!["x".into()]).unwrap();
    for _ in ["the append", "a heartbeat"] {
        assert!(stalled.mail.is_empty(), "{:?}", stalled.mail);
        let mail = sent(&mut nodes[0]);
        deliver(&mut nodes, mail);
        run(&mut nodes[1], &mut stalled);
        nodes[0].tick();
    }
    let kinds = |mail: &[Message]| mail.iter().map(Message::get_msg_type).collect::<Vec<_>>();
    assert_eq!(kinds(&stalled.mail), [MessageType::MsgHeartbeatResponse]);
    stalled.mail.clear();
    let number = *stalled.saved.last().unwrap();
    stalled.persisted(&mut nodes[1], number);
    assert_eq!(kinds(&stalled.mail), [MessageType::MsgAppendResponse]);
}

#[test]
fn who_votes_alone_says_nothing_in_a_term_that_is_not_on_disk() {
    let mut nodes = [node(1, 1)];
    let learner = Member { id: 2, is_learner: true, ..Member::default() };
    let change = Change::V1(rusd_cluster::members::add_change(&learner));
    nodes[0].apply_conf_change(&change).unwrap();
    nodes[0].campaign().unwrap();
    let mut outside = Outside { stalls: true, ..Outside::default() };
    run(&mut nodes[0], &mut outside);
    assert!(nodes[0].status().is_leader);
    nodes[0].tick();
    run(&mut nodes[0], &mut outside);
    assert!(outside.mail.is_empty(), "{:?}", outside.mail);
    let number = *outside.saved.last().unwrap();
    outside.persisted(&mut nodes[0], number);
    assert!(outside.mail.iter().any(|message| message.get_msg_type() == MessageType::MsgAppend));
    outside.mail.clear();
    nodes[0].tick();
    run(&mut nodes[0], &mut outside);
    assert!(!outside.mail.is_empty(), "a leader does not wait for its disk");
}

#[test]
fn a_transfer_to_a_silent_member_is_given_up() {
    let mut nodes = led(3);
    nodes[0].transfer_leader(MemberId(3));
    for _ in 0..10 {
        nodes[0].tick();
        run(&mut nodes[0], &mut Outside::default());
    }
    assert!(nodes[0].takes_proposals());
    nodes[0].propose(vec!["x".into()]).unwrap();
}

#[test]
fn a_leader_whose_port_refuses_is_not_waited_for() {
    let mut nodes = led(3);
    // A false alarm, while heartbeats come: nothing happens.
    for _ in 0..30 {
        nodes.iter_mut().for_each(Driver::tick);
        settle(&mut nodes);
        for node in &mut nodes {
            node.report_refusal(MemberId(1));
            node.report_refusal(MemberId(2));
        }
    }
    assert!(nodes[0].status().is_leader && nodes[0].status().term == 2);
    // Gone: the next voter leads long before an election timeout of 10 ticks is over.
    let mut ticks = 0;
    while !nodes[1].status().is_leader {
        ticks += 1;
        for node in &mut nodes[1..] {
            node.tick();
            node.report_refusal(MemberId(1));
        }
        talk(&mut nodes, |message| message.to == 1 || message.from == 1);
        assert!(ticks < 10);
    }
    assert_eq!((ticks, nodes[1].status().term), (3, 3));
}

/// etcd's voters ignore a campaign until they have missed the leader for an election timeout.
#[test]
fn an_ignored_early_campaign_is_repeated_as_soon_as_etcd_would_begin_one() {
    for (count, id) in [3, 5, 7].into_iter().flat_map(|n| (2..=n).map(move |id| (n, id))) {
        let mut voter = led(count).remove(id as usize - 1);
        let timeout = voter.election_ticks();
        let campaigns = |_: &usize| {
            voter.tick();
            voter.report_refusal(MemberId(1));
            sent(&mut voter).iter().any(|it| it.get_msg_type() == MessageType::MsgRequestPreVote)
        };
        let ticks: Vec<usize> = (1..2 * timeout).filter(campaigns).collect();
        let heeded = ticks.iter().filter(|&&tick| tick >= timeout).count();
        assert_eq!(heeded, 1, "member {id} of {count} campaigns at {ticks:?}");
    }
}

/// Without a pre-vote, a false alarm would raise the term and depose a healthy leader.
#[test]
fn without_pre_vote_a_refused_connection_starts_no_early_campaign() {
    let mut voter = led(3).remove(1);
    voter.raw.raft.pre_vote = false;
    for _ in 1..voter.election_ticks() {
        voter.tick();
        voter.report_refusal(MemberId(1));
        assert_eq!(sent(&mut voter), []);
    }
    assert_eq!(voter.status().term, 2);
}

/// `count` members that have applied the removal of the first, which led.
fn after_leader_removal(count: u64, pre_vote: bool) -> Vec<Driver<NoArchive>> {
    let mut nodes = led(count);
    let change = rusd_cluster::members::remove_change(MemberId(1));
    nodes[0].propose_change(&change).unwrap();
    settle(&mut nodes);
    for node in &mut nodes {
        node.raw.raft.pre_vote = pre_vote;
        node.apply_conf_change(&Change::V1(change.clone())).unwrap();
    }
    nodes
}

#[test]
fn a_removed_leader_is_replaced_early_and_in_one_term_also_without_pre_vote() {
    for (count, pre_vote) in [3, 5, 7].into_iter().flat_map(|n| [(n, true), (n, false)]) {
        let mut nodes = after_leader_removal(count, pre_vote);
        for _ in 0..FIRST_CAMPAIGN_TICKS {
            nodes[1..].iter_mut().for_each(Driver::tick);
            talk(&mut nodes, |message| message.to == 1 || message.from == 1);
        }
        assert!(nodes[1].status().is_leader, "{count} members, pre-vote: {pre_vote}");
        for _ in 0..3 * nodes[1].election_ticks() {
            nodes[1..].iter_mut().for_each(Driver::tick);
            talk(&mut nodes, |message| message.to == 1 || message.from == 1);
        }
        assert!(nodes[1..].iter().all(|node| node.status().term == 3));
    }
}

/// etcd's voters ignore the first campaign here too.
#[test]
fn without_pre_vote_an_ignored_campaign_after_a_removal_is_repeated_in_etcds_range() {
    for (count, id) in [3, 5, 7].into_iter().flat_map(|n| (2..=n).map(move |id| (n, id))) {
        let mut voter = after_leader_removal(count, false).remove(id as usize - 1);
        let timeout = voter.election_ticks();
        let campaigns = |_: &usize| {
            voter.tick();
            sent(&mut voter).iter().any(|it| it.get_msg_type() == MessageType::MsgRequestVote)
        };
        let ticks: Vec<usize> = (1..2 * timeout).filter(campaigns).collect();
        let heeded = ticks.iter().filter(|&&tick| tick >= timeout).count();
        assert_eq!(heeded, 1, "member {id} of {count} campaigns at {ticks:?}");
    }
}

#[test]
fn an_etcd_candidate_gets_no_vote_before_the_election_timeout() {
    let mut voter = led(3).remove(2);
    voter.tick();
    voter.report_refusal(MemberId(1));
    let request =
        Message { index: 9, log_term: 2, ..message(MessageType::MsgRequestPreVote, 2, 3, 3) };
    let is_granted = |_: &usize| {
        voter.step(request.clone()).unwrap();
        let (mail, granted) = (sent(&mut voter), MessageType::MsgRequestPreVoteResponse);
        voter.tick();
        mail.iter().any(|message| message.get_msg_type() == granted && !message.reject)
    };
    assert_eq!((1..20).find(is_granted), Some(10));
}

#[test]
fn a_member_that_is_far_behind_gets_the_log_a_little_at_a_time() {
    /// Entries so large that each is a message.
    struct Large;
    impl LogReader for Large {
        fn entries(&self, index: u64, _: u64, _: u64) -> Result<Vec<Entry>, String> {
            Ok(vec![Entry { index, term: 1, ..Entry::default() }])
        }
    }
    let mut nodes = [(1, 400), (2, 3)].map(|(id, last_index)| {
        let start = LogStart {
            hard_state: HardState { term: 1, vote: 0, commit: last_index },
            conf_state: ConfState { voters: vec![1, 2], ..ConfState::default() },
            last_index,
            term_runs: vec![(1, 1)],
            ..LogStart::default()
        };
        let (member, applied) = (MemberId(id), last_index);
        let settings = Settings { member, election_ticks: 10, pre_vote: true, applied };
        Driver::new(settings, start, Large, &slog::Logger::root(slog::Discard, slog::o!())).unwrap()
    });
    nodes[0].campaign().unwrap();
    let mut most = 0;
    for _ in 0..200 {
        let mut outside = Outside::default();
        for node in &mut nodes {
            while outside.process(node).is_some() {}
        }
        let is_old = |message: &&Message| message.entries.iter().any(|entry| entry.term == 1);
        most = outside.mail.iter().filter(is_old).count().max(most);
        for message in outside.mail {
            nodes[message.to as usize - 1].step(message).unwrap();
        }
    }
    assert_eq!(most, limits::RAFT_INFLIGHT_FROM_DISK_MAX);
    assert_eq!(nodes[1].status().committed, 401);
}

#[test]
fn followers_acknowledge_entries_but_not_a_new_commit_index() {
    let mut nodes = led(3);
    nodes[0].propose(vec!["a".into()]).unwrap();
    let acks = std::cell::Cell::new(0);
    let (applied, _) = talk(&mut nodes, |message| {
        acks.set(acks.get() + u32::from(message.get_msg_type() == MessageType::MsgAppendResponse));
        false
    });
    assert!(applied.iter().all(|entries| entries.len() == 1));
    assert_eq!(acks.get(), 2);
}

#[test]
fn a_heartbeat_makes_up_for_a_lost_acknowledgement() {
    let mut nodes = led(3);
    nodes[0].propose(vec!["a".into()]).unwrap();
    talk(&mut nodes, |message| message.from == 3);
    let (last, _) = nodes[0].last_entry();
    assert_eq!(nodes[2].status().committed, last);
    assert_eq!(nodes[0].progress(MemberId(3)), Ok((last - 1, last)));
    nodes[0].tick();
    settle(&mut nodes);
    assert_eq!(nodes[0].progress(MemberId(3)), Ok((last, last)));
}

/// A leader whose third member has missed two entries, and is being probed.
fn probing() -> Vec<Driver<NoArchive>> {
    let mut nodes = led(3);
    nodes[0].report_unreachable(MemberId(3));
    nodes[0].propose(vec!["a".into(), "b".into()]).unwrap();
    talk(&mut nodes, |message| message.to == 3);
    nodes
}

#[test]
fn probe_entries_are_not_repeated_while_they_may_be_in_transit() {
    let (mut nodes, repeated) = (probing(), std::cell::Cell::new(0));
    for _ in 0..5 {
        nodes[0].tick();
        // Heartbeats have a stream of their own, so they overtake the appends.
        talk(&mut nodes, |message| {
            let is_append = message.to == 3 && message.get_msg_type() == MessageType::MsgAppend;
            repeated.set(repeated.get() + if is_append { message.entries.len() } else { 0 });
            is_append
        });
    }
    assert_eq!(repeated.get(), 0);
}

#[test]
fn lost_probe_is_repeated_within_one_heartbeat() {
    let mut nodes = probing();
    nodes[0].tick();
    assert_eq!(settle(&mut nodes)[2].len(), 2);
}

#[test]
fn follower_whose_disk_hangs_during_a_probe_learns_that_it_is_outrun() {
    let mut nodes: Vec<_> = (1..=3).map(|id| node(id, 3)).collect();
    nodes[0].campaign().unwrap();
    let mut disks = [false, false, true].map(|stalls| Outside { stalls, ..Outside::default() });
    for _ in 0..20 {
        for at in 0..3 {
            run(&mut nodes[at], &mut disks[at]);
            deliver(&mut nodes, std::mem::take(&mut disks[at].mail));
        }
        if nodes[0].status().is_leader {
            nodes[0].propose(vec!["a".into()]).unwrap();
            nodes[0].tick();
        }
    }
    assert!(nodes[0].is_probing(3) && nodes[0].status().committed > 10);
    assert!(nodes[2].is_outrun() && !nodes[1].is_outrun());
}
