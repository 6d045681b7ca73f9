//! Which keys a command is about, and how bytes are shown to people.

use bytes::Bytes;

/// Keys by name and by prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Keys {
    pub named: Vec<Bytes>,
    pub prefixes: Vec<Bytes>,
}

impl Keys {
    pub fn all() -> Keys {
        Keys { named: Vec::new(), prefixes: vec![Bytes::new()] }
    }

    pub fn is_empty(&self) -> bool {
        self.named.is_empty() && self.prefixes.is_empty()
    }

    /// The empty key is none: `etcdutl snapshot restore --bump-revision` leaves such a row.
    pub fn has(&self, key: &Bytes) -> bool {
        let is_below = |prefix: &Bytes| key.starts_with(prefix);
        !key.is_empty() && (self.named.contains(key) || self.prefixes.iter().any(is_below))
    }
}

/// Bytes as one word that does nothing to a terminal: plain text as it is, all else in quotes with
/// escapes.
pub fn shown(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '\'' => text.push(c),
                _ if c.is_ascii() => text.extend((c as u8).escape_ascii().map(char::from)),
                _ => text.extend(c.escape_debug()),
            }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    if text.is_empty() || text.contains([' ', '\\']) { format!("\"{text}\"") } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_text_is_escaped() {
        assert_eq!(shown("/a/größe".as_bytes()), "/a/größe");
        assert_eq!(shown(b""), r#""""#);
        assert_eq!(shown(b"a \x1b[2J\n\xff\""), r#""a \x1b[2J\n\xff\"""#);
        assert_eq!(shown("\u{9b}\u{202e}".as_bytes()), r#""\u{9b}\u{202e}""#);
    }
}
