//! The writes that a member has admitted, and whose effect its store does not show yet.
//!
//! A call may end without learning the fate of its entry: its client gives up, it times out, or a
//! leader loses the entry. Its reservation then stays until a [`Barrier`] has passed.

use crate::refusal::Mode;
use crate::table::HashMap;
use crate::write::Charge;
use bytes::Bytes;
use std::collections::BTreeMap;

/// Reservations of proposed writes. Beyond it the oldest is released, as if it were lost. Only a
/// member without a quorum gets there, whose Raft queue holds no more than this either.
const PROPOSED_MAX: usize = rusd_base::limits::PROPOSALS_PENDING_MAX;

/// The account that a charge is for.
pub(crate) type ChargedPrefix = (Mode, Bytes);
type Charges = Vec<(ChargedPrefix, Charge)>;

/// The space of an admitted write. It counts until [`Ledger::release`](crate::Ledger::release), or,
/// once it is proposed, until a later [`Barrier`] has passed.
#[derive(Debug, Default)]
pub struct Reservation {
    charges: Charges,
    /// Its number among the proposals, which then have its charges.
    proposal: Option<u64>,
}

/// A point in the order of a member's proposals. Once an entry that was proposed after it is
/// applied, each entry before it is applied or lost, since Raft keeps their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Barrier(u64);

#[derive(Debug, Default)]
pub(crate) struct InFlight {
    sums: HashMap<ChargedPrefix, Charge>,
    /// The sum of `size` for the automatic mode.
    total_size: i64,
    proposed: BTreeMap<u64, Charges>,
    proposals: u64,
}

impl InFlight {
    pub fn of(&self, prefix: &ChargedPrefix) -> Charge {
        self.sums.get(prefix).copied().unwrap_or_default()
    }

    pub fn total_size(&self) -> i64 {
        self.total_size
    }

    pub fn reserve(&mut self, charges: Charges) -> Reservation {
        self.add(&charges, 1);
        Reservation { charges, proposal: None }
    }

    pub fn record_proposal(&mut self, reservation: &mut Reservation) {
        if reservation.charges.is_empty() {
            return;
        }
        reservation.proposal = Some(self.proposals);
        self.proposed.insert(self.proposals, std::mem::take(&mut reservation.charges));
        self.proposals += 1;
        if self.proposed.len() > PROPOSED_MAX
            && let Some((_, oldest)) = self.proposed.pop_first()
        {
            self.add(&oldest, -1);
        }
    }

    pub fn release(&mut self, reservation: Reservation) {
        let proposed = reservation.proposal.and_then(|number| self.proposed.remove(&number));
        self.add(&proposed.unwrap_or(reservation.charges), -1);
    }

    pub fn barrier(&self) -> Barrier {
        Barrier(self.proposals)
    }

    pub fn has_proposal_before(&self, Barrier(barrier): Barrier) -> bool {
        self.proposed.first_key_value().is_some_and(|(number, _)| *number < barrier)
    }

    pub fn release_before(&mut self, Barrier(barrier): Barrier) {
        let later = self.proposed.split_off(&barrier);
        for charges in std::mem::replace(&mut self.proposed, later).into_values() {
            self.add(&charges, -1);
        }
    }

    fn add(&mut self, charges: &Charges, times: i64) {
        for (prefix, charge) in charges {
            let sum = self.sums.entry(prefix.clone()).or_default();
            sum.add(charge, times);
            if sum.puts == 0 {
                self.sums.remove(prefix);
            }
            if prefix.0 == Mode::Automatic {
                self.total_size += times * charge.size;
            }
        }
    }
}
