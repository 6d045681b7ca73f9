//! Recognises files: whether a path still names an open file, whether a file was written or copied,
//! and whether etcd's database file is in a state that the engine was built from or has written.

use bytes::Bytes;
use ring::digest::{SHA256, digest};
use rusd_bbolt::{self as bbolt, Db};
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

/// The part of a meta page that a transaction changes: its header and its numbers.
const META_BYTES: usize = 80;
/// The file in the engine's directory that holds its [`Origin`].
pub const ORIGIN_FILE: &str = "ORIGIN";
/// Within one page of the page cache, so that a kill cannot tear a write. The last four are a CRC.
const ORIGIN_BYTES: usize = 512;

/// A file's inode and times. The times count from the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileTimes {
    pub inode: u64,
    /// Zero where the file system does not record it.
    pub created: Duration,
    /// The last write. `cp -a` and `tar` set it to that of the original.
    pub modified: Duration,
    /// The last change of contents or attributes. No program can set it.
    pub changed: Duration,
}

impl FileTimes {
    pub fn of(metadata: &Metadata) -> FileTimes {
        let time = |seconds: i64, nanos: i64| {
            Duration::new(seconds.try_into().unwrap_or(0), nanos.try_into().unwrap_or(0))
        };
        let created = metadata.created().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        FileTimes {
            inode: metadata.ino(),
            created: created.unwrap_or_default(),
            modified: time(metadata.mtime(), metadata.mtime_nsec()),
            changed: time(metadata.ctime(), metadata.ctime_nsec()),
        }
    }

    pub(crate) fn at(path: &Path) -> Option<FileTimes> {
        Some(FileTimes::of(&std::fs::metadata(path).ok()?))
    }

    /// Whether the last change was a write, and not one of times, owner or mode.
    pub fn was_last_written(&self) -> bool {
        self.modified == self.changed
    }
}

pub fn is_same_file(a: &Metadata, b: &Metadata) -> bool {
    (a.dev(), a.ino()) == (b.dev(), b.ino())
}

/// Whether `path` no longer names this open file, which was deleted, moved or replaced. False if
/// the system cannot tell.
pub fn is_unlinked(file: &File, path: &Path) -> bool {
    match std::fs::metadata(path) {
        Ok(named) => file.metadata().is_ok_and(|open| !is_same_file(&named, &open)),
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}

/// Why a file has no [`Fingerprint`].
#[derive(Debug, thiserror::Error)]
pub enum FingerprintError {
    /// It is not a bbolt file.
    #[error(transparent)]
    File(#[from] bbolt::Error),
    #[error("fingerprint: {0}")]
    Io(#[from] io::Error),
}

/// One state of etcd's database file: its two meta pages, its size and its times.
pub struct Fingerprint {
    meta_pages: [[u8; META_BYTES]; 2],
    pub metadata: Metadata,
}

impl Fingerprint {
    pub fn of(file: &File) -> Result<Fingerprint, FingerprintError> {
        let mut meta_pages = [[0; META_BYTES]; 2];
        let page_bytes = Db::open(file)?.meta().page_bytes;
        file.read_exact_at(&mut meta_pages[0], 0)?;
        file.read_exact_at(&mut meta_pages[1], page_bytes.into())?;
        Ok(Fingerprint { meta_pages, metadata: file.metadata()? })
    }

    /// The file once `page` has been written as meta page `id`.
    pub fn with_meta_page(mut self, id: u64, page: &[u8]) -> Fingerprint {
        self.meta_pages[id as usize].copy_from_slice(&page[..META_BYTES]);
        self
    }

    /// A digest of the meta pages. A transaction changes it; a write to free pages does not.
    pub fn state(&self) -> Bytes {
        sha256(self.meta_pages.as_flattened())
    }

    /// A digest that any write changes, followed by [`Fingerprint::state`].
    pub fn whole(&self) -> Bytes {
        let file = &self.metadata;
        let numbers = [file.len() as i64, file.mtime(), file.mtime_nsec()].map(i64::to_be_bytes);
        let all = [self.meta_pages.as_flattened(), numbers.as_flattened()].concat();
        [sha256(&all), self.state()].concat().into()
    }

    /// A digest of each meta page, in hexadecimal. A transaction changes one of the two.
    pub fn page_digests(&self) -> [String; 2] {
        self.meta_pages.map(|page| sha256(&page).iter().map(|byte| format!("{byte:02x}")).collect())
    }

    /// Whether the engine in `engine_dir` has imported or written the file, and nothing has touched
    /// it since. An interrupted checkpoint is no touch. Does not open the engine.
    pub fn is_known_to(&self, engine_dir: &Path) -> bool {
        Origin::read(engine_dir).matches(self)
    }
}

fn sha256(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(digest(&SHA256, bytes).as_ref())
}

/// The states of the database file that an engine's rows belong to.
#[derive(Debug, Default, PartialEq)]
pub struct Origin {
    /// [`Fingerprint::whole`] of the file that was imported, or written last.
    pub whole: Option<Bytes>,
    /// During a checkpoint, each [`Fingerprint::state`] in which a crash may leave the file.
    pub writing: Option<Bytes>,
}

impl Origin {
    /// Empty if the file is missing or damaged.
    pub fn read(engine_dir: &Path) -> Origin {
        let file = File::open(engine_dir.join(ORIGIN_FILE)).ok();
        file.and_then(|file| Origin::read_from(&file)).unwrap_or_default()
    }

    pub fn read_from(file: &File) -> Option<Origin> {
        let mut bytes = [0; ORIGIN_BYTES];
        file.read_exact_at(&mut bytes, 0).ok()?;
        let (mut rest, _) = bytes.split_last_chunk().filter(|(rest, sum)| **sum == crc(rest))?;
        let mut field = || {
            let length = *rest.split_off_first()?;
            let field = rest.split_off(..usize::from(length))?;
            Some((length > 0).then(|| Bytes::copy_from_slice(field)))
        };
        Some(Origin { whole: field()?, writing: field()? })
    }

    pub fn write_to(&self, file: &File) -> io::Result<()> {
        let mut bytes = Vec::new();
        for field in [&self.whole, &self.writing].map(|field| field.as_deref().unwrap_or(&[])) {
            bytes.push(u8::try_from(field.len()).expect("a field holds a few digests"));
            bytes.extend(field);
        }
        assert!(bytes.len() <= ORIGIN_BYTES - size_of::<u32>(), "{} bytes", bytes.len());
        bytes.resize(ORIGIN_BYTES - size_of::<u32>(), 0);
        bytes.extend(crc(&bytes));
        file.write_all_at(&bytes, 0)
    }

    pub fn matches(&self, file: &Fingerprint) -> bool {
        let (state, writing) = (file.state(), self.writing.as_deref().unwrap_or(&[]));
        self.whole == Some(file.whole()) || writing.chunks(state.len()).any(|one| one == state)
    }
}

/// Inverted, so that a file of zeros is not valid.
fn crc(bytes: &[u8]) -> [u8; 4] {
    (!crc32c::crc32c(bytes)).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_is_read_back_unless_it_is_damaged() {
        let file = tempfile::tempfile().unwrap();
        for (writing, damage) in [(None, &[1][..]), (Some(vec![8; 64].into()), &[0; 512])] {
            let origin = Origin { whole: Some(vec![7; 64].into()), writing };
            origin.write_to(&file).unwrap();
            assert_eq!(Origin::read_from(&file), Some(origin));
            file.write_all_at(damage, 0).unwrap();
            assert_eq!(Origin::read_from(&file), None);
        }
    }
}
