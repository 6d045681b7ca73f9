//! How a read is made: where, with whose memory, and how long it may take before it is told.

use super::budget::{Refusal, Share};
use super::edge::Edge;
use super::{heavy, status};
use crate::base::clock::{Clock as _, SystemClock};
use crate::base::error::Result;
use crate::base::fair::Party;
use crate::base::light::LIGHT_CALLS;
use crate::base::release;
use crate::mvcc::Reader;
use crate::obs::metrics::metrics;
use crate::pb::etcdserverpb as rpc;
use bytes::Bytes;
use rpc::request_op::Request as Op;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tonic::{Request, Status};

/// A range that asks for at most this many rows is read on the caller's thread; one that may touch
/// more keys runs on a reader's thread, so that it delays no other stream of the connection.
const INLINE_ROWS_MAX: i64 = 64;
/// One that turns out to have no more keys, of at most so many bytes, is read there as well.
const INLINE_BYTES_MAX: u64 = 64 * 1024;

/// Requests that write less than this ask for no memory: there would have to be thousands of them.
const LARGE_WRITE_BYTES: u64 = 64 * 1024;
/// What a request takes for each byte that it writes: it is in the queue, in the log, on its way to
/// the disk and to other members, and in the store.
const MEMORY_PER_WRITTEN: u64 = 6;

fn refused(refusal: Refusal) -> Status {
    let kind = if refusal == Refusal::Busy { "busy" } else { "too_much" };
    metrics().memory_refusals.with_label_values(&[kind]).inc();
    status::no_memory(refusal)
}

/// What a read has found, and the memory that it takes. Or how much it would take, where there was
/// not so much.
type Read<T> = std::result::Result<Result<(T, Share)>, u64>;

impl Edge {
    /// Whether a range has to wait for its turn.
    pub(super) fn is_heavy(&self, request: &rpc::RangeRequest) -> bool {
        let (keys, bytes) = (INLINE_ROWS_MAX as usize, INLINE_BYTES_MAX);
        is_large(request) && !self.reads.reader.is_within(request, keys, bytes)
    }

    /// The key of the first such range in a transaction.
    pub(super) fn heavy_key<'a>(&self, request: &'a rpc::TxnRequest) -> Option<&'a Bytes> {
        let compared = request.compare.iter().find(|compare| !compare.range_end.is_empty());
        compared.map(|compare| &compare.key).or_else(|| {
            request.success.iter().chain(&request.failure).find_map(|op| match &op.request {
                Some(Op::RequestRange(range)) if self.is_heavy(range) => Some(&range.key),
                _ => None,
            })
        })
    }

    /// In whose turns a call reads, if it has a heavy range that begins at this key.
    pub(super) fn party<T>(&self, call: &Request<T>, key: Option<&Bytes>) -> Option<Party> {
        let prefix = Bytes::copy_from_slice(heavy::prefix(key?));
        let name = self.caller_name(call).unwrap_or_default();
        Some(Party { caller: Bytes::copy_from_slice(name.as_bytes()), prefix })
    }

    /// Reads here, or in a party's turn: then once there is the memory that it needs.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        party: Option<Party>,
        weigh: impl Fn(&Reader) -> u64 + Send + Sync + 'static,
        read: impl Fn(&Reader) -> Result<T> + Send + Sync + 'static,
    ) -> std::result::Result<(T, Share), Status> {
        let Some(party) = party else {
            LIGHT_CALLS.note();
            let answer = read(&self.reads.reader).map_err(Status::from)?;
            return Ok((answer, Share::default()));
        };
        let work = Arc::new((weigh, read));
        let mut held = None;
        loop {
            let (reader, memory) = (self.reads.reader.clone(), self.memory.clone());
            let work = work.clone();
            let done = heavy::run(&party, move || -> Read<T> {
                let (weigh, read) = &*work;
                let held = match held {
                    Some(held) => held,
                    None => {
                        let bytes = weigh(&reader);
                        memory.try_take(bytes).ok_or(bytes)?
                    }
                };
                Ok(read(&reader).map(|answer| (answer, held)))
            });
            match done.await {
                Ok(Ok(answer)) => {
                    let (answer, mut held) = answer?;
                    held.party = party;
                    return Ok((answer, held));
                }
                // Nobody waits on a thread that others need.
                Ok(Err(bytes)) => held = Some(self.take_memory(bytes).await?),
                Err(error) => {
                    tracing::error!(%error, "a read did not finish");
                    return Err(Status::internal("etcdserver: read failed"));
                }
            }
        }
    }

    /// Memory for an answer that is made elsewhere, once there is as much as it takes.
    pub(super) async fn weigh(
        &self,
        party: Party,
        weigh: impl Fn(&Reader) -> u64 + Send + Sync + 'static,
    ) -> std::result::Result<Share, Status> {
        Ok(self.read(Some(party), weigh, |_| Ok(())).await?.1)
    }

    /// Memory for what a client asks, once there is so much.
    pub async fn take_memory(&self, bytes: u64) -> std::result::Result<Share, Status> {
        if bytes == 0 {
            return Ok(Share::default());
        }
        self.memory.take(bytes).await.map_err(refused)
    }

    /// Memory for a request that writes so many bytes, once there is so much.
    pub(super) async fn take_memory_to_write(
        &self,
        bytes: u64,
    ) -> std::result::Result<Share, Status> {
        if bytes < LARGE_WRITE_BYTES {
            return Ok(Share::default());
        }
        self.memory.take_to_write(MEMORY_PER_WRITTEN * bytes).await.map_err(refused)
    }
}

