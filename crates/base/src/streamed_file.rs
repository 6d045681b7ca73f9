//! A long file that the disk takes while it is written. Otherwise all of it waits in memory for the
//! sync at its end, and the log's syncs wait behind that.

use rustix::fs::{Advice, fadvise};
use std::fs::File;
use std::io::{self, Write};
use std::num::NonZeroU64;

/// Bytes that are handed to the disk at a time.
const STEP_BYTES: u64 = 2 * 1024 * 1024;

#[derive(Debug)]
pub struct Streamed {
    file: File,
    written: u64,
    handed: u64,
}

impl Streamed {
    /// Of an empty file.
    pub fn new(file: File) -> Streamed {
        Streamed { file, written: 0, handed: 0 }
    }

    /// Nothing is durable before this is synced.
    pub fn file(&self) -> &File {
        &self.file
    }
}

impl Write for Streamed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = self.file.write(bytes)?;
        self.written += taken as u64;
        while self.written - self.handed >= STEP_BYTES {
            // Linux begins to write such pages, and keeps them, since they are not written yet.
            let _ = fadvise(&self.file, self.handed, NonZeroU64::new(STEP_BYTES), Advice::DontNeed);
            self.handed += STEP_BYTES;
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
