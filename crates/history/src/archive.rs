//! A history in its target: reads, writes and removes single files. `run` has their names.

mod open;
mod survey;

pub(crate) use open::{Format, create, open};

use crate::codec::{BlockSizes, Codec, DecodeError};
use crate::encryption::Keyring;
use crate::format::{AuthState, Block, Index, Lineage, Manifest, Position};
use crate::run::{GROUP_SEGMENTS, RunId};
use crate::target::{self, Habits, Target};
use crate::{Error, Result};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::Range;
use std::sync::Arc;

/// Bytes that are read first of a block. Most segments are shorter, and take only this request.
const START_BYTES: usize = 256 << 10;

/// A target with a history in it. Clones are the same; all calls block.
#[derive(Clone)]
pub struct Archive {
    target: Arc<dyn Target>,
    place: Arc<str>,
    codec: Codec,
    /// The file `format` was missing, and the format was taken from a segment.
    lacks_format: bool,
}

/// The rows of a small bucket.
pub(crate) type Table = BTreeMap<Bytes, Bytes>;

/// The first bytes of a block's file, or all of them.
pub(crate) struct BlockStart {
    bytes: Bytes,
    pub sizes: BlockSizes,
}

/// The rows of a block whose index is decoded.
pub(crate) struct EncodedRows {
    /// `None` if they are yet to be read.
    bytes: Option<Bytes>,
    pub sizes: BlockSizes,
}

impl BlockStart {
    pub fn is_whole(&self) -> bool {
        self.sizes.file_end.is_some_and(|end| end <= self.bytes.len())
    }
}

impl EncodedRows {
    pub fn is_read(&self) -> bool {
        self.bytes.is_some()
    }
}

impl Archive {
    /// The history in a folder or at `s3://…`; an error if there is none, or one of an unknown
    /// format. Of an encrypted one, only the overview can be read.
    pub fn open(place: &str) -> Result<Archive> {
        open(target::open(place)?.into(), place, Keyring::default())
    }

    /// The same for a recorder, which begins one where there is none. It is not encrypted.
    pub fn create(place: &str) -> Result<Archive> {
        create(target::open(place)?.into(), place, Keyring::default())
    }

    pub(crate) fn habits(&self) -> Habits {
        self.target.habits()
    }

    pub(crate) fn format(&self) -> Format {
        match self.codec {
            Codec::Plain => Format::Plain,
            Codec::Encrypted(_) => Format::Encrypted,
        }
    }

    /// Whether keys and values are out of reach, for lack of any identity.
    pub(crate) fn is_locked(&self) -> bool {
        matches!(&self.codec, Codec::Encrypted(keyring) if !keyring.can_decrypt())
    }

    pub(crate) fn is_writable(&self) -> bool {
        !matches!(&self.codec, Codec::Encrypted(keyring) if !keyring.can_encrypt())
    }

    /// What a reader should know about the history as a whole.
    pub(crate) fn warning(&self) -> Option<String> {
        let name = self.full(open::FORMAT_FILE);
        self.lacks_format.then(|| format!("{name} is missing; the other files show the format"))
    }

    pub(crate) fn block_start(&self, name: &str) -> Result<BlockStart> {
        let bytes = self.read(name, Some(START_BYTES))?;
        Ok(BlockStart { sizes: self.codec.sizes(&bytes), bytes })
    }

    /// Decodes the index of a block, and first reads the rest of it if `start` ends too soon.
    pub(crate) fn index_from(&self, name: &str, start: BlockStart) -> Result<(Index, EncodedRows)> {
        let is_whole = start.is_whole();
        let BlockStart { mut bytes, sizes } = start;
        if sizes.index_end > bytes.len() {
            bytes = self.read(name, Some(sizes.index_end))?;
        }
        let index = self.codec.take_index(name, &mut bytes).map_err(self.undecodable(name))?;
        Ok((index, EncodedRows { bytes: is_whole.then_some(bytes), sizes }))
    }

