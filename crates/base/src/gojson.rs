//! JSON as Go writes it.

use serde::Serialize;
use std::borrow::Cow;
use std::fmt::Write as _;

/// The value in JSON; what HTML takes for markup, and its line separators, are escaped. All of them
/// can only stand in strings.
pub fn text(value: &impl Serialize) -> String {
    let text = serde_json::to_string(value).expect("strings and numbers serialise");
    if !text.contains(['<', '>', '&', '\u{2028}', '\u{2029}']) {
        return text;
    }
    let mut escaped = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        match c {
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
                escaped.push_str(&format!("\\u{:04x}", u32::from(c)));
            }
            c => escaped.push(c),
        }
    }
    escaped
}

/// Appends a string that may not be UTF-8, with the same escapes.
pub fn push_string(out: &mut String, bytes: &[u8]) {
    push(out, bytes, |c| matches!(c, '<' | '>' | '&' | '\u{2028}' | '\u{2029}'));
}

/// The same, but with those escapes only that JSON needs.
pub fn push_plain_string(out: &mut String, bytes: &[u8]) {
    push(out, bytes, |_| false);
}

fn push(out: &mut String, bytes: &[u8], is_escaped: impl Fn(char) -> bool) {
    out.push('"');
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '"' => out.push_str("\\\""),
                '\\' => out.push_str("\\\\"),
                '\n' => out.push_str("\\n"),
                '\r' => out.push_str("\\r"),
                '\t' => out.push_str("\\t"),
                '\u{8}' => out.push_str("\\b"),
                '\u{c}' => out.push_str("\\f"),
                c if c < ' ' || is_escaped(c) => {
                    // A string takes everything.
                    let _ = write!(out, "\\u{:04x}", u32::from(c));
                }
                c => out.push(c),
            }
        }
        for _ in chunk.invalid() {
            out.push_str("\\ufffd");
        }
    }
    out.push('"');
}

/// What Go's JSON makes of bytes: each that belongs to no character is one U+FFFD.
pub fn readable(bytes: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = std::str::from_utf8(bytes) {
        return Cow::Borrowed(text);
    }
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    Cow::Owned(text)
}
