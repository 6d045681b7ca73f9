//! JSON to protobuf. One reader serves both [`Dialect`]s, and branches where they differ.

use super::literal::{self, hex_code_unit};
use super::scan::{Part, Scanner, Tape};
use crate::gateway::schema::{Enum, Field, Kind, Message};
use Dialect::{Jsonpb, Protojson};
use prost::encoding::{WireType, encode_key, encode_varint};
use rusd_base::gojson;
use std::borrow::Cow;
use std::ops::RangeInclusive;

/// Maximum nesting of messages.
const DEPTH_MAX: usize = 100;

/// The Go library whose rules and error texts apply.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// golang/protobuf v1.5.4 `jsonpb` over `encoding/json`, in etcd 3.5.
    Jsonpb,
    /// protobuf-go v1.36.11 `protojson`, since etcd 3.6. It rejects duplicate fields, `null` in
    /// lists, bytes as a list of numbers and invalid Unicode.
    Protojson,
}

/// Appends the value on `tape` to `out` as a protobuf message. The error is for the client.
pub fn message(
    dialect: Dialect,
    schema: &Message,
    tape: Tape<'_>,
    out: &mut Vec<u8>,
) -> Result<()> {
    Reader { dialect, tape }.message(schema, 0, 0, out)
}

type Result<T> = std::result::Result<T, String>;

/// In all its methods, `at` is the index of a token on the tape.
struct Reader<'a> {
    dialect: Dialect,
    tape: Tape<'a>,
}

impl<'a> Reader<'a> {
    fn message(&self, schema: &Message, at: usize, depth: usize, out: &mut Vec<u8>) -> Result<()> {
        match (self.dialect, self.tape.part(at)) {
            (Protojson, _) if depth == DEPTH_MAX => {
                Err("proto: exceeded max recursion depth".to_owned())
            }
            (Protojson, Part::Object) => self.fields_in_text_order(schema, at, depth, out),
            (Jsonpb, Part::Object) if depth == DEPTH_MAX => {
                Err("recursion limit reached".to_owned())
            }
            (Jsonpb, Part::Object) => self.fields_in_schema_order(schema, at, depth, out),
            (Jsonpb, Part::Null) => Ok(()),
            _ => Err(self.unexpected(at, "map[string]json.RawMessage")),
        }
    }

    /// Of duplicates, `jsonpb` takes the last, and prefers the JSON name to the proto name.
    fn fields_in_schema_order(
        &self,
        schema: &Message,
        at: usize,
        depth: usize,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        for field in schema.0 {
            let (mut by_name, mut by_json_name) = (None, None);
            for (name_at, value_at) in self.tape.members(at) {
                let name = self.string(name_at)?;
                if name == field.json_name {
                    by_json_name = Some(value_at);
                } else if name == field.name {
                    by_name = Some(value_at);
                }
            }
            if let Some(value_at) = by_json_name.or(by_name) {
                self.field(field, value_at, depth, out)?;
            }
        }
        Ok(())
    }

    fn fields_in_text_order(
        &self,
        schema: &Message,
        at: usize,
        depth: usize,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        let (mut numbers, mut oneofs) = (Vec::new(), Vec::new());
        for (name_at, value_at) in self.tape.members(at) {
            let name = self.string(name_at)?;
            let by_json_name = schema.0.iter().find(|field| field.json_name == name);
            let Some(field) = by_json_name.or_else(|| schema.0.iter().find(|f| f.name == name))
            else {
                self.validate_strings(value_at)?;
                continue;
            };
            if numbers.contains(&field.number) {
                let what = format!("duplicate field {}", self.excerpt(name_at));
                return Err(self.error_at(name_at, &what));
            }
            numbers.push(field.number);
            if let Some(oneof) = field.oneof.filter(|_| self.tape.part(value_at) != Part::Null) {
                if oneofs.contains(&oneof) {
                    let name = self.excerpt(name_at);
                    let what = format!("error parsing {name}, oneof {oneof} is already set");
                    return Err(self.error_at(name_at, &what));
                }
                oneofs.push(oneof);
            }
            self.field(field, value_at, depth, out)?;
        }
        Ok(())
    }