/// Watches over the time of one read, the wait for its index included, as etcd does
/// (etcd v3.5.17 `server/etcdserver/v3_server.go` Range, Txn).
pub(super) struct SlowRead {
    begun: Instant,
    limit: Duration,
}

impl SlowRead {
    pub(super) fn begin(limit: Duration) -> SlowRead {
        SlowRead { begun: SystemClock.now(), limit }
    }

    pub(super) fn end<T>(
        self,
        (name, prefix): (&str, &'static str),
        request: impl FnOnce() -> String,
        answer: &std::result::Result<T, Status>,
        response: impl FnOnce(&T) -> String,
    ) {
        let took = SystemClock.now().duration_since(self.begun);
        if release::minor().times_requests {
            let labels = [name, success(answer)];
            metrics().request_duration.with_label_values(&labels).observe(took.as_secs_f64());
        }
        if took <= self.limit {
            return;
        }
        metrics().slow_apply.inc();
        tracing::warn!(
            took = ?took,
            "expected-duration" = ?self.limit,
            prefix,
            request = %request(),
            response = answer.as_ref().map_or_else(|_| String::new(), response),
            error = answer.as_ref().err().map(Status::message),
            "apply request took too long"
        );
    }
}

/// Makes a range, and notes how long it takes where metrics tell that (etcd v3.6.17
/// `etcdserver/txn/range.go` Range).
pub(super) fn timed<T>(range: impl FnOnce() -> Result<T>) -> Result<T> {
    if !release::minor().times_ranges {
        return range();
    }
    let begun = SystemClock.now();
    let answer = range();
    let took = SystemClock.now().duration_since(begun);
    let labels = [success(&answer)];
    metrics().range_duration.with_label_values(&labels).observe(took.as_secs_f64());
    answer
}

/// As metrics name it.
fn success<T, E>(answer: &std::result::Result<T, E>) -> &'static str {
    if answer.is_ok() { "true" } else { "false" }
}

/// Whether a range may touch more than [`INLINE_ROWS_MAX`] rows. Sorting and filtering look at all
/// rows before the limit counts.
fn is_large(request: &rpc::RangeRequest) -> bool {
    let filtered = request.min_mod_revision != 0
        || request.max_mod_revision != 0
        || request.min_create_revision != 0
        || request.max_create_revision != 0;
    let limited = (1..=INLINE_ROWS_MAX).contains(&request.limit)
        && request.sort_order == rpc::range_request::SortOrder::None as i32
        && request.sort_target == rpc::range_request::SortTarget::Key as i32
        && !filtered;
    !request.range_end.is_empty() && !limited
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_reads() {
        let all = rpc::RangeRequest { range_end: "z".into(), ..Default::default() };
        assert!(is_large(&all));
        assert!(!is_large(&rpc::RangeRequest { key: "k".into(), ..Default::default() }));
        assert!(!is_large(&rpc::RangeRequest { limit: 1, ..all.clone() }));
        assert!(is_large(&rpc::RangeRequest { limit: INLINE_ROWS_MAX + 1, ..all.clone() }));
        assert!(is_large(&rpc::RangeRequest { limit: 1, sort_target: 1, ..all.clone() }));
        assert!(is_large(&rpc::RangeRequest { limit: 1, min_mod_revision: 1, ..all }));
    }
}
