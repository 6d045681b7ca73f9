//! A database file whose name another file has taken.
//!
//! `etcdutl defrag` opens `member/snap/db`, waits for its lock, copies it, and renames the copy to
//! that name. If the file is replaced while the tool waits, the tool gets the old one and installs
//! stale data. Holding the lock would only delay that until the member stops. So the old file's
//! meta pages are made invalid before its lock is released, and the tool fails to open it. The file
//! is never emptied: bbolt would initialize it, and the tool would install an empty store.

use crate::file_identity::is_same_file;
use rusd_bbolt::{Db, PAGE_BYTES};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

/// Where bbolt's magic number is in a meta page.
const MAGIC_OFFSET: u64 = 16;
/// Overwrites the magic number.
const INVALID_MAGIC: &[u8; 4] = b"gone";
/// The mode bit of a link in `/proc/PID/fd` that says that the file is open for writing.
const OPEN_FOR_WRITING: u32 = 0o200;

/// How other processes have a file open. Those of other users or PID namespaces may be invisible.
#[derive(Clone, Copy, Debug, Default)]
struct Openers {
    writes: bool,
    /// A reader, such as a backup that has just begun, has yet to copy the meta pages.
    needs_meta_pages: bool,
}

/// Whether another process is seen to have `file` open for writing. While the member has the lock,
/// that is a tool which waits for it.
pub(crate) fn has_waiting_writer(file: &File) -> bool {
    file.metadata().is_ok_and(|found| openers(&found, 0).writes)
}

/// Keeps tools from using `file`. Call it once the rename is durable, before the lock is released.
/// The member's own readers have the meta pages in memory.
///
/// A file that has another name or a reader at its start is somebody's backup. It stays valid
/// unless a waiting tool is seen too.
pub(crate) fn invalidate(file: &File) -> io::Result<()> {
    let found = file.metadata()?;
    let page_bytes = Db::open(file).map_or(PAGE_BYTES as u64, |db| db.meta().page_bytes.into());
    let openers = openers(&found, 2 * page_bytes);
    if openers.writes {
        tracing::warn!(
            "other-links" = found.nlink(),
            "another process waits for the lock of the replaced database file: it will find that \
             file invalid, so that it cannot install stale data"
        );
    } else if found.nlink() > 0 || openers.needs_meta_pages {
        return Ok(());
    }
    [0, page_bytes]
        .iter()
        .try_for_each(|page| file.write_all_at(INVALID_MAGIC, page + MAGIC_OFFSET))
}

/// `meta_bytes` is the length of the meta pages.
fn openers(file: &Metadata, meta_bytes: u64) -> Openers {
    let (mut openers, own) = (Openers::default(), fs::read_link("/proc/self").ok());
    let entries = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten();
    for process in entries(Path::new("/proc")) {
        let id = process.file_name();
        let is_process = id.as_encoded_bytes().iter().all(u8::is_ascii_digit);
        if !is_process || own.as_deref() == Some(Path::new(&id)) {
            continue;
        }
        for link in entries(&process.path().join("fd")) {
            if !leads_to(&link.path(), file) {
                continue;
            }
            openers.writes |= link.metadata().is_ok_and(|it| it.mode() & OPEN_FOR_WRITING != 0);
            let position = position(&process.path().join("fdinfo").join(link.file_name()));
            openers.needs_meta_pages |= position.is_some_and(|position| position < meta_bytes);
        }
    }
    openers
}

fn leads_to(link: &Path, file: &Metadata) -> bool {
    // The name comes first: a `stat` of any open file could hang on a dead network mount.
    let is_named = |target: &str| target.trim_end_matches(" (deleted)").ends_with("/db");
    fs::read_link(link).is_ok_and(|target| is_named(&target.to_string_lossy()))
        && fs::metadata(link).is_ok_and(|it| is_same_file(&it, file))
}

fn position(fdinfo: &Path) -> Option<u64> {
    let text = fs::read_to_string(fdinfo).ok()?;
    text.lines().find_map(|line| line.strip_prefix("pos:"))?.trim().parse().ok()
}
