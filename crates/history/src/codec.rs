//! The bytes of a history's files.
//!
//! A file is a sequence of *sections*, each a protobuf message after a head of three little-endian
//! numbers: XXH3 of all that follows it in the section (8 bytes, seeded with XXH3 of the file's
//! name, so that a file in the wrong place is damaged), the bytes stored (4), and the bytes of the
//! message (4). A message is stored as it is, or as a shorter block of LZ4. In an encrypted section
//! that is the payload of an age file, so the checksum covers only ciphertext.
//!
//! | File | Format 1 | Format 2; `[…]` is encrypted |
//! |---|---|---|
//! | Segment, part of a snapshot | `Index`, rows | position, `[Index]`, `[rows]` |
//! | Manifest | `Manifest`, `Lineage` | `Manifest`, `[Lineage]` |

use crate::encryption::Keyring;
use crate::format::{BLOCK_BYTES, Block, Index, Lineage, Manifest, Position};
use bytes::Bytes;
use prost::Message;
use std::io::{self, Read as _, Write as _};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Most bytes of a message, and so the most memory that a file can ask for.
pub const SECTION_BYTES_MAX: usize = 2 << 30;
/// After so many bytes of a file its writer yields the CPU, which may be that of a member: the
/// kernel would leave it to the writer for milliseconds.
pub const STEP_BYTES: usize = 64 * 1024;
const SUM_BYTES: usize = 8;
const HEAD_BYTES: usize = 16;
/// One in so many steps of a section tells whether it is worth compressing.
const STEPS_PER_SAMPLE: usize = 8;
/// About how many times larger an index is in memory than as a message.
const INDEX_EXPANSION: usize = 4;
const ROWS_TAG: u32 = 1;
const UNREADABLE: DecodeError = DecodeError::Damaged("is damaged: it cannot be decoded");

/// The format of a history, with the keys for it.
#[derive(Clone)]
pub enum Codec {
    Plain,
    Encrypted(Keyring),
}

/// Why a file cannot be decoded.
#[derive(Debug, PartialEq, Eq)]
pub enum DecodeError {
    /// The text follows the file's name.
    Damaged(&'static str),
    /// It is encrypted to none of the identities.
    NoIdentity,
}

type Result<T> = std::result::Result<T, DecodeError>;

/// What the heads of a block's sections say, as far as the start of its file has them.
#[derive(Clone, Copy)]
pub struct BlockSizes {
    /// Bytes of the file up to the end of the index.
    pub index_end: usize,
    /// Bytes of the file, if they are known.
    pub file_end: Option<usize>,
    /// About the bytes of memory that it takes to read and decode the index, and the whole block.
    pub index_weight: usize,
    pub block_weight: usize,
}

#[derive(Clone, PartialEq, Message)]
struct Rows {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    rows: Vec<Bytes>,
}

impl Codec {
    /// The file of this name. The block weighs less than [`SECTION_BYTES_MAX`].
    pub fn encode_block(&self, name: &str, block: Block) -> io::Result<Bytes> {
        let mut file = Vec::new();
        if let Codec::Encrypted(_) = self {
            let position = self.readable(block.index.position.clone());
            let front = Index { position, is_encrypted: true, ..Index::default() };
            Codec::Plain.put_message(&mut file, name, &front)?;
        }
        self.put_message(&mut file, name, &block.index)?;
        let rows = Rows { rows: block.rows };
        let start = open_section(&mut file, rows.encoded_len());
        let mut stepped = start;
        for row in rows.rows {
            prost::encoding::bytes::encode(ROWS_TAG, &row, &mut file);
            if file.len() - stepped >= STEP_BYTES {
                stepped = file.len();
                std::thread::yield_now();
            }
        }
        self.close_section(&mut file, start, name)?;
        Ok(file.into())
    }

    pub fn encode_manifest(
        &self,
        name: &str,
        manifest: &Manifest,
        lineage: &Lineage,
    ) -> io::Result<Bytes> {
        let mut file = Vec::new();
        let after = self.readable(manifest.after.clone());
        Codec::Plain.put_message(&mut file, name, &Manifest { after, ..manifest.clone() })?;
        self.put_message(&mut file, name, lineage)?;
        Ok(file.into())
    }

