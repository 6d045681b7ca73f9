//! Checks a write against a rule of `--prefix-quota-file`.

use crate::refusal::Limit;
use crate::rules::Rule;
use crate::write::Charge;
use rusd_mvcc::usage::Usage;

/// Children of all rules that are counted one by one: the largest.
pub(crate) const CHILDREN_MAX: usize = 10_000;
/// Updates may exceed a limit of bytes by this fraction of it: a tenth.
const RESERVE_DIVISOR: i64 = 10;
/// New Kubernetes leases may take a prefix to this multiple of its limits. Renewals have none.
const LEASE_FACTOR: i64 = 2;
/// A member has at most this fraction of a limit in flight, and one write more. It bounds what
/// members admit without knowing of each other.
const IN_FLIGHT_DIVISOR: i64 = 10;

/// The limit that `charge` would exceed, on top of `usage` and `in_flight`.
pub(crate) fn exceeded(
    rule: &Rule,
    usage: Usage,
    in_flight: &Charge,
    charge: &Charge,
) -> Option<Limit> {
    let factor = if charge.lease_puts == charge.puts { LEASE_FACTOR } else { 1 };
    // Deletions in flight do not count: two writes may delete the same key.
    let keys = usage.keys + in_flight.created_keys + charge.added_keys();
    let may_add_keys =
        charge.added_keys() > 0 || charge.created_keys > 0 && in_flight.created_keys > 0;
    if let Some(limit) = rule.keys.filter(|limit| may_add_keys && keys > limit * factor) {
        return Some(Limit::Keys(limit));
    }
    let limit = rule.bytes?;
    let reserve = if charge.added_keys() == 0 { limit / RESERVE_DIVISOR } else { 0 };
    let fits = usage.bytes() + in_flight.bytes + charge.bytes <= limit * factor + reserve;
    // Keys that alone exceed the limit, after it was lowered, must still be deletable.
    let may_be_deletion =
        charge.enlarging_puts == 0 && usage.old_bytes + in_flight.bytes <= reserve;
    (!fits && !may_be_deletion).then_some(Limit::Bytes(limit + reserve))
}

/// Whether `charge` must wait for some of `in_flight` to be applied.
pub(crate) fn is_busy(rule: &Rule, in_flight: &Charge, charge: &Charge) -> bool {
    let exceeds =
        |amount, limit: Option<i64>| limit.is_some_and(|it| amount > it / IN_FLIGHT_DIVISOR);
    charge.lease_puts < charge.puts
        && (exceeds(in_flight.bytes, rule.bytes)
            || charge.created_keys > 0 && exceeds(in_flight.created_keys, rule.keys))
}
