//! What an entry of the log asks for.

use prost::Message as _;
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::raftpb::Entry;

/// What a committed normal entry holds.
pub enum Payload {
    /// The leader's empty entry.
    Empty,
    /// A bare v2 request: attributes, cluster version, or one of the v2 API.
    V2(Box<rpc::Request>),
    V3(Box<rpc::InternalRaftRequest>),
}

/// Reads an entry as etcd does: as a v3 request first, and as a bare v2 request if that fails
/// (etcd v3.5.17 `server.go` applyEntryNormal).
pub fn payload(entry: &Entry) -> Result<Payload, prost::DecodeError> {
    if entry.data.is_empty() {
        return Ok(Payload::Empty);
    }
    match rpc::InternalRaftRequest::decode(entry.data.clone()) {
        Ok(rpc::InternalRaftRequest { v2: Some(request), .. }) => {
            Ok(Payload::V2(Box::new(request)))
        }
        Ok(request) => Ok(Payload::V3(Box::new(request))),
        Err(_) => Ok(Payload::V2(Box::new(rpc::Request::decode(entry.data.clone())?))),
    }
}

/// Whether an entry is a put, delete or transaction, told from its first fields without decoding
/// it. `false` says nothing.
pub fn is_key_value_write(entry: &Entry) -> bool {
    use prost::encoding::{WireType, decode_key};
    /// Field numbers in `InternalRaftRequest`. A bare v2 request begins with field 1 or 2.
    const PUT_TO_TXN: std::ops::RangeInclusive<u32> = 4..=6;
    const ZERO_ID: &[u8] = &[0x08, 0x00];
    let mut data = entry.data.strip_prefix(ZERO_ID).unwrap_or(&entry.data);
    let first = decode_key(&mut data);
    matches!(first, Ok((field, WireType::LengthDelimited)) if PUT_TO_TXN.contains(&field))
}
