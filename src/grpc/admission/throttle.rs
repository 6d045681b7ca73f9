//! Rate-limits writes when checkpoints fall behind. Data that is not yet checkpointed stays in the
//! WAL and the engine's tables, which fills the disk and slows startup. Pure, like the policy.

use super::policy::WRITE_WAIT_MAX;
use super::queue::FlowKey;
use rusd_base::limits::CHECKPOINT_LAG_BYTES;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Beyond [`CHECKPOINT_LAG_BYTES`], each flow starts at this rate.
const BYTES_PER_SECOND_MAX: u64 = 64 << 20;
/// The rate halves for every further 64 MiB of lag, down to 1 MiB/s: a member keeps accepting
/// writes although it cannot write its file, or defragments it for an hour.
const HALVING_BYTES: u64 = 64 << 20;
const HALVINGS_MAX: u64 = 6;
/// How far a flow may run ahead of its rate.
const BURST: Duration = Duration::from_millis(100);
/// Windows in the Raft log apply for this long after a second flow has written. They would cost a
/// lone bulk load a third of its throughput, and protect nobody.
const SHARED_FOR: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub struct WriteThrottle {
    /// When each throttled flow will have paid for what it has written.
    paid_at: BTreeMap<FlowKey, Instant>,
    last_writer: Option<FlowKey>,
    shared_until: Option<Instant>,
}

impl WriteThrottle {
    /// Returns the delay of a write at `lag` bytes, and whether it shares the log with other flows.
    pub fn admit(&mut self, flow: FlowKey, bytes: u64, lag: u64, now: Instant) -> (Duration, bool) {
        if self.last_writer.replace(flow).is_some_and(|last| last != flow) {
            self.shared_until = Some(now + SHARED_FOR);
        }
        let is_shared = self.shared_until.is_some_and(|until| now < until);
        let Some(excess) = lag.checked_sub(CHECKPOINT_LAG_BYTES) else {
            return (Duration::ZERO, is_shared);
        };
        let rate = BYTES_PER_SECOND_MAX >> (excess / HALVING_BYTES).min(HALVINGS_MAX);
        let paid_at = self.paid_at.entry(flow).or_insert(now);
        // The debt of writes that went ahead after the longest delay is forgiven.
        let start = (*paid_at).clamp(now, now + BURST + WRITE_WAIT_MAX);
        *paid_at = start + Duration::from_secs_f64(bytes as f64 / rate as f64);
        (start - (now + BURST), is_shared)
    }

    pub fn forget_idle_flows(&mut self, now: Instant) {
        self.paid_at.retain(|_, paid_at| *paid_at > now);
    }
}
