//! JSON to protobuf.

use super::scan::{Part, Scanner, Tape};
use crate::gateway::schema::{Enum, Field, Kind, Message};
use base64::Engine as _;
use base64::alphabet;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use prost::encoding::{WireType, encode_key, encode_varint};
use rusd_base::gojson;
use std::borrow::Cow;

/// Messages within messages that the API reads at all.
pub(super) const LEVELS_MAX: usize = 100;

/// Go's names for what a JSON object and array become before their fields are known.
const OBJECT: &str = "map[string]json.RawMessage";
const ARRAY: &str = "[]json.RawMessage";

/// Like Go's decoder, these do not look at bits that no byte has.
pub(super) const LENIENT: GeneralPurposeConfig =
    GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true);
const STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, LENIENT);
const URL_SAFE: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, LENIENT);

/// Appends a value as a message to `out`. The error is for the caller to read.
pub fn message(schema: &Message, tape: Tape<'_>, out: &mut Vec<u8>) -> Result<(), String> {
    object(schema, tape, 0, 0, out)
}

fn object(
    schema: &Message,
    tape: Tape<'_>,
    at: usize,
    level: usize,
    out: &mut Vec<u8>,
) -> Result<(), String> {
    let token = tape.tokens[at];
    match token.part {
        Part::Object => {}
        Part::Null => return Ok(()),
        _ => return Err(unfit(tape, at, OBJECT)),
    }
    if level == LEVELS_MAX {
        return Err("recursion limit reached".to_owned());
    }
    for field in schema.0 {
        let (mut by_name, mut by_json_name) = (None, None);
        let mut name_at = at + 1;
        while name_at < token.after() {
            let value_at = name_at + 1;
            let name = unquoted(tape.raw(name_at));
            // Of several with the same name the last one counts.
            if name == field.name {
                by_name = Some(value_at);
            }
            if name == field.json_name {
                by_json_name = Some(value_at);
            }
            name_at = tape.tokens[value_at].after();
        }
        let Some(value_at) = by_json_name.or(by_name) else { continue };
        if tape.tokens[value_at].part == Part::Null {
            continue;
        }
        if field.is_list {
            list(field, tape, value_at, level, out)?;
        } else {
            single(field, tape, value_at, level, out)?;
        }
    }
    Ok(())
}

fn list(
    field: &Field,
    tape: Tape<'_>,
    at: usize,
    level: usize,
    out: &mut Vec<u8>,
) -> Result<(), String> {
    let token = tape.tokens[at];
    if token.part != Part::Array {
        return Err(unfit(tape, at, ARRAY));
    }
    let mut element_at = at + 1;
    while element_at < token.after() {
        single(field, tape, element_at, level, out)?;
        element_at = tape.tokens[element_at].after();
    }
    Ok(())
}

/// One value with its key. A zero is left out where that says the same.
fn single(
    field: &Field,
    tape: Tape<'_>,
    at: usize,
    level: usize,
    out: &mut Vec<u8>,
) -> Result<(), String> {
    let says_zero = field.is_list || field.oneof.is_some();
    let number = match field.kind {
        Kind::Message(schema) => {
            return delimited(field, out, |out| object(schema, tape, at, level + 1, out));
        }
        Kind::Text => {
            let text = string(tape, at)?;
            return bytes_field(field, text.as_bytes(), says_zero, out);
        }
        Kind::Bytes => {
            let bytes = bytes(tape, at)?;
            return bytes_field(field, &bytes, says_zero, out);
        }
        Kind::Bool => boolean(tape, at)?,
        Kind::Enum(values) => one_of(values, tape, at)?,
        Kind::Int32 => signed(tape, at, "int32", i32::MIN.into()..=i32::MAX.into())?,
        Kind::Int64 => signed(tape, at, "int64", i64::MIN..=i64::MAX)?,
        Kind::Uint32 => unsigned(tape, at, "uint32", u32::MAX.into())?,
        Kind::Uint64 => unsigned(tape, at, "uint64", u64::MAX)?,
    };
    varint_field(field, number, says_zero, out)
}

