//! A member's lifecycle: which state it is in, and what it may do in that state.
//!
//! The parts of a member report [`Event`]s, each about the one fact that it owns. Several faults
//! may hold at once; the member then follows the strictest rule of each. ARCHITECTURE.md shows
//! [`Lifecycle::rules`] as a table.
//!
//! DEVIATION: etcd has no such states. It exits on a full disk, a lost log or an unreadable store,
//! and keeps its clients waiting while its disk hangs. [`Availability`] maps the states to that.

use crate::self_join::JoinPhase;
use crate::space::{DiskState, Quorum};

/// The name of the state of a member that has a [`Lifecycle::join_phase`]. It is no variant of
/// [`State`], which programs match exhaustively; there it counts as [`State::Starting`].
pub const JOINING: &str = "joining";

/// What a member is doing. The order is that of precedence, for a member that is in several.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// It was told to stop, or has lost its files.
    Stopping,
    /// Its Raft log lacks entries that it has acknowledged, or contradicts the leader's.
    LogBehind,
    /// Its store is corrupt or has diverged, and it waits for a peer's.
    Repairing,
    /// A write to its WAL hangs, while the others commit.
    DiskStalled,
    /// Its disk is full.
    OutOfSpace,
    /// It has not yet published its name and client URLs through the log.
    Starting,
    /// None of the above.
    Serving,
}

impl State {
    /// All states, in the order of precedence.
    pub const ALL: [State; 7] = [
        State::Stopping,
        State::LogBehind,
        State::Repairing,
        State::DiskStalled,
        State::OutOfSpace,
        State::Starting,
        State::Serving,
    ];

    /// The name in log lines and metric labels.
    pub fn name(self) -> &'static str {
        match self {
            State::Stopping => "stopping",
            State::LogBehind => "log-behind",
            State::Repairing => "repairing",
            State::DiskStalled => "disk-stalled",
            State::OutOfSpace => "out-of-space",
            State::Starting => "starting",
            State::Serving => "serving",
        }
    }

    /// One sentence for an operator.
    pub fn description(self) -> &'static str {
        match self {
            State::Stopping => "the member is stopping",
            State::LogBehind => {
                "the Raft log lacks entries that the member acknowledged: it does not vote"
            }
            State::Repairing => "the store is being exchanged",
            State::DiskStalled => "the disk does not finish a write of the WAL",
            State::OutOfSpace => "no space left on device: the member takes no part in Raft",
            State::Starting => "the member is starting",
            State::Serving => "the member is serving",
        }
    }
}

/// How far a member takes part in Raft. Each role includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RaftRole {
    /// It neither ticks nor reads messages, so to Raft it is down.
    Absent,
    /// It takes entries, but neither votes nor campaigns.
    NonVoter,
    /// It votes. If it wins an election, as it must when only it has the newest entries, it
    /// transfers the leadership.
    Voter,
    /// It may also stay the leader.
    Leader,
}

/// What a client's call or open stream needs of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallKind {
    /// A member that follows the log: writes, linearizable reads, watches, leases and locks.
    Replicated,
    /// A readable store, however old: serializable reads, hashes and defragmentation.
    Local,
    /// A store that is fit to be a backup.
    Snapshot,
    /// Only the process: Status, statistics and liveness probes.
    Diagnostic,
}

/// What a member is to a client's data calls: one of the three things that an etcd can be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Availability {
    Serving,
    /// Calls wait, up to the request timeout, and streams stay open.
    Slow,
    /// Calls and streams fail as they do when a process has exited.
    Gone,
}

/// What a member may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    pub raft: RaftRole,
    replicated: bool,
    local: bool,
    snapshot: bool,
}

impl Rules {
    const ALL: Rules =
        Rules { raft: RaftRole::Leader, replicated: true, local: true, snapshot: true };

    /// Whether such calls are served, and such streams stay open.
    pub fn serves(self, kind: CallKind) -> bool {
        match kind {
            CallKind::Replicated => self.replicated,
            CallKind::Local => self.local,
            CallKind::Snapshot => self.snapshot,
            CallKind::Diagnostic => true,
        }
    }

    fn strictest(self, other: Rules) -> Rules {
        Rules {
            raft: self.raft.min(other.raft),
            replicated: self.replicated && other.replicated,
            local: self.local && other.local,
            snapshot: self.snapshot && other.snapshot,
        }
    }
}

/// What Raft knows about the member's own log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogHealth {
    /// See [`State::DiskStalled`].
    pub is_stalled: bool,
    /// See [`State::LogBehind`].
    pub is_behind: bool,
}

