//! The chunks of a RangeStream, each read once its client has taken those before it.

use super::budget::Share;
use super::edge::Edge;
use super::heavy;
use super::kept::Kept;
use crate::mvcc::{Chunk, Chunks};
use crate::pb::etcdserverpb::{RangeResponse, RangeStreamResponse};
use futures_util::{Stream, stream};
use std::sync::Arc;
use tonic::Status;

/// What a chunk takes in memory for each of its bytes: one is read while another is encoded.
pub const MEMORY_PER_CHUNK: u64 = 3;

/// The messages from `first` on; the other chunks, if there are any, have so many bytes. The memory
/// that they take is `held` until the end.
pub fn messages(
    edge: Arc<Edge>,
    first: Chunk,
    chunks: Option<Chunks>,
    bytes: u64,
    held: Share,
) -> impl Stream<Item = Result<RangeStreamResponse, Status>> + Send {
    let (first, is_last) = first;
    // Most answers are short.
    let rest =
        chunks.filter(|_| !is_last).map(|chunks| (Kept::begin(chunks, held.party.clone()), held));
    stream::try_unfold((Some(first), rest), move |(first, mut rest)| {
        let edge = edge.clone();
        async move {
            let chunk = match (first, &rest) {
                (Some(first), _) => first,
                (None, None) => return Ok(None),
                (None, Some((chunks, _))) => {
                    let (chunk, is_last) = chunks.read(move |chunks| chunks.next(bytes)).await?;
                    rest = rest.filter(|_| !is_last);
                    heavy::give_way().await;
                    chunk
                }
            };
            Ok(Some((message(&edge, chunk), (None, rest))))
        }
    })
}

fn message(edge: &Edge, mut chunk: RangeResponse) -> RangeStreamResponse {
    if let Some(header) = &mut chunk.header {
        edge.fill_identity(header);
    }
    RangeStreamResponse { range_response: Some(chunk) }
}
