//! A file as `etcdctl snapshot save` leaves it: etcd's database, and its SHA-256 behind it.

use super::target::{create_private, parent, unnamed_file};
use super::{Console, Error, Result};
use ring::digest::{Context, SHA256};
use rusd_base::streamed_file::Streamed;
use rusd_bbolt::{FIRST_PAGE, PAGE_BYTES, WriteError, Writer};
use rustix::fs::{AtFlags, CWD, linkat};
use std::fs::{self, File};
use std::io::{self, BufWriter, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// Bytes that are written or read at a time.
const CHUNK_BYTES: usize = 256 << 10;

/// A snapshot in the making. Unless it is finished, what was at its path stays as it is.
pub struct SnapshotFile {
    draft: Draft,
    /// The file gets the name of the draft only when it is whole, so a kill leaves nothing.
    is_unnamed: bool,
    path: PathBuf,
    writer: Writer<BufWriter<Streamed>>,
}

/// The name of the file until it is whole; it goes when this is dropped.
struct Draft(PathBuf);

impl Drop for Draft {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

impl SnapshotFile {
    pub fn create(path: &Path) -> Result<SnapshotFile> {
        if fs::symlink_metadata(path).is_ok_and(|there| !there.is_file()) {
            return Err(Error::Refused(format!("{} is there, and no plain file", path.display())));
        }
        let mut name = path.as_os_str().to_owned();
        name.push(format!(".{}.part", std::process::id()));
        // That of a killed process, which in a container had the same id.
        drop(Draft(name.clone().into()));
        let unnamed = unnamed_file(parent(path)).ok().filter(|file| proc_path(file).exists());
        let is_unnamed = unnamed.is_some();
        let file = unnamed.map_or_else(|| create_private(name.as_ref()), Ok);
        let file = file.map_err(Error::at(path.display()))?;
        let draft = Draft(name.into());
        let mut out = BufWriter::with_capacity(CHUNK_BYTES, Streamed::new(file));
        out.write_all(&[0; FIRST_PAGE as usize * PAGE_BYTES]).map_err(Error::at(path.display()))?;
        Ok(SnapshotFile { draft, is_unnamed, path: path.to_owned(), writer: Writer::new(out) })
    }

    /// Begins the next bucket, in the order of their names.
    pub fn bucket(&mut self, name: &[u8]) -> Result<()> {
        self.writer.bucket(name).map_err(|error| failed(&self.path, error))
    }

    /// Adds the next row, in the order of their keys.
    pub fn row(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        self.writer.row(key, value).map_err(|error| failed(&self.path, error))
    }

    /// Makes the file whole and durable, and gives it its name.
    pub fn finish(self, console: &mut dyn Console) -> Result<()> {
        let (plan, out) = self.writer.finish().map_err(|error| failed(&self.path, error))?;
        let seal = || {
            let out = out.into_inner()?;
            let file = out.file();
            file.write_all_at(&plan.meta_pages(1), 0)?;
            // The digest begins with the pages that are known last.
            append_digest(file, plan.file_bytes(), console)?;
            file.sync_data()?;
            if self.is_unnamed {
                linkat(CWD, proc_path(file), CWD, &self.draft.0, AtFlags::SYMLINK_FOLLOW)?;
            }
            fs::rename(&self.draft.0, &self.path)?;
            File::open(parent(&self.path))?.sync_all()
        };
        seal().map_err(Error::at(self.path.display()))
    }
}

/// The path through which a process without privileges can link a file that has no name.
fn proc_path(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

fn append_digest(file: &File, bytes: u64, console: &mut dyn Console) -> io::Result<()> {
    let (mut digest, mut buffer) = (Context::new(&SHA256), vec![0; CHUNK_BYTES]);
    for offset in (0..bytes).step_by(CHUNK_BYTES) {
        console.progress("making the checksum", offset, bytes);
        let chunk = &mut buffer[..(bytes - offset).min(CHUNK_BYTES as u64) as usize];
        file.read_exact_at(chunk, offset)?;
        digest.update(chunk);
    }
    file.write_all_at(digest.finish().as_ref(), bytes)
}

fn failed(path: &Path, error: WriteError) -> Error {
    Error::at(path.display())(match error {
        WriteError::Io(error) => error,
        error => io::Error::other(error),
    })
}
