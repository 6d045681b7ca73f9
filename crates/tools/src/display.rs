//! Keys and sizes as the commands print them.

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

/// Bytes in the largest binary unit that they fill.
pub fn size(bytes: u64) -> String {
    let units = ["KiB", "MiB", "GiB", "TiB"].into_iter().zip(1..);
    let unit = units.filter(|(_, power)| bytes >> (10 * power) > 0).last();
    unit.map_or_else(
        || format!("{bytes} B"),
        |(unit, power)| format!("{:.1} {unit}", bytes as f64 / (1u64 << (10 * power)) as f64),
    )
}
