//! Which file of a target holds what.
//!
//! ```text
//! format                            the version
//! stretches/S/pieces/G/N            piece N, in groups of a thousand
//! stretches/S/bases/ID/N            part N of a base
//! stretches/S/bases/ID/manifest     written last, removed first
//! ```

use super::format::{self, Base, Block, FORMAT, Index, Position};
use super::target::{self, Habits, Target};
use super::{Error, Result};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::Range;
use std::sync::Arc;

const FORMAT_FILE: &str = "format";
const STRETCHES: &str = "stretches";
/// Pieces in a folder: what S3 lists in one answer.
const GROUP_PIECES: u64 = 1000;
/// What is read first of a file whose index is wanted; most are shorter.
const INDEX_GUESS_BYTES: usize = 128 << 10;

/// A target with a history in it. Clones are the same; all calls block.
#[derive(Clone)]
pub struct Archive {
    target: Arc<dyn Target>,
    place: Arc<str>,
}

/// The number of a stretch, from 1, which names its files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StretchId(pub u64);

/// A stretch as it was found.
#[derive(Clone, Debug, Default)]
pub(super) struct Stretch {
    pub id: StretchId,
    /// Of its last piece that can be read; the default if there is none.
    pub end: Position,
    /// A piece behind that cannot be read, so that nothing can be added.
    pub is_torn: bool,
    /// Oldest first.
    pub bases: Vec<Base>,
    /// Ids of bases without a manifest that can be used.
    pub unfinished: Vec<u64>,
    /// What was found damaged, for people.
    pub damage: Vec<String>,
}

impl Stretch {
    /// The numbers of the pieces that stay as long as its bases do.
    pub fn pieces(&self) -> Range<u64> {
        self.bases.first().map_or(0, |base| base.after.piece)..self.end.piece + 1
    }

    /// Its newest revision. Only where pieces were lost is that a base's.
    pub fn newest(&self) -> i64 {
        self.bases.last().map_or(0, |base| base.revision).max(self.end.revision)
    }
}

impl StretchId {
    pub fn piece(self, number: u64) -> String {
        format!("{}/{number:012}", self.group(number / GROUP_PIECES))
    }

    pub fn part(self, base: &Base, number: u64) -> String {
        format!("{}/{number:06}", self.base(base.id))
    }

    fn folder(self) -> String {
        format!("{STRETCHES}/{:06}", self.0)
    }

    fn pieces(self) -> String {
        format!("{}/pieces", self.folder())
    }

    fn group(self, group: u64) -> String {
        format!("{}/{group:09}", self.pieces())
    }

    fn bases(self) -> String {
        format!("{}/bases", self.folder())
    }

    fn base(self, id: u64) -> String {
        format!("{}/{id}", self.bases())
    }

    fn manifest(self, id: u64) -> String {
        format!("{}/manifest", self.base(id))
    }
}

impl Archive {
    /// The history in a folder or at `s3://…`; an error if there is none, or one of another format.
    pub fn open(place: &str) -> Result<Archive> {
        let archive = Archive { target: target::open(place)?.into(), place: place.into() };
        archive.check_format()?;
        Ok(archive)
    }

    /// The same for a recorder, which begins one where there is none.
    pub fn create(place: &str) -> Result<Archive> {
        let archive = Archive { target: target::open(place)?.into(), place: place.into() };
        archive.mark()?;
        if archive.write(FORMAT_FILE, FORMAT.into())? {
            return Err(Error::Refused(format!(
                "{place} overwrites objects in spite of If-None-Match, so a history is not safe \
                 there; a newer version of its server may do"
            )));
        }
        Ok(archive)
    }

    /// Writes down the format, unless that is done.
    pub(super) fn mark(&self) -> Result<()> {
        match self.read(FORMAT_FILE, None) {
            Err(Error::Damaged { .. }) => self.write(FORMAT_FILE, FORMAT.into()).map(drop)?,
            read => read.map(drop)?,
        }
        self.check_format()
    }

    pub(super) fn habits(&self) -> Habits {
        self.target.habits()
    }

    /// All stretches that have a piece, the most recently written last. That is not the order of
    /// their ids, since a cluster that comes back continues its stretch. Those of one cluster keep
    /// that order, although a second recorder may append to an older one for a while.
    pub(super) fn stretches(&self) -> Result<Vec<Stretch>> {
        let (mut found, mut cluster_times) = (Vec::new(), BTreeMap::new());
        for id in self.numbers(STRETCHES)? {
            let Some(stretch) = self.stretch(StretchId(id))? else { continue };
            let time_ms = cluster_times.entry(stretch.end.cluster_id).or_insert(i64::MIN);
            *time_ms = stretch.end.time_ms.max(*time_ms);
            found.push((*time_ms, stretch));
        }
        found.sort_by_key(|(time_ms, stretch)| (*time_ms, stretch.id));
        Ok(found.into_iter().map(|(_, stretch)| stretch).collect())
    }

    /// The index of a block, without reading its rows.
    pub(super) fn index(&self, name: &str) -> Result<Index> {
        let mut file = self.read(name, Some(INDEX_GUESS_BYTES))?;
        if let Some(bytes) = format::section_bytes(&file).filter(|bytes| *bytes > file.len()) {
            file = self.read(name, Some(bytes))?;
        }
        format::take_section(name, &mut file).map_err(|why| self.damaged(name, why))
    }

    pub(super) fn block(&self, name: &str) -> Result<Block> {
        Block::decode(name, self.read(name, None)?).map_err(|why| self.damaged(name, why))
    }

