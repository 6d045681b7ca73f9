//! The temporary file of a snapshot. It has no name, and for an encrypted history it is an age file
//! whose key is only in memory, so that not even its freed blocks hold a secret.

use crate::encryption::Keyring;
use crate::target::scratch_file;
use age::stream::{StreamReader, StreamWriter};
use rusd_bbolt::Source;
use std::cell::RefCell;
use std::fs::File;
use std::io::{self, BufReader, Read as _, Seek as _, SeekFrom, Write};
use std::path::Path;

pub enum ScratchWriter {
    Plain(File),
    Encrypted(Box<StreamWriter<File>>, Keyring),
}

pub enum ScratchReader {
    Plain(File),
    /// With the length of the plaintext. Each jump costs the decryption of 64 KiB.
    Encrypted(Box<RefCell<StreamReader<BufReader<File>>>>, u64),
}

impl ScratchWriter {
    pub fn create(folder: &Path, is_encrypted: bool) -> io::Result<ScratchWriter> {
        let file = scratch_file(folder)?;
        if !is_encrypted {
            return Ok(ScratchWriter::Plain(file));
        }
        let keyring = Keyring::ephemeral();
        Ok(ScratchWriter::Encrypted(Box::new(keyring.writer(file)?), keyring))
    }

    pub fn finish(self) -> io::Result<ScratchReader> {
        let (mut file, keyring) = match self {
            ScratchWriter::Plain(file) => return Ok(ScratchReader::Plain(file)),
            ScratchWriter::Encrypted(writer, keyring) => (writer.finish()?, keyring),
        };
        file.rewind()?;
        let mut reader = keyring.reader(BufReader::new(file)).map_err(io::Error::other)?;
        let bytes = reader.seek(SeekFrom::End(0))?;
        Ok(ScratchReader::Encrypted(Box::new(RefCell::new(reader)), bytes))
    }
}

impl Write for ScratchWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            ScratchWriter::Plain(file) => file.write(bytes),
            ScratchWriter::Encrypted(writer, _) => writer.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Source for ScratchReader {
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        match self {
            ScratchReader::Plain(file) => file.read_exact_at(buffer, offset),
            ScratchReader::Encrypted(reader, _) => {
                let mut reader = reader.borrow_mut();
                reader.seek(SeekFrom::Start(offset))?;
                reader.read_exact(buffer)
            }
        }
    }

    fn len(&self) -> io::Result<u64> {
        match self {
            ScratchReader::Plain(file) => file.len(),
            ScratchReader::Encrypted(_, bytes) => Ok(*bytes),
        }
    }
}