    fn field(&self, field: &Field, at: usize, depth: usize, out: &mut Vec<u8>) -> Result<()> {
        match self.tape.part(at) {
            Part::Null => Ok(()),
            _ if !field.is_list => self.value(field, at, depth, out),
            Part::Array => {
                self.tape.children(at).try_for_each(|at| self.value(field, at, depth, out))
            }
            _ => Err(self.unexpected(at, "[]json.RawMessage")),
        }
    }

    /// Appends a field that is not a list, or one element of a list.
    fn value(&self, field: &Field, at: usize, depth: usize, out: &mut Vec<u8>) -> Result<()> {
        let part = self.tape.part(at);
        let text = if part == Part::Text { self.string(at)? } else { Cow::Borrowed("") };
        let invalid = || self.invalid_value(field, at);
        let is_jsonpb = self.dialect == Jsonpb;
        match (field.kind, part) {
            (Kind::Message(schema), _) => {
                encode_key(field.number, WireType::LengthDelimited, out);
                let start = out.len();
                self.message(schema, at, depth + 1, out)?;
                insert_length(start, out);
            }
            (Kind::Text | Kind::Bytes, Part::Null) if is_jsonpb => push_bytes(field, &[], out),
            (_, Part::Null) if is_jsonpb => push_varint(field, 0, out),
            (Kind::Text, Part::Text) => push_bytes(field, text.as_bytes(), out),
            (Kind::Bytes, Part::Text) => {
                let bytes = match self.dialect {
                    Jsonpb => literal::padded_base64(text)?,
                    Protojson => literal::any_base64(&text).ok_or_else(invalid)?,
                };
                push_bytes(field, &bytes, out);
            }
            (Kind::Bytes, Part::Array) if is_jsonpb => push_bytes(field, &self.byte_list(at)?, out),
            (Kind::Bool, Part::Bool) => {
                push_varint(field, (self.tape.raw(at) == b"true").into(), out);
            }
            (Kind::Enum(values), Part::Text) => {
                if let Some(number) = self.enum_number(values, at, &text)? {
                    push_varint(field, number.into(), out);
                }
            }
            (kind, _) => {
                let range = integer_range(kind).ok_or_else(invalid)?;
                let number = match self.dialect {
                    Jsonpb => self.plain_integer(at, go_type(kind), &range)?,
                    Protojson => {
                        let number = self.integral_number(at, &text);
                        number.filter(|number| range.contains(number)).ok_or_else(invalid)?
                    }
                };
                push_varint(field, number, out);
            }
        }
        Ok(())
    }

    /// Returns `None` for a name that is to be skipped like an unknown field.
    fn enum_number(&self, values: &Enum, at: usize, text: &str) -> Result<Option<i32>> {
        // `jsonpb` does not resolve escapes in the name.
        let name = if self.dialect == Jsonpb { self.tape.unquoted(at) } else { text.as_bytes() };
        match values.values.iter().find(|(_, known)| known.as_bytes() == name) {
            None if self.dialect == Jsonpb => {
                Err(format!("unknown value {:?} for enum {}", self.excerpt(at), values.name))
            }
            found => Ok(found.map(|(number, _)| *number)),
        }
    }

    /// An integer as `jsonpb` takes it: only digits, or any JSON value in quotes that is one.
    fn plain_integer(
        &self,
        at: usize,
        go_type: &str,
        range: &RangeInclusive<i128>,
    ) -> Result<i128> {
        match self.tape.part(at) {
            Part::Null => Ok(0),
            Part::Text => {
                let inner = self.tape.unquoted(at);
                let scanner = Scanner::whole(inner)?;
                Reader { dialect: Jsonpb, tape: scanner.tape(inner) }
                    .plain_integer(0, go_type, range)
            }
            Part::Number => {
                let text = self.excerpt(at);
                // An unsigned type does not take `-0` either.
                let is_sign_valid = *range.start() < 0 || !text.starts_with('-');
                let number = text.parse().ok().filter(|n| is_sign_valid && range.contains(n));
                number.ok_or_else(|| cannot_unmarshal(&format!("number {text}"), go_type))
            }
            _ => Err(self.unexpected(at, go_type)),
        }
    }

