use super::*;
use crate::driver::Change;
use crate::driver::tests::{NoArchive, Outside, deliver, led, message, node, run, sent, talk};
use crate::node::tests::wrap;
use MessageType::{MsgAppend, MsgHeartbeat, MsgReadIndex, MsgReadIndexResp};
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_pb::raftpb::{ConfChange, ConfChangeType};

type Node = Driver<NoArchive>;

fn request(follower: &mut Node) -> Message {
    follower.read_index_in_term(7);
    let [request] = sent(follower).try_into().unwrap();
    request
}

/// The kinds of message with which the leader reacts.
fn reaction(leader: &mut Node, request: Message) -> Vec<MessageType> {
    sent(leader);
    leader.step(request).unwrap();
    let mut kinds = Vec::from_iter(sent(leader).iter().map(Message::get_msg_type));
    kinds.dedup();
    kinds
}

fn change(kind: ConfChangeType, node_id: u64) -> ConfChange {
    ConfChange { change_type: kind as i32, node_id, ..ConfChange::default() }
}

#[test]
fn a_follower_of_three_reads_at_the_commit_index_with_two_messages() {
    let mut nodes = led(3);
    let committed = nodes[0].status().committed;
    nodes[0].propose(vec!["not committed".into()]).unwrap();
    sent(&mut nodes[0]);
    let request = request(&mut nodes[1]);
    assert_eq!((request.term, request.entries[0].data.len()), (0, 8), "as etcd's requests");
    nodes[0].step(request).unwrap();
    let [response] = sent(&mut nodes[0]).try_into().unwrap();
    nodes[1].step(response).unwrap();
    assert_eq!(run(&mut nodes[1], &mut Outside::default()).read_states, [(7, committed)]);
}

#[test]
fn any_other_request_is_confirmed_by_heartbeats() {
    fn apply(leader: &mut Node, kind: ConfChangeType, id: u64) {
        leader.apply_conf_change(&Change::V1(change(kind, id))).unwrap();
    }
    type Case = (&'static str, u64, fn(&mut Node, &mut Message));
    let cases: [Case; 9] = [
        ("two voters", 2, |_, _| {}),
        ("four voters", 4, |_, _| {}),
        ("five voters", 5, |_, _| {}),
        ("etcd's request", 3, |_, request| request.context.clear()),
        ("an earlier term", 3, |_, request| {
            request.context = [TERM_TAG, &1u64.to_be_bytes()].concat().into();
        }),
        ("no member", 3, |_, request| request.from = 9),
        ("a learner", 3, |leader, request| {
            apply(leader, ConfChangeType::AddLearnerNode, 4);
            request.from = 4;
        }),
        ("a pending change", 3, |leader, _| {
            leader.propose_change(&change(ConfChangeType::AddNode, 4)).unwrap();
        }),
        ("turned off", 3, |leader, _| leader.confirm_reads_by_heartbeats()),
    ];
    for (name, count, prepare) in cases {
        let mut nodes = led(count);
        let mut request = request(&mut nodes[1]);
        prepare(&mut nodes[0], &mut request);
        assert_eq!(reaction(&mut nodes[0], request), [MsgHeartbeat], "{name}");
    }
    let mut nodes = led(3);
    apply(&mut nodes[0], ConfChangeType::AddLearnerNode, 4);
    let request = request(&mut nodes[1]);
    assert_eq!(reaction(&mut nodes[0], request), [MsgReadIndexResp], "beside a learner");
}

#[test]
fn a_leader_responds_only_once_it_has_committed_in_its_term() {
    let mut nodes = Vec::from_iter((1..=3).map(|id| node(id, 3)));
    nodes[0].campaign().unwrap();
    talk(&mut nodes, |message| message.get_msg_type() == MessageType::MsgAppendResponse);
    let request = request(&mut nodes[1]);
    assert_eq!(reaction(&mut nodes[0], request), []);
}

#[test]
fn a_delayed_request_releases_no_read_of_a_deposed_leader() {
    let mut nodes = led(3);
    let delayed = request(&mut nodes[1]);
    let term = nodes[0].status().term;
    nodes[2].step(message(MessageType::MsgTimeoutNow, 1, 3, term)).unwrap();
    talk(&mut nodes, |message| message.to == 1);
    assert!(nodes[0].status().is_leader && nodes[2].status().is_leader);
    nodes[0].read_index(8);
    nodes[0].step(delayed).unwrap();
    assert_eq!(run(&mut nodes[0], &mut Outside::default()).read_states, []);
}

#[test]
fn a_relayed_request_keeps_its_sender_and_its_term() {
    let mut nodes = led(3);
    let delayed = request(&mut nodes[1]);
    nodes[0].transfer_leader(rusd_base::ids::MemberId(3));
    talk(&mut nodes, |_| false);
    deliver(&mut nodes, vec![delayed.clone()]);
    let [relayed] = sent(&mut nodes[0]).try_into().unwrap();
    assert_eq!(relayed, Message { to: 3, ..delayed });
    assert_eq!(reaction(&mut nodes[2], relayed), [MsgHeartbeat]);
}

#[test]
fn a_member_that_is_behind_its_log_or_has_it_turned_off_names_no_term() {
    for (is_behind, is_off) in [(false, false), (true, false), (false, true)] {
        let (mut follower, now) = (led(3).remove(1), SystemClock.now());
        let term = follower.status().term;
        if is_off {
            follower.confirm_reads_by_heartbeats();
        }
        let mut node = wrap(follower, now);
        let kind = if is_behind { MsgHeartbeat } else { MsgAppend };
        let _ = node.step(Message { commit: 99, ..message(kind, 1, 2, term) });
        node.read_index('r').unwrap();
        let mut outside = Outside::default();
        while let Some(effects) = node.ready(now, 4, None, || 7) {
            effects.iter().for_each(|effect| _ = outside.io(effect));
        }
        let request = outside.mail.iter().find(|it| it.get_msg_type() == MsgReadIndex).unwrap();
        assert_eq!(names_term(request, term), !is_behind && !is_off);
    }
}
