//! Keys, clients and sizes as the commands print them.

use rusd_client::prefix_end;

pub use rusd_base::printable::printable;
pub use rusd_base::units::format_size as size;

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
