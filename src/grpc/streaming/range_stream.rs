//! The chunks of a RangeStream, each read once its client has taken those before it.

use crate::grpc::admission::Permit;
use crate::grpc::context::GrpcContext;
use crate::grpc::{status, validate};
use futures_util::{Stream, stream};
use rusd_base::error::Error;
use rusd_mvcc::{Chunks, Reader};
use rusd_pb::etcdserverpb::{RangeRequest, RangeResponse, RangeStreamResponse};
use rusd_transport::bulk_queue;
use std::sync::Arc;
use tonic::Status;

/// Reads the first chunk, and returns it with the cursor for the others, if there are any. A sorted
/// range is a single chunk.
pub fn begin(
    reader: &Reader,
    request: &RangeRequest,
    chunk_bytes: u64,
) -> Result<(RangeResponse, Option<Chunks>), Error> {
    if validate::is_sorted(request) {
        return Ok((reader.range(request)?, None));
    }
    let mut chunks = reader.chunks(request)?;
    let (first, is_last) = chunks.next(chunk_bytes).map_err(|_| Error::Corrupt)?;
    Ok((first, (!is_last).then_some(chunks)))
}

/// The messages from `first` on. The chunks in `rest` have about `chunk_bytes` each.
pub fn messages(
    context: Arc<GrpcContext>,
    first: RangeResponse,
    rest: Option<Chunks>,
    chunk_bytes: u64,
    permit: &Permit,
) -> impl Stream<Item = Result<RangeStreamResponse, Status>> + Send + use<> {
    let rest = rest.map(|chunks| (permit.share(chunks, Chunks::refresh), permit.clone()));
    stream::try_unfold((Some(first), rest), move |(first, mut rest)| {
        let context = context.clone();
        async move {
            let chunk = match (first, &rest) {
                (Some(first), _) => first,
                (None, None) => return Ok(None),
                (None, Some((chunks, permit))) => {
                    let chunks = chunks.clone();
                    let read = permit.run(chunk_bytes, move || chunks.lock().next(chunk_bytes));
                    let (chunk, is_last) =
                        read.await?.map_err(|error| status::unreadable(&error))?;
                    rest = rest.filter(|_| !is_last);
                    bulk_queue::wait().await;
                    chunk
                }
            };
            Ok(Some((message(&context, chunk), (None, rest))))
        }
    })
}

fn message(context: &GrpcContext, mut chunk: RangeResponse) -> RangeStreamResponse {
    if let Some(header) = &mut chunk.header {
        *header = context.header_at(header.revision);
    }
    RangeStreamResponse { range_response: Some(chunk) }
}
