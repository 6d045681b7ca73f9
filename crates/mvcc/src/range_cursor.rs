//! A long answer to a range. What is in it is known, and how long it is; its rows are read while it
//! is sent, as they were when it was asked for.

use crate::backend::{BackendError, PinUsage};
use crate::contents::{Contents, Slot};
use crate::read_snapshot::ReadSnapshot;
use crate::row::KVS;
use crate::select::{Selected, WHOLE_BYTES_MAX, header};
use crate::versions::Versions;
use bytes::{Bytes, BytesMut};
use prost::encoding::bytes as bytes_field;
use rusd_pb::etcdserverpb as rpc;
use std::sync::Arc;

/// Pieces of an answer that are read or sent at the same time, as a rule.
const PIECES_ON_THEIR_WAY: usize = 4;

/// Bytes that the pieces of a [`Listing`] take while they are read and sent, with so many for each.
pub(super) fn pieces_memory(piece: u64) -> u64 {
    PIECES_ON_THEIR_WAY as u64 * piece
}

/// What [`Reader::list`](crate::Reader::list) gives.
#[derive(Debug)]
pub enum Listed {
    /// The whole answer.
    Whole(rpc::RangeResponse),
    Long(Box<Listing>),
}

/// The rows of an answer, in its order.
pub struct Listing {
    moment: ReadSnapshot,
    /// Those that are left.
    versions: Versions,
    /// Buffers for chunks, the last used first; each is free once it was sent. The thread that
    /// reads is another one each time, and the allocator would keep room for each.
    buffers: [BytesMut; PIECES_ON_THEIR_WAY],
    /// All but the rows.
    response: rpc::RangeResponse,
}

impl std::fmt::Debug for Listing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Listing").field("bytes", &self.bytes()).finish_non_exhaustive()
    }
}

impl Listing {
    /// Gives back what is not long, or is more than its rows.
    pub(super) fn new(
        slot: &Arc<Slot>,
        shared: &Arc<Contents>,
        selected: Selected,
    ) -> Result<Result<Self, Selected>, BackendError> {
        if !selected.is_plain || selected.versions.bytes() <= WHOLE_BYTES_MAX {
            return Ok(Err(selected));
        }
        let Selected { versions, current, at, more, count, .. } = selected;
        let response =
            rpc::RangeResponse { header: Some(header(current)), kvs: Vec::new(), more, count };
        let moment = ReadSnapshot::new(slot, shared, at, versions.len())?;
        Ok(Ok(Self { moment, versions, buffers: Default::default(), response }))
    }

    /// The answer without its rows.
    pub fn response(&self) -> &rpc::RangeResponse {
        &self.response
    }

    /// Rows of the whole answer.
    pub fn len(&self) -> usize {
        self.moment.len()
    }

    /// Whether no row is left.
    pub fn is_empty(&self) -> bool {
        self.versions.len() == 0
    }

    /// Bytes of the rows that are left, as fields of the encoded response.
    pub fn bytes(&self) -> u64 {
        self.versions.bytes()
    }

    /// The next rows, as fields of the encoded response: as many as fit into so many bytes, one at
    /// least. Reads the disk.
    pub fn read(&mut self, bytes: usize) -> Result<Bytes, BackendError> {
        let left = self.versions.bytes();
        // Always as much, so that it does again.
        let size = bytes.min(usize::try_from(left).unwrap_or(bytes));
        // Any buffer whose chunk was sent, or else the one used longest ago. A client that keeps up
        // thus needs one or two.
        let free = self.buffers.iter_mut().position(|buffer| buffer.try_reclaim(size));
        self.buffers[..=free.unwrap_or(PIECES_ON_THEIR_WAY - 1)].rotate_right(1);
        let piece = &mut self.buffers[0];
        piece.reserve(size);
        let items = self.versions.take(usize::MAX, bytes as u64);
        for row in self.moment.rows(&items)? {
            bytes_field::encode(KVS, &row, piece);
        }
        if piece.len() as u64 != left - self.versions.bytes() {
            return Err(BackendError("rows are not as long as they were".into()));
        }
        Ok(piece.split().freeze())
    }

