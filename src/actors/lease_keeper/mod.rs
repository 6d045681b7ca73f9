//! LeaseKeeper: deadlines of leases, while this member leads. Derived: the leases themselves live
//! in the replicated machine, whose published view it starts from, again after a panic.
//!
//! It begins when StoreActor has applied the empty entry of this member's term. From then on it
//! proposes the revokes of leases that have expired, and proposes again what did not come through.
//! With `--experimental-enable-lease-checkpoint` it also has the log keep how long each longer
//! lease still has, from which the next leader starts; a renewal of such a lease is answered when
//! the log has removed that again. Both are proposed for this term alone, and never forwarded.

pub(crate) mod expiries;
pub(crate) mod handle;
pub(crate) mod messages;
pub(crate) mod state;

pub(crate) use handle::LeaseHandle;
pub(crate) use messages::ToLeaseKeeper;
pub(crate) use state::LeaseState;
pub use state::{CHECKPOINT_INTERVAL, Terms};

use crate::actors::handle::lease::ExpiryListener;
use crate::actors::rt::{Handles, Life, Restartable};

/// See the module.
pub struct LeaseKeeper(pub(crate) LeaseState);

impl LeaseKeeper {
    /// Reports each lease that this member expires to `listener`.
    pub fn with_listener(mut self, listener: ExpiryListener) -> LeaseKeeper {
        self.0.set_listener(listener);
        self
    }

    fn on_timer(&mut self, life: &mut Life<'_, Self>) {
        life.later(self.0.on_timer(), LeaseKeeper::on_timer);
    }
}

impl Restartable for LeaseKeeper {
    const NAME: &'static str = "LeaseKeeper";

    fn inherit(&mut self, panicked: LeaseKeeper) {
        self.0.inherit(&panicked.0);
    }

    fn started(&mut self, life: &mut Life<'_, Self>) {
        life.later(state::EXPIRY_INTERVAL, LeaseKeeper::on_timer);
    }
}

impl Handles<ToLeaseKeeper> for LeaseKeeper {
    fn handle(&mut self, message: ToLeaseKeeper, _: &mut Life<'_, Self>) {
        self.0.receive(message);
    }
}
