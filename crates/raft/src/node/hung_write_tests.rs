//! Tests of elections in clusters whose disks hang or are slow, and whose links are cut.

use super::tests::wrap;
use super::{Proposal, RaftNode};
use crate::driver::Change;
use crate::driver::tests::{NoArchive, Outside as Disk, led};
use crate::effect::{RaftEffect, StoreWork};
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::ids::MemberId;
use rusd_cluster::lifecycle::Lifecycle;
use rusd_cluster::members::remove_change;
use rusd_pb::raftpb::{Message, MessageType};
use std::time::{Duration, Instant};

/// A write that takes so many ticks never ends.
const HANGS: usize = usize::MAX;

struct Member {
    node: RaftNode<NoArchive, u64, char>,
    disk: Disk,
    /// Ticks that each write takes; 0 if it ends at once.
    write_ticks: usize,
    /// The newest Ready of the write in progress, and the ticks that it has taken.
    write: Option<(u64, usize)>,
    applied: u64,
}

/// Members 1 and up, of which 1 leads. An election timeout has ten ticks; messages take no time.
struct Cluster {
    members: Vec<Member>,
    cut: Vec<[u64; 2]>,
    /// Whether messages lose what etcd does not send or read.
    has_etcd_messages: bool,
    tick: Duration,
    now: Instant,
}

impl Cluster {
    fn new(count: u64) -> Cluster {
        Cluster::with_tick(count, Duration::from_millis(100))
    }

    fn with_tick(count: u64, tick: Duration) -> Cluster {
        let now = SystemClock.now();
        let member = |driver| Member {
            node: wrap(driver, now).with_election_timeout(10 * tick),
            disk: Disk::default(),
            write_ticks: 0,
            write: None,
            applied: count + 1,
        };
        let members = led(count).into_iter().map(member).collect();
        let mut cluster = Cluster { members, cut: Vec::new(), has_etcd_messages: false, tick, now };
        cluster.run(2);
        cluster
    }

    fn member(&mut self, id: u64) -> &mut Member {
        &mut self.members[id as usize - 1]
    }

    fn slow_down(&mut self, ids: &[u64], write_ticks: usize) {
        ids.iter().for_each(|id| self.member(*id).write_ticks = write_ticks);
    }

    fn propose(&mut self, at: u64) {
        let Member { node, applied, .. } = self.member(at);
        assert!(
            node.propose(Proposal { id: 1, data: "put".into(), waiter: None }, *applied).is_ok()
        );
        self.settle();
    }

    fn run(&mut self, ticks: usize) {
        let everyone = Vec::from_iter((1..=self.members.len() as u64).map(MemberId));
        for _ in 0..ticks {
            self.now += self.tick;
            for member in &mut self.members {
                member.tick(self.now, &everyone);
            }
            self.settle();
        }
    }

    fn settle(&mut self) {
        loop {
            let now = self.now;
            let mail = Vec::from_iter(self.members.iter_mut().flat_map(|member| member.flush(now)));
            if mail.is_empty() {
                return;
            }
            mail.into_iter().for_each(|message| self.deliver(message));
        }
    }

    fn deliver(&mut self, mut message: Message) {
        match message.get_msg_type() {
            MessageType::MsgHeartbeat if self.has_etcd_messages => message.reject = false,
            MessageType::MsgTimeoutNow if self.has_etcd_messages => message.context.clear(),
            _ => {}
        }
        let (from, to) = (message.from, message.to);
        if !self.cut.contains(&[from, to]) && !self.cut.contains(&[to, from]) {
            self.member(to).node.step(message).unwrap();
        }
    }

    /// The leader and the term, as a member knows them.
    fn leadership(&mut self, at: u64) -> (u64, u64) {
        let status = self.member(at).node.status();
        (status.leader.0, status.term)
    }

    /// Whether a proposal at this member is applied there within so many ticks.
    fn writes_within(&mut self, at: u64, ticks: usize) -> bool {
        let before = self.member(at).node.driver.last_entry().0;
        self.propose(at);
        self.run(ticks);
        self.member(at).applied > before
    }
}

impl Member {
    fn tick(&mut self, now: Instant, everyone: &[MemberId]) {
        if let Some((ready, ticks)) = self.write.take() {
            self.write = Some((ready, ticks + 1)).filter(|(_, ticks)| *ticks < self.write_ticks);
            if self.write.is_none() {
                self.disk.busy_since = None;
                let released = self.node.on_persisted(ready);
                self.perform(released);
            }
        }
        // Raft would draw the timeout at random.
        self.node.driver.set_election_timeout(8 + 2 * self.node.driver.member().0 as usize);
        self.node.follow_lifecycle(Lifecycle::default(), everyone);
        let effects = self.node.on_tick(now, self.disk.busy_since).unwrap();
        self.perform(effects);
    }

    fn flush(&mut self, now: Instant) -> Vec<Message> {
        while let Some(effects) = self.node.ready(now, self.applied, self.disk.busy_since, || 1) {
            self.perform(effects);
        }
        if self.write.is_none()
            && let Some(ready) = self.disk.saved.drain(..).max()
        {
            (self.write, self.disk.busy_since) = (Some((ready, 0)), Some(now));
        }
        std::mem::take(&mut self.disk.mail)
    }

