//! The bytes of a target's files, in format 1.
//!
//! A file is one or two *sections*, each a protobuf message behind a head of three little-endian
//! numbers: XXH3 of all that follows it in the section (8 bytes, seeded with XXH3 of the file's
//! name, so that a file in the wrong place is damaged), the bytes stored (4), and the bytes of the
//! message (4). If those two differ, the message is stored as a block of LZ4.
//!
//! A manifest is a [`Base`]. Pieces and the parts of bases are [`Block`]s: first the keys, then the
//! rows, so that finding out which rows are needed reads little. Fields may be added; whatever an
//! older reader must not pass over needs a new [`FORMAT`].

use bytes::Bytes;
use prost::Message;
use std::collections::BTreeMap;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// What the file `format` says.
pub const FORMAT: &str = "rusd history 1\n";
/// Most bytes of a message, and so the most memory that a file can ask for.
pub const SECTION_BYTES_MAX: usize = 2 << 30;
/// A block is closed when its rows weigh this much. A piece ends with a whole revision.
pub const BLOCK_BYTES: usize = 4 << 20;
/// The bucket of etcd's file that has the keys.
pub const KEY_BUCKET: &[u8] = b"key";
const SUM_BYTES: usize = 8;
const HEAD_BYTES: usize = 16;
/// After so many bytes of a file its writer lets others have the processor, which may be that of a
/// member: the kernel would leave it to the writer for milliseconds.
pub const STEP_BYTES: usize = 64 * 1024;
/// One in so many steps of a section tells whether it is worth packing.
const STEPS_PER_SAMPLE: usize = 8;

/// What is wrong with a file, to stand behind its name.
type Damage = &'static str;

/// What is known of a row without reading it. Outside the bucket of keys there is only `key`.
#[derive(Clone, PartialEq, Message)]
pub struct Change {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(int64, tag = "2")]
    pub revision: i64,
    /// Its place within the revision, from 0.
    #[prost(int64, tag = "3")]
    pub sub: i64,
    #[prost(bool, tag = "4")]
    pub is_deletion: bool,
    #[prost(int64, tag = "5")]
    pub lease: i64,
    /// When the recorder got it, since the Unix epoch; 0 in a base.
    #[prost(int64, tag = "6")]
    pub time_ms: i64,
    /// The recorder was away or behind: it may have happened long before `time_ms`.
    #[prost(bool, tag = "7")]
    pub is_late: bool,
}

/// How far a stretch has come with a piece: all that a recorder needs to go on.
#[derive(Clone, PartialEq, Message)]
pub struct Position {
    /// The piece's number, from 0.
    #[prost(uint64, tag = "1")]
    pub piece: u64,
    /// From 1.
    #[prost(uint64, tag = "2")]
    pub branch: u64,
    #[prost(fixed64, tag = "3")]
    pub cluster_id: u64,
    /// Why the stretch began, for people.
    #[prost(string, tag = "4")]
    pub cause: String,
    /// The newest revision so far.
    #[prost(int64, tag = "5")]
    pub revision: i64,
    /// No change so far has a later time, and none to come an earlier one.
    #[prost(int64, tag = "6")]
    pub time_ms: i64,
    /// Hashes of the rows of the newest revisions; the last is that of `revision`.
    #[prost(fixed32, repeated, tag = "7")]
    pub hashes: Vec<u32>,
    /// The cluster's raft index was at least so far above its revision. A revision takes an entry
    /// of the log, so only a restore makes this less.
    #[prost(sint64, tag = "8")]
    pub index_lead: i64,
    /// What all rows so far weigh.
    #[prost(uint64, tag = "9")]
    pub weight_bytes: u64,
    /// `None` from older recorders, and from etcd 3.4, which has no AuthStatus.
    #[prost(message, optional, tag = "10")]
    pub auth: Option<AuthCheck>,
}

/// What AuthStatus reports. Every change of users, roles or authentication changes it.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AuthState {
    #[prost(bool, tag = "1")]
    pub is_enabled: bool,
    #[prost(uint64, tag = "2")]
    pub revision: u64,
}

/// The recorder's newest check of users and roles, which no watch reports.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AuthCheck {
    #[prost(message, required, tag = "1")]
    pub state: AuthState,
    /// The store's revisions up to this one were written with the users and roles of the newest
    /// base at that time.
    #[prost(int64, tag = "2")]
    pub unchanged_until: i64,
}

/// The first section of a block.
#[derive(Clone, PartialEq, Message)]
pub struct Index {
    /// In the order of their revisions.
    #[prost(message, repeated, tag = "1")]
    pub changes: Vec<Change>,
    /// Empty in a base.
    #[prost(message, required, tag = "2")]
    pub position: Position,
    /// The seconds that leases were granted for, by id; 0 for one that had ended when asked for.
    #[prost(btree_map = "int64, int64", tag = "3")]
    pub leases: BTreeMap<i64, i64>,
}

const ROWS_TAG: u32 = 1;

#[derive(Clone, PartialEq, Message)]
struct Rows {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    rows: Vec<Bytes>,
}

/// A piece, or a part of a base.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Block {
    pub index: Index,
    /// One for each change, as etcd's file has it.
    pub rows: Vec<Bytes>,
}

/// The manifest of a snapshot.
#[derive(Clone, PartialEq, Message)]
pub struct Base {
    /// Names its folder: when it was begun, in nanoseconds since the Unix epoch.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(int64, tag = "2")]
    pub revision: i64,
    /// When the store was so, in the times of the stretch.
    #[prost(int64, tag = "3")]
    pub time_ms: i64,
    /// When it was whole, by the recorder's clock as it stood.
    #[prost(int64, tag = "4")]
    pub whole_ms: i64,
    /// Of a piece that ends at or before `revision`: no earlier one is needed with this base.
    #[prost(message, required, tag = "5")]
    pub after: Position,
    /// In the order of their names.
    #[prost(message, repeated, tag = "6")]
    pub buckets: Vec<Bucket>,
    #[prost(uint64, tag = "7")]
    pub weight_bytes: u64,
}

