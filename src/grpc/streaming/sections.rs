//! Encodes a large message in sections, so that its rows are not copied into one buffer first.

use super::cursor::CursorSlot;
use crate::grpc::admission::{CHUNK_BYTES, Permit};
use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use prost::Message;
use prost::encoding::{WireType, bytes as bytes_field, encode_key, encode_varint};
use rpc::response_op::Response;
use rusd_mvcc::Listing;
use rusd_pb::etcdserverpb as rpc;
use std::collections::VecDeque;
use std::sync::Arc;
use tonic::Status;

/// Numbers of fields in etcd's `rpc.proto`.
const RANGE_KVS: u32 = 2;
const PUT_PREV_KV: u32 = 2;
const DELETE_PREV_KVS: u32 = 3;
const TXN_RESPONSES: u32 = 3;
const OP_RANGE: u32 = 1;
const OP_PUT: u32 = 2;
const OP_DELETE_RANGE: u32 = 3;
const OP_TXN: u32 = 4;
/// Rows of one operation up to this size are copied. Otherwise each operation of a large
/// transaction would take frames of its own.
const COPIED_ROWS_BYTES_MAX: usize = 1024;

enum Section {
    Encoded(Bytes),
    /// Rows in memory, each a field with this number.
    Rows(u32, VecDeque<Bytes>),
    Cursor(ReadAhead),
}

/// The rest of a message that is being sent.
#[derive(Default)]
pub struct Sections {
    queue: VecDeque<Section>,
    /// Encoded fields that follow the queue.
    tail: BytesMut,
}

impl Sections {
    /// A range response whose rows `cursor` has yet to read.
    pub fn with_cursor(mut response: rpc::RangeResponse, cursor: Listing, permit: &Permit) -> Self {
        let cost_bytes = CHUNK_BYTES.max(cursor.bytes() / cursor.len().max(1) as u64);
        let cursor = Some(CursorSlot::new(cursor, Listing::refresh, permit));
        let mut sections = Sections::default();
        // Fields go in the order of their numbers, as always: the header, the rows, the rest.
        sections.encode(&rpc::RangeResponse { header: response.header.take(), ..<_>::default() });
        sections.push(Section::Cursor(ReadAhead { cursor, cost_bytes, pending: None }));
        sections.encode(&response);
        sections
    }

    pub fn encoded(blocks: Vec<Bytes>) -> Self {
        Self { queue: blocks.into_iter().map(Section::Encoded).collect(), tail: BytesMut::new() }
    }

    /// The next chunk of the message; `None` at its end.
    pub async fn next_chunk(&mut self) -> Result<Option<Bytes>, Status> {
        while let Some(section) = self.queue.front_mut() {
            let chunk = match section {
                Section::Encoded(encoded) => std::mem::take(encoded),
                Section::Rows(field, rows) => encode_rows(*field, rows),
                Section::Cursor(rows) => rows.next().await?,
            };
            if !chunk.is_empty() {
                return Ok(Some(chunk));
            }
            self.queue.pop_front();
        }
        Ok(Some(std::mem::take(&mut self.tail).freeze()).filter(|tail| !tail.is_empty()))
    }

    fn push(&mut self, section: Section) {
        self.queue.extend([Section::Encoded(std::mem::take(&mut self.tail).freeze()), section]);
    }

    /// Appends rows, each a field with this number.
    fn rows(&mut self, field: u32, rows: Vec<Bytes>) {
        let is_small = bytes_field::encoded_len_repeated(field, &rows) <= COPIED_ROWS_BYTES_MAX;
        match is_small && self.tail.len() < CHUNK_BYTES as usize {
            true => bytes_field::encode_repeated(field, &rows, &mut self.tail),
            false => self.push(Section::Rows(field, rows.into())),
        }
    }

    fn encode(&mut self, message: &impl Message) {
        self.tail.reserve(message.encoded_len());
        message.encode(&mut self.tail).expect("the buffer grows");
    }

    /// Encodes the key and the length of a nested message.
    fn begin_nested(&mut self, field: u32, message: &impl Message) {
        encode_key(field, WireType::LengthDelimited, &mut self.tail);
        encode_varint(message.encoded_len() as u64, &mut self.tail);
    }

    fn nested(&mut self, field: u32, message: impl SplitEncode) {
        self.begin_nested(field, &message);
        message.split_encode(self);
    }
}

/// Reads the rows of a range on a worker, one chunk ahead of the client.
struct ReadAhead {
    /// `None` after the last row.
    cursor: Option<Arc<CursorSlot<Listing>>>,
    /// The cost of one read: a row that is larger than a chunk is read whole.
    cost_bytes: u64,
    /// Yields the next chunk, and whether it is the last.
    pending: Option<BoxFuture<'static, Result<(Bytes, bool), Status>>>,
}