/// A change of one of the facts that decide the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The member's name and client URLs are applied.
    Published,
    /// The process begins to shut down. This is final.
    Stop,
    /// The member's free space, and whether the quorum needs the member.
    Disk(DiskState, Quorum),
    Log(LogHealth),
    StoreLost,
    StoreReplaced,
}

/// The facts about a member from which its state follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lifecycle {
    is_published: bool,
    is_stopping: bool,
    disk: DiskState,
    quorum: Quorum,
    log: LogHealth,
    has_store: bool,
    /// Another member is known as the leader.
    follows_leader: bool,
    join_phase: Option<JoinPhase>,
}

impl Default for Lifecycle {
    /// A member that starts, with nothing known to be wrong.
    fn default() -> Lifecycle {
        Lifecycle {
            is_published: false,
            is_stopping: false,
            disk: DiskState::HasSpace,
            quorum: Quorum::Lost,
            log: LogHealth::default(),
            has_store: true,
            follows_leader: false,
            join_phase: None,
        }
    }
}

impl Lifecycle {
    /// The lifecycle after `event`.
    #[must_use]
    pub fn after(self, event: Event) -> Lifecycle {
        match event {
            Event::Published => Lifecycle { is_published: true, ..self },
            Event::Stop => Lifecycle { is_stopping: true, ..self },
            Event::Disk(disk, quorum) => Lifecycle { disk, quorum, ..self },
            Event::Log(log) => Lifecycle { log, ..self },
            Event::StoreLost => Lifecycle { has_store: false, ..self },
            Event::StoreReplaced => Lifecycle { has_store: true, ..self },
        }
    }

    /// The lifecycle of a member that `--self-join` has brought to this phase, or past all.
    #[must_use]
    pub fn with_join_phase(self, join_phase: Option<JoinPhase>) -> Lifecycle {
        Lifecycle { join_phase, ..self }
    }

    /// The lifecycle of a member that knows another as the leader, or does not.
    #[must_use]
    pub fn with_leader(self, follows_leader: bool) -> Lifecycle {
        Lifecycle { follows_leader, ..self }
    }

    /// While there is one, the member is not ready. It follows the log by its [`Lifecycle::rules`],
    /// but admits only diagnostic calls and those by which others join.
    pub fn join_phase(self) -> Option<JoinPhase> {
        self.join_phase
    }

    /// Whether the member is in `state`, perhaps among others.
    pub fn is(self, state: State) -> bool {
        match state {
            State::Stopping => self.is_stopping,
            State::LogBehind => self.log.is_behind,
            State::Repairing => !self.has_store,
            State::DiskStalled => self.log.is_stalled,
            State::OutOfSpace => matches!(self.disk, DiskState::Full | DiskState::Exhausted),
            State::Starting => !self.is_published || self.join_phase.is_some(),
            State::Serving => State::ALL.iter().all(|&other| other == state || !self.is(other)),
        }
    }

    fn states(self) -> impl Iterator<Item = State> {
        State::ALL.into_iter().filter(move |&state| self.is(state))
    }

    /// The state that takes precedence.
    pub fn state(self) -> State {
        self.states().next().unwrap_or(State::Serving)
    }

    /// The states that make the member slow or gone.
    pub fn faults(self) -> impl Iterator<Item = State> {
        self.states()
            .filter(move |&state| state == State::DiskStalled || !self.rules_in(state).replicated)
    }

    /// What clients are to see. Every protocol derives its behaviour from this.
    pub fn availability(self) -> Availability {
        // The clients of a single member have nowhere else to go during its repair.
        let is_delay = |state| {
            state == State::DiskStalled
                || state == State::Repairing && self.quorum == Quorum::OnlyMember
        };
        match self.faults().next() {
            _ if self.join_phase.is_some() => Availability::Gone,
            None => Availability::Serving,
            Some(_) if self.faults().all(is_delay) => Availability::Slow,
            Some(_) => Availability::Gone,
        }
    }

    /// What the member may do now.
    pub fn rules(self) -> Rules {
        self.states().map(|state| self.rules_in(state)).fold(Rules::ALL, Rules::strictest)
    }

    fn rules_in(self, state: State) -> Rules {
        // A stale store is a trap while the others move on, and the way to rescue a cluster that
        // has no quorum.
        let snapshot = !self.others_are_a_quorum();
        let stale = |raft| Rules { raft, replicated: false, local: true, snapshot };
        let is_needed = matches!(self.quorum, Quorum::NeedsMember | Quorum::OnlyMember);
        match state {
            State::LogBehind => stale(RaftRole::NonVoter),
            State::Repairing => {
                Rules { raft: RaftRole::Voter, replicated: false, local: false, snapshot: false }
            }
            State::DiskStalled => {
                Rules { replicated: true, snapshot: !self.others_go_on(), ..stale(RaftRole::Voter) }
            }
            // It goes on in the WAL's preallocated space, and every member rejects puts.
            State::OutOfSpace if is_needed && self.disk == DiskState::Full => Rules::ALL,
            State::OutOfSpace => stale(RaftRole::Absent),
            State::Stopping | State::Starting | State::Serving => Rules::ALL,
        }
    }

