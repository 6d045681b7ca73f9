//! Hosts that run with `--self-join`. The decisions are the server's; the probes and membership
//! calls of `src/node/self_join` are events here, which the network may delay or lose.

use super::members::OPERATORS;
use super::self_join_mistakes::CLUSTER;
use super::{Event, Node, World};
use crate::bug::Bug;
use crate::invariants::Check;
use crate::member::found;
use futures_util::FutureExt as _;
use rusd_base::ids::MemberId;
use rusd_cluster::members::{self, Member};
use rusd_cluster::reconfig;
use rusd_cluster::self_join::{EmptyMember, JoinChange, JoinPhase, ProbeOutcome, SeedState};
use rusd_pb::raftpb::ConfChange;
use tokio::sync::oneshot::{self, error::TryRecvError};

/// The network knows a host without a member by its number plus this.
pub(super) const HOST_ADDRESSES: u64 = 10_000;
/// The pause between attempts, and between two checks for a response, in microseconds.
const RETRY_PAUSE: u64 = 200_000;
const POLL_PAUSE: u64 = 10_000;
/// This host is behind NAT, and cannot reach its own peer URL.
const HOST_BEHIND_NAT: u64 = 2;

/// What runs on a host, and what its volume holds.
pub(super) enum Host {
    /// Nothing, and nothing.
    Down,
    Empty(EmptyMember),
    /// The volume has the data of the node with this ID, which may be down.
    Member(u64),
}

/// The next thing that the process on an empty volume does.
pub(super) enum JoinStep {
    /// Probes the next seed, after those with these states.
    Probe(Vec<SeedState>),
    /// Waits for the response to a call at a member.
    Await(u64, JoinCall, oneshot::Receiver<Vec<Member>>),
    /// Acts on that response, which has crossed the network.
    Receive(u64, JoinCall, Vec<Member>),
}

pub(super) enum JoinCall {
    List,
    Remove,
    Add(u64),
}

/// A host's peer URL, which is also its name.
pub(super) fn url(host: u64) -> String {
    format!("http://host-{host}:2380")
}

impl World {
    /// The hosts without a member, as the network knows them.
    pub(super) fn empty_host_addresses(&self) -> impl Iterator<Item = u64> {
        let empty = self.hosts.iter().filter(|(_, host)| !matches!(host, Host::Member(_)));
        empty.map(|(host, _)| HOST_ADDRESSES + host)
    }

    pub(super) fn start_host(&mut self, host: u64) {
        if !matches!(self.hosts[&host], Host::Down) {
            return;
        }
        let nonce = self.chance.below(u64::MAX);
        self.hosts.insert(host, Host::Empty(self.new_empty_member(host, nonce)));
        self.after(1, Event::Join(host, nonce, JoinStep::Probe(Vec::new())));
    }

    pub(super) fn new_empty_member(&self, host: u64, nonce: u64) -> EmptyMember {
        let seeds = self.hosts.keys().map(|host| (url(*host), vec![url(*host)])).collect();
        EmptyMember::new(&url(host), seeds, "", true, nonce)
    }

    fn empty_member(&mut self, host: u64) -> Option<&mut EmptyMember> {
        let Some(Host::Empty(own)) = self.hosts.get_mut(&host) else { return None };
        Some(own)
    }

    /// Runs a step, if the process with this nonce still runs. After a failure it starts over.
    pub(super) fn join_step(&mut self, host: u64, nonce: u64, step: JoinStep) -> Check {
        if self.empty_member(host).is_none_or(|own| own.report().nonce != nonce) {
            return Ok(());
        }
        let next = match step {
            JoinStep::Probe(round) => self.probe(host, round)?,
            JoinStep::Await(at, call, mut response) => match response.try_recv() {
                Ok(members) => {
                    self.latency(host, at).map(|it| (it, JoinStep::Receive(at, call, members)))
                }
                Err(TryRecvError::Empty) => Some((POLL_PAUSE, JoinStep::Await(at, call, response))),
                Err(TryRecvError::Closed) => None,
            },
            JoinStep::Receive(at, call, members) => self.on_response(host, at, call, &members)?,
        };
        let (delay, step) = next.unwrap_or((RETRY_PAUSE, JoinStep::Probe(Vec::new())));
        self.after(delay, Event::Join(host, nonce, step));
        Ok(())
    }

    /// How long a response takes to an empty host. `None` if it is lost.
    fn latency(&mut self, host: u64, from: u64) -> Option<u64> {
        let to = HOST_ADDRESSES + host;
        let arrival = self.net.arrivals(from, to, &mut self.chance).first().copied();
        arrival.filter(|_| self.net.connects(from, to))
    }

    /// A host's address in the network, and its response.
    pub(super) fn respond_to_probe(&self, host: u64) -> Option<(u64, SeedState)> {
        match &self.hosts[&host] {
            Host::Empty(own) => {
                Some((HOST_ADDRESSES + host, SeedState::Empty(own.report().clone())))
            }
            Host::Member(id) if self.is_awake(*id) => {
                let members = self.process(*id)?.members().iter().cloned().collect();
                Some((*id, SeedState::InCluster(CLUSTER, members)))
            }
            Host::Member(_) | Host::Down => None,
        }
    }

