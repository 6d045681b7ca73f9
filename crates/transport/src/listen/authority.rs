//! An `:authority` that is none of a URI, in the header fields of a request.
//!
//! Go's server takes any. etcd's client 3.5.0 and the API servers of Kubernetes 1.22 and 1.23 send
//! `#initially=[…]`, others the path of a socket; the HTTP/2 library ends such a stream. So
//! another takes its place, with as many bytes, encoded and decoded: the table of fields that both
//! sides keep (RFC 7541 §2.3.2) has room for the same entries then. An empty one is taken out.

use http::uri::Authority;
use std::ops::{Range, RangeInclusive};

const NAME: &[u8] = b":authority";
/// `:authority`, which has no value there, and the names without a colon, in the table that is
/// always the same (RFC 7541, appendix A).
const AUTHORITY: usize = 1;
const OTHERS: RangeInclusive<usize> = 15..=61;

/// How many codes there are of each length in bits, from 0 on (RFC 7541, appendix B). Each is one
/// more than the one before it, as long as the length stays the same. The end of a text has none.
const CODES: [u32; 31] = [
    0, 0, 0, 0, 0, 10, 26, 32, 6, 0, 5, 3, 2, 6, 2, 3, 0, 0, 0, 3, 8, 13, 26, 29, 12, 4, 15, 19,
    29, 0, 3,
];
/// What the first of them stand for. None of the others is in an authority.
const SHORT: &[u8] = b"012aceiost %-./3456789=A_bdfghlmnpru:BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz\
    &*,;XZ!\"()?'+|#>\0$@[]~";
/// Three that may stand in one: code and length in bits.
const ZERO: (u32, usize) = (0, 5);
const DASH: (u32, usize) = (0x16, 6);
const TILDE: (u32, usize) = (0x1ffd, 13);

/// One text of a header block: its bytes there, and whether they are Huffman's.
struct Text {
    at: Range<usize>,
    is_coded: bool,
}

impl Text {
    fn decoded(&self, block: &[u8]) -> Option<Vec<u8>> {
        let bytes = &block[self.at.clone()];
        if self.is_coded { decoded(bytes) } else { Some(bytes.to_vec()) }
    }
}

/// Reads a header block from its begin.
struct Fields<'a> {
    block: &'a [u8],
    at: usize,
}