    /// An integer as `protojson` takes it: any number without a fraction, in quotes or not.
    fn integral_number(&self, at: usize, text: &str) -> Option<i128> {
        match self.tape.part(at) {
            Part::Number => literal::integer(&self.excerpt(at)),
            Part::Text if Scanner::whole(text.as_bytes()).is_ok() => literal::integer(text),
            _ => None,
        }
    }

    fn byte_list(&self, at: usize) -> Result<Vec<u8>> {
        let byte = |at| match self.tape.part(at) {
            Part::Text => Err(self.unexpected(at, "uint8")),
            _ => Ok(self.plain_integer(at, "uint8", &(0..=u8::MAX.into()))? as u8),
        };
        self.tape.children(at).map(byte).collect()
    }

    /// Resolves the escapes of a string. `jsonpb` replaces invalid Unicode, `protojson` rejects it.
    fn string(&self, at: usize) -> Result<Cow<'a, str>> {
        let utf8 = |bytes: &'a [u8]| match self.dialect {
            Jsonpb => Ok(gojson::readable(bytes)),
            Protojson => std::str::from_utf8(bytes)
                .map(Cow::Borrowed)
                .map_err(|_| self.syntax_error(at, "invalid UTF-8 in string")),
        };
        let mut rest = self.tape.unquoted(at);
        let mut out = String::new();
        while let Some(backslash) = rest.iter().position(|byte| *byte == b'\\') {
            out.push_str(&utf8(&rest[..backslash])?);
            // The scanner has checked that the escape is complete.
            let escape = rest[backslash + 1];
            rest = &rest[backslash + 2..];
            out.push(match escape {
                b'b' => '\u{8}',
                b'f' => '\u{c}',
                b'n' => '\n',
                b'r' => '\r',
                b't' => '\t',
                b'u' => {
                    let first = hex_code_unit(rest);
                    rest = &rest[4..];
                    let second = rest.strip_prefix(br"\u").map_or(0, hex_code_unit);
                    match char::decode_utf16([first, second]).next() {
                        Some(Ok(pair)) if pair.len_utf16() == 2 => {
                            rest = &rest[6..];
                            pair
                        }
                        Some(Ok(single)) => single,
                        _ if self.dialect == Jsonpb => char::REPLACEMENT_CHARACTER,
                        _ => return Err(self.lone_surrogate(at, rest.len())),
                    }
                }
                other => char::from(other),
            });
        }
        let rest = utf8(rest)?;
        Ok(if out.is_empty() { rest } else { Cow::Owned(out + &rest) })
    }

    /// `protojson` rejects invalid strings even within a value that it skips.
    fn validate_strings(&self, at: usize) -> Result<()> {
        let within = at..self.tape.tokens[at].after();
        let mut strings = within.filter(|at| self.tape.part(*at) == Part::Text);
        strings.try_for_each(|at| self.string(at).map(drop))
    }
}

