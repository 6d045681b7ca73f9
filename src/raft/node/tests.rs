//! Tests of the node beside the simulation, which plays it as a member of clusters.

use super::*;
use crate::base::clock::{Clock as _, SystemClock};
use crate::raft::driver::tests::{self as by_hand, NoArchive, Outside as Disk, node as driver};

impl Outside for Disk {
    fn busy_since(&mut self) -> Option<Instant> {
        None
    }

    fn draw(&mut self) -> u64 {
        1
    }
}

/// The only member, which waits for an election.
fn alone(now: Instant) -> RaftNode<NoArchive, u64, char> {
    RaftNode::new(driver(1, 1), Gone { proposer: |id| *id == 7, reader: |_| false }, now)
}

fn proposal(id: u64) -> Proposal<u64> {
    Proposal { id, data: id.to_string().into(), waiter: Some(id) }
}

/// Its turns until nothing is left to do, with a store that applies at once.
fn run(node: &mut RaftNode<NoArchive, u64, char>, now: Instant, disk: &mut Disk) -> Vec<String> {
    let (mut applied, mut done) = (1, Vec::new());
    while let Some(deeds) = node.turn(now, applied, disk).unwrap() {
        for deed in deeds {
            done.push(match deed {
                Deed::Stands(_) if node.standing().is_leader => "leads".to_owned(),
                Deed::Stands(_) => "stands".to_owned(),
                Deed::Tell(StoreWork::Apply(apply)) => {
                    applied = apply.entries.last().unwrap().index;
                    let data: Vec<_> = apply.entries.iter().map(|entry| &entry.data).collect();
                    format!("apply {data:?} for {:?}", apply.waiters)
                }
                Deed::Tell(_) => "snapshot".to_owned(),
                Deed::ReadAt(index, readers) => format!("{readers:?} read at {index}"),
                Deed::LeaderChanged(_) | Deed::Dropped(_) => "lost".to_owned(),
            });
        }
    }
    done.retain(|deed| deed != "leads" && deed != "stands");
    done
}

#[test]
fn who_comes_before_the_election_waits_for_it_and_shares_a_turn() {
    let (now, mut disk) = (SystemClock.now(), Disk::default());
    let mut node = alone(now);
    for id in [5, 6, 7] {
        assert!(node.propose(proposal(id), 1).is_ok());
    }
    node.read_index('r').unwrap();
    assert!(run(&mut node, now, &mut disk).is_empty(), "nobody leads");
    node.begin();
    // Who waits behind 7 has gone.
    let applies = r#"apply [b"", b"5", b"6"] for [(5, 5), (6, 6)]"#;
    assert_eq!(run(&mut node, now, &mut disk), [applies, "['r'] read at 4"]);
}

#[test]
fn what_is_too_much_comes_back() {
    let now = SystemClock.now();
    let mut node = alone(now);
    for id in 0..limits::PROPOSALS_PENDING_MAX as u64 {
        assert!(node.propose(proposal(id), 1).is_ok());
    }
    assert_eq!(node.propose(proposal(3), 1).err().and_then(|back| back.waiter), Some(3));
    node.standing.committed = limits::APPLY_GAP_MAX + 2;
    node.proposals.clear();
    assert!(node.propose(proposal(4), 1).is_err(), "the store is too far behind");
    assert!(node.propose(proposal(4), 2).is_ok());
}

#[test]
fn an_idle_member_writes_its_commit_index_down_soon() {
    let (now, mut disk) = (SystemClock.now(), Disk::default());
    let mut node = alone(now);
    node.begin();
    run(&mut node, now, &mut disk);
    let saves = disk.saved.len();
    node.tick(now + COMMIT_WRITE_DELAY / 2, &mut disk).unwrap();
    assert_eq!(disk.saved.len(), saves);
    node.tick(now + COMMIT_WRITE_DELAY, &mut disk).unwrap();
    assert_eq!(disk.saved.len(), saves + 1);
    node.tick(now + 3 * COMMIT_WRITE_DELAY, &mut disk).unwrap();
    assert_eq!(disk.saved.len(), saves + 1, "there is nothing new");
}

