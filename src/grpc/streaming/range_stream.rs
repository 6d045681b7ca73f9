//! The chunks of a RangeStream, each read once its client has taken those before it.

use super::cursor::CursorSlot;
use crate::grpc::admission::Permit;
use crate::grpc::context::GrpcContext;
use crate::grpc::validate;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use rusd_base::error::Error;
use rusd_mvcc::{Chunks, Reader};
use rusd_pb::etcdserverpb::{RangeRequest, RangeResponse, RangeStreamResponse};
use rusd_transport::bulk_queue;
use std::sync::Arc;
use tonic::Status;

/// Reads the first chunk, and further ones while they have under `ahead_bytes` together. Returns
/// them with the cursor for the others, if there are any. A sorted range is a single chunk.
pub fn begin(
    reader: &Reader,
    request: &RangeRequest,
    chunk_bytes: u64,
    ahead_bytes: u64,
) -> Result<(Vec<RangeResponse>, Option<Chunks>), Error> {
    if validate::is_sorted(request) {
        return Ok((vec![reader.range(request)?], None));
    }
    let (mut cursor, mut first, mut bytes) = (reader.chunks(request)?, Vec::new(), 0);
    loop {
        let (chunk, is_last) = cursor.next(chunk_bytes).map_err(|_| Error::Corrupt)?;
        bytes += chunk.kvs.iter().map(|row| row.len() as u64).sum::<u64>();
        first.push(chunk);
        if is_last || bytes >= ahead_bytes {
            return Ok((first, (!is_last).then_some(cursor)));
        }
    }
}

/// The messages from `first` on. The chunks in `rest` have about `chunk_bytes` each.
pub fn messages(
    context: Arc<GrpcContext>,
    first: Vec<RangeResponse>,
    rest: Option<Chunks>,
    chunk_bytes: u64,
    permit: &Permit,
) -> impl Stream<Item = Result<RangeStreamResponse, Status>> + Send + use<> {
    let flow = permit.flow_key();
    let rest = rest.map(|chunks| CursorSlot::new(chunks, Chunks::refresh, permit));
    let rest = stream::try_unfold(rest, move |rest| async move {
        let Some(cursor) = rest else { return Ok(None) };
        let read = cursor.clone().read(chunk_bytes, move |chunks| chunks.next(chunk_bytes));
        let (chunk, is_last) = read.await?;
        let rest = (!is_last).then_some(cursor);
        bulk_queue::wait_in_flow(flow).await;
        Ok(Some((chunk, rest)))
    });
    stream::iter(first).map(Ok).chain(rest).map_ok(move |mut chunk| {
        chunk.header = chunk.header.map(|header| context.header_at(header.revision));
        RangeStreamResponse { range_response: Some(chunk) }
    })
}