/// Go's error texts.
impl Reader<'_> {
    /// For a value of the wrong JSON type, which `jsonpb` would have read into `go_type`.
    fn unexpected(&self, at: usize, go_type: &str) -> String {
        let json_type = match self.tape.part(at) {
            Part::Object => "object",
            Part::Array => "array",
            Part::Text => match self.string(at) {
                Ok(_) => "string",
                Err(invalid) => return invalid,
            },
            Part::Number => "number",
            Part::Bool => "bool",
            Part::Null => "null",
        };
        match self.dialect {
            Jsonpb => cannot_unmarshal(json_type, go_type),
            Protojson => self.syntax_error(at, &format!("unexpected token {}", self.excerpt(at))),
        }
    }

    fn invalid_value(&self, field: &Field, at: usize) -> String {
        let proto_type = match field.kind {
            kind if self.dialect == Jsonpb => return self.unexpected(at, go_type(kind)),
            Kind::Bytes => "bytes",
            Kind::Enum(_) => "enum",
            kind => go_type(kind),
        };
        let (name, value) = (field.json_name, self.excerpt(at));
        self.error_at(at, &format!("invalid value for {proto_type} field {name}: {value}"))
    }

    /// Quotes the six bytes where the second half of the pair should be, even past the string's
    /// end. `left` bytes of the string follow the first half.
    fn lone_surrogate(&self, at: usize, left: usize) -> String {
        let following = &self.tape.around(at).1[self.tape.raw(at).len() - 1 - left..];
        match following.get(..6).map(String::from_utf8_lossy) {
            Some(code) => self.syntax_error(at, &format!("invalid escape code {code:?} in string")),
            None => "proto: unexpected EOF".to_owned(),
        }
    }

    fn syntax_error(&self, at: usize, what: &str) -> String {
        format!("proto: syntax error {}: {what}", self.position(at))
    }

    fn error_at(&self, at: usize, what: &str) -> String {
        format!("proto: {}: {what}", self.position(at))
    }

    fn position(&self, at: usize) -> String {
        let before = self.tape.around(at).0;
        let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
        let last = before.rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
        format!("(line {line}:{})", String::from_utf8_lossy(last).chars().count() + 1)
    }

    /// The text of a token; of an object or array only the opening bracket.
    fn excerpt(&self, at: usize) -> Cow<'_, str> {
        let raw = self.tape.raw(at);
        let is_nested = matches!(self.tape.part(at), Part::Object | Part::Array);
        String::from_utf8_lossy(if is_nested { &raw[..1] } else { raw })
    }
}

fn cannot_unmarshal(value: &str, go_type: &str) -> String {
    format!("json: cannot unmarshal {value} into Go value of type {go_type}")
}

fn go_type(kind: Kind) -> &'static str {
    match kind {
        Kind::Bool => "bool",
        Kind::Int32 => "int32",
        Kind::Int64 => "int64",
        Kind::Uint32 => "uint32",
        Kind::Uint64 => "uint64",
        Kind::Text => "string",
        Kind::Bytes => "[]uint8",
        Kind::Enum(_) => "protoreflect.EnumNumber",
        Kind::Message(_) => "map[string]json.RawMessage",
    }
}

fn integer_range(kind: Kind) -> Option<RangeInclusive<i128>> {
    match kind {
        Kind::Int32 | Kind::Enum(_) => Some(i32::MIN.into()..=i32::MAX.into()),
        Kind::Int64 => Some(i64::MIN.into()..=i64::MAX.into()),
        Kind::Uint32 => Some(0..=u32::MAX.into()),
        Kind::Uint64 => Some(0..=u64::MAX.into()),
        Kind::Bool | Kind::Text | Kind::Bytes | Kind::Message(_) => None,
    }
}

/// Whether a zero value must be encoded, because its presence has a meaning.
fn has_presence(field: &Field) -> bool {
    field.is_list || field.oneof.is_some()
}

fn push_varint(field: &Field, number: i128, out: &mut Vec<u8>) {
    if number != 0 || has_presence(field) {
        encode_key(field.number, WireType::Varint, out);
        // Protobuf encodes a negative number as its 64-bit two's complement.
        encode_varint(number as u64, out);
    }
}

fn push_bytes(field: &Field, bytes: &[u8], out: &mut Vec<u8>) {
    if !bytes.is_empty() || has_presence(field) {
        encode_key(field.number, WireType::LengthDelimited, out);
        encode_varint(bytes.len() as u64, out);
        out.extend_from_slice(bytes);
    }
}

/// Inserts the length of the message that begins at `start` in front of it.
fn insert_length(start: usize, out: &mut Vec<u8>) {
    let mut length = Vec::with_capacity(prost::length_delimiter_len(out.len() - start));
    encode_varint((out.len() - start) as u64, &mut length);
    out.splice(start..start, length);
}
