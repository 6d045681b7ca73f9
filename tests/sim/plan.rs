//! What is special about a seed's world, besides what goes wrong in all of them.

use rusd_testkit::{TestRng, mix};

/// Sets the choice apart from what happens in the world afterwards.
const SALT: u64 = 0x70_6c_61_6e;
/// From this seed on disks are damaged.
pub const DAMAGE_FROM: u64 = 1_000_000;
/// From this seed on they run out of space or are rolled back instead.
pub const LIFECYCLE_FROM: u64 = 2_000_000;
/// From this seed on members run with `--self-join`, and lose their volumes instead.
pub const WIPES_FROM: u64 = 3_000_000;
/// From this seed on most faults instead make every write of the leader slow.
pub const SLOW_LEADERS_FROM: u64 = 4_000_000;

/// See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Plan {
    /// Voters that the cluster begins with.
    pub founders: u64,
    /// Members take snapshots and release their logs.
    pub snapshots: bool,
    /// Members come and go.
    pub churn: bool,
    /// They do so only as `--strict-reconfig-check` allows.
    pub strict: bool,
    /// Clients are users, and authentication is turned on.
    pub users: bool,
    /// Clocks jump ahead.
    pub jumps: bool,
    /// Members lose patience with a silent leader at the same time, in every other term.
    pub ties: bool,
    /// Raft's thread is late: messages gather before its next turn, and a tick may come first.
    pub gathers: bool,
    /// Leaders record the remaining times of leases.
    pub lease_checkpoints: bool,
    /// Stores become unreadable, and logs are cut.
    pub damage: bool,
    /// Disks run out of space, and logs are rolled back.
    pub lifecycle: bool,
    /// Leaders have slow disks.
    pub slow_leaders: bool,
    /// Volumes are lost.
    pub wipes: bool,
    /// With wipes: there is no cluster at first.
    pub starts_empty: bool,
    /// With wipes: none takes a voter that the quorum needs at that moment.
    pub spares_quorum: bool,
    /// Leaders drop proposals, and alarms are raised.
    pub lost_proposals: bool,
    /// The limits on work in flight are small enough to be reached.
    pub tight_limits: bool,
    /// Members and links heal some time before the liveness phase, so that it begins with a leader.
    pub calm_end: bool,
    /// Leaders are deposed unawares, together with a peer that reads.
    pub splits_readers: bool,
}

impl Plan {
    /// The same for a seed each time.
    pub fn of(seed: u64) -> Plan {
        let mut chance = TestRng::new(mix(seed ^ SALT));
        let damage = (DAMAGE_FROM..LIFECYCLE_FROM).contains(&seed);
        let wipes = (WIPES_FROM..SLOW_LEADERS_FROM).contains(&seed);
        Plan {
            damage,
            wipes,
            lifecycle: (LIFECYCLE_FROM..WIPES_FROM).contains(&seed),
            slow_leaders: seed >= SLOW_LEADERS_FROM,
            founders: [if damage || wipes { 3 } else { 1 }, 3, 3, 3, 5][chance.below(5) as usize],
            snapshots: chance.one_in(4),
            churn: chance.one_in(3) && !wipes,
            strict: chance.one_in(2),
            users: chance.one_in(3),
            jumps: chance.one_in(8),
            ties: chance.one_in(3),
            gathers: chance.one_in(6),
            lease_checkpoints: chance.one_in(3),
            starts_empty: wipes && chance.one_in(2),
            spares_quorum: wipes && !chance.one_in(4),
            lost_proposals: chance.one_in(3),
            tight_limits: chance.one_in(3),
            calm_end: chance.one_in(2),
            splits_readers: chance.one_in(5),
        }
    }
}
