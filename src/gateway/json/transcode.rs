//! Protobuf to JSON for a message that arrives in chunks. It holds about one chunk, however large
//! the message is, so that a list costs hardly more memory by JSON than by gRPC.
//!
//! Fields are written as they arrive. The text is that of `write.rs` if they come in the order of
//! the schema, as they do from this program's own encoders.

use super::write::{self, Malformed, Push};
use crate::gateway::schema::{Field, Kind, Message};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::{Buf as _, BytesMut};
use prost::encoding::{WireType, decode_key, decode_varint};

/// A message or bytes field longer than this is written while it arrives; others once complete.
const BUFFERED_BYTES_MAX: usize = 16 * 1024;
/// Bytes of a field's key and its length or number, at most: two varints.
const FIELD_HEAD_BYTES_MAX: usize = 15;

/// A message whose JSON object is open.
struct OpenObject {
    schema: &'static Message,
    /// Bytes of the message that no field has claimed yet.
    left: usize,
    /// The field that was written last.
    last: Option<&'static Field>,
}

pub struct Transcoder {
    push: Push,
    /// Bytes that have arrived and are not written yet.
    wire: BytesMut,
    /// The outermost first. The schema and `--max-txn-ops` bound the depth.
    open: Vec<OpenObject>,
    /// Bytes still to come of a field that is being written as base64.
    blob_left: usize,
}

impl Transcoder {
    /// Begins a message of `length` bytes in `out`.
    pub fn begin(schema: &'static Message, length: usize, push: Push, out: &mut String) -> Self {
        out.push('{');
        let open = vec![OpenObject { schema, left: length, last: None }];
        Transcoder { push, wire: BytesMut::new(), open, blob_left: 0 }
    }

    /// Whether the whole message has been written.
    pub fn is_done(&self) -> bool {
        self.open.is_empty()
    }

    /// Takes the next bytes of the message, and appends to `out` all that they complete.
    pub fn feed(&mut self, chunk: &[u8], out: &mut String) -> Result<(), Malformed> {
        self.wire.extend_from_slice(chunk);
        while self.step(out)? {}
        Ok(())
    }

    /// Writes one thing; false if more bytes are needed first.
    fn step(&mut self, out: &mut String) -> Result<bool, Malformed> {
        if self.blob_left > 0 {
            return Ok(self.continue_blob(out));
        }
        let Some(object) = self.open.last_mut() else { return Ok(false) };
        if object.left == 0 {
            object.end_list(out);
            out.push('}');
            self.open.pop();
            return Ok(true);
        }
        if self.wire.len() < object.left.min(FIELD_HEAD_BYTES_MAX) {
            return Ok(false);
        }
        let mut rest = &self.wire[..];
        let (number, wire_type) = decode_key(&mut rest)?;
        let value = decode_varint(&mut rest)?;
        let head = self.wire.len() - rest.len();
        let length = match wire_type {
            WireType::Varint => 0,
            WireType::LengthDelimited => usize::try_from(value).map_err(|_| Malformed)?,
            _ => return Err(Malformed),
        };
        let left = object.left.checked_sub(head.saturating_add(length)).ok_or(Malformed)?;

        let field = object.schema.0.iter().find(|field| field.number == number);
        match field.filter(|_| length > BUFFERED_BYTES_MAX).map(|field| (field, field.kind)) {
            Some((field, Kind::Message(schema))) => {
                object.begin_value(field, out);
                object.left = left;
                out.push('{');
                self.open.push(OpenObject { schema, left: length, last: None });
                self.wire.advance(head);
            }
            Some((field, Kind::Bytes)) => {
                object.begin_value(field, out);
                object.left = left;
                out.push('"');
                self.blob_left = length;
                self.wire.advance(head);
            }
            _ if self.wire.len() < head + length => return Ok(false),
            _ => {
                let (schema, wire) = (object.schema, &self.wire[..head + length]);
                write::field(schema, wire, self.push, out, |field, out| {
                    object.begin_value(field, out);
                })?;
                object.left = left;
                self.wire.advance(head + length);
            }
        }
        Ok(true)
    }