    /// Whether the other voters can commit without this member.
    pub fn others_are_a_quorum(self) -> bool {
        self.quorum == Quorum::WithoutMember
    }

    /// Whether the others may be committing. A leader shows that even where this member does not
    /// reach a quorum of them, as long as its election timer runs.
    pub fn others_go_on(self) -> bool {
        self.others_are_a_quorum() || self.follows_leader
    }

    /// Whether the member steers gRPC clients to the other members, since it cannot serve them.
    pub fn redirects_clients(self) -> bool {
        // A member that awaits voters needs their calls.
        let is_learner = self.join_phase.is_some_and(|phase| phase != JoinPhase::AwaitingVoters);
        is_learner || self.quorum != Quorum::OnlyMember && !self.rules().replicated
    }

    /// Whether the client ports are served. As in etcd they wait for the member to publish itself,
    /// unless a fault keeps it from that: then probes and operators need them.
    pub fn serves_client_ports(self) -> bool {
        self.is_published || self.join_phase.is_some() || self.faults().next().is_some()
    }

    /// Whether `--close-when-gone` closes the client ports. They stay open for a snapshot that may
    /// rescue a cluster without a quorum, and for the calls by which members join.
    pub fn closes_client_ports(self) -> bool {
        self.availability() == Availability::Gone
            && self.join_phase.is_none()
            && !self.rules().snapshot
    }

