//! Where a file's bytes come from, and how many of them are asked for at a time.

use bytes::Bytes;
use rustix::fs::{Advice, fadvise};
use rustix::io::{Errno, ReadWriteFlags, preadv2};
use std::fs::File;
use std::io::IoSliceMut;
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

/// Most bytes that are read ahead: they are still in the processor's cache when they are used.
const AHEAD_BYTES_MAX: usize = 128 * 1024;
/// A read that leaves out no more than this behind the one before it still goes on from there: a
/// branch lies between leaves.
const GAP_BYTES_MAX: u64 = 8 * 1024;

/// A file, or its bytes.
pub trait Source {
    /// Fills `buf` from `offset`; an end before that is an error.
    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> std::io::Result<()>;
    /// Bytes there are.
    fn len(&self) -> std::io::Result<u64>;
    /// Whether there are none.
    fn is_empty(&self) -> std::io::Result<bool> {
        self.len().map(|len| len == 0)
    }
    /// Whether a read at `offset` is known to have to wait for a disk.
    fn would_wait(&self, _offset: u64) -> bool {
        false
    }
    /// So many bytes at `offset` will be read soon.
    fn prefetch(&self, _offset: u64, _bytes: u64) {}
}

impl Source for File {
    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> std::io::Result<()> {
        FileExt::read_exact_at(self, buf, offset)
    }

    fn len(&self) -> std::io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn would_wait(&self, offset: u64) -> bool {
        let read = preadv2(self, &mut [IoSliceMut::new(&mut [0])], offset, ReadWriteFlags::NOWAIT);
        read == Err(Errno::AGAIN)
    }

    fn prefetch(&self, offset: u64, bytes: u64) {
        // If the system refuses, they are read when they are needed.
        let _ = fadvise(self, offset, NonZeroU64::new(bytes), Advice::WillNeed);
    }
}

impl<S: Source> Source for &S {
    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> std::io::Result<()> {
        (*self).read_exact_at(buf, offset)
    }

    fn len(&self) -> std::io::Result<u64> {
        (*self).len()
    }

    fn would_wait(&self, offset: u64) -> bool {
        (*self).would_wait(offset)
    }

    fn prefetch(&self, offset: u64, bytes: u64) {
        (*self).prefetch(offset, bytes);
    }
}

impl<S: Source> Source for Arc<S> {
    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> std::io::Result<()> {
        self.as_ref().read_exact_at(buf, offset)
    }

    fn len(&self) -> std::io::Result<u64> {
        self.as_ref().len()
    }

    fn would_wait(&self, offset: u64) -> bool {
        self.as_ref().would_wait(offset)
    }

    fn prefetch(&self, offset: u64, bytes: u64) {
        self.as_ref().prefetch(offset, bytes);
    }
}

impl Source for Bytes {
    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> std::io::Result<()> {
        let start = usize::try_from(offset).unwrap_or(usize::MAX);
        let end = start.saturating_add(buf.len());
        let short = || std::io::Error::from(std::io::ErrorKind::UnexpectedEof);
        buf.copy_from_slice(self.get(start..end).ok_or_else(short)?);
        Ok(())
    }

    fn len(&self) -> std::io::Result<u64> {
        Ok(Bytes::len(self) as u64)
    }
}

/// What one walk has read ahead. The longer it goes straight through the file, the more is read at
/// a time; who jumps about reads what is needed and no more.
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    /// They end where the last read did.
    bytes: Vec<u8>,
    end: u64,
    /// Bytes that were read since the last jump.
    straight: usize,
}

impl ReadAhead {
    /// Adds the `len` bytes at `offset` to `out`.
    pub(super) fn read(
        &mut self,
        source: &impl Source,
        offset: u64,
        len: usize,
        out: &mut Vec<u8>,
    ) -> std::io::Result<()> {
        let start = self.end - self.bytes.len() as u64;
        if offset >= start && offset + len as u64 <= self.end {
            out.extend_from_slice(&self.bytes[(offset - start) as usize..][..len]);
            return Ok(());
        }
        if !(start..=self.end + GAP_BYTES_MAX).contains(&offset) {
            self.straight = 0;
        }
        let ahead = self.straight.min(AHEAD_BYTES_MAX);
        if ahead > len {
            // All at once: growing step by step would copy the buffer each time.
            self.bytes.reserve_exact(AHEAD_BYTES_MAX - self.bytes.len());
            self.bytes.resize(ahead, 0);
            // The file may end there, or be unreadable where nobody has asked for it.
            if source.read_exact_at(&mut self.bytes, offset).is_ok() {
                (self.end, self.straight) = (offset + ahead as u64, 2 * ahead);
                out.extend_from_slice(&self.bytes[..len]);
                return Ok(());
            }
            self.straight = 0;
        }
        self.bytes.clear();
        (self.end, self.straight) = (offset + len as u64, self.straight.saturating_add(len));
        let before = out.len();
        out.resize(before + len, 0);
        source.read_exact_at(&mut out[before..], offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn reading_ahead_changes_no_byte_and_no_error(
            steps in proptest::collection::vec((-3_000i64..9_000, 1usize..9_000), 1..200),
        ) {
            let file = Bytes::from_iter((0..75_000u32).flat_map(u32::to_le_bytes));
            let (mut ahead, mut offset) = (ReadAhead::default(), 0u64);
            for (step, len) in steps {
                offset = offset.saturating_add_signed(step) % 310_000;
                let mut out = vec![7];
                let read = ahead.read(&file, offset, len, &mut out).ok().map(|()| &out[1..]);
                assert_eq!(read, file.get(offset as usize..offset as usize + len));
                offset += len as u64;
            }
        }
    }
}