    /// A position as those without an identity see it.
    pub fn readable(&self, position: Position) -> Position {
        match self {
            Codec::Plain => position,
            Codec::Encrypted(_) => Position { hashes: Vec::new(), ..position },
        }
    }

    /// Reads the heads of the sections. They are not verified yet.
    pub fn sizes(&self, start: &[u8]) -> BlockSizes {
        let sizes_at = |at: usize| Some((at + section_bytes(start.get(at..)?)?, at));
        let plain_bytes = |at: usize| length_at(start, at + SUM_BYTES + size_of::<u32>());
        let index = match self {
            Codec::Plain => sizes_at(0),
            Codec::Encrypted(_) => sizes_at(0).and_then(|(end, _)| sizes_at(end)),
        };
        let (index_end, index_at) = index.unwrap_or_default();
        let file_end = sizes_at(index_end).map(|(end, _)| end);
        let index_weight = index_end + plain_bytes(index_at).unwrap_or(0) * INDEX_EXPANSION;
        // As received, decrypted and decompressed.
        let rows_weight = 2 * file_end.map_or(BLOCK_BYTES, |end| end - index_end)
            + plain_bytes(index_end).unwrap_or(BLOCK_BYTES);
        BlockSizes { index_end, file_end, index_weight, block_weight: index_weight + rows_weight }
    }

    /// The first section of a block, which needs no identity.
    pub fn decode_front(name: &str, mut file: Bytes) -> Result<Index> {
        Codec::Plain.take_message(name, &mut file)
    }

    /// Verifies all checksums of a block without decrypting it, and returns its position.
    pub fn check_block(&self, name: &str, mut file: Bytes) -> Result<Position> {
        let front: Index = Codec::Plain.take_message(name, &mut file)?;
        if let Codec::Encrypted(_) = self {
            take_section(name, &mut file)?;
        }
        take_section(name, &mut file).map(|_| front.position)
    }

    /// Takes the index from the start of a block's file, and leaves the rows.
    pub fn take_index(&self, name: &str, file: &mut Bytes) -> Result<Index> {
        let front: Index = Codec::Plain.take_message(name, file)?;
        match (self, front.is_encrypted) {
            (Codec::Plain, false) => Ok(front),
            (Codec::Encrypted(_), true) => self.take_message(name, file),
            _ => Err(DecodeError::Damaged("is not in the format of this history")),
        }
    }

    /// Decodes what [`Codec::take_index`] has left.
    pub fn decode_rows(&self, name: &str, index: &Index, mut rest: Bytes) -> Result<Vec<Bytes>> {
        let Rows { rows } = self.take_message(name, &mut rest)?;
        if rows.len() != index.changes.len() {
            return Err(DecodeError::Damaged("is damaged: its rows are not those of its keys"));
        }
        Ok(rows)
    }

    /// Needs no identity, but verifies all checksums.
    pub fn decode_manifest(name: &str, mut file: Bytes) -> Result<Manifest> {
        let manifest = Codec::Plain.take_message(name, &mut file)?;
        if !file.is_empty() {
            take_section(name, &mut file)?;
        }
        Ok(manifest)
    }

    /// The lineage in a manifest's file; `None` from older recorders.
    pub fn decode_lineage(&self, name: &str, mut file: Bytes) -> Result<Option<Lineage>> {
        take_section(name, &mut file)?;
        (!file.is_empty()).then(|| self.take_message(name, &mut file)).transpose()
    }

    fn put_message(
        &self,
        file: &mut Vec<u8>,
        name: &str,
        message: &impl Message,
    ) -> io::Result<()> {
        let start = open_section(file, message.encoded_len());
        message.encode_raw(file);
        self.close_section(file, start, name)
    }