    /// The state for which readiness probes fail, if any.
    pub fn unready(self) -> Option<State> {
        let joining = self.join_phase.map(|_| State::Starting);
        self.faults().next().or(self.is_stopping.then_some(State::Stopping)).or(joining)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use DiskState::{Exhausted, Full, HasSpace};
    use Quorum::{Lost, NeedsMember, OnlyMember, WithoutMember};

    const STALLED: Event = Event::Log(LogHealth { is_stalled: true, is_behind: false });
    const BEHIND: Event = Event::Log(LogHealth { is_stalled: false, is_behind: true });

    fn after(events: &[Event]) -> Lifecycle {
        let serving = [Event::Published, Event::Disk(HasSpace, WithoutMember)];
        serving.iter().chain(events).fold(Lifecycle::default(), |now, event| now.after(*event))
    }

    #[test]
    fn client_ports_close_only_while_the_member_is_gone_and_cannot_rescue_the_cluster() {
        let table: [(&[Event], bool); 10] = [
            (&[], false),
            (&[STALLED], false),
            (&[Event::Disk(Full, WithoutMember)], true),
            (&[Event::Disk(Full, NeedsMember)], false),
            (&[Event::Disk(Full, Lost)], false),
            (&[Event::Disk(Exhausted, OnlyMember)], false),
            (&[BEHIND], true),
            (&[BEHIND, Event::Disk(HasSpace, Lost)], false),
            (&[Event::StoreLost, Event::Disk(HasSpace, Lost)], true),
            (&[Event::StoreLost, Event::Disk(HasSpace, OnlyMember)], false),
        ];
        for (events, closes) in table {
            assert_eq!(after(events).closes_client_ports(), closes, "{events:?}");
        }
        let founder = after(&[]).with_join_phase(Some(JoinPhase::AwaitingVoters));
        assert!(!founder.after(Event::Disk(Full, WithoutMember)).closes_client_ports());
    }

    #[test]
    fn a_stalled_member_gives_no_snapshot_while_a_leader_goes_on() {
        // One of its links is cut, so it does not see that the others are a quorum.
        let stalled = after(&[STALLED, Event::Disk(HasSpace, NeedsMember)]);
        assert!(!stalled.with_leader(true).rules().snapshot);
        assert!(stalled.with_leader(false).rules().snapshot);
    }

    /// The state, the role in Raft, and everything that holds of the member.
    fn summary(lifecycle: Lifecycle) -> String {
        let rules = lifecycle.rules();
        let holds = [
            (rules.serves(CallKind::Replicated), "replicated"),
            (rules.serves(CallKind::Local), "local"),
            (rules.serves(CallKind::Snapshot), "snapshot"),
            (lifecycle.unready().is_none(), "ready"),
            (lifecycle.redirects_clients(), "redirects"),
        ];
        let holds: Vec<&str> = holds.iter().filter(|(is, _)| *is).map(|(_, name)| *name).collect();
        format!("{} {:?} {}", lifecycle.state().name(), rules.raft, holds.join(" "))
    }

    #[test]
    fn lifecycle_table() {
        use Event::{Disk, Stop, StoreLost, StoreReplaced};
        let table: &[(&[Event], &str)] = &[
            (&[], "serving Leader replicated local snapshot ready"),
            (&[Disk(HasSpace, Lost)], "serving Leader replicated local snapshot ready"),
            (&[Stop], "stopping Leader replicated local snapshot"),
            (&[Disk(Full, WithoutMember)], "out-of-space Absent local redirects"),
            (&[Disk(Full, NeedsMember)], "out-of-space Leader replicated local snapshot ready"),
            (&[Disk(Full, OnlyMember)], "out-of-space Leader replicated local snapshot ready"),
            (&[Disk(Full, Lost)], "out-of-space Absent local snapshot redirects"),
            (&[Disk(Exhausted, NeedsMember)], "out-of-space Absent local snapshot redirects"),
            (&[Disk(Exhausted, OnlyMember)], "out-of-space Absent local snapshot"),
            (&[STALLED], "disk-stalled Voter replicated local"),
            (
                &[STALLED, Disk(HasSpace, NeedsMember)],
                "disk-stalled Voter replicated local snapshot",
            ),
            (&[BEHIND], "log-behind NonVoter local redirects"),
            (&[BEHIND, Disk(HasSpace, Lost)], "log-behind NonVoter local snapshot redirects"),
            (&[StoreLost], "repairing Voter redirects"),
            (&[StoreLost, Disk(HasSpace, Lost)], "repairing Voter redirects"),
            (&[StoreLost, StoreReplaced], "serving Leader replicated local snapshot ready"),
            (&[StoreLost, Disk(Full, WithoutMember)], "repairing Absent redirects"),
            (&[StoreLost, Disk(Full, NeedsMember)], "repairing Voter redirects"),
            (&[StoreLost, BEHIND], "log-behind NonVoter redirects"),
            (&[BEHIND, Stop], "stopping NonVoter local redirects"),
        ];
        for (events, expected) in table {
            assert_eq!(summary(after(events)), *expected, "{events:?}");
        }
    }

    #[test]
    fn availability_table() {
        use Availability::{Gone, Serving, Slow};
        use Event::{Disk, Stop, StoreLost};
        let table: &[(&[Event], Availability)] = &[
            (&[], Serving),
            (&[Stop], Serving),
            (&[Disk(Full, NeedsMember)], Serving),
            (&[STALLED], Slow),
            (&[STALLED, Disk(Full, NeedsMember)], Slow),
            (&[StoreLost, Disk(HasSpace, OnlyMember)], Slow),
            (&[StoreLost], Gone),
            (&[BEHIND], Gone),
            (&[Disk(Full, WithoutMember)], Gone),
            (&[Disk(Exhausted, OnlyMember)], Gone),
            (&[STALLED, Disk(Full, WithoutMember)], Gone),
        ];
        for (events, expected) in table {
            assert_eq!(after(events).availability(), *expected, "{events:?}");
        }
        assert_eq!(after(&[]).with_join_phase(Some(JoinPhase::CatchingUp)).availability(), Gone);
    }

    #[test]
    fn client_ports_open_once_the_member_is_published_or_cannot_be() {
        let starting = Lifecycle::default();
        assert_eq!((starting.state(), starting.serves_client_ports()), (State::Starting, false));
        assert!(!starting.after(Event::Disk(Full, NeedsMember)).serves_client_ports());
        for event in [Event::Published, Event::Disk(Full, Lost), Event::StoreLost, BEHIND] {
            assert!(starting.after(event).serves_client_ports(), "{event:?}");
        }
    }

    #[test]
    fn no_combination_of_faults_lifts_a_restriction() {
        for disk in [HasSpace, Full, Exhausted] {
            for quorum in [WithoutMember, NeedsMember, OnlyMember, Lost] {
                let disk = Event::Disk(disk, quorum);
                for fault in [STALLED, BEHIND, Event::StoreLost] {
                    let both = after(&[disk, fault]).rules();
                    assert_eq!(both.strictest(after(&[disk]).rules()), both);
                    assert!(both.raft < RaftRole::Leader);
                    assert!(fault == STALLED || !both.serves(CallKind::Replicated));
                    assert!(both.serves(CallKind::Diagnostic));
                }
            }
        }
    }
}