impl Fields<'_> {
    /// A number whose first byte has `bits` of it (RFC 7541 §5.1).
    fn number(&mut self, bits: u32) -> Option<usize> {
        let full = (1usize << bits) - 1;
        let mut number = usize::from(*self.block.get(self.at)?) & full;
        self.at += 1;
        if number < full {
            return Some(number);
        }
        // What needs more is longer than a frame.
        for shift in [0, 7, 14] {
            let byte = usize::from(*self.block.get(self.at)?);
            self.at += 1;
            number += (byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    fn text(&mut self) -> Option<Text> {
        let is_coded = self.block.get(self.at)? & 0x80 != 0;
        let len = self.number(7)?;
        let at = self.at..self.at + len;
        self.at = at.end;
        (at.end <= self.block.len()).then_some(Text { at, is_coded })
    }
}

/// What to do with an authority that will not do.
enum Wrong {
    /// The bytes of a whole field.
    Empty(Range<usize>),
    Other(Text, usize),
}

/// Finds it. Fields with a colon come before all others, so that few are looked at.
fn wrong(block: &[u8]) -> Option<Wrong> {
    let mut fields = Fields { block, at: 0 };
    while let Some(&first) = block.get(fields.at) {
        let begin = fields.at;
        let (name, is_kept) = match first {
            0x80.. => match fields.number(7)? {
                AUTHORITY => return Some(Wrong::Empty(begin..fields.at)),
                field if OTHERS.contains(&field) => return None,
                _ => continue,
            },
            0x40.. => (fields.number(6)?, true),
            0x20.. => {
                fields.number(5)?;
                continue;
            }
            _ => (fields.number(4)?, false),
        };
        let is_authority = match name {
            0 => fields.text()?.decoded(block)? == NAME,
            name if OTHERS.contains(&name) => return None,
            name => name == AUTHORITY,
        };
        let value = fields.text()?;
        if !is_authority {
            continue;
        }
        let text = value.decoded(block)?;
        return match text.len() {
            // Both sides keep it: it cannot go.
            0 if is_kept => None,
            0 => Some(Wrong::Empty(begin..fields.at)),
            len => Authority::try_from(&*text).is_err().then_some(Wrong::Other(value, len)),
        };
    }
    None
}

/// Makes the authority in a header block one that the library takes. What is to be taken out of the
/// block is returned.
pub(super) fn mend(block: &mut [u8]) -> Option<Range<usize>> {
    match wrong(block)? {
        Wrong::Empty(field) => return Some(field),
        Wrong::Other(Text { at, is_coded: true }, len) => encode(&mut block[at], len),
        Wrong::Other(Text { at, .. }, _) => block[at].fill(b'-'),
    }
    None
}

/// The text that Huffman's codes stand for, with a space for each character that none is in an
/// authority. `None` if they are not whole.
fn decoded(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::with_capacity(bytes.len() * 8 / ZERO.1);
    // The bits of a code so far, the first code of that length, and how many are shorter.
    let (mut code, mut first, mut shorter, mut length) = (0, 0, 0, 0);
    for bit in bytes.iter().flat_map(|byte| (0..8).rev().map(move |at| byte >> at & 1)) {
        (code, first, length) = (code << 1 | u32::from(bit), first << 1, length + 1);
        let count = *CODES.get(length)?;
        if code < first + count {
            let at = (shorter + code - first) as usize;
            text.push(SHORT.get(at).copied().unwrap_or(b' '));
            (code, first, shorter, length) = (0, 0, 0, 0);
        } else {
            (first, shorter) = (first + count, shorter + count);
        }
    }
    // The last byte is filled up with ones.
    (length < 8 && code + 1 == 1 << length).then_some(text)
}

/// Writes a text of `len` characters that takes all of `bytes`. Encoders make no text longer than
/// it is. What one did all the same is left to the library, which refuses it.
fn encode(bytes: &mut [u8], len: usize) {
    let mut left = 8 * bytes.len();
    if left > len * TILDE.1 + 7 {
        return;
    }
    let (mut bits, mut count, mut out) = (0u64, 0, bytes.iter_mut());
    for more in (1..=len).rev() {
        let usual = more * DASH.1;
        let (code, length) = match left {
            _ if left < usual => ZERO,
            _ if left > usual + 7 => TILDE,
            _ => DASH,
        };
        left -= length;
        (bits, count) = (bits << length | u64::from(code), count + length);
        while count >= 8 {
            count -= 8;
            if let Some(byte) = out.next() {
                *byte = (bits >> count) as u8;
            }
        }
    }
    let last = (bits << 8 | 0xff) >> count;
    out.for_each(|byte| *byte = last as u8);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As encoders write it.
    fn coded(text: &[u8]) -> Vec<u8> {
        let mut bits = Vec::new();
        for byte in text {
            let mut at = SHORT.iter().position(|short| short == byte).unwrap() as u32;
            let (mut code, mut length) = (0, 0);
            while at >= CODES[length] {
                at -= CODES[length];
                code = (code + CODES[length]) << 1;
                length += 1;
            }
            bits.extend((0..length).rev().map(|bit| (code + at) >> bit & 1 == 1));
        }
        bits.resize(bits.len().next_multiple_of(8), true);
        bits.chunks(8)
            .map(|bits| bits.iter().fold(0, |byte, &bit| byte << 1 | u8::from(bit)))
            .collect()
    }

    #[test]
    fn texts_are_decoded() {
        // RFC 7541, appendix C.4.1.
        let coded_name = b"\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff";
        assert_eq!(decoded(coded_name).unwrap(), b"www.example.com");
        assert_eq!(coded(b"www.example.com"), coded_name);
        assert_eq!(decoded(&coded(SHORT)).unwrap(), SHORT);
        assert_eq!(decoded(b"\xff"), None, "filled up with a whole byte");
        assert_eq!(decoded(b"\x00"), None, "or with zeros");
        assert_eq!(decoded(&[0xff; 4]), None, "the end of a text");
        assert_eq!(decoded(b"\xff\xfe\x7f").unwrap(), b" ", "a backslash");
    }

    #[test]
    fn another_takes_as_much_room() {
        let names: [&[u8]; 3] = [b"\x41", b"\x01", b"\x40\x0a:authority"];
        let authorities = [
            "#initially=[127.0.0.1:2379]",
            "#initially=[https://10.0.0.1:2379;https://10.0.0.2:2379;https://10.0.0.3:2379]",
            "%2Frun%2Fetcd.sock",
            "/run/etcd.sock",
            "a b",
            "/",
            "  ",
            "[[[[[[[[[]",
            "00000000000000000 ",
        ];
        for text in authorities.map(str::as_bytes) {
            for (name, flag, value) in names
                .into_iter()
                .flat_map(|name| [(name, 0, text.to_vec()), (name, 0x80, coded(text))])
            {
                let head = [b"\x3f\xe1\x1f\x83", name, &[flag | value.len() as u8]].concat();
                let mut block = [&head, &*value, b"\x86"].concat();
                assert_eq!(mend(&mut block), None);
                let (before, rest) = block.split_at(head.len());
                let (mended, after) = rest.split_at(value.len());
                assert_eq!((before, after), (&*head, b"\x86".as_slice()));
                let mended = if flag == 0 { mended.to_vec() } else { decoded(mended).unwrap() };
                assert_eq!(mended.len(), text.len());
                assert!(Authority::try_from(&*mended).is_ok(), "{}", mended.escape_ascii());
            }
        }
    }

    #[test]
    fn what_will_do_stays() {
        for text in ["127.0.0.1:2379", "etcd_1.etcd_cluster:2379", "[::1]:2379", "a"] {
            let value = coded(text.as_bytes());
            let block = [b"\x83\x41", &*vec![0x80 | value.len() as u8], &value].concat();
            let mut mended = block.clone();
            assert_eq!(mend(&mut mended), None);
            assert_eq!(mended, block);
        }
        // It comes before all that has no colon.
        let mut late = b"\x83\x5f\x01a\x41\x01/".to_vec();
        mend(&mut late);
        assert_eq!(late, b"\x83\x5f\x01a\x41\x01/");
    }
}