pub(super) fn varint_field(
    field: &Field,
    number: u64,
    says_zero: bool,
    out: &mut Vec<u8>,
) -> Result<(), String> {
    if number != 0 || says_zero {
        encode_key(field.number, WireType::Varint, out);
        encode_varint(number, out);
    }
    Ok(())
}

pub(super) fn bytes_field(
    field: &Field,
    bytes: &[u8],
    says_empty: bool,
    out: &mut Vec<u8>,
) -> Result<(), String> {
    if !bytes.is_empty() || says_empty {
        encode_key(field.number, WireType::LengthDelimited, out);
        encode_varint(bytes.len() as u64, out);
        out.extend_from_slice(bytes);
    }
    Ok(())
}

/// A message with its length before it, which is known when it is written.
pub(super) fn delimited(
    field: &Field,
    out: &mut Vec<u8>,
    write: impl FnOnce(&mut Vec<u8>) -> Result<(), String>,
) -> Result<(), String> {
    encode_key(field.number, WireType::LengthDelimited, out);
    let start = out.len();
    write(out)?;
    let mut length = Vec::with_capacity(prost::length_delimiter_len(out.len() - start));
    encode_varint((out.len() - start) as u64, &mut length);
    out.splice(start..start, length);
    Ok(())
}

/// Go's words for a value that a type does not take.
fn unfit(tape: Tape<'_>, at: usize, kind: &str) -> String {
    let value = match tape.tokens[at].part {
        Part::Object => "object",
        Part::Array => "array",
        Part::Text => "string",
        Part::Number => "number",
        Part::Bool => "bool",
        Part::Null => "null",
    };
    refusal(value, kind)
}

fn refusal(value: &str, kind: &str) -> String {
    format!("json: cannot unmarshal {value} into Go value of type {kind}")
}

/// Go's type of an enum's number.
const ENUM: &str = "protoreflect.EnumNumber";

fn boolean(tape: Tape<'_>, at: usize) -> Result<u64, String> {
    match tape.tokens[at].part {
        Part::Bool => Ok((tape.raw(at) == b"true").into()),
        Part::Null => Ok(0),
        _ => Err(unfit(tape, at, "bool")),
    }
}