    fn perform(&mut self, effects: Vec<RaftEffect<u64, char>>) {
        self.disk.stalls = self.write_ticks > 0 || self.write.is_some();
        for effect in effects {
            if let Some(ready) = self.disk.io(&effect) {
                self.disk.saved.clear();
                let released = self.node.on_persisted(ready);
                self.perform(released);
            }
            if let RaftEffect::ToStore(StoreWork::Apply(batch)) = effect {
                self.applied = batch.entries.last().unwrap().index;
            }
        }
    }
}

#[test]
fn leader_hands_over_after_13_tenths_of_the_election_timeout_and_never_before() {
    for tick in [50, 100, 500].map(Duration::from_millis) {
        let mut cluster = Cluster::with_tick(3, tick);
        let before = cluster.leadership(2);
        cluster.slow_down(&[1], 13);
        for _ in 0..5 {
            assert!(cluster.writes_within(2, 30));
        }
        assert_eq!(cluster.leadership(2), before, "{tick:?}");

        cluster.slow_down(&[1], HANGS);
        cluster.propose(2);
        cluster.run(13);
        assert_eq!(cluster.leadership(2), (3, before.1 + 1), "{tick:?}");
    }
}

#[test]
fn hung_leader_hands_over_although_nothing_commits() {
    for has_etcd_messages in [false, true] {
        let mut cluster = Cluster { cut: vec![[1, 3]], has_etcd_messages, ..Cluster::new(3) };
        cluster.run(30);
        cluster.slow_down(&[1], HANGS);
        assert!(cluster.writes_within(2, 13));
        assert!(cluster.writes_within(3, 1));
        cluster.run(10);
        assert!(cluster.member(1).node.log_health().is_stalled);
    }
}

#[test]
fn hung_leader_tries_each_follower_that_has_its_write() {
    // Member 5 reaches only the leader.
    let cut = vec![[1, 3], [1, 4], [5, 2], [5, 3], [5, 4]];
    let mut cluster = Cluster { cut, ..Cluster::new(5) };
    cluster.slow_down(&[1], HANGS);
    assert!(cluster.writes_within(2, 13 + 12));
    assert_eq!(cluster.leadership(4).0, 2);
}

/// etcd holds no election either, and one that needs a slow vote may never end.
#[test]
fn slow_leader_stays_if_nobody_can_win_without_it() {
    for cut in [vec![[3, 1], [3, 2]], vec![[2, 3]]] {
        let mut cluster = Cluster { cut, ..Cluster::new(3) };
        let before = cluster.leadership(2);
        cluster.slow_down(&[1], 45);
        for _ in 0..5 {
            assert!(cluster.writes_within(2, 100));
            assert_eq!(cluster.leadership(2), before);
        }
    }
}

#[test]
fn leader_stays_while_all_disks_hang() {
    for (count, has_one_write_more) in [(1, false), (3, false), (3, true), (5, false), (5, true)] {
        let (mut cluster, everyone) = (Cluster::new(count), Vec::from_iter(1..=count));
        let before = cluster.leadership(1);
        if has_one_write_more {
            cluster.slow_down(&[1], HANGS);
            cluster.propose(2);
        }
        cluster.slow_down(&everyone, HANGS);
        cluster.propose(count);
        cluster.run(100);
        assert!(everyone.iter().all(|id| cluster.leadership(*id) == before), "{count} members");
    }
}

#[test]
fn hung_follower_keeps_no_leader_in_office_that_cannot_commit() {
    for has_etcd_messages in [false, true] {
        let cut = vec![[1, 2], [1, 3]];
        let mut cluster = Cluster { cut, has_etcd_messages, ..Cluster::new(5) };
        cluster.slow_down(&[4], HANGS);
        assert!(!cluster.writes_within(5, 10));
        cluster.run(50);
        assert!(cluster.writes_within(2, 1) && cluster.writes_within(5, 1));
    }
}

#[test]
fn hung_follower_keeps_its_leader_if_the_others_are_a_quorum_or_could_elect_nobody() {
    for (count, cut) in [(5, vec![]), (3, vec![[3, 1], [3, 2]])] {
        let mut cluster = Cluster { cut, ..Cluster::new(count) };
        let before = cluster.leadership(1);
        cluster.slow_down(&[2], HANGS);
        cluster.propose(1);
        cluster.run(100);
        assert_eq!([cluster.leadership(1), cluster.leadership(2)], [before; 2]);
    }
}

#[test]
fn candidate_whose_disk_is_slower_than_the_election_timeout_wins() {
    let mut cluster = Cluster { cut: vec![[1, 2], [1, 3]], ..Cluster::new(3) };
    cluster.slow_down(&[2], 25);
    cluster.run(14 + 25);
    assert_eq!(cluster.leadership(3).0, 2);
}

#[test]
fn voters_campaign_early_once_their_leader_is_removed() {
    let mut cluster = Cluster { cut: vec![[1, 2], [1, 3]], ..Cluster::new(3) };
    let removal = Change::V1(remove_change(MemberId(1)));
    for id in [2, 3] {
        cluster.member(id).node.driver.apply_conf_change(&removal).unwrap();
        assert!(!cluster.member(id).node.driver.takes_proposals(), "they wait for the successor");
    }
    cluster.run(4);
    assert_eq!(cluster.leadership(3).0, 2);
    assert!(!cluster.member(2).node.driver.is_known_as_leader(), "member 1 may renew leases");
    cluster.run(20);
    assert!(cluster.member(2).node.driver.is_known_as_leader());
}
