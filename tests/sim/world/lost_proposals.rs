//! Faults that make proposals fail under a leader that stays: they are dropped, or an alarm rejects
//! them. Whoever counts a proposal as in flight must get over its loss.

use super::{Event, World};
use crate::invariants::Check;
use crate::member::Process;
use rusd_base::ids::MemberId;
use rusd_pb::etcdserverpb::{AlarmType, alarm_request::AlarmAction};

/// The longest pause between two such faults, and the longest that one lasts, in microseconds.
const PAUSE_MAX: u64 = 4_000_000;
const LENGTH_MAX: u64 = 3_000_000;

impl World {
    pub(super) fn lose_proposals(&mut self) -> Check {
        if self.safe {
            return Ok(());
        }
        let pause = self.chance.below(PAUSE_MAX);
        self.after(pause, Event::LoseProposals);
        // So that some of the proposals are revokes.
        self.clients.abandon_leases();
        let Some(leader) = self.leader() else { return Ok(()) };
        let until = self.now + self.chance.below(LENGTH_MAX);
        if !self.chance.one_in(3) {
            self.say(|| format!("{leader} drops proposals until {until}"));
            self.count("dropped proposals");
            self.node(leader).drops_proposals_until = until;
            return Ok(());
        }
        let alarm = if self.chance.one_in(2) { AlarmType::Corrupt } else { AlarmType::Nospace };
        self.say(|| format!("{leader} raises {alarm:?} until {until}"));
        self.count("alarms");
        self.alarms_until = until;
        self.with(leader, |process| {
            process.handle.submit_alarm(AlarmAction::Activate, MemberId(leader), alarm);
            Ok(())
        })
    }

    pub(super) fn drops_proposals(&self, id: u64) -> bool {
        !self.safe && self.nodes.get(&id).is_some_and(|it| self.now < it.drops_proposals_until)
    }

    /// Disarms the alarms that a member knows of, once their time is over.
    pub(super) fn disarm_alarms(&mut self, id: u64) -> Check {
        if !self.plan.lost_proposals || !self.safe && self.now < self.alarms_until {
            return Ok(());
        }
        let disarm = |process: &mut Process| {
            let has_leader = process.status().leader.0 != 0;
            for raised in process.state().store.alarms().iter().filter(|_| has_leader) {
                let (member, alarm) = (MemberId(raised.member_id), raised.alarm());
                process.handle.submit_alarm(AlarmAction::Deactivate, member, alarm);
            }
            Ok(())
        };
        self.with(id, disarm)
    }
}
