//! Rate-limits writes when checkpoints fall behind. Data that is not yet checkpointed stays in the
//! WAL and the engine's tables, which fills the disk and slows startup. Pure, like the policy.

use super::policy::WRITE_WAIT_MAX;
use rusd_base::fair_queue::FlowKey;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Beyond `CHECKPOINT_LAG_BYTES`, each flow starts at this rate.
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

/// Detects whether several flows write. Every write asks, so it takes no lock.
pub struct WriterTracker {
    start: Instant,
    /// A hash of the last flow that wrote; 0 before the first.
    last_writer: AtomicU64,
    /// Milliseconds since `start`.
    shared_until: AtomicU64,
}

impl WriterTracker {
    pub fn new(start: Instant) -> WriterTracker {
        WriterTracker { start, last_writer: 0.into(), shared_until: 0.into() }
    }

    /// Records a write, and returns whether it shares the Raft log with other flows.
    pub fn is_shared(&self, (client, prefix): FlowKey, now: Instant) -> bool {
        let (flow, now) = ((client.rotate_left(32) ^ prefix) | 1, now - self.start);
        if self.last_writer.load(Relaxed) != flow && self.last_writer.swap(flow, Relaxed) != 0 {
            self.shared_until.store((now + SHARED_FOR).as_millis() as u64, Relaxed);
        }
        (now.as_millis() as u64) < self.shared_until.load(Relaxed)
    }
}

#[derive(Debug, Default)]
pub struct WriteThrottle {
    /// When each throttled flow will have paid for what it has written.
    paid_at: BTreeMap<FlowKey, Instant>,
}

impl WriteThrottle {
    /// Returns the delay of a write while the lag is `excess` beyond `CHECKPOINT_LAG_BYTES`.
    pub fn delay(&mut self, flow: FlowKey, bytes: u64, excess: u64, now: Instant) -> Duration {
        let rate = BYTES_PER_SECOND_MAX >> (excess / HALVING_BYTES).min(HALVINGS_MAX);
        let paid_at = self.paid_at.entry(flow).or_insert(now);
        // The debt of writes that went ahead after the longest delay is forgiven.
        let start = (*paid_at).clamp(now, now + BURST + WRITE_WAIT_MAX);
        *paid_at = start + Duration::from_secs_f64(bytes as f64 / rate as f64);
        start - (now + BURST)
    }

    pub fn forget_idle_flows(&mut self, now: Instant) {
        self.paid_at.retain(|_, paid_at| *paid_at > now);
    }
}
