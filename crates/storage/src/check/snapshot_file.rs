//! Checks a file from `etcdctl snapshot save`: etcd's database, followed by its SHA-256.

use super::database::{self, Database};
use super::{Check, CheckError, Report, Result, Verdict, io, other};
use crate::import::ImportError;
use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use rusd_bbolt::Totals;
use rustix::fs::{FlockOperation, flock};
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// A database's size is a multiple of this, by which etcdutl knows that a checksum follows (etcd
/// v3.5.17 `etcdutl/snapshot/v3_snapshot.go` hasChecksum).
const SECTOR_BYTES: u64 = 512;
const CHECKSUM_BYTES: u64 = SHA256_OUTPUT_LEN as u64;
const CHUNK_BYTES: usize = 256 << 10;
/// The magic number of bbolt's first page, and its offset.
const MAGIC: [u8; 4] = 0xED0C_DAED_u32.to_le_bytes();
const MAGIC_OFFSET: u64 = 16;

/// Verifies the checksum and every page. A file that is intact but has no checksum, such as a copy
/// of `member/snap/db`, is [`Verdict::Repairable`]. One that is no database at all is an error.
pub fn check_snapshot(path: &Path, report: &mut dyn Report) -> Result<Verdict> {
    let mut check = Check { report, verdict: Verdict::Sound };
    let file = File::open(path).map_err(io(path))?;
    // A running member's database changes while it is read.
    if flock(&file, FlockOperation::NonBlockingLockShared) == Err(rustix::io::Errno::AGAIN) {
        return Err(CheckError::Locked(path.to_owned()));
    }
    let bytes = file.metadata().map_err(io(path))?.len();
    let (verdict, text) = match bytes % SECTOR_BYTES {
        _ if bytes == 0 => (Verdict::Damaged, "is empty"),
        CHECKSUM_BYTES if bytes > SECTOR_BYTES => {
            match has_right_checksum(&file, bytes, check.report).map_err(io(path))? {
                true => (Verdict::Sound, "the SHA-256 checksum is correct"),
                false => (Verdict::Damaged, "the SHA-256 checksum is wrong"),
            }
        }
        _ if !has_magic(&file) => return Err(other(path, "not an etcd snapshot or database")),
        0 => (
            Verdict::Repairable,
            "has no checksum: it is truncated, or a copy of member/snap/db, which etcdutl \
             restores only with --skip-hash-check",
        ),
        _ => (Verdict::Damaged, "is truncated or has extra bytes: no checksum is at its end"),
    };
    check.find(verdict, path, text);
    if verdict == Verdict::Damaged {
        return Ok(verdict);
    }
    match database::read(&mut check, path, &file) {
        Ok(Database { totals: Totals { rows, buckets, .. }, revision, remark, .. }) => {
            let text = format!("{rows} rows in {buckets} buckets, up to revision {revision}");
            check.find(Verdict::Sound, path, text + &remark);
        }
        Err(ImportError::File(rusd_bbolt::Error::Io { source, .. }))
            if source.kind() != std::io::ErrorKind::UnexpectedEof =>
        {
            return Err(io(path)(source));
        }
        Err(error) => check.find(Verdict::Damaged, path, database::reason(error)),
    }
    Ok(check.verdict)
}

fn has_magic(file: &File) -> bool {
    let mut magic = [0; MAGIC.len()];
    file.read_exact_at(&mut magic, MAGIC_OFFSET).is_ok() && magic == MAGIC
}

fn has_right_checksum(file: &File, bytes: u64, report: &mut dyn Report) -> std::io::Result<bool> {
    let (end, mut digest) = (bytes - CHECKSUM_BYTES, Context::new(&SHA256));
    let mut buffer = vec![0; CHUNK_BYTES];
    for offset in (0..end).step_by(CHUNK_BYTES) {
        report.progress("checksum", offset, end);
        let chunk = &mut buffer[..(end - offset).min(CHUNK_BYTES as u64) as usize];
        file.read_exact_at(chunk, offset)?;
        digest.update(chunk);
    }
    let mut stored = [0; SHA256_OUTPUT_LEN];
    file.read_exact_at(&mut stored, end)?;
    Ok(digest.finish().as_ref() == stored)
}
