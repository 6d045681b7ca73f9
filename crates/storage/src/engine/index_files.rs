//! The saved key index (`mvcc/index_checkpoint.rs`): a file for each of its parts, beside the
//! tables. Nothing is lost with them: a start that finds none, or a damaged one, looks at all rows.
//!
//! A file begins with the part's label, its own length and a sum of both. Then come pieces, each
//! with its length and sum.

use super::Engine;
use rusd_mvcc::backend::{Backend as _, BackendError, Label, Part, Piece};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// What their names begin with; the number of the part follows.
const NAME: &str = "KEYS-";
/// A part that is being written.
const UNFINISHED: &str = "KEYS.new";
const HEAD_BYTES: usize = size_of::<Label>() + 8 + 4;
/// How long to wait for the next piece at a time, and how often in a row.
const WAIT: Duration = Duration::from_millis(1);
const WAITS_MAX: usize = 10_000;

fn sum(bytes: &[u8]) -> [u8; 4] {
    // Of nothing but zeros it would be right, too.
    (!crc32c::crc32c(bytes)).to_be_bytes()
}

/// The number of the part in a file of this name, if it holds one.
pub(super) fn number_of(name: &OsStr) -> Option<u64> {
    name.to_str()?.strip_prefix(NAME)?.parse().ok()
}

impl Engine {
    /// The files of the parts with their numbers, in order.
    fn part_files(&self) -> io::Result<Vec<(u64, PathBuf)>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.shared.dir)? {
            let entry = entry?;
            found.extend(number_of(&entry.file_name()).map(|number| (number, entry.path())));
        }
        found.sort_unstable();
        Ok(found)
    }

    pub(super) fn write_part(
        &self,
        is_first: bool,
        next: &mut dyn FnMut() -> Piece,
    ) -> Result<u64, BackendError> {
        let path = self.shared.dir.join(UNFINISHED);
        let failed = |error: io::Error| BackendError(format!("{}: {error}", path.display()));
        let written = File::create(&path).and_then(|mut file| {
            file.write_all(&[0; HEAD_BYTES])?;
            write_pieces(&mut file, next)
        });
        let Some(bytes) = written.map_err(failed)? else {
            fs::remove_file(&path).map_err(failed)?;
            return Ok(0);
        };
        // It must have no version that the tables lack after a kill.
        self.flush()?;
        let before = self.part_files().map_err(failed)?;
        let number = before.last().map_or(0, |(number, _)| number + 1);
        fs::rename(&path, self.shared.dir.join(format!("{NAME}{number}"))).map_err(failed)?;
        if is_first {
            for (_, path) in before {
                fs::remove_file(path).map_err(failed)?;
            }
        }
        Ok(bytes)
    }

    pub(super) fn remove_parts(&self) {
        for (_, path) in self.part_files().unwrap_or_default() {
            if let Err(error) = fs::remove_file(&path) {
                tracing::warn!(file = %path.display(), %error, "cannot remove a saved key index");
            }
        }
    }

    pub(super) fn read_parts(&self) -> Vec<Part> {
        let files = self.part_files().unwrap_or_default();
        let part = |(_, path): (u64, PathBuf)| match open(&path) {
            Ok(part) => Some(part),
            Err(error) => {
                tracing::warn!(file = %path.display(), %error, "a saved key index is of no use");
                None
            }
        };
        // Those behind one that is missing are of no use either, and their labels say so.
        files.into_iter().filter_map(part).collect()
    }
}

/// Writes what comes, and the label before it. None if it is void.
fn write_pieces(file: &mut File, next: &mut dyn FnMut() -> Piece) -> io::Result<Option<u64>> {
    let mut waits = 0;
    let label = loop {
        match next() {
            Piece::Bytes(piece) => {
                waits = 0;
                let len = u32::try_from(piece.len()).map_err(io::Error::other)?;
                file.write_all(&len.to_be_bytes())?;
                file.write_all(&sum(&piece))?;
                file.write_all(&piece)?;
                // Little at a time, so that the log's syncs come between.
                file.sync_data()?;
            }
            Piece::Later if waits == WAITS_MAX => return Err(io::ErrorKind::TimedOut.into()),
            Piece::Later => {
                waits += 1;
                std::thread::sleep(WAIT);
            }
            Piece::End(label) => break label,
            Piece::Void => return Ok(None),
        }
    };
    let bytes = file.stream_position()?;
    let head = [&label.concat()[..], &bytes.to_be_bytes()].concat();
    file.write_all_at(&[&head[..], &sum(&head)].concat(), 0)?;
    Ok(Some(bytes))
}

fn open(path: &Path) -> io::Result<Part> {
    let mut file = File::open(path)?;
    let bytes = file.metadata()?.len();
    let mut head = [0; HEAD_BYTES];
    file.read_exact(&mut head)?;
    let (numbers, expected) = head.as_chunks::<8>();
    let [label @ .., length] = numbers else { unreachable!("it has that many bytes") };
    if sum(numbers.as_flattened()) != expected || u64::from_be_bytes(*length) != bytes {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let label = label.try_into().map_err(io::Error::other)?;
    let mut left = bytes - HEAD_BYTES as u64;
    let path = path.to_owned();
    let pieces = std::iter::from_fn(move || {
        let piece = (left > 0).then(|| read_piece(&mut file, &mut left))?;
        if let Err(error) = &piece {
            tracing::warn!(file = %path.display(), %error, "a saved key index is damaged");
            left = 0;
        }
        Some(piece.map_err(|error| BackendError(format!("{}: {error}", path.display()))))
    });
    Ok(Part { label, bytes, pieces: Box::new(pieces) })
}

fn read_piece(file: &mut File, left: &mut u64) -> io::Result<Vec<u8>> {
    let mut head = [0; 8];
    file.read_exact(&mut head)?;
    let (len, expected) = head.split_at(4);
    let len = len.try_into().map_or(0, u32::from_be_bytes);
    *left = left
        .checked_sub(u64::from(len) + 8)
        .ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
    let mut piece = vec![0; len as usize];
    file.read_exact(&mut piece)?;
    if sum(&piece) != expected {
        return Err(io::ErrorKind::InvalidData.into());
    }
    Ok(piece)
}