    fn probe(&mut self, host: u64, mut round: Vec<SeedState>) -> Next {
        if let Some(seed) = self.hosts.keys().filter(|it| **it != host).nth(round.len()) {
            let response = self.respond_to_probe(*seed);
            let arrived = response.and_then(|(from, it)| Some((self.latency(host, from)?, it)));
            let (delay, state) = arrived.unwrap_or((POLL_PAUSE, SeedState::Silent(String::new())));
            round.push(self.stale_name().unwrap_or(state));
            return Ok(Some((delay, JoinStep::Probe(round))));
        }
        self.check_outdated_seeds(host)?;
        self.check_misplaced_snapshot(host, &round)?;
        let dials = self.dials_to(host);
        let own = self.empty_member(host).expect("it probes");
        own.set_dials(dials);
        match own.after_probes(&round) {
            ProbeOutcome::Wait(reason) => self.count(reason.label()),
            ProbeOutcome::Found if self.nodes.is_empty() => {
                self.count("founded");
                let node = Node { joined: true, ..Node::default() };
                found(&node.disk, 1);
                self.begin_member(host, 1, node);
            }
            ProbeOutcome::Found => self.check_second_founding()?,
            ProbeOutcome::Join(cluster, contacts) => {
                ensure!(cluster == CLUSTER, "self-join: host {host} joins a foreign cluster");
                let up = contacts.iter().map(|it| it.id).filter(|id| self.is_awake(*id));
                if let Some(at) = self.any_of(&Vec::from_iter(up)) {
                    return self.call_from_host(host, at, JoinCall::List, None);
                }
            }
        }
        Ok(None)
    }

    fn on_response(&mut self, host: u64, at: u64, call: JoinCall, listed: &[Member]) -> Next {
        self.check_copies(listed)?;
        let own = self.empty_member(host).expect("it has called");
        let change = match call {
            JoinCall::List => own.next_change(listed).map_err(|reason| reason.to_string())?,
            JoinCall::Remove => JoinChange::AddLearner,
            JoinCall::Add(id) => {
                self.begin_member(host, id, Node::default());
                return Ok(None);
            }
        };
        let at_own_url = match host {
            HOST_BEHIND_NAT => SeedState::Silent(String::new()),
            _ => SeedState::Empty(own.report().clone()),
        };
        if let Err(reason) = own.check_own_urls(&[at_own_url], Some(change)) {
            self.count(reason.label());
            return Ok(None);
        }
        self.newest_member += 1;
        let Some(table) = self.process(at).map(|it| it.members()) else { return Ok(None) };
        let reach = |id| self.reach(at, id);
        let (rule, call, change) = match change {
            JoinChange::Remove(id) => {
                ensure!(!self.has_data(id.0), "self-join: host {host} removes {id} with its data");
                let rule = reconfig::may_remove(table, id, reach);
                (rule, JoinCall::Remove, members::remove_change(id))
            }
            JoinChange::AddLearner => {
                let (id, peer_urls) = (self.newest_member, vec![url(host)]);
                let learner = Member { id, peer_urls, is_learner: true, ..Member::default() };
                let rule = reconfig::may_add(table, true, reach);
                (rule, JoinCall::Add(id), members::add_change(&learner))
            }
        };
        if self.allows(rule) { self.call_from_host(host, at, call, Some(change)) } else { Ok(None) }
    }

    fn call_from_host(
        &mut self,
        host: u64,
        at: u64,
        call: JoinCall,
        change: Option<ConfChange>,
    ) -> Next {
        if !self.net.connects(HOST_ADDRESSES + host, at) {
            return Ok(None);
        }
        Ok(Some((POLL_PAUSE, JoinStep::Await(at, call, self.membership_call(at, change)?))))
    }

    /// Makes a change, or else a linearizable read. The call goes on if its caller is wiped.
    fn membership_call(
        &mut self,
        at: u64,
        change: Option<ConfChange>,
    ) -> Result<oneshot::Receiver<Vec<Member>>, String> {
        let raft = self.process(at).expect("it is called").handle.clone();
        let (respond, response) = oneshot::channel();
        let call = async move {
            match change {
                Some(change) => drop(raft.change_members(change).await.ok()?),
                None => raft.linearizable_read().await.ok()?,
            }
            let _ = respond.send(raft.state().store.members().iter().cloned().collect());
            None
        };
        self.changes += 1;
        self.call(OPERATORS | self.changes, at, call.boxed_local()).map(|()| response)
    }

    fn begin_member(&mut self, host: u64, id: u64, node: Node) {
        self.say(|| format!("host {host} becomes member {id}"));
        self.hosts.insert(host, Host::Member(id));
        self.nodes.insert(id, Node { is_joining: true, ..node });
        self.after(1, Event::Start(id));
        self.after(2, Event::Tick(id));
        self.disturb_join(host);
    }

    /// Publishes the phase of a running member that is new, and requests its promotion when due.
    pub(super) fn finish_join(&mut self, id: u64) -> Check {
        let Some(process) = self.process(id).filter(|_| self.nodes[&id].is_joining) else {
            return Ok(());
        };
        let seeds = if self.bug == Some(Bug::FounderServesAlone) { 1 } else { self.hosts.len() };
        let phase = JoinPhase::of(MemberId(id), process.members(), seeds);
        process.lifecycle.report_join(phase);
        let leader = process.status().leader.0;
        let is_reachable = self.is_awake(leader) && self.net.connects(id, leader);
        if phase.is_none() {
            self.node(id).is_joining = false;
            self.count("joined");
        } else if phase == Some(JoinPhase::Promoting) && is_reachable && self.chance.one_in(2) {
            self.membership_call(leader, Some(members::promote_change(MemberId(id))))?;
        }
        Ok(())
    }
}

/// A step and the delay before it, or `None` if the attempt is over; or a violation.
type Next = Result<Option<(u64, JoinStep)>, String>;
