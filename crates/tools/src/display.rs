//! Keys, clients and sizes as the commands print them.

use rusd_client::prefix_end;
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

/// The reverse of [`printable`]. Text that is no `\xNN` stands for itself.
pub fn unescape(text: &str) -> Vec<u8> {
    let mut parts = text.split("\\x");
    let mut key = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        match part.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => key.extend([byte].into_iter().chain(part.bytes().skip(2))),
            None => key.extend("\\x".bytes().chain(part.bytes())),
        }
    }
    key
}

/// A key, `prefix*`, or `start..end`.
pub fn key_range(key: &[u8], end: &[u8]) -> String {
    let first = printable(key);
    match end {
        [] if key.is_empty() => "-".to_owned(),
        [] => first,
        [0] if key.is_empty() || key == [0] => "*".to_owned(),
        [0] => format!("{first}.."),
        end if end == prefix_end(key) => format!("{first}*"),
        _ => format!("{first}..{}", printable(end)),
    }
}

/// `user@address`, with the certificate's name if it differs from the user's.
pub fn client_name(user: &str, common_name: &str, address: &str) -> String {
    let text = match (user, common_name) {
        ("", "") if address.is_empty() => "-".to_owned(),
        ("", "") => address.to_owned(),
        ("", only) | (only, "") => format!("{only}@{address}"),
        _ if user == common_name => format!("{user}@{address}"),
        _ => format!("{user}({common_name})@{address}"),
    };
    printable(text.as_bytes())
}

/// Bytes in the largest binary unit that they fill.
pub fn size(bytes: u64) -> String {
    let units = ["KiB", "MiB", "GiB", "TiB"].into_iter().zip(1..);
    let unit = units.filter(|(_, power)| bytes >> (10 * power) > 0).last();
    unit.map_or_else(
        || format!("{bytes} B"),
        |(unit, power)| format!("{:.1} {unit}", bytes as f64 / (1u64 << (10 * power)) as f64),
    )
}