    /// Decodes the rows of a block, and first reads them if that is needed.
    pub(crate) fn rows(&self, name: &str, index: &Index, rows: EncodedRows) -> Result<Vec<Bytes>> {
        match rows.bytes {
            Some(rest) => self.codec.decode_rows(name, index, rest).map_err(self.undecodable(name)),
            None => Ok(self.block(name)?.rows),
        }
    }

    pub(crate) fn index(&self, name: &str) -> Result<Index> {
        Ok(self.index_from(name, self.block_start(name)?)?.0)
    }

    pub(crate) fn block(&self, name: &str) -> Result<Block> {
        let mut file = self.read(name, None)?;
        let index = self.codec.take_index(name, &mut file).map_err(self.undecodable(name))?;
        let rows = self.codec.decode_rows(name, &index, file).map_err(self.undecodable(name))?;
        Ok(Block { index, rows })
    }

    /// The position after a segment. It needs no identity.
    pub(crate) fn position(&self, run: RunId, number: u64) -> Result<Position> {
        let name = &run.segment(number);
        let front = match self.codec {
            Codec::Plain => self.index(name)?,
            Codec::Encrypted(_) => Codec::decode_front(name, self.block_start(name)?.bytes)
                .map_err(self.undecodable(name))?,
        };
        Ok(front.position)
    }

    /// Verifies the checksums of a whole block, and returns its position. It needs no identity.
    pub(crate) fn check_block(&self, name: &str) -> Result<Position> {
        self.codec.check_block(name, self.read(name, None)?).map_err(self.undecodable(name))
    }

    /// `None` for a snapshot of an older recorder.
    pub(crate) fn lineage(&self, run: RunId, snapshot: &Manifest) -> Result<Option<Lineage>> {
        let name = &run.manifest(snapshot.id);
        self.codec.decode_lineage(name, self.read(name, None)?).map_err(self.undecodable(name))
    }

    /// Reads a small bucket of a snapshot.
    pub(crate) fn table(&self, run: RunId, snapshot: &Manifest, bucket: &[u8]) -> Result<Table> {
        let mut table = Table::new();
        for number in snapshot.parts_of(bucket) {
            let part = self.block(&run.part(snapshot.id, number))?;
            table.extend(part.iter().map(|(change, row)| (change.key.clone(), row.clone())));
        }
        Ok(table)
    }

    /// The state of authentication in a snapshot. It needs no identity.
    pub(crate) fn auth_state(&self, run: RunId, snapshot: &Manifest) -> Result<AuthState> {
        match snapshot.auth {
            Some(state) => Ok(state),
            None => Ok(AuthState::of_rows(&self.table(run, snapshot, AuthState::BUCKET)?)),
        }
    }

    /// Adds a segment. Returns the position after the segment of that number, which is another
    /// recorder's if that came first.
    pub(crate) fn append(&self, run: RunId, segment: Block) -> Result<Position> {
        let position = self.codec.readable(segment.index.position.clone());
        let name = run.segment(position.segment);
        if self.write_block(&name, segment)? { Ok(position) } else { self.check_block(&name) }
    }

    pub(crate) fn add_part(&self, name: &str, part: Block) -> Result<()> {
        if !self.write_block(name, part)? {
            // An earlier attempt whose response was lost, which must have been complete.
            self.check_block(name)?;
        }
        Ok(())
    }

    /// Makes a snapshot count, whose parts were added.
    pub(crate) fn add_manifest(
        &self,
        run: RunId,
        manifest: &Manifest,
        lineage: &Lineage,
    ) -> Result<()> {
        // Another recorder takes a snapshot for abandoned that is very long in the making.
        self.check_parts(run, manifest)?;
        let name = run.manifest(manifest.id);
        let file = self.codec.encode_manifest(&name, manifest, lineage);
        self.write(&name, file.map_err(Error::at(self.full(&name)))?).map(drop)
    }