    /// Has the disk keep what it has now, rather than what it had when the answer began. False once
    /// that cannot be any more.
    pub fn renew(&mut self) -> Result<bool, BackendError> {
        self.moment.renew()
    }

    /// Renews if that is still possible, and returns the storage pinned since the last renewal.
    pub fn refresh(&mut self) -> PinUsage {
        self.moment.refresh()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Bed;
    use prost::Message as _;

    fn list(bed: &Bed, request: &rpc::RangeRequest) -> Listed {
        bed.store.reader().list(request).unwrap()
    }

    /// Everything of a long answer, in the order of its fields.
    fn encoded(mut listing: Listing) -> Vec<u8> {
        let answer = listing.response().clone();
        let header = rpc::RangeResponse { header: answer.header, ..Default::default() };
        let mut message = header.encode_to_vec();
        while !listing.is_empty() {
            message.extend(listing.read(10_000).unwrap());
        }
        assert_eq!(listing.bytes(), 0);
        message.extend(rpc::RangeResponse { header: None, ..answer }.encode_to_vec());
        message
    }

    #[test]
    fn a_long_answer_is_the_whole_one_whatever_happens_meanwhile() {
        let mut bed = Bed::default();
        let value = |round: usize, number: usize| vec![b'v'; 100 + (number * 7 + round) % 400];
        for round in 0..2 {
            for number in 0..2_000 {
                bed.store.put(format!("k{number:05}").as_bytes(), &value(round, number), 0);
                bed.commit();
            }
        }
        let all =
            rpc::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
        let old = bed.store.revision() - 1_000;
        for request in [
            all.clone(),
            rpc::RangeRequest { revision: old, ..all.clone() },
            rpc::RangeRequest { revision: old, limit: 1_500, ..all.clone() },
            rpc::RangeRequest { sort_order: 2, sort_target: 3, ..all.clone() },
            rpc::RangeRequest { revision: old, sort_order: 1, sort_target: 1, ..all.clone() },
        ] {
            let whole = bed.store.reader().range(&request).unwrap();
            let Listed::Long(listing) = list(&bed, &request) else { panic!("a long answer") };
            assert_eq!(listing.len(), whole.kvs.len());
            // Some rows are now in the index, and some of those are replaced.
            for number in (0..2_000).step_by(3) {
                bed.store.put(format!("k{number:05}").as_bytes(), b"new", 0);
                bed.commit();
            }
            assert_eq!(encoded(*listing), whole.encode_to_vec());
        }
        let Listed::Long(mut listing) = list(&bed, &all) else { panic!("a long answer") };
        assert!(listing.renew().unwrap());
        let whole = bed.store.reader().range(&all).unwrap();
        bed.store.delete_range(b"k", b"l");
        bed.commit();
        bed.compact(bed.store.revision());
        assert!(!listing.renew().unwrap());
        assert_eq!(encoded(*listing), whole.encode_to_vec());
        let old = rpc::RangeRequest { revision: old, ..all };
        assert!(bed.store.reader().list(&old).is_err(), "it is compacted");
    }

    #[test]
    fn short_answers_and_those_that_are_more_than_rows_are_whole() {
        let mut bed = Bed::default();
        for number in 0..1_000 {
            bed.store.put(format!("k{number:05}").as_bytes(), &[b'v'; 500], 0);
            bed.commit();
        }
        let all =
            rpc::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
        assert!(matches!(list(&bed, &all), Listed::Long(_)));
        for request in [
            rpc::RangeRequest { limit: 400, ..all.clone() },
            rpc::RangeRequest { sort_order: 2, sort_target: 4, ..all.clone() },
            rpc::RangeRequest { keys_only: true, ..all.clone() },
            rpc::RangeRequest { count_only: true, ..all.clone() },
            rpc::RangeRequest { max_create_revision: 400, ..all },
        ] {
            let Listed::Whole(answer) = list(&bed, &request) else { panic!("{request:?}") };
            assert_eq!(answer, bed.store.reader().range(&request).unwrap());
        }
    }
}
