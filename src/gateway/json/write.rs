//! Protobuf to JSON.

use crate::gateway::schema::{Enum, Field, Kind, Message};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use prost::encoding::{WireType, decode_key, decode_varint};
use rusd_base::gojson;
use std::fmt::Write as _;

/// The wire holds something else than its message's fields.
#[derive(Debug)]
pub struct Malformed;

impl From<prost::DecodeError> for Malformed {
    fn from(_: prost::DecodeError) -> Self {
        Malformed
    }
}

/// A field as it came.
#[derive(Clone, Copy)]
enum Raw<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// Fields of the messages that are being written, by their places in the schema. One list for all:
/// a message adds its own and takes them away.
type Fields<'a> = Vec<(usize, Raw<'a>)>;

/// Appends a string.
pub type Push = fn(&mut String, &[u8]);

/// Appends a message as JSON to `out`.
pub fn message(schema: &Message, wire: &[u8], out: &mut String) -> Result<(), Malformed> {
    object(schema, wire, &mut Vec::new(), gojson::push_string, out)
}

/// The same, but what HTML takes for markup stands as it is.
pub fn plain_message(schema: &Message, wire: &[u8], out: &mut String) -> Result<(), Malformed> {
    object(schema, wire, &mut Vec::new(), gojson::push_plain_string, out)
}

/// Appends the values of the one field in `wire`, unless it is zero. `begin` is called before each.
pub(super) fn field(
    schema: &'static Message,
    wire: &[u8],
    push: Push,
    out: &mut String,
    mut begin: impl FnMut(&'static Field, &mut String),
) -> Result<(), Malformed> {
    let mut found = Vec::new();
    find(schema, wire, &mut found)?;
    for at in 0..found.len() {
        let (field, raw) = (&schema.0[found[at].0], found[at].1);
        if field.is_list || field.oneof.is_some() || !is_zero(field, raw) {
            begin(field, out);
            value(field, raw, &mut found, push, out)?;
        }
    }
    Ok(())
}

fn object<'a>(
    schema: &Message,
    wire: &'a [u8],
    found: &mut Fields<'a>,
    push: Push,
    out: &mut String,
) -> Result<(), Malformed> {
    let first = found.len();
    find(schema, wire, found)?;
    if !found[first..].is_sorted_by_key(|(place, _)| *place) {
        found[first..].sort_by_key(|(place, _)| *place);
    }
    out.push('{');
    let (start, last) = (out.len(), found.len());
    let mut at = first;
    while at < last {
        let place = found[at].0;
        let mut end = at + 1;
        while end < last && found[end].0 == place {
            end += 1;
        }
        let field = &schema.0[place];
        // Of several values for a field that holds one, the last counts.
        let from = if field.is_list { at } else { end - 1 };
        at = end;
        if !field.is_list && field.oneof.is_none() && is_zero(field, found[from].1) {
            continue;
        }
        if out.len() > start {
            out.push(',');
        }
        out.push('"');
        out.push_str(field.name);
        out.push_str("\":");
        if field.is_list {
            out.push('[');
        }
        for each in from..end {
            if each > from {
                out.push(',');
            }
            value(field, found[each].1, found, push, out)?;
        }
        if field.is_list {
            out.push(']');
        }
    }
    found.truncate(first);
    out.push('}');
    Ok(())
}

/// Messages say something by being there.
fn is_zero(field: &Field, raw: Raw<'_>) -> bool {
    match raw {
        Raw::Number(number) => number == 0,
        Raw::Bytes(bytes) => bytes.is_empty() && !matches!(field.kind, Kind::Message(_)),
    }
}

fn find<'a>(schema: &Message, mut wire: &'a [u8], found: &mut Fields<'a>) -> Result<(), Malformed> {
    let mut place = 0;
    while !wire.is_empty() {
        let (number, kind) = decode_key(&mut wire)?;
        // The next field is mostly the same or the one behind it.
        let fields = schema.0.len();
        let places = (place..fields).chain(0..place);
        let known = places.into_iter().find(|place| schema.0[*place].number == number);
        let raw = match kind {
            WireType::Varint => Raw::Number(decode_varint(&mut wire)?),
            WireType::LengthDelimited => {
                let length = usize::try_from(decode_varint(&mut wire)?).map_err(|_| Malformed)?;
                let (bytes, rest) = wire.split_at_checked(length).ok_or(Malformed)?;
                wire = rest;
                Raw::Bytes(bytes)
            }
            _ => return Err(Malformed),
        };
        let Some(known) = known else { continue };
        place = known;
        let is_number =
            !matches!(schema.0[known].kind, Kind::Text | Kind::Bytes | Kind::Message(_));
        match raw {
            Raw::Bytes(mut packed) if is_number && schema.0[known].is_list => {
                while !packed.is_empty() {
                    found.push((known, Raw::Number(decode_varint(&mut packed)?)));
                }
            }
            Raw::Number(_) if !is_number => return Err(Malformed),
            Raw::Bytes(_) if is_number => return Err(Malformed),
            raw => found.push((known, raw)),
        }
    }
    Ok(())
}

fn value<'a>(
    field: &Field,
    raw: Raw<'a>,
    found: &mut Fields<'a>,
    push: Push,
    out: &mut String,
) -> Result<(), Malformed> {
    match (field.kind, raw) {
        (Kind::Message(schema), Raw::Bytes(wire)) => return object(schema, wire, found, push, out),
        (Kind::Text, Raw::Bytes(bytes)) => push(out, bytes),
        (Kind::Bytes, Raw::Bytes(bytes)) => {
            out.push('"');
            BASE64_STANDARD.encode_string(bytes, out);
            out.push('"');
        }
        (Kind::Bool, Raw::Number(number)) => {
            out.push_str(if number == 0 { "false" } else { "true" })
        }
        (Kind::Enum(values), Raw::Number(number)) => name(values, number as i32, out),
        (Kind::Int32, Raw::Number(number)) => shown(out, format_args!("{}", number as i32)),
        (Kind::Uint32, Raw::Number(number)) => shown(out, format_args!("{}", number as u32)),
        (Kind::Int64, Raw::Number(number)) => shown(out, format_args!("\"{}\"", number as i64)),
        (Kind::Uint64, Raw::Number(number)) => shown(out, format_args!("\"{number}\"")),
        _ => return Err(Malformed),
    }
    Ok(())
}

fn shown(out: &mut String, value: std::fmt::Arguments<'_>) {
    // A string takes everything.
    let _ = out.write_fmt(value);
}

/// The name of a number, or the number if it has none.
fn name(values: &Enum, number: i32, out: &mut String) {
    match values.values.iter().find(|(known, _)| *known == number) {
        Some((_, name)) => shown(out, format_args!("\"{name}\"")),
        None => shown(out, format_args!("{number}")),
    }
}