    /// Fails with [`Error::Damaged`] if a part of a snapshot is missing. It reads none of them.
    pub(crate) fn check_parts(&self, run: RunId, snapshot: &Manifest) -> Result<()> {
        self.check_some_parts(run, snapshot, 0..snapshot.part_count())
    }

    pub(crate) fn check_some_parts(
        &self,
        run: RunId,
        snapshot: &Manifest,
        mut numbers: Range<u64>,
    ) -> Result<()> {
        let present = self.numbers(&run.snapshot_folder(snapshot.id))?;
        match numbers.find(|number| present.binary_search(number).is_err()) {
            Some(number) => Err(self.missing(&run.part(snapshot.id, number))),
            None => Ok(()),
        }
    }

    pub(crate) fn remove_snapshot(&self, run: RunId, id: u64) -> Result<()> {
        self.target.remove(&[run.manifest(id)]).map_err(Error::at(&self.place))?;
        self.remove_folder(&run.snapshot_folder(id))
    }

    pub(crate) fn remove_segments_before(&self, run: RunId, first: u64) -> Result<()> {
        let groups = self.numbers(&run.segments_folder())?;
        for group in groups.into_iter().filter(|group| *group < first / GROUP_SEGMENTS) {
            self.remove_folder(&run.group_folder(group))?;
        }
        let beside = self.numbers(&run.group_folder(first / GROUP_SEGMENTS))?;
        let older = beside.into_iter().filter(|number| *number < first);
        let names: Vec<String> = older.map(|number| run.segment(number)).collect();
        self.target.remove(&names).map_err(Error::at(&self.place))
    }

    /// Removes a run whose snapshots are gone.
    pub(crate) fn remove_run(&self, run: RunId) -> Result<()> {
        self.remove_folder(&run.folder())
    }

    pub(crate) fn sweep(&self) -> Result<()> {
        self.target.sweep().map_err(Error::at(&self.place))
    }

    fn missing(&self, name: &str) -> Error {
        Error::Damaged { name: self.full(name), why: "is missing" }
    }

    /// For `map_err`.
    fn undecodable(&self, name: &str) -> impl Fn(DecodeError) -> Error {
        move |error| match error {
            DecodeError::Damaged(why) => Error::Damaged { name: self.full(name), why },
            DecodeError::NoIdentity if self.is_locked() => Error::Refused(format!(
                "{} is encrypted: name the file with its private key by --identity",
                self.place
            )),
            DecodeError::NoIdentity => Error::Refused(format!(
                "{} is encrypted to none of these identities; if the recipients have changed, \
                 give an --identity for each",
                self.full(name)
            )),
        }
    }

    /// The names in a folder that are numbers, ascending. Others are not ours.
    fn numbers(&self, folder: &str) -> Result<Vec<u64>> {
        let names = self.target.list(folder).map_err(Error::at(self.full(folder)))?;
        let mut numbers: Vec<u64> = names.iter().filter_map(|name| name.parse().ok()).collect();
        numbers.sort_unstable();
        numbers.dedup();
        Ok(numbers)
    }

    fn read(&self, name: &str, bytes_max: Option<usize>) -> Result<Bytes> {
        self.target.read(name, bytes_max).map_err(|source| match source.kind() {
            ErrorKind::NotFound => self.missing(name),
            _ => Error::Io { name: self.full(name), source },
        })
    }

    fn write_block(&self, name: &str, block: Block) -> Result<bool> {
        self.write(name, self.codec.encode_block(name, block).map_err(Error::at(self.full(name)))?)
    }

    fn write(&self, name: &str, file: Bytes) -> Result<bool> {
        self.target.create(name, file).map_err(Error::at(self.full(name)))
    }

    fn remove_folder(&self, folder: &str) -> Result<()> {
        self.target.remove_folder(folder).map_err(Error::at(self.full(folder)))
    }

    fn full(&self, name: &str) -> String {
        format!("{}/{name}", self.place.trim_end_matches('/'))
    }
}