fn string(tape: Tape<'_>, at: usize) -> Result<Cow<'_, str>, String> {
    match tape.tokens[at].part {
        Part::Text => Ok(unquoted(tape.raw(at))),
        Part::Null => Ok(Cow::Borrowed("")),
        _ => Err(unfit(tape, at, "string")),
    }
}

fn one_of(values: &Enum, tape: Tape<'_>, at: usize) -> Result<u64, String> {
    if tape.tokens[at].part != Part::Text {
        return signed(tape, at, ENUM, i32::MIN.into()..=i32::MAX.into());
    }
    let raw = tape.raw(at);
    let name = &raw[1..raw.len() - 1];
    match values.values.iter().find(|(_, known)| known.as_bytes() == name) {
        Some((number, _)) => Ok(i64::from(*number) as u64),
        None => Err(format!(
            "unknown value {} for enum {}",
            go_quoted(&String::from_utf8_lossy(raw)),
            values.name
        )),
    }
}

/// A string as Go's `%q` shows it, where it is plain.
pub(super) fn go_quoted(text: &str) -> String {
    format!("{text:?}")
}

/// A number, or one in quotes: what is between them must be a JSON value of its own.
fn signed(
    tape: Tape<'_>,
    at: usize,
    kind: &str,
    range: std::ops::RangeInclusive<i64>,
) -> Result<u64, String> {
    let fits = |text: &str| text.parse().ok().filter(|number| range.contains(number));
    number(tape, at, kind, &|text| fits(text).map(|number: i64| number as u64))
}

fn unsigned(tape: Tape<'_>, at: usize, kind: &str, max: u64) -> Result<u64, String> {
    let fits = |text: &str| text.parse().ok().filter(|number| *number <= max);
    number(tape, at, kind, &fits)
}

fn number(
    tape: Tape<'_>,
    at: usize,
    kind: &str,
    fits: &dyn Fn(&str) -> Option<u64>,
) -> Result<u64, String> {
    match tape.tokens[at].part {
        Part::Text => {
            let raw = tape.raw(at);
            let inner = &raw[1..raw.len() - 1];
            let scanner = Scanner::whole(inner)?;
            number(scanner.tape(inner), 0, kind, fits)
        }
        Part::Null => Ok(0),
        Part::Number => {
            let text = std::str::from_utf8(tape.raw(at)).unwrap_or_default();
            fits(text).ok_or_else(|| refusal(&format!("number {text}"), kind))
        }
        _ => Err(unfit(tape, at, kind)),
    }
}

/// Base64, or a list of numbers.
///
/// DEVIATION: etcd does not take the URL-safe alphabet.
fn bytes(tape: Tape<'_>, at: usize) -> Result<Vec<u8>, String> {
    const BYTES: &str = "[]uint8";
    let token = tape.tokens[at];
    match token.part {
        Part::Text => {
            let mut text = unquoted(tape.raw(at));
            if text.contains(['\r', '\n']) {
                // As in Go, line ends count for nothing.
                text.to_mut().retain(|c| !matches!(c, '\r' | '\n'));
            }
            let bytes = STANDARD.decode(&*text).or_else(|_| URL_SAFE.decode(&*text));
            bytes.map_err(|_| illegal(text.as_bytes()))
        }
        Part::Null => Ok(Vec::new()),
        Part::Array => {
            let mut bytes = Vec::new();
            let mut element_at = at + 1;
            while element_at < token.after() {
                let is_text = tape.tokens[element_at].part == Part::Text;
                if is_text {
                    return Err(unfit(tape, element_at, "uint8"));
                }
                bytes.push(unsigned(tape, element_at, "uint8", u8::MAX.into())? as u8);
                element_at = tape.tokens[element_at].after();
            }
            Ok(bytes)
        }
        _ => Err(unfit(tape, at, BYTES)),
    }
}

/// Go's words for bad base64, with the byte at which its decoder gives up.
fn illegal(text: &[u8]) -> String {
    let is_sign = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/');
    let signs = text.iter().take_while(|byte| is_sign(byte)).count();
    let quantum = signs / 4 * 4;
    let at = match (signs % 4, &text[signs..]) {
        // The text ends within four signs, or behind the first of two paddings.
        (_, []) => quantum,
        (2, [b'=']) => text.len(),
        // Something follows the padding.
        (2, [b'=', b'=', ..]) => signs + 2,
        (3, [b'=', ..]) => signs + 1,
        (_, _) => signs,
    };
    format!("illegal base64 data at input byte {at}")
}

/// What a string says: escapes resolved, and what is no UTF-8 replaced.
fn unquoted(raw: &[u8]) -> Cow<'_, str> {
    let inner = &raw[1..raw.len() - 1];
    if !inner.contains(&b'\\') {
        return gojson::readable(inner);
    }
    let mut out = Vec::with_capacity(inner.len());
    let mut rest = inner;
    while let Some(at) = rest.iter().position(|byte| *byte == b'\\') {
        out.extend_from_slice(&rest[..at]);
        // The scanner has let no other escapes pass.
        let escape = rest[at + 1];
        rest = &rest[at + 2..];
        match escape {
            b'b' => out.push(0x08),
            b'f' => out.push(0x0c),
            b'n' => out.push(b'\n'),
            b'r' => out.push(b'\r'),
            b't' => out.push(b'\t'),
            b'u' => {
                let unit = code_unit(rest);
                rest = &rest[4..];
                let following = rest.strip_prefix(br"\u").map_or(0, code_unit);
                let found = char::decode_utf16([unit, following]).next().and_then(Result::ok);
                if found.is_some_and(|found| found.len_utf16() == 2) {
                    rest = &rest[6..];
                }
                let found = found.unwrap_or(char::REPLACEMENT_CHARACTER);
                out.extend_from_slice(found.encode_utf8(&mut [0; 4]).as_bytes());
            }
            other => out.push(other),
        }
    }
    out.extend_from_slice(rest);
    Cow::Owned(gojson::readable(&out).into_owned())
}

/// Four hexadecimal digits, which the scanner has seen.
pub(super) fn code_unit(digits: &[u8]) -> u16 {
    let value = |byte: &u8| char::from(*byte).to_digit(16).unwrap_or(0);
    digits.iter().take(4).fold(0, |unit, byte| unit * 16 + value(byte)) as u16
}