    fn close_section(&self, file: &mut Vec<u8>, start: usize, name: &str) -> io::Result<()> {
        let body = start + HEAD_BYTES;
        let (plain, plain_bytes) = (&file[body..], file.len() - body);
        // Values that a client has encrypted are not gone through in vain.
        let mut samples = plain.chunks(STEP_BYTES).step_by(STEPS_PER_SAMPLE);
        if samples.any(|sample| compressed(sample).is_some())
            && let Some(compressed) = compressed(plain)
        {
            file.truncate(body);
            file.extend(compressed);
        }
        if let Codec::Encrypted(keyring) = self {
            let payload = file.split_off(body);
            let mut writer = keyring.writer(&mut *file)?;
            for step in payload.chunks(STEP_BYTES) {
                writer.write_all(step)?;
                std::thread::yield_now();
            }
            writer.finish()?;
        }
        let lengths = [file.len() - body, plain_bytes].map(|bytes| (bytes as u32).to_le_bytes());
        file[start + SUM_BYTES..body].copy_from_slice(lengths.as_flattened());
        let (head, summed) = file[start..].split_at_mut(SUM_BYTES);
        head.copy_from_slice(&sum(name, summed));
        Ok(())
    }

    fn take_message<M: Message + Default>(&self, name: &str, file: &mut Bytes) -> Result<M> {
        let (mut stored, plain_bytes) = take_section(name, file)?;
        if let Codec::Encrypted(keyring) = self {
            stored = decrypt(keyring, &stored)?;
        }
        if stored.len() != plain_bytes {
            let plain = lz4_flex::block::decompress(&stored, plain_bytes);
            stored = plain.map_err(|_| UNREADABLE)?.into();
        }
        M::decode(stored).map_err(|_| UNREADABLE)
    }
}

/// Leaves space for the head of a section of so many bytes, and returns where that begins.
fn open_section(file: &mut Vec<u8>, bytes: usize) -> usize {
    assert!(bytes <= SECTION_BYTES_MAX, "a section of {bytes} bytes");
    file.reserve(HEAD_BYTES + bytes);
    file.extend([0; HEAD_BYTES]);
    file.len() - HEAD_BYTES
}

/// A small gain is not worth what every reader pays for it.
fn compressed(plain: &[u8]) -> Option<Vec<u8>> {
    Some(lz4_flex::block::compress(plain)).filter(|packed| packed.len() < plain.len() / 8 * 7)
}

/// Takes a section from the start of a file. Returns what it stores, and its message's length.
fn take_section(name: &str, file: &mut Bytes) -> Result<(Bytes, usize)> {
    let bytes = section_bytes(file).filter(|bytes| (HEAD_BYTES..=file.len()).contains(bytes));
    let section = file.split_to(bytes.ok_or(DecodeError::Damaged("is damaged: it ends too soon"))?);
    if section[..SUM_BYTES] != sum(name, &section[SUM_BYTES..]) {
        return Err(DecodeError::Damaged("is damaged: its checksum differs"));
    }
    let plain_bytes = length_at(&section, SUM_BYTES + size_of::<u32>());
    let plain_bytes = plain_bytes.filter(|bytes| *bytes <= SECTION_BYTES_MAX).ok_or(UNREADABLE)?;
    Ok((section.slice(HEAD_BYTES..), plain_bytes))
}

fn decrypt(keyring: &Keyring, age_file: &[u8]) -> Result<Bytes> {
    const FORGED: DecodeError = DecodeError::Damaged("is damaged: it cannot be decrypted");
    let mut reader = keyring.reader(age_file).map_err(|error| match error {
        age::DecryptError::NoMatchingKeys => DecodeError::NoIdentity,
        _ => FORGED,
    })?;
    let mut payload = Vec::with_capacity(age_file.len());
    reader.read_to_end(&mut payload).map_err(|_| FORGED)?;
    Ok(payload.into())
}

/// Bytes of the first section, if the file is long enough to tell.
fn section_bytes(file: &[u8]) -> Option<usize> {
    Some(HEAD_BYTES + length_at(file, SUM_BYTES)?)
}

fn length_at(file: &[u8], at: usize) -> Option<usize> {
    Some(u32::from_le_bytes(*file.get(at..)?.first_chunk()?) as usize)
}

fn sum(name: &str, bytes: &[u8]) -> [u8; SUM_BYTES] {
    xxh3_64_with_seed(bytes, xxh3_64(name.as_bytes())).to_le_bytes()
}
