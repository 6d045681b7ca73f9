//! A stack of rows on disk. A scan finds rows from the newest to the oldest, and a snapshot file
//! needs them the other way round.

use crate::format::Block;
use crate::target::scratch_file;
use bytes::{Buf as _, BufMut as _};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// The file is shortened whenever so much of it has been read.
const RELEASE_BYTES: u64 = 32 << 20;

/// The revision of a row, and its place within that.
pub type RowPosition = (i64, i64);

pub struct Spool {
    /// It has no name.
    file: File,
    file_bytes: u64,
    /// The first row and the offset of each block.
    blocks: Vec<(RowPosition, u64)>,
    /// Where the last block ends.
    end: u64,
    buffer: Vec<u8>,
}

impl Spool {
    pub fn new(folder: &Path) -> io::Result<Spool> {
        let file = scratch_file(folder)?;
        Ok(Spool { file, file_bytes: 0, blocks: Vec::new(), end: 0, buffer: Vec::new() })
    }

    /// Adds rows that are older than all so far.
    pub fn push(&mut self, block: &Block) -> io::Result<()> {
        let Some(first) = block.index.changes.first() else { return Ok(()) };
        self.buffer.clear();
        for (change, row) in block.iter() {
            self.buffer.put_i64(change.revision);
            self.buffer.put_i64(change.sub);
            self.buffer.put_u8(change.is_deletion.into());
            self.buffer.put_u32(row.len() as u32);
            self.buffer.put_slice(row);
        }
        self.file.write_all_at(&self.buffer, self.end)?;
        self.blocks.push(((first.revision, first.sub), self.end));
        self.end += self.buffer.len() as u64;
        self.file_bytes = self.end;
        Ok(())
    }

    /// Takes the oldest block, if it comes before `limit`. Each row says whether it is a deletion.
    pub fn pop_before(
        &mut self,
        limit: RowPosition,
    ) -> io::Result<Option<impl Iterator<Item = (RowPosition, bool, &[u8])>>> {
        let Some((_, start)) = self.blocks.pop_if(|(first, _)| *first < limit) else {
            return Ok(None);
        };
        self.buffer.resize((self.end - start) as usize, 0);
        self.file.read_exact_at(&mut self.buffer, start)?;
        self.end = start;
        if self.file_bytes - start >= RELEASE_BYTES {
            self.file.set_len(start)?;
            self.file_bytes = start;
        }
        let mut rest = &self.buffer[..];
        Ok(Some(std::iter::from_fn(move || {
            let position = (rest.try_get_i64().ok()?, rest.get_i64());
            let (is_deletion, bytes) = (rest.get_u8() != 0, rest.get_u32() as usize);
            Some((position, is_deletion, rest.split_off(..bytes)?))
        })))
    }
}