/// Whether the leader of three hands over after its disk has stalled for so long, and those of so
/// many others have as well. It last did so a while ago.
fn hands_over(stall: Duration, stalled_others: usize, ago: Duration) -> bool {
    let mut others = by_hand::led(3);
    let then = SystemClock.now();
    let gone = Gone { proposer: |_| false, reader: |_| false };
    let mut node = RaftNode::new(others.remove(0), gone, then);
    node.handed_over = Some((1, then));
    let (now, mut disk) = (then + ago, Disk::default());
    disk.stalls = true;
    assert!(node.propose(proposal(1), 4).is_ok());
    run(&mut node, now, &mut disk);
    for message in std::mem::take(&mut disk.mail) {
        let (at, mut theirs) = (message.to as usize - 2, Disk::default());
        theirs.stalls = at < stalled_others;
        others[at].step(message).unwrap();
        by_hand::run(&mut others[at], &mut theirs);
        theirs.mail.into_iter().for_each(|answer| node.step(answer).unwrap());
    }
    node.hand_over_if_stalled(now, stall);
    !node.driver.takes_proposals()
}

#[test]
fn a_stalled_leader_hands_over_to_quicker_disks_once_a_minute() {
    let (stall, minute) = (stalls::STALL_MAX, stalls::HANDOVER_INTERVAL_MIN);
    assert!(hands_over(stall, 0, minute));
    assert!(!hands_over(stall / 2, 0, minute));
    assert!(!hands_over(stall, 0, minute / 2));
    assert!(!hands_over(stall, 1, minute), "the quick one would get no vote");
    assert!(!hands_over(stall, 2, minute));
}

/// The leader of three hands over to the second, and meanwhile gets so many proposals of so many
/// bytes from `sender`. So many ticks later it hears of the new leader. How many that one commits.
fn outlive_a_hand_over(sender: usize, count: usize, bytes: usize, ticks: usize) -> usize {
    let (mut others, now) = (by_hand::led(3), SystemClock.now());
    let gone: Gone<u64, char> = Gone { proposer: |_| false, reader: |_| false };
    let (mut node, mut disk) = (RaftNode::new(others.remove(0), gone, now), Disk::default());
    node.driver.transfer_leader(MemberId(2));
    (0..count).for_each(|_| others[sender - 2].propose(vec![vec![7; bytes].into()]).unwrap());
    let mut committed = 0;
    for _ in 0..50 {
        committed += by_hand::run(&mut others[0], &mut disk).committed.len();
        by_hand::run(&mut others[1], &mut disk);
        while node.turn(now, 4, &mut disk).unwrap().is_some() {}
        for message in std::mem::take(&mut disk.mail) {
            if message.to != 1 {
                others[message.to as usize - 2].step(message).unwrap();
                continue;
            }
            let ends_its_term = message.get_msg_type() == MessageType::MsgRequestVote;
            node.step(message).unwrap();
            for _ in 0..if ends_its_term { ticks } else { 0 } {
                node.tick(now, &mut disk).unwrap();
            }
        }
    }
    assert!(others[0].standing().is_leader);
    // One is the new leader's own.
    committed - 1
}

#[test]
fn a_followers_proposals_wait_for_the_end_of_a_hand_over_within_bounds() {
    assert_eq!(outlive_a_hand_over(3, 5, 10, 0), 5);
    assert_eq!(outlive_a_hand_over(2, 5, 10, 0), 5, "those of the successor itself");
    let ticks = forwarded::KEPT_TIMEOUTS_MAX * driver(1, 1).election_ticks();
    assert_eq!(outlive_a_hand_over(3, 5, 10, ticks), 5);
    assert_eq!(outlive_a_hand_over(3, 5, 10, ticks + 1), 0);
    assert_eq!(outlive_a_hand_over(3, 5, forwarded::KEPT_BYTES_MAX / 4, 0), 3);
}
