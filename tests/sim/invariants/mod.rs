//! What must hold at every step, one file each. A violation is a text.

mod durable;
mod election;
mod leases;
mod log;
mod machines;
mod members;
mod permissions;
mod read_indexes;
mod reads;
mod watches;
mod writes;

/// Ok, or what is violated and how.
pub type Check = Result<(), String>;

/// All of them.
#[derive(Default)]
pub struct Invariants {
    pub elections: election::Elections,
    pub log: log::Log,
    pub durable: durable::Durable,
    pub members: members::Configurations,
    pub permissions: permissions::Permissions,
    pub machines: machines::Machines,
    pub writes: writes::Writes,
    pub reads: reads::Reads,
    pub read_indexes: read_indexes::ReadIndexes,
    pub watches: watches::Watches,
    pub leases: leases::Leases,
}
