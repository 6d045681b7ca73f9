//! Keys as text, for terminals and labels.

use std::fmt::Write as _;

/// A key as printable ASCII, from which its bytes can be recovered: others are `\xNN`.
pub fn printable(key: &[u8]) -> String {
    let mut text = String::with_capacity(key.len());
    for &byte in key {
        let _ = match byte {
            b' '..=b'~' if byte != b'\\' => text.write_char(byte.into()),
            _ => write!(text, "\\x{byte:02x}"),
        };
    }
    text
}
