//! Protobuf's varint, for the rows of the store, the key index and WAL records.

/// Bytes of the longest varint.
const BYTES_MAX: usize = 10;

/// Takes a varint from the front of `rest`. Returns `None` if it is cut short or exceeds 64 bits,
/// and then leaves `rest` after the bytes that were read.
#[inline]
pub fn take_varint(rest: &mut &[u8]) -> Option<u64> {
    // Most are one byte long.
    if let [byte @ 0..0x80, after @ ..] = *rest {
        *rest = after;
        return Some(u64::from(*byte));
    }
    let mut value = 0;
    for at in 0..BYTES_MAX {
        let byte = *rest.split_off_first()?;
        value |= u64::from(byte & 0x7f) << (7 * at);
        if byte < 0x80 {
            return (at < BYTES_MAX - 1 || byte <= 1).then_some(value);
        }
    }
    None
}

/// Appends `value` as a varint.
#[inline]
pub fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Bytes that `value` takes as a varint.
#[inline]
pub fn varint_len(value: u64) -> usize {
    (64 - (value | 1).leading_zeros() as usize).div_ceil(7)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_round_trip_at_every_length() {
        for value in (0..64).flat_map(|bit| [(1 << bit) - 1, 1 << bit]).chain([u64::MAX]) {
            let mut bytes = Vec::new();
            put_varint(&mut bytes, value);
            assert_eq!(bytes.len(), varint_len(value));
            assert_eq!(take_varint(&mut &bytes[..bytes.len() - 1]), None);
            bytes.push(7);
            let mut rest = &bytes[..];
            assert_eq!((take_varint(&mut rest), rest), (Some(value), &[7][..]));
        }
        assert_eq!(take_varint(&mut &[0xac, 0x02][..]), Some(300));
    }

    #[test]
    fn varints_beyond_64_bits_are_rejected() {
        for last in [&[2][..], &[0x81, 0]] {
            assert_eq!(take_varint(&mut &[&[0xff; 9], last].concat()[..]), None);
        }
    }
}