/// A bucket of etcd's file, whose rows are in the parts `start..end`.
#[derive(Clone, PartialEq, Message)]
pub struct Bucket {
    #[prost(bytes = "bytes", tag = "1")]
    pub name: Bytes,
    #[prost(uint64, tag = "2")]
    pub start: u64,
    #[prost(uint64, tag = "3")]
    pub end: u64,
}

impl Change {
    /// About the bytes of memory that it takes with its row, and more than it takes in a file.
    pub fn weight(&self, row: &[u8]) -> usize {
        size_of::<(Change, Bytes)>() + self.key.len() + row.len()
    }
}

impl Block {
    pub fn push(&mut self, change: Change, row: Bytes) {
        self.index.changes.push(change);
        self.rows.push(row);
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Change, &Bytes)> {
        self.index.changes.iter().zip(&self.rows)
    }

    /// The file of this name. The block weighs less than [`SECTION_BYTES_MAX`].
    pub fn encode(self, name: &str) -> Bytes {
        let mut file = Vec::new();
        put_section(&mut file, name, &self.index);
        let rows = Rows { rows: self.rows };
        let start = open_section(&mut file, rows.encoded_len());
        let mut stepped = start;
        for row in rows.rows {
            prost::encoding::bytes::encode(ROWS_TAG, &row, &mut file);
            if file.len() - stepped >= STEP_BYTES {
                stepped = file.len();
                std::thread::yield_now();
            }
        }
        close_section(&mut file, start, name);
        file.into()
    }

    pub fn decode(name: &str, mut file: Bytes) -> Result<Block, Damage> {
        let index: Index = take_section(name, &mut file)?;
        let Rows { rows } = take_section(name, &mut file)?;
        if rows.len() != index.changes.len() {
            return Err("is damaged: its rows are not those of its keys");
        }
        Ok(Block { index, rows })
    }
}

/// Appends a section to the file of this name.
pub fn put_section(file: &mut Vec<u8>, name: &str, message: &impl Message) {
    let start = open_section(file, message.encoded_len());
    message.encode_raw(file);
    close_section(file, start, name);
}

/// Leaves room for the head of a section of so many bytes; where that begins.
fn open_section(file: &mut Vec<u8>, bytes: usize) -> usize {
    assert!(bytes <= SECTION_BYTES_MAX, "a section of {bytes} bytes");
    file.reserve(HEAD_BYTES + bytes);
    file.extend([0; HEAD_BYTES]);
    file.len() - HEAD_BYTES
}

/// A small gain is not worth what every reader pays for it.
fn packed(plain: &[u8]) -> Option<Vec<u8>> {
    Some(lz4_flex::block::compress(plain)).filter(|packed| packed.len() < plain.len() / 8 * 7)
}

fn close_section(file: &mut Vec<u8>, start: usize, name: &str) {
    let body = start + HEAD_BYTES;
    let (plain, plain_bytes) = (&file[body..], file.len() - body);
    // Encrypted values are not gone through in vain.
    let mut samples = plain.chunks(STEP_BYTES).step_by(STEPS_PER_SAMPLE);
    if samples.any(|sample| packed(sample).is_some())
        && let Some(packed) = packed(plain)
    {
        file.truncate(body);
        file.extend(packed);
    }
    let lengths = [file.len() - body, plain_bytes].map(|bytes| (bytes as u32).to_le_bytes());
    file[start + SUM_BYTES..body].copy_from_slice(lengths.as_flattened());
    let (head, summed) = file[start..].split_at_mut(SUM_BYTES);
    head.copy_from_slice(&sum(name, summed));
}

/// Bytes of the first section, if the file is long enough to tell.
pub fn section_bytes(file: &[u8]) -> Option<usize> {
    Some(HEAD_BYTES + length_at(file, SUM_BYTES)?)
}

/// Takes a section from the front of the file of this name.
pub fn take_section<M: Message + Default>(name: &str, file: &mut Bytes) -> Result<M, Damage> {
    const UNREADABLE: Damage = "is damaged: it cannot be decoded";
    let bytes = section_bytes(file).filter(|bytes| *bytes <= file.len());
    let section = file.split_to(bytes.ok_or("is damaged: it ends too soon")?);
    if section[..SUM_BYTES] != sum(name, &section[SUM_BYTES..]) {
        return Err("is damaged: its checksum differs");
    }
    let plain_bytes = length_at(&section, SUM_BYTES + size_of::<u32>());
    let plain_bytes = plain_bytes.filter(|bytes| *bytes <= SECTION_BYTES_MAX).ok_or(UNREADABLE)?;
    let mut plain = section.slice(HEAD_BYTES..);
    if plain.len() != plain_bytes {
        plain = lz4_flex::block::decompress(&plain, plain_bytes).map_err(|_| UNREADABLE)?.into();
    }
    M::decode(plain).map_err(|_| UNREADABLE)
}

fn length_at(file: &[u8], at: usize) -> Option<usize> {
    Some(u32::from_le_bytes(*file.get(at..)?.first_chunk()?) as usize)
}

fn sum(name: &str, bytes: &[u8]) -> [u8; SUM_BYTES] {
    xxh3_64_with_seed(bytes, xxh3_64(name.as_bytes())).to_le_bytes()
}
