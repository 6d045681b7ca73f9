//! Memory for much at once, which is the system's again as soon as nobody has any of it. The
//! allocator keeps what one thread has asked for and another one lets go.

use bytes::Bytes;
use memmap2::{MmapMut, MmapOptions};

/// Less than this comes from the allocator.
const LARGE_BYTES: usize = 256 * 1024;

/// Room for so many bytes, which is filled from its begin.
pub struct Block {
    room: Room,
    len: usize,
}

enum Room {
    Allocated(Vec<u8>),
    Mapped(MmapMut),
}

impl Block {
    pub fn new(bytes: usize) -> Block {
        let mapped = (bytes >= LARGE_BYTES).then(|| MmapOptions::new().len(bytes).map_anon().ok());
        let room = match mapped.flatten() {
            Some(mapped) => Room::Mapped(mapped),
            None => Room::Allocated(vec![0; bytes]),
        };
        Block { room, len: 0 }
    }

    /// Bytes that it has room for besides those in it.
    pub fn left(&self) -> usize {
        self.room.as_ref().len() - self.len
    }

    /// Bytes in it.
    pub fn filled(&self) -> usize {
        self.len
    }

    /// Appends as many bytes as fit, and says how many.
    pub fn fill(&mut self, bytes: &[u8]) -> usize {
        let taken = bytes.len().min(self.left());
        let from = self.len;
        self.len += taken;
        self.filled_mut()[from..].copy_from_slice(&bytes[..taken]);
        taken
    }

    /// The bytes that were appended.
    pub fn filled_mut(&mut self) -> &mut [u8] {
        match &mut self.room {
            Room::Allocated(room) => &mut room[..self.len],
            Room::Mapped(room) => &mut room[..self.len],
        }
    }

    /// Keeps at most the first `len` bytes.
    pub fn truncate(&mut self, len: usize) {
        self.len = self.len.min(len);
    }

    /// What is in it.
    pub fn finish(self) -> Bytes {
        let len = self.len;
        Bytes::from_owner(self.room).slice(..len)
    }
}

impl AsRef<[u8]> for Room {
    fn as_ref(&self) -> &[u8] {
        match self {
            Room::Allocated(room) => room,
            Room::Mapped(room) => room,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_has_what_was_put_into_it() {
        for bytes in [0, 10, LARGE_BYTES + 5] {
            let mut block = Block::new(bytes);
            assert_eq!(block.fill(&[7; 4]), bytes.min(4));
            assert_eq!(block.fill(&vec![8; bytes]), bytes.saturating_sub(4));
            assert_eq!((block.left(), block.filled()), (0, bytes));
            let all = block.finish();
            let expected: Vec<u8> = (0..bytes).map(|at| if at < 4 { 7 } else { 8 }).collect();
            assert!(all == expected);
        }
        assert!(Block::new(LARGE_BYTES).finish().is_empty());
    }
}
