//! The files of the log: their names, locks, preallocation and the copy of a broken one.

use super::reader::Segment;
use super::{NEXT_SEGMENT, SEGMENT_BYTES, WalError, io};
use crate::files::{if_found, read_write, unless_missing};
use crate::{ownership, space};
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use rustix::fs::FallocateFlags;
use rustix::io::retry_on_intr;
use std::ffi::OsStr;
use std::fs::File;
use std::os::unix::fs::{FileExt, MetadataExt as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// How often a lock is tried. A process that ends gives up the directory's lock a moment before
/// those of the segments.
const LOCK_TRIES: u32 = if cfg!(test) { 3 } else { 250 };
/// Between two tries.
const LOCK_PAUSE: Duration = Duration::from_millis(20);

pub(super) fn segment_name(seq: u64, index: u64) -> String {
    format!("{seq:016x}-{index:016x}.wal")
}

/// (sequence, first index) of a segment's file name.
fn parse_name(name: &str) -> Option<(u64, u64)> {
    let (seq, index) = name.strip_suffix(".wal")?.split_once('-')?;
    if seq.len() != 16 || index.len() != 16 {
        return None;
    }
    Some((u64::from_str_radix(seq, 16).ok()?, u64::from_str_radix(index, 16).ok()?))
}

/// Whether a file's name is a segment's.
pub(super) fn is_segment(name: &OsStr) -> bool {
    name.to_str().and_then(parse_name).is_some()
}

/// The index that a segment's name says its entries begin with.
pub(super) fn first_index(segment: &Segment) -> Option<u64> {
    parse_name(segment.path.file_name()?.to_str()?).map(|(_, index)| index)
}

/// Takes the exclusive lock on a segment, of the kind that etcd takes: for an open file
/// description, over the whole file. It excludes etcd, another log in this process, and rusd's
/// first versions, which took a POSIX lock here. They took a flock besides; on NFS and SMB the two
/// are one kind and exclude each other.
fn lock(file: &File, path: &Path) -> Result<(), WalError> {
    let whole = libc::flock {
        l_type: libc::F_WRLCK as libc::c_short,
        l_whence: libc::SEEK_SET as libc::c_short,
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    };
    for _ in 0..LOCK_TRIES {
        match fcntl(file, FcntlArg::F_OFD_SETLK(&whole)) {
            Ok(_) => return Ok(()),
            Err(Errno::EAGAIN | Errno::EACCES) => std::thread::sleep(LOCK_PAUSE),
            Err(errno) => return Err(io(path)(errno.into())),
        }
    }
    Err(WalError::Locked(path.to_owned()))
}

/// Makes the file `size` bytes long with zeros behind its end.
pub(super) fn preallocate(file: &File, path: &Path, size: u64) -> Result<(), WalError> {
    match retry_on_intr(|| rustix::fs::fallocate(file, FallocateFlags::empty(), 0, size)) {
        Ok(()) => Ok(()),
        Err(rustix::io::Errno::OPNOTSUPP) => file.set_len(size).map_err(io(path)),
        Err(errno) => Err(io(path)(errno.into())),
    }
}

/// Bytes of the file for which it has disk blocks.
pub(super) fn allocated_bytes(file: &File) -> u64 {
    /// The unit of `st_blocks`.
    const BLOCK_BYTES: u64 = 512;
    file.metadata().map_or(0, |found| found.len().min(found.blocks() * BLOCK_BYTES))
}

pub(super) fn create_segment(path: &Path, size: u64) -> Result<File, WalError> {
    // Removed first, not truncated: opening and closing could drop someone's lock, and what a
    // crash left in a temporary file must not come back behind the tail.
    unless_missing(std::fs::remove_file(path)).map_err(io(path))?;
    let file = read_write().create_new(true).open(path).map_err(io(path))?;
    lock(&file, path)?;
    ownership::inherit(&file, path);
    // ext4 keeps the part that it could allocate.
    preallocate(&file, path, size).inspect_err(|_| drop(std::fs::remove_file(path)))?;
    Ok(file)
}

/// Removes the segments that an etcd, or an earlier rusd, has prepared and left. Other files may
/// lie beside a log: only what has both the name and the size of such a segment is one (etcd
/// v3.5.17 `server/wal/file_pipeline.go` alloc).
pub(super) fn remove_prepared(dir: &Path) -> Result<(), WalError> {
    for path in ["0.tmp", "1.tmp", NEXT_SEGMENT].map(|name| dir.join(name)) {
        let is_prepared =
            |found: std::fs::Metadata| found.is_file() && found.len() == SEGMENT_BYTES;
        if std::fs::symlink_metadata(&path).is_ok_and(is_prepared) {
            std::fs::remove_file(&path).map_err(io(&path))?;
        }
    }
    Ok(())
}

pub(super) fn sync_dir(path: &Path) -> Result<File, WalError> {
    let file = File::open(path).map_err(io(path))?;
    file.sync_all().map_err(io(path))?;
    Ok(file)
}

/// Opens and locks every segment of a directory, in order.
pub(super) fn open_segments(dir: &Path) -> Result<Vec<Arc<Segment>>, WalError> {
    let entries = if_found(std::fs::read_dir(dir)).map_err(io(dir))?;
    let entries = entries.ok_or_else(|| WalError::Missing(dir.to_owned()))?;
    let mut names = Vec::new();
    for entry in entries {
        let name = entry.map_err(io(dir))?.file_name();
        match name.to_str().and_then(parse_name) {
            Some((seq, index)) => names.push((seq, index, name)),
            None if name.as_encoded_bytes().ends_with(b".tmp") => {}
            None => tracing::warn!(path = ?name, "ignored file in WAL directory"),
        }
    }
    names.sort_unstable();
    let mut segments: Vec<Arc<Segment>> = Vec::new();
    for (seq, _, name) in names {
        let path = dir.join(name);
        if let Some(before) = segments.last()
            && before.seq + 1 != seq
        {
            return Err(WalError::Corrupt {
                file: path,
                offset: 0,
                reason: format!("segment {:x} comes before it, one is missing", before.seq),
            });
        }
        let file = read_write().open(&path).map_err(io(&path))?;
        lock(&file, &path)?;
        segments.push(Arc::new(Segment { file, path, seq }));
    }
    Ok(segments)
}

/// Copies a segment that is about to be repaired, as etcd does.
pub(super) fn keep_broken(segment: &Segment) -> Result<(), WalError> {
    const CHUNK: usize = 1024 * 1024;
    let path = segment.path.with_extension("wal.broken");
    let size = segment.file.metadata().map_err(|e| segment.io(e))?.len();
    if !path.parent().is_none_or(|dir| space::has_room(dir, size, space::TEMPORARY_FILE_MARGINS)) {
        tracing::warn!(path = %path.display(), "no space for a copy of the torn segment");
        return Ok(());
    }
    // One that another user has left could not be overwritten.
    let _ = std::fs::remove_file(&path);
    let copy = read_write().create(true).truncate(true).open(&path).map_err(io(&path))?;
    let mut buf = vec![0; CHUNK];
    let mut at = 0;
    loop {
        let read = segment.file.read_at(&mut buf, at).map_err(|e| segment.io(e))?;
        if read == 0 {
            break;
        }
        copy.write_all_at(&buf[..read], at).map_err(io(&path))?;
        at += read as u64;
    }
    copy.sync_all().map_err(io(&path))
}
