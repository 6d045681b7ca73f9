//! Tests of the node beside the simulation, which plays it as a member of clusters.

use super::*;
use crate::driver::tests::{self as by_hand, NoArchive, Outside as Disk, message, node as driver};
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_cluster::lifecycle::Event;
use rusd_cluster::space::{DiskState, Quorum};

const EVERYONE: [MemberId; 3] = [MemberId(1), MemberId(2), MemberId(3)];

type Effects = Vec<RaftEffect<u64, char>>;

/// Runs the I/O among `effects`, and returns them all.
fn perform(node: &mut TestNode, effects: Effects, disk: &mut Disk) -> Effects {
    for effect in &effects {
        if let Some(ready) = disk.io(effect) {
            let released = node.on_persisted(ready);
            perform(node, released, disk);
        }
    }
    effects
}

fn ready(node: &mut TestNode, now: Instant, applied: u64, disk: &mut Disk) -> Option<Effects> {
    let effects = node.ready(now, applied, disk.busy_since, || 1)?;
    Some(perform(node, effects, disk))
}

fn tick(node: &mut TestNode, now: Instant, disk: &mut Disk) -> Result<Effects, String> {
    let effects = node.on_tick(now, disk.busy_since)?;
    Ok(perform(node, effects, disk))
}

/// The call of the waiter 7 is cancelled.
pub(crate) fn wrap(driver: Driver<NoArchive>, now: Instant) -> TestNode {
    RaftNode::new(driver, Cancellation { proposer: |id| *id == 7, reader: |_| false }, now)
}

fn proposal(id: u64) -> Proposal<u64> {
    Proposal { id, data: id.to_string().into(), waiter: Some(id) }
}

/// Its turns until nothing is left to do, with a store that applies at once.
fn run(node: &mut RaftNode<NoArchive, u64, char>, now: Instant, disk: &mut Disk) -> Vec<String> {
    let (mut applied, mut done) = (1, Vec::new());
    while let Some(effects) = ready(node, now, applied, disk) {
        for effect in effects {
            match effect {
                RaftEffect::ToStore(StoreWork::Apply(batch)) => {
                    applied = batch.entries.last().unwrap().index;
                    let data: Vec<_> = batch.entries.iter().map(|entry| &entry.data).collect();
                    done.push(format!("apply {data:?} for {:?}", batch.waiters));
                }
                RaftEffect::ToStore(_) => done.push("snapshot".to_owned()),
                RaftEffect::ReadIndex(at, readers) => {
                    done.push(format!("{readers:?} read at {at}"))
                }
                RaftEffect::FailReads(_) | RaftEffect::FailProposals(_) => done.push("lost".into()),
                _ => {}
            }
        }
    }
    done
}

#[test]
fn who_comes_before_the_election_waits_for_it_and_shares_a_turn() {
    let (now, mut disk) = (SystemClock.now(), Disk::default());
    let mut node = wrap(driver(1, 1), now);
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
    let mut node = wrap(driver(1, 1), now);
    for id in 0..limits::PROPOSALS_PENDING_MAX as u64 {
        assert!(node.propose(proposal(id), 1).is_ok());
    }
    assert_eq!(node.propose(proposal(3), 1).err().and_then(|back| back.waiter), Some(3));
    node.proposals.truncate(limits::APPLY_GAP_MAX as usize + 2);
    node.begin();
    run(&mut node, now, &mut Disk::default());
    let applied = node.status.committed - limits::APPLY_GAP_MAX;
    assert!(node.propose(proposal(4), applied - 1).is_err(), "the store is too far behind");
    assert!(node.propose(proposal(4), applied).is_ok());
    node.status.committed += limits::APPLY_GAP_MAX;
    assert!(node.propose(proposal(4), applied).is_ok(), "only the disk lacks these");
}

#[test]
fn revokes_are_appended_at_once_by_the_leader_of_their_term_and_never_forwarded() {
    let now = SystemClock.now();
    let mut nodes: Vec<_> = by_hand::led(3).into_iter().map(|it| wrap(it, now)).collect();
    let term = nodes[0].driver.status().term;
    let mut sent_entries = |at: usize, term| {
        let mut disk = Disk::default();
        nodes[at].propose_as_leader(term, vec!["revoke".into()]);
        run(&mut nodes[at], now, &mut disk);
        disk.mail.iter().flat_map(|it| &it.entries).filter(|it| it.data == "revoke").count()
    };
    assert_eq!(sent_entries(1, term), 0, "a follower");
    assert_eq!(sent_entries(0, term - 1), 0, "an earlier leadership");
    assert_eq!(sent_entries(0, term), 2, "no round trip comes first");
}

