//! Long messages taken apart: their rows go out from where they lie, instead of being copied into
//! one message first.

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use prost::Message;
use prost::encoding::{WireType, bytes as bytes_field, encode_key, encode_varint};
use rpc::response_op::Response;
use rusd_mvcc::Listing;
use rusd_pb::etcdserverpb as rpc;
use std::collections::VecDeque;
use std::sync::Arc;

/// Numbers of fields in etcd's `rpc.proto`.
const RANGE_KVS: u32 = 2;
const PUT_PREV_KV: u32 = 2;
const DELETE_PREV_KVS: u32 = 3;
const TXN_RESPONSES: u32 = 3;
const OP_RANGE: u32 = 1;
const OP_PUT: u32 = 2;
const OP_DELETE_RANGE: u32 = 3;
const OP_TXN: u32 = 4;

/// A part of an encoded message.
pub(crate) enum Section {
    Encoded(BytesMut),
    /// Each a field with this number.
    Rows(u32, std::vec::IntoIter<Bytes>),
    /// Those that are still to be read.
    Listed(Arc<Mutex<Listing>>),
}

/// The parts of an encoded message, in their order.
#[derive(Default)]
pub(crate) struct Sections(pub(super) VecDeque<Section>);

impl Sections {
    /// Those of an answer whose rows are in `listing`.
    pub(crate) fn listed(answer: rpc::RangeResponse, listing: Arc<Mutex<Listing>>) -> Sections {
        let mut sections = Sections::default();
        // Fields go in the order of their numbers, as always: the header, the rows, the rest.
        let header = rpc::RangeResponse { header: answer.header, ..Default::default() };
        sections.encode(&header);
        sections.0.push_back(Section::Listed(listing));
        sections.encode(&rpc::RangeResponse { header: None, ..answer });
        sections
    }

    /// Where what is encoded goes on.
    fn tail(&mut self) -> &mut BytesMut {
        if !matches!(self.0.back(), Some(Section::Encoded(_))) {
            self.0.push_back(Section::Encoded(BytesMut::new()));
        }
        match self.0.back_mut() {
            Some(Section::Encoded(tail)) => tail,
            _ => unreachable!("one was put there"),
        }
    }

    fn encode(&mut self, message: &impl Message) {
        let tail = self.tail();
        tail.reserve(message.encoded_len());
        message.encode(tail).expect("a buffer that grows has room");
    }

    /// What stands before a message within this one.
    fn begin(&mut self, field: u32, message: &impl Message) {
        encode_key(field, WireType::LengthDelimited, self.tail());
        encode_varint(message.encoded_len() as u64, self.tail());
    }
}

/// An answer that may be long.
pub(crate) trait Apart: Message + Default {
    /// Encodes all but the rows.
    fn apart(self, into: &mut Sections);
}

impl Apart for rpc::RangeResponse {
    fn apart(mut self, into: &mut Sections) {
        let rows = std::mem::take(&mut self.kvs);
        into.encode(&rpc::RangeResponse { header: self.header.take(), ..Default::default() });
        into.0.push_back(Section::Rows(RANGE_KVS, rows.into_iter()));
        into.encode(&self);
    }
}

impl Apart for rpc::PutResponse {
    fn apart(mut self, into: &mut Sections) {
        let row = Some(std::mem::take(&mut self.prev_kv)).filter(|row| !row.is_empty());
        into.encode(&self);
        into.0.push_back(Section::Rows(PUT_PREV_KV, Vec::from_iter(row).into_iter()));
    }
}

impl Apart for rpc::DeleteRangeResponse {
    fn apart(mut self, into: &mut Sections) {
        let rows = std::mem::take(&mut self.prev_kvs);
        into.encode(&self);
        into.0.push_back(Section::Rows(DELETE_PREV_KVS, rows.into_iter()));
    }
}

impl Apart for rpc::TxnResponse {
    fn apart(mut self, into: &mut Sections) {
        let responses = std::mem::take(&mut self.responses);
        into.encode(&self);
        for op in responses {
            into.begin(TXN_RESPONSES, &op);
            match op.response {
                Some(Response::ResponseRange(range)) => {
                    into.begin(OP_RANGE, &range);
                    range.apart(into);
                }
                Some(Response::ResponsePut(put)) => {
                    into.begin(OP_PUT, &put);
                    put.apart(into);
                }
                Some(Response::ResponseDeleteRange(deleted)) => {
                    into.begin(OP_DELETE_RANGE, &deleted);
                    deleted.apart(into);
                }
                Some(Response::ResponseTxn(txn)) => {
                    into.begin(OP_TXN, &txn);
                    txn.apart(into);
                }
                None => {}
            }
        }
    }
}

/// The next of these rows, as fields with a number: as many as fit into so many bytes, and one at
/// least.
pub(crate) fn some_rows(field: u32, rows: &mut std::vec::IntoIter<Bytes>, bytes: usize) -> Bytes {
    let mut piece = BytesMut::with_capacity(bytes);
    while let Some(row) = rows.as_slice().first()
        && (piece.is_empty() || piece.len() + bytes_field::encoded_len(field, row) <= bytes)
    {
        bytes_field::encode(field, row, &mut piece);
        drop(rows.next());
    }
    piece.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn joined(message: impl Apart, bytes: usize) -> Vec<u8> {
        let (mut sections, mut all) = (Sections::default(), Vec::new());
        message.apart(&mut sections);
        for section in sections.0 {
            match section {
                Section::Encoded(encoded) => all.extend_from_slice(&encoded),
                Section::Rows(field, mut rows) => {
                    while rows.len() > 0 {
                        all.extend_from_slice(&some_rows(field, &mut rows, bytes));
                    }
                }
                Section::Listed(_) => panic!("none is listed"),
            }
        }
        all
    }

    #[test]
    fn the_parts_are_the_message() {
        let rows =
            |count| -> Vec<Bytes> { (0..count).map(|len| Bytes::from(vec![7; len])).collect() };
        let header = Some(rpc::ResponseHeader { revision: 7, ..Default::default() });
        let range = rpc::RangeResponse { header, kvs: rows(300), more: true, count: 900 };
        let deleted = rpc::DeleteRangeResponse { header, deleted: 3, prev_kvs: rows(200) };
        let op = |response| rpc::ResponseOp { response: Some(response) };
        let inner = rpc::TxnResponse {
            succeeded: true,
            responses: vec![
                op(Response::ResponsePut(rpc::PutResponse {
                    header,
                    prev_kv: rows(9).pop().unwrap(),
                })),
                op(Response::ResponseRange(rpc::RangeResponse::default())),
                op(Response::ResponseDeleteRange(deleted.clone())),
                rpc::ResponseOp { response: None },
            ],
            header: None,
        };
        let responses = vec![
            op(Response::ResponseTxn(inner)),
            op(Response::ResponseRange(range.clone())),
            op(Response::ResponseTxn(rpc::TxnResponse::default())),
        ];
        let txn = rpc::TxnResponse { header, succeeded: false, responses };
        for bytes in [1, 1_000, 100_000] {
            assert_eq!(joined(range.clone(), bytes), range.encode_to_vec());
            assert_eq!(joined(deleted.clone(), bytes), deleted.encode_to_vec());
            assert_eq!(joined(txn.clone(), bytes), txn.encode_to_vec());
        }
    }
}
