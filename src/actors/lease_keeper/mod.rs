//! LeaseKeeper: deadlines of leases, while this member leads. Derived: the leases themselves live
//! in the replicated machine, whose published view it starts from, again after a panic.
//!
//! It begins when StoreActor has applied the empty entry of this member's term. From then on it
//! proposes the revokes of leases that have expired, and proposes again what did not come through.
//! With `--experimental-enable-lease-checkpoint` it also has the log keep how long each longer
//! lease still has, from which the next leader starts; a renewal of such a lease is answered when
//! the log has removed that again. Both are proposed for this term alone (`raft/leader_only.rs`).
//!
//! An earlier leader may still be renewing leases. `predecessor.rs` tracks for how long.

pub(crate) mod expiries;
mod handle;
pub(crate) mod messages;
mod predecessor;
mod state;

pub(crate) use handle::LeaseHandle;
pub(crate) use messages::ToLeaseKeeper;
pub use state::{CHECKPOINT_INTERVAL, LeaseKeeper, Terms};

use crate::actors::rt::{Handles, Life, Restartable};
use std::time::Duration;

fn arm_timer(delay: Duration, life: &mut Life<'_, LeaseKeeper>) {
    life.later(delay, |keeper, life| arm_timer(keeper.on_timer(), life));
}

impl Restartable for LeaseKeeper {
    const NAME: &'static str = "LeaseKeeper";

    fn started(&mut self, life: &mut Life<'_, Self>) {
        arm_timer(state::EXPIRY_INTERVAL, life);
    }
}

impl Handles<ToLeaseKeeper> for LeaseKeeper {
    fn handle(&mut self, message: ToLeaseKeeper, _: &mut Life<'_, Self>) {
        self.receive(message);
    }
}