#[test]
fn an_idle_member_writes_its_commit_index_down_soon() {
    let (now, mut disk) = (SystemClock.now(), Disk::default());
    let mut node = wrap(driver(1, 1), now);
    node.begin();
    run(&mut node, now, &mut disk);
    let saves = disk.saved.len();
    tick(&mut node, now + COMMIT_WRITE_DELAY / 2, &mut disk).unwrap();
    assert_eq!(disk.saved.len(), saves);
    tick(&mut node, now + COMMIT_WRITE_DELAY, &mut disk).unwrap();
    assert_eq!(disk.saved.len(), saves + 1);
    tick(&mut node, now + 3 * COMMIT_WRITE_DELAY, &mut disk).unwrap();
    assert_eq!(disk.saved.len(), saves + 1, "there is nothing new");
}

#[test]
fn cancelled_calls_leave_the_queues_while_there_is_no_leader() {
    let is_cancelled = Cancellation { proposer: |id| *id == 7, reader: |name| *name == 'x' };
    let mut node: TestNode = RaftNode::new(driver(1, 3), is_cancelled, SystemClock.now());
    for _ in 0..limits::PROPOSALS_PENDING_MAX {
        assert!(node.propose(proposal(7), 1).is_ok() && node.read_index('x').is_ok());
    }
    node.sweep();
    assert!(node.propose(proposal(1), 1).is_ok() && node.read_index('r').is_ok());
}