impl ReadAhead {
    /// The next rows; empty after the last.
    async fn next(&mut self) -> Result<Bytes, Status> {
        let Some(cursor) = self.cursor.take() else { return Ok(Bytes::new()) };
        let start = || -> BoxFuture<'static, _> {
            Box::pin(cursor.clone().read(self.cost_bytes, |cursor| {
                Ok((cursor.read(CHUNK_BYTES as usize)?, cursor.is_empty()))
            }))
        };
        let (chunk, is_last) = self.pending.take().unwrap_or_else(start).await?;
        if !is_last {
            (self.pending, self.cursor) = (Some(start()), Some(cursor));
        }
        Ok(chunk)
    }
}

/// Encodes as many of `rows` as fit into a chunk, and at least one if there is any.
fn encode_rows(field: u32, rows: &mut VecDeque<Bytes>) -> Bytes {
    let bytes_max = if rows.is_empty() { 0 } else { CHUNK_BYTES as usize };
    let mut chunk = BytesMut::with_capacity(bytes_max);
    while let Some(row) = rows.front()
        && (chunk.is_empty() || chunk.len() + bytes_field::encoded_len(field, row) <= bytes_max)
    {
        bytes_field::encode(field, row, &mut chunk);
        rows.pop_front();
    }
    chunk.freeze()
}

/// A response that may be large.
pub trait SplitEncode: Message + Default {
    /// Appends the response to `into`. All but its rows is encoded at once.
    fn split_encode(self, into: &mut Sections);
}

impl SplitEncode for rpc::RangeResponse {
    fn split_encode(mut self, into: &mut Sections) {
        into.encode(&rpc::RangeResponse { header: self.header.take(), ..Default::default() });
        into.rows(RANGE_KVS, std::mem::take(&mut self.kvs));
        into.encode(&self);
    }
}

impl SplitEncode for rpc::PutResponse {
    fn split_encode(mut self, into: &mut Sections) {
        let row = Some(std::mem::take(&mut self.prev_kv)).filter(|row| !row.is_empty());
        into.encode(&self);
        into.rows(PUT_PREV_KV, row.into_iter().collect());
    }
}

impl SplitEncode for rpc::DeleteRangeResponse {
    fn split_encode(mut self, into: &mut Sections) {
        let rows = std::mem::take(&mut self.prev_kvs);
        into.encode(&self);
        into.rows(DELETE_PREV_KVS, rows);
    }
}

impl SplitEncode for rpc::TxnResponse {
    fn split_encode(mut self, into: &mut Sections) {
        let responses = std::mem::take(&mut self.responses);
        into.encode(&self);
        for op in responses {
            into.begin_nested(TXN_RESPONSES, &op);
            match op.response {
                Some(Response::ResponseRange(range)) => into.nested(OP_RANGE, range),
                Some(Response::ResponsePut(put)) => into.nested(OP_PUT, put),
                Some(Response::ResponseDeleteRange(delete)) => into.nested(OP_DELETE_RANGE, delete),
                Some(Response::ResponseTxn(txn)) => into.nested(OP_TXN, txn),
                None => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn check(message: impl SplitEncode) {
        let (expected, mut sections) = (message.encode_to_vec(), Sections::default());
        message.split_encode(&mut sections);
        let mut joined = Vec::new();
        while let Some(chunk) = sections.next_chunk().await.unwrap() {
            joined.extend_from_slice(&chunk);
        }
        assert!(joined == expected);
    }

    #[tokio::test]
    async fn chunks_add_up_to_the_encoded_message() {
        // Rows that all fit into one chunk, that fill several, and that exceed one.
        for row_bytes in [1, 3_000, 20_000] {
            let row = |n: usize| Bytes::from(vec![7; n * row_bytes]);
            let rows = |count| (0..count).map(row).collect();
            let header = Some(rpc::ResponseHeader { revision: 7, ..Default::default() });
            let range = rpc::RangeResponse { header, kvs: rows(30), more: true, count: 900 };
            let deleted = rpc::DeleteRangeResponse { header, deleted: 3, prev_kvs: rows(20) };
            let op = |response| rpc::ResponseOp { response: Some(response) };
            let responses = vec![
                op(Response::ResponsePut(rpc::PutResponse { header, prev_kv: row(8) })),
                op(Response::ResponseRange(rpc::RangeResponse::default())),
                op(Response::ResponseDeleteRange(deleted.clone())),
                rpc::ResponseOp { response: None },
            ];
            let inner = rpc::TxnResponse { header: None, succeeded: true, responses };
            let responses = vec![
                op(Response::ResponseTxn(inner)),
                op(Response::ResponseRange(range.clone())),
                op(Response::ResponseTxn(rpc::TxnResponse::default())),
            ];
            check(range).await;
            check(deleted).await;
            check(rpc::TxnResponse { header, succeeded: false, responses }).await;
        }
    }
}
