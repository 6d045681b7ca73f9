//! The head of an HTTP/2 frame (RFC 9113 §4.1 and §6).

/// Length (3 bytes), type, flags and stream.
pub(super) const HEAD_BYTES: usize = 9;
pub(super) const TYPE_DATA: u8 = 0;
pub(super) const TYPE_HEADERS: u8 = 1;
pub(super) const TYPE_SETTINGS: u8 = 4;
pub(super) const TYPE_CONTINUATION: u8 = 9;
pub(super) const FLAG_END_STREAM: u8 = 1;
pub(super) const FLAG_END_HEADERS: u8 = 4;
pub(super) const FLAG_PADDED: u8 = 8;
pub(super) const FLAG_PRIORITY: u8 = 0x20;

/// Bytes that follow the head.
pub(super) fn payload_bytes(&[a, b, c, ..]: &[u8; HEAD_BYTES]) -> usize {
    u32::from_be_bytes([0, a, b, c]) as usize
}

/// `bytes` are fewer than a frame's most, which is 16 MiB.
pub(super) fn set_payload_bytes(head: &mut [u8; HEAD_BYTES], bytes: usize) {
    head[..3].copy_from_slice(&(bytes as u32).to_be_bytes()[1..]);
}