/// The leader of three hands over to the second, and meanwhile gets so many proposals of so many
/// bytes from `sender`. So many ticks later it hears of the new leader. How many that one commits.
fn outlive_a_hand_over(sender: usize, count: usize, bytes: usize, ticks: usize) -> usize {
    let (mut others, now) = (by_hand::led(3), SystemClock.now());
    let (mut node, mut disk) = (wrap(others.remove(0), now), Disk::default());
    node.driver.transfer_leader(MemberId(2));
    (0..count).for_each(|_| others[sender - 2].propose(vec![vec![7; bytes].into()]).unwrap());
    let mut committed = 0;
    for _ in 0..50 {
        committed += by_hand::run(&mut others[0], &mut disk).committed.len();
        by_hand::run(&mut others[1], &mut disk);
        while ready(&mut node, now, 4, &mut disk).is_some() {}
        for message in std::mem::take(&mut disk.mail) {
            if message.to != 1 {
                others[message.to as usize - 2].step(message).unwrap();
                continue;
            }
            let ends_its_term = message.get_msg_type() == MessageType::MsgRequestVote;
            node.step(message).unwrap();
            for _ in 0..if ends_its_term { ticks } else { 0 } {
                tick(&mut node, now, &mut disk).unwrap();
            }
        }
    }
    assert!(others[0].status().is_leader);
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

type TestNode = RaftNode<NoArchive, u64, char>;

/// Three nodes whose mail is delivered at once. The first leads.
struct Trio {
    nodes: Vec<TestNode>,
    /// What each store has applied; `None` for one that keeps up.
    stuck_at: [Option<u64>; 3],
    now: Instant,
}

impl Trio {
    fn new() -> Trio {
        let now = SystemClock.now();
        let nodes = by_hand::led(3).into_iter().map(|driver| wrap(driver, now)).collect();
        let mut trio = Trio { nodes, stuck_at: [None; 3], now };
        trio.settle();
        trio
    }

    /// Runs until no message is left. Checks that no message has an unpublished commit index.
    fn settle(&mut self) {
        loop {
            let mut mail = Vec::new();
            for (node, stuck_at) in self.nodes.iter_mut().zip(self.stuck_at) {
                let (mut disk, mut published) = (Disk::default(), node.status());
                let mut applied = stuck_at.unwrap_or(0);
                while let Some(effects) = ready(node, self.now, applied, &mut disk) {
                    assert!(disk.mail.iter().all(|message| message.commit <= published.committed));
                    published = node.status();
                    for effect in effects {
                        if let (RaftEffect::ToStore(StoreWork::Apply(apply)), None) =
                            (effect, stuck_at)
                        {
                            applied = apply.entries.last().unwrap().index;
                        }
                    }
                }
                mail.append(&mut disk.mail);
            }
            if mail.is_empty() {
                return;
            }
            for message in mail {
                let _ = self.nodes[message.to as usize - 1].step(message);
            }
        }
    }

    fn tick(&mut self) {
        for node in &mut self.nodes {
            tick(node, self.now, &mut Disk::default()).unwrap();
        }
        self.settle();
    }

    fn write(&mut self, at: usize, bytes: usize) {
        self.nodes[at].driver.propose(vec![vec![7; bytes].into()]).unwrap();
        self.settle();
    }

    fn last_index(&self, of: usize) -> u64 {
        self.nodes[of].driver.last_entry().0
    }
}

#[test]
fn commit_index_is_published_before_it_is_sent() {
    let mut trio = Trio::new();
    trio.write(0, 1);
    assert_eq!(trio.nodes[1].status().committed, trio.last_index(0));
}

#[test]
fn standby_leader_transfers_then_acknowledges_nothing_and_catches_up_later() {
    let mut trio = Trio::new();
    for _ in 0..30 {
        let full = Event::Disk(DiskState::Full, Quorum::WithoutMember);
        trio.nodes[0].follow_lifecycle(Lifecycle::default().after(full), &[MemberId(3)]);
        trio.tick();
    }
    assert!(trio.nodes[2].status().is_leader);
    assert_eq!(trio.nodes[0].status().leader, MemberId(0));
    let (term, before) = (trio.nodes[2].status().term, trio.last_index(0));
    trio.write(2, 1);
    assert_eq!((trio.last_index(0), trio.nodes[2].status().committed), (before, before + 1));
    trio.nodes[0].follow_lifecycle(Lifecycle::default(), &[]);
    (0..3).for_each(|_| trio.tick());
    assert_eq!((trio.last_index(0), trio.nodes[0].status().term), (before + 1, term));
}

#[test]
fn member_elected_right_after_a_stall_stays_the_leader() {
    let mut trio = Trio::new();
    let (began, mut disk, mut healthy) = (trio.now, busy_disk(trio.now), Disk::default());
    // The first two members commit an entry, whose write hangs on the third.
    let mut slow = trio.nodes.pop().unwrap();
    trio.nodes[0].driver.propose(vec!["put".into()]).unwrap();
    for at in [0, 1, 0] {
        run(&mut trio.nodes[at], began, &mut healthy);
        for message in std::mem::take(&mut healthy.mail) {
            trio.nodes.get_mut(message.to as usize - 1).unwrap_or(&mut slow).step(message).unwrap();
        }
    }
    run(&mut slow, began, &mut disk);
    trio.now += stalls::STALL_MIN;
    tick(&mut slow, trio.now, &mut disk).unwrap();
    assert!(slow.log_health().is_stalled);
    let published = Lifecycle::default().after(Event::Log(slow.log_health()));

    // The write ends and the member is elected, both before its next tick.
    let released = slow.on_persisted(*disk.saved.iter().max().unwrap());
    perform(&mut slow, released, &mut disk);
    disk.mail.drain(..).for_each(|response| trio.nodes[0].step(response).unwrap());
    trio.nodes.push(slow);
    trio.nodes[0].driver.transfer_leader(MemberId(3));
    trio.settle();
    assert!(trio.nodes[2].status().is_leader);

    trio.nodes[2].follow_lifecycle(published, &EVERYONE);
    trio.tick();
    assert!(trio.nodes[2].status().is_leader, "it gave the leadership away");
}

#[test]
fn follower_stops_taking_appends_while_its_store_is_far_behind() {
    const ENTRIES: u64 = 12;
    let mut trio = Trio::new();
    let start = trio.last_index(1);
    trio.stuck_at[1] = Some(start);
    trio.nodes[1].backlog = ApplyBacklog::new(80_000);
    (0..ENTRIES).for_each(|_| trio.write(0, 10_000));
    assert!((start + 8..start + 10).contains(&trio.last_index(1)), "{}", trio.last_index(1));
    trio.nodes[1].applied(start + 8);
    trio.stuck_at[1] = None;
    (0..10).for_each(|_| trio.tick());
    assert_eq!(trio.last_index(1), start + ENTRIES);
}

fn heartbeat_beyond_the_log(to: &TestNode) -> Message {
    Message { commit: 99, ..message(MessageType::MsgHeartbeat, 1, 2, to.status().term) }
}

#[test]
fn lost_log_withholds_votes_and_ends_the_member() {
    let (mut trio, mut disk) = (Trio::new(), Disk::default());
    let node = &mut trio.nodes[1];
    let ended = (1..100).find_map(|ticks| {
        assert_eq!(node.step(heartbeat_beyond_the_log(node)), Err(Refused::CommitBeyondLog));
        let context = Bytes::from_static(b"CampaignTransfer");
        let vote = Message { context, ..message(MessageType::MsgRequestVote, 3, 2, 9) };
        node.step(Message { index: 9, log_term: 8, ..vote }).unwrap();
        while ready(node, trio.now, 0, &mut disk).is_some() {}
        tick(node, trio.now, &mut disk).err().map(|error| (ticks, error))
    });
    let (ticks, error) = ended.unwrap();
    assert_eq!(ticks, log_loss::EXIT_TIMEOUTS * node.driver.election_ticks());
    assert!(error.contains("etcdctl member remove 2"), "{error}");
    assert_eq!(disk.mail, []);
}

#[test]
fn one_stray_heartbeat_does_not_end_the_member() {
    let mut trio = Trio::new();
    let stray = heartbeat_beyond_the_log(&trio.nodes[1]);
    assert!(trio.nodes[1].step(stray).is_err());
    (0..100).for_each(|_| trio.tick());
    assert!(trio.nodes[1].log_loss.is_none());
}

/// Whether the node responds to a request for its vote by member 3, whose log is no shorter.
fn responds_to_vote(node: &mut TestNode, now: Instant) -> bool {
    let (vote, mut disk) = (message(MessageType::MsgRequestPreVote, 3, 2, 99), Disk::default());
    let context = Bytes::from_static(b"CampaignTransfer");
    node.step(Message { index: 999, log_term: 98, context, ..vote }).unwrap();
    while ready(node, now, 0, &mut disk).is_some() {}
    disk.mail.iter().any(|sent| sent.get_msg_type() == MessageType::MsgRequestPreVoteResponse)
}

#[test]
fn lost_log_withholds_votes_after_its_leader_has_gone_and_after_a_restart() {
    let mut trio = Trio::new();
    let [_, node, restarted] = &mut trio.nodes[..] else { unreachable!() };
    assert!(responds_to_vote(node, trio.now));
    assert!(node.step(heartbeat_beyond_the_log(node)).is_err());
    (0..1000).for_each(|_| assert!(tick(node, trio.now, &mut Disk::default()).is_ok()));
    assert!(!responds_to_vote(node, trio.now));

    restarted.resume_lost_entry(node.lost_entry().unwrap());
    (0..1000).for_each(|_| assert!(tick(restarted, trio.now, &mut Disk::default()).is_ok()));
    assert!(restarted.log_health().is_behind && !restarted.votes());
}

#[test]
fn lost_log_votes_again_once_a_later_leader_has_sent_its_entries_and_not_before() {
    let mut trio = Trio::new();
    let proof = heartbeat_beyond_the_log(&trio.nodes[1]);
    let node = &mut trio.nodes[1];
    assert!(node.step(proof.clone()).is_err());
    let mut later = Trio::new();
    later.nodes[1].resume_lost_entry(node.lost_entry().unwrap());
    for _ in 0..100 {
        node.step(Message { term: proof.term + 1, from: 3, commit: 0, ..proof.clone() }).unwrap();
        tick(node, trio.now, &mut Disk::default()).unwrap();
    }
    assert!(node.log_health().is_behind, "heartbeats bring no entries");

    later.nodes[0].driver.transfer_leader(MemberId(3));
    (0..2).for_each(|_| later.tick());
    assert!(later.nodes[2].status().is_leader && !later.nodes[1].log_health().is_behind);
}

#[test]
fn lost_log_does_not_help_a_deposed_leader() {
    let (mut trio, mut disk) = (Trio::new(), Disk::default());
    let old = Message { commit: 0, ..heartbeat_beyond_the_log(&trio.nodes[1]) };
    let node = &mut trio.nodes[1];
    node.resume_lost_entry(Acknowledged { index: 99, term: old.term + 1 });
    node.step(old).unwrap();
    while ready(node, trio.now, 0, &mut disk).is_some() {}
    assert_eq!(disk.mail, []);
}

#[test]
fn contradicted_commit_ends_the_member_only_if_the_leader_insists() {
    let mut trio = Trio::new();
    trio.write(0, 1);
    let (index, term) = trio.nodes[1].driver.last_entry();
    let empty = message(MessageType::MsgAppend, 1, 2, term);
    let append = |index, log_term, entries| Message { index, log_term, entries, ..empty.clone() };
    let entry = |data: &[u8]| Entry { index, term, data: data.to_vec().into(), ..Entry::default() };
    assert_eq!(trio.nodes[1].step(append(index - 1, term, vec![entry(&[7])])), Ok(()));
    let other_payload = append(index - 1, term, vec![entry(b"other")]);
    for contradiction in [other_payload, append(index, term - 1, Vec::new())] {
        let refused = Err(Refused::AppendContradictsCommit);
        assert_eq!(trio.nodes[1].step(contradiction.clone()), refused);
        (0..100).for_each(|_| trio.tick());
        assert!(!trio.nodes[1].log_health().is_behind);

        let mut other = Trio::new();
        other.write(0, 1);
        let error = (0..100).find_map(|_| {
            assert_eq!(other.nodes[1].step(contradiction.clone()), refused);
            tick(&mut other.nodes[1], other.now, &mut Disk::default()).err()
        });
        assert!(error.unwrap().contains("another history"));
    }
}

#[test]
fn leader_without_a_store_transfers_leadership_and_keeps_voting() {
    let mut trio = Trio::new();
    let repairing = Lifecycle::default().after(Event::StoreLost);
    for _ in 0..10 {
        trio.nodes[0].follow_lifecycle(repairing, &EVERYONE);
        trio.nodes[2].follow_lifecycle(repairing, &EVERYONE);
        trio.tick();
    }
    assert!(trio.nodes[1].status().is_leader, "only two votes without a store can elect it");
}

#[test]
fn held_back_membership_change_expires() {
    use rusd_cluster::members::remove_change;
    let mut trio = Trio::new();
    // Raft never takes the first change, so the second stays held back.
    for id in [8, 9] {
        trio.nodes[1].driver.propose_change(&remove_change(MemberId(id))).unwrap();
        trio.settle();
    }
    assert!(trio.nodes[0].forwarded.bytes() > 0);
    let ticks = forwarded::KEPT_TIMEOUTS_MAX * trio.nodes[0].driver.election_ticks();
    (0..=ticks).for_each(|_| trio.tick());
    assert_eq!(trio.nodes[0].forwarded.bytes(), 0);
}

/// Entries that `node` sends to a peer after it got one proposal of `bytes`, at `now`.
fn sent_after_proposal(node: &mut TestNode, bytes: usize, now: Instant, disk: &mut Disk) -> usize {
    let proposal = Proposal { id: 1, data: vec![7; bytes].into(), waiter: None };
    assert!(node.propose(proposal, 4).is_ok());
    run(node, now, disk);
    let peer = disk.mail.first().map(|message| message.to);
    disk.mail.drain(..).filter(|sent| Some(sent.to) == peer).map(|sent| sent.entries.len()).sum()
}

fn busy_disk(since: Instant) -> Disk {
    let mut disk = Disk::default();
    (disk.stalls, disk.busy_since) = (true, Some(since));
    disk
}

#[test]
fn proposals_wait_for_at_most_one_write_of_a_disk_that_is_never_idle() {
    let Trio { nodes, now, .. } = Trio::new();
    for mut node in nodes {
        let mut disk = busy_disk(now);
        sent_after_proposal(&mut node, 1, now, &mut disk);
        assert_eq!(sent_after_proposal(&mut node, 1, now, &mut disk), 0, "a batch gathers");
        node.on_persisted(0);
        assert!(sent_after_proposal(&mut node, 1, now, &mut disk) >= 2);
    }
}

#[test]
fn proposals_do_not_wait_for_a_slow_disk() {
    let (Trio { nodes, now, .. }, fsync) = (Trio::new(), Duration::from_millis(8));
    for mut node in nodes {
        let mut disk = busy_disk(now);
        run(&mut node, now, &mut disk);
        assert_eq!(sent_after_proposal(&mut node, 1, now + fsync / 2, &mut disk), 1);
        node.on_persisted(0);
        disk.busy_since = Some(now + fsync);
        for _ in 0..3 {
            assert_eq!(sent_after_proposal(&mut node, 1, now + fsync, &mut disk), 1);
        }
    }
}

#[test]
fn proposals_during_a_hung_write_are_bounded() {
    let Trio { mut nodes, now, .. } = Trio::new();
    let (mut disk, later) = (busy_disk(now), now + Duration::from_secs(1));
    let sent = (0..100).map(|_| sent_after_proposal(&mut nodes[0], 100_000, later, &mut disk));
    assert!((1..=11).contains(&sent.sum::<usize>()));
}