    fn continue_blob(&mut self, out: &mut String) -> bool {
        // Base64 pads anything but whole groups of three bytes.
        let is_complete = self.wire.len() >= self.blob_left;
        let taken = if is_complete { self.blob_left } else { self.wire.len() / 3 * 3 };
        BASE64_STANDARD.encode_string(&self.wire[..taken], out);
        self.wire.advance(taken);
        self.blob_left -= taken;
        if is_complete {
            out.push('"');
        }
        is_complete
    }
}

impl OpenObject {
    /// Writes what precedes a value: a comma within a list, or else the field's name.
    fn begin_value(&mut self, field: &'static Field, out: &mut String) {
        if field.is_list && self.last.is_some_and(|last| last.number == field.number) {
            return out.push(',');
        }
        self.end_list(out);
        let comma = if self.last.replace(field).is_some() { "," } else { "" };
        out.extend([comma, "\"", field.name, if field.is_list { "\":[" } else { "\":" }]);
    }

    fn end_list(&self, out: &mut String) {
        if self.last.is_some_and(|last| last.is_list) {
            out.push(']');
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gateway::schema::route;
    use bytes::Bytes;
    use prost::Message as _;
    use rpc::response_op::Response;
    use rusd_base::gojson::push_string;
    use rusd_pb::{etcdserverpb as rpc, mvccpb::KeyValue};
    use rusd_testkit::TestRng;
    use rusd_testkit::fuzz::{mutate, rounds};

    fn rows(dice: &mut TestRng) -> Vec<Bytes> {
        let (count, bytes_max) = [(0, 1), (3, 50_000), (60, 900)][dice.below(3) as usize];
        let mut row = |lease| {
            let value = (0..dice.below(bytes_max)).map(|n| n as u8).collect::<Vec<_>>().into();
            KeyValue { key: "k".into(), value, lease, ..Default::default() }.encode_to_vec().into()
        };
        (0..count).map(&mut row).collect()
    }

    fn txn(dice: &mut TestRng, depth: u64) -> rpc::TxnResponse {
        let header = Some(rpc::ResponseHeader { revision: 7, ..Default::default() });
        let mut responses = Vec::new();
        for count in 0..dice.below(4) as i64 {
            let response = match dice.below(3 + depth.min(1)) {
                0 => Response::ResponseRange(rpc::RangeResponse {
                    header,
                    kvs: rows(dice),
                    more: count > 0,
                    count,
                }),
                1 => Response::ResponseDeleteRange(rpc::DeleteRangeResponse {
                    header,
                    deleted: count,
                    prev_kvs: rows(dice),
                }),
                2 => Response::ResponsePut(rpc::PutResponse {
                    header,
                    prev_kv: rows(dice).pop().unwrap_or_default(),
                }),
                _ => Response::ResponseTxn(txn(dice, depth - 1)),
            };
            responses.push(rpc::ResponseOp { response: Some(response) });
        }
        rpc::TxnResponse { header, succeeded: dice.below(2) == 0, responses }
    }

    fn transcode(wire: &[u8], dice: &mut TestRng) -> Result<String, Malformed> {
        let (schema, mut out) = (route("/v3/kv/txn").unwrap().output, String::new());
        let mut transcoder = Transcoder::begin(schema, wire.len(), push_string, &mut out);
        let scale = 1 + dice.below(16);
        for chunk in wire.chunks(1 + dice.below(1 << scale) as usize) {
            transcoder.feed(chunk, &mut out)?;
        }
        transcoder.is_done().then_some(out).ok_or(Malformed)
    }

    #[test]
    fn transcoder_writes_the_same_text_in_any_chunks() {
        rounds("transcoder_writes_the_same_text_in_any_chunks", 100, |dice| {
            let (mut wire, mut whole) = (txn(dice, 2).encode_to_vec(), String::new());
            let schema = route("/v3/kv/txn").unwrap().output;
            write::message(schema, &wire, &mut whole).unwrap();
            assert!(transcode(&wire, dice).unwrap() == whole);
            mutate(&mut wire, dice);
            let _no_panic = transcode(&wire, dice);
        });
    }
}