    /// Adds a piece. Where the stretch stands with the piece of that number, which is another
    /// recorder's if that came first.
    pub(super) fn append(&self, stretch: StretchId, piece: Block) -> Result<Position> {
        let position = piece.index.position.clone();
        let name = stretch.piece(position.piece);
        match self.write(&name, piece.encode(&name))? {
            true => Ok(position),
            false => Ok(self.block(&name)?.index.position),
        }
    }

    /// Adds a part of a base.
    pub(super) fn add_part(&self, name: &str, part: Block) -> Result<()> {
        if !self.write(name, part.encode(name))? {
            // An earlier try whose answer was lost, which must have been whole.
            self.block(name)?;
        }
        Ok(())
    }

    /// Makes a base count, whose parts were added.
    pub(super) fn add_manifest(&self, stretch: StretchId, base: &Base) -> Result<()> {
        let folder = stretch.base(base.id);
        let parts = base.buckets.last().map_or(0, |bucket| bucket.end);
        // Another recorder takes a base for abandoned that is very long in the making.
        if !self.numbers(&folder)?.into_iter().eq(0..parts) {
            return Err(self.damaged(&folder, "has lost parts while it was written"));
        }
        let (name, mut file) = (stretch.manifest(base.id), Vec::new());
        format::put_section(&mut file, &name, base);
        self.write(&name, file.into()).map(drop)
    }

    pub(super) fn remove_base(&self, stretch: StretchId, id: u64) -> Result<()> {
        self.target.remove(&[stretch.manifest(id)]).map_err(Error::at(&self.place))?;
        self.remove_folder(&stretch.base(id))
    }

    pub(super) fn remove_pieces_before(&self, stretch: StretchId, first: u64) -> Result<()> {
        let groups = self.numbers(&stretch.pieces())?;
        for group in groups.into_iter().filter(|group| *group < first / GROUP_PIECES) {
            self.remove_folder(&stretch.group(group))?;
        }
        let beside = self.numbers(&stretch.group(first / GROUP_PIECES))?;
        let older = beside.into_iter().filter(|number| *number < first);
        let names: Vec<String> = older.map(|number| stretch.piece(number)).collect();
        self.target.remove(&names).map_err(Error::at(&self.place))
    }

    /// Removes a stretch whose bases are gone.
    pub(super) fn remove_stretch(&self, stretch: StretchId) -> Result<()> {
        self.remove_folder(&stretch.folder())
    }

    pub(super) fn sweep(&self) -> Result<()> {
        self.target.sweep().map_err(Error::at(&self.place))
    }

    pub(super) fn damaged(&self, name: &str, why: &'static str) -> Error {
        Error::Damaged { name: self.full(name), why }
    }

    fn check_format(&self) -> Result<()> {
        let place = &self.place;
        match self.read(FORMAT_FILE, None) {
            Ok(text) if text == FORMAT => Ok(()),
            Ok(text) => Err(Error::Refused(format!(
                "{place} has the format \"{:.40}\", and this rusd knows {:?}",
                text.trim_ascii().escape_ascii().to_string(),
                FORMAT.trim()
            ))),
            Err(Error::Damaged { .. }) => Err(Error::Refused(format!("{place} holds no history"))),
            Err(error) => Err(error),
        }
    }

    fn stretch(&self, id: StretchId) -> Result<Option<Stretch>> {
        let mut stretch = Stretch { id, ..Stretch::default() };
        // IMPORTANT: bases first, so that the end that is found has reached all of them.
        for base in self.numbers(&id.bases())? {
            let name = id.manifest(base);
            match self.read(&name, None).map(|mut file| format::take_section(&name, &mut file)) {
                Ok(Ok(manifest)) => stretch.bases.push(manifest),
                Ok(Err(why)) => {
                    stretch.damage.push(self.damaged(&name, why).to_string());
                    stretch.unfinished.push(base);
                }
                Err(Error::Damaged { .. }) => stretch.unfinished.push(base),
                Err(error) => return Err(error),
            }
        }
        stretch.bases.sort_by_key(|base| (base.revision, base.time_ms));
        for group in self.numbers(&id.pieces())?.into_iter().rev() {
            for number in self.numbers(&id.group(group))?.into_iter().rev() {
                match self.block(&id.piece(number)) {
                    Ok(last) => {
                        // While nobody writes, a base may be the newest sign of life.
                        let (mut end, bases) = (last.index.position, stretch.bases.iter());
                        end.time_ms = bases.map(|base| base.time_ms).fold(end.time_ms, i64::max);
                        return Ok(Some(Stretch { end, ..stretch }));
                    }
                    Err(Error::Damaged { .. }) if stretch.is_torn => {}
                    Err(error @ Error::Damaged { .. }) => stretch.damage.push(error.to_string()),
                    Err(error) => return Err(error),
                }
                stretch.is_torn = true;
            }
        }
        if let Some(base) = stretch.bases.last() {
            stretch.damage.push(self.damaged(&id.pieces(), "has no whole piece").to_string());
            (stretch.end, stretch.is_torn) = (base.after.clone(), true);
        }
        Ok(stretch.is_torn.then_some(stretch))
    }

    /// The names in a folder that are numbers, ascending. Others are not ours.
    fn numbers(&self, folder: &str) -> Result<Vec<u64>> {
        let names = self.target.list(folder).map_err(Error::at(self.full(folder)))?;
        let mut numbers: Vec<u64> = names.iter().filter_map(|name| name.parse().ok()).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    fn read(&self, name: &str, bytes_max: Option<usize>) -> Result<Bytes> {
        self.target.read(name, bytes_max).map_err(|source| match source.kind() {
            ErrorKind::NotFound => self.damaged(name, "is missing"),
            _ => Error::Io { name: self.full(name), source },
        })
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
