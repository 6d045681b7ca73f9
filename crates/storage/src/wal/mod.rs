//! etcd's write-ahead log, byte for byte: it is the raft log, and etcd's own tools read it.

mod files;
#[cfg(test)]
mod fuzz;
mod inspect;
mod lend;
mod next_segment;
mod reader;
mod record;
mod release;
mod scan;
pub mod sync_watermark;
#[cfg(test)]
mod tests;
mod zeros;

use crate::files::DIR_MODE;
use crate::space;
use files::{
    allocated_bytes, create_segment, is_segment, keep_broken, preallocate, remove_prepared,
    segment_name, sync_dir,
};
use parking_lot::{Mutex, RwLock};
use reader::{Segment, Sparse};
use record::{CRC, ENTRY, METADATA, SNAPSHOT, STATE};
use rusd_base::clock::{Clock, SystemClock};
use rusd_base::failpoint;
use rusd_obs::metrics::metrics;
use rusd_pb::raftpb::{Entry, HardState};
use rusd_raft::log::LogSummary;
use std::fs::{DirBuilder, File};
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use sync_watermark::{Broken, Reach, WatermarkFile};
use zeros::Zeros;

pub use inspect::{Inspected, inspect, read};
pub use next_segment::SegmentPreallocator;
#[doc(hidden)]
pub use next_segment::SegmentPreallocator as Spare;
pub use reader::WalReader;
pub use release::{MissingSegment, Released, Trimmer};

/// Preallocated size of a segment; the one that passes it is cut (etcd v3.5.17
/// `server/wal/wal.go` SegmentSizeBytes).
pub const SEGMENT_BYTES: u64 = 64 * 1000 * 1000;
/// A sync that takes longer is logged (etcd v3.5.17 `server/wal/wal.go` warnSyncDuration).
const SLOW_SYNC: Duration = Duration::from_secs(1);
/// Buffer capacity that is kept from one save to the next.
const KEPT_BUFFER_BYTES: usize = 4 * 1024 * 1024;
/// Name under which a segment is prepared. Nobody else's: other files may lie beside the log.
const NEXT_SEGMENT: &str = "rusd-next-segment.tmp";

/// Whose log it is; recorded at the head of each segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    pub node_id: u64,
    pub cluster_id: u64,
}

/// Why the log cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    /// The system refused.
    #[error("wal: {path}: {source}")]
    Io { path: PathBuf, source: std::io::Error },
    /// Bytes that no crash explains, in the record that begins at `offset`.
    #[error("wal: {file} is damaged at offset {offset}: {reason}")]
    Corrupt { file: PathBuf, offset: u64, reason: String },
    /// Records are gone that were synced.
    #[error("wal: {0}")]
    Short(Box<Broken>),
    /// Another process (or another part of this one) has the log open.
    #[error("wal: {0} is locked by another process")]
    Locked(PathBuf),
    /// There is no log here.
    #[error("wal: no log in {0}")]
    Missing(PathBuf),
    /// There is one already.
    #[error("wal: {0} already exists")]
    Exists(PathBuf),
    /// The log holds the entries `first..=last`, and so not all of `lo..hi`.
    #[error("wal: entries {lo}..{hi} asked for, the log holds {first}..={last}")]
    OutOfRange { lo: u64, hi: u64, first: u64, last: u64 },
    /// An entry to save does not follow the log's last index.
    #[error("wal: entry {index} does not follow {last}")]
    Gap { index: u64, last: u64 },
    /// An earlier write failed; what the disk holds is unknown, so nothing more is accepted.
    #[error("wal: an earlier write failed: {0}")]
    Poisoned(String),
    /// For a visitor of [`WalReader::for_each`] that ends the walk.
    #[error("wal: reading was stopped: {0}")]
    Stopped(String),
}

/// What [`Wal::open`] found.
#[derive(Clone, Debug, Default)]
pub struct Replay {
    pub metadata: Metadata,
    pub log: LogSummary,
    /// Offset in the last segment where a torn write was cut off, if there was one.
    pub repaired_at: Option<u64>,
}

/// The log, open for appending.
#[derive(Debug)]
pub struct Wal {
    dir: PathBuf,
    dir_file: File,
    metadata: Metadata,
    /// The last hard state that was not empty; a new segment repeats it.
    state: HardState,
    /// All live segments in order; their descriptors hold the locks. Never empty. Held to add one
    /// or to let go of some.
    segments: Arc<Mutex<Vec<Arc<Segment>>>>,
    tail: Arc<Segment>,
    /// Where the next record goes.
    offset: u64,
    zeros: Zeros,
    /// Checksum of the last record.
    crc: u32,
    /// Bytes written since it was opened.
    written: u64,
    /// Nothing was written since the last sync.
    is_synced: bool,
    /// Commit index of the newest hard state that is synced.
    commit_durable: u64,
    segment_bytes: u64,
    spare: Arc<SegmentPreallocator>,
    /// `--unsafe-no-fsync`: records are written, but nobody waits for the disk.
    no_fsync: bool,
    /// Where syncs are noted, if they are.
    watermark: Option<WatermarkFile>,
    sparse: Arc<RwLock<Sparse>>,
    buf: Vec<u8>,
    scratch: Vec<u8>,
    poisoned: Option<String>,
}

fn io(path: &Path) -> impl FnOnce(std::io::Error) -> WalError + '_ {
    move |source| WalError::Io { path: path.to_owned(), source }
}

/// The log itself is whole, and what was noted before stays true.
fn warn_of_watermark_error(error: &std::io::Error) {
    tracing::warn!(%error, "cannot note how far the log is synced: a cut would go unnoticed");
}

fn is_empty(state: &HardState) -> bool {
    state.term == 0 && state.vote == 0 && state.commit == 0
}

impl Wal {
    /// Whether a directory holds a log: a file whose name is a segment's.
    pub fn exists(dir: &Path) -> bool {
        std::fs::read_dir(dir)
            .is_ok_and(|entries| entries.flatten().any(|entry| is_segment(&entry.file_name())))
    }

    /// Makes a log in a directory, which is made if it is not there. The log's first segment
    /// appears under its name only when it is whole. The directory itself is never replaced: it may
    /// be a mount, or have files of others, which stay.
    pub fn create(dir: &Path, metadata: Metadata) -> Result<Wal, WalError> {
        Self::create_sized(dir, metadata, SEGMENT_BYTES)
    }

    /// As [`Wal::create`], for a member that founds a cluster. The log gets its name only with
    /// these entries: without them the member would never have a leader. Nothing stays open.
    pub fn found(
        dir: &Path,
        metadata: Metadata,
        state: &HardState,
        entries: &[Entry],
    ) -> Result<(), WalError> {
        Self::create_with(dir, metadata, SEGMENT_BYTES, Some((state, entries))).map(drop)
    }

    /// Moves a new log, which has only its first segment, to a directory without one.
    pub(crate) fn move_new(self, to: &Path) -> Result<(), WalError> {
        assert_eq!(self.tail.seq, 0, "only one file can be moved atomically");
        sync_watermark::forget(to)?;
        std::fs::rename(&self.tail.path, to.join(segment_name(0, 0))).map_err(io(to))?;
        sync_dir(to).and_then(|_| sync_dir(&to.join(".."))).map(drop)
    }

    fn create_sized(dir: &Path, metadata: Metadata, segment_bytes: u64) -> Result<Wal, WalError> {
        Self::create_with(dir, metadata, segment_bytes, None)
    }

    /// The result does not know of `first`, and must not be written to if there is one.
    fn create_with(
        dir: &Path,
        metadata: Metadata,
        segment_bytes: u64,
        first: Option<(&HardState, &[Entry])>,
    ) -> Result<Wal, WalError> {
        if Self::exists(dir) {
            return Err(WalError::Exists(dir.to_owned()));
        }
        DirBuilder::new().mode(DIR_MODE).recursive(true).create(dir).map_err(io(dir))?;
        if let Some(parent) = dir.parent() {
            sync_dir(if parent.as_os_str().is_empty() { Path::new(".") } else { parent })?;
        }
        sync_watermark::forget(dir)?;
        let tmp = dir.join(NEXT_SEGMENT);
        let file = create_segment(&tmp, segment_bytes)?;
        let (mut buf, mut scratch) = (Vec::new(), Vec::new());
        let mut crc = record::put_record(&mut buf, &mut scratch, 0, CRC, |_| {});
        crc = record::put_record(&mut buf, &mut scratch, crc, METADATA, |out| {
            record::put_metadata(out, metadata);
        });
        crc = record::put_record(&mut buf, &mut scratch, crc, SNAPSHOT, |out| {
            record::put_snapshot(out, 0, 0);
        });
        if let Some((state, entries)) = first {
            for entry in entries {
                crc = record::put_record(&mut buf, &mut scratch, crc, ENTRY, |out| {
                    record::put_entry(out, entry);
                });
            }
            crc = record::put_record(&mut buf, &mut scratch, crc, STATE, |out| {
                record::put_state(out, state);
            });
        }
        file.write_all_at(&buf, 0).map_err(io(&tmp))?;
        file.sync_data().map_err(io(&tmp))?;
        let path = dir.join(segment_name(0, 0));
        std::fs::rename(&tmp, &path).map_err(io(&path))?;
        let tail = Arc::new(Segment { file, path, seq: 0 });
        Ok(Wal {
            dir: dir.to_owned(),
            dir_file: sync_dir(dir)?,
            metadata,
            state: HardState::default(),
            segments: Arc::new(Mutex::new(vec![tail.clone()])),
            zeros: Zeros::new(&tail.file, buf.len() as u64, segment_bytes),
            tail,
            offset: buf.len() as u64,
            crc,
            written: 0,
            is_synced: true,
            commit_durable: 0,
            segment_bytes,
            spare: Arc::new(SegmentPreallocator::new(dir, segment_bytes)),
            no_fsync: false,
            watermark: None,
            sparse: Arc::new(RwLock::new(Sparse::new())),
            buf,
            scratch,
            poisoned: None,
        })
    }

    /// Opens a log and reads it through once, checking every record. A torn write at its very end
    /// is cut off as etcd cuts it off (a copy stays as `.broken`); any other damage is an error.
    pub fn open(dir: &Path) -> Result<(Wal, Replay), WalError> {
        Self::open_sized(dir, SEGMENT_BYTES)
    }

    fn open_sized(dir: &Path, segment_bytes: u64) -> Result<(Wal, Replay), WalError> {
        let found = read(dir, &mut |_, _| {})?;
        // Before anything is repaired: what looks like a torn write may have been synced.
        if let Some(broken) = found.broken {
            return Err(WalError::Short(Box::new(broken)));
        }
        let (metadata, repaired_at) = (found.metadata, found.torn.then_some(found.end.1));
        let replay = Replay { metadata, log: found.summary()?, repaired_at };
        Ok((Self::resume_sized(found, segment_bytes)?, replay))
    }

    /// Opens a log for appending that has been read, whatever its note says, and cuts a torn write
    /// off. This is the first change to its files.
    pub fn resume(found: Inspected) -> Result<Wal, WalError> {
        Self::resume_sized(found, SEGMENT_BYTES)
    }

    fn resume_sized(found: Inspected, segment_bytes: u64) -> Result<Wal, WalError> {
        let Inspected { dir, metadata, hard_state, end: (_, offset), torn, files, .. } = found;
        let Some(tail) = files.last().cloned() else { return Err(WalError::Missing(dir)) };
        remove_prepared(&dir)?;
        // On a full disk, space that is given back may not be had again, and there is no more.
        let is_full = !space::has_room(&dir, segment_bytes, 0);
        let allocated = if is_full { allocated_bytes(&tail.file) } else { segment_bytes };
        let allocated = allocated.min(segment_bytes).max(offset);
        let keeps_space = is_full && !torn && !inspect::is_dirty(&tail, offset)?;
        if torn {
            tracing::warn!(
                path = %tail.path.display(),
                offset,
                "repairing a torn write at the end of the write-ahead log"
            );
            keep_broken(&tail)?;
        }
        if !keeps_space {
            // Behind the tail there may be parts of writes that never finished. They were never
            // acknowledged; left there, they would follow a later, shorter write.
            tail.file.set_len(offset).map_err(|e| tail.io(e))?;
            preallocate(&tail.file, &tail.path, allocated)?;
        }
        tail.file.sync_all().map_err(|e| tail.io(e))?;
        Ok(Wal {
            dir_file: sync_dir(&dir)?,
            metadata,
            state: hard_state,
            segments: Arc::new(Mutex::new(files)),
            zeros: Zeros::new(&tail.file, offset, allocated.min(segment_bytes)),
            tail,
            offset,
            crc: found.crc,
            written: 0,
            is_synced: true,
            commit_durable: hard_state.commit,
            segment_bytes,
            spare: Arc::new(
                SegmentPreallocator::new(&dir, segment_bytes).with_allocated(allocated),
            ),
            no_fsync: false,
            watermark: None,
            sparse: found.reader.sparse,
            buf: Vec::new(),
            scratch: Vec::new(),
            poisoned: None,
            dir,
        })
    }

    /// Appends entries, then the hard state; with `sync` they are on the disk when this returns.
    /// Without it they are in the file, so that readers see them, and become durable with the next
    /// sync. A segment that has passed its size is cut, which syncs in any case.
    pub fn save(
        &mut self,
        hard_state: Option<&HardState>,
        entries: &[Entry],
        sync: bool,
    ) -> Result<(), WalError> {
        self.check_poison()?;
        let hard_state = hard_state.filter(|state| !is_empty(state));
        if hard_state.is_none() && entries.is_empty() {
            return if sync { self.sync() } else { Ok(()) };
        }
        self.check_order(entries)?;
        let result = self.append(hard_state, entries, sync);
        self.poison_on_error(result)
    }

    /// Makes everything saved durable. It costs nothing if that is so already.
    pub fn sync(&mut self) -> Result<(), WalError> {
        self.check_poison()?;
        let result = if self.is_synced { Ok(()) } else { self.sync_tail() };
        self.poison_on_error(result)
    }

    /// From now on records are not synced (etcd v3.5.17 `server/wal/wal.go` SetUnsafeNoFsync).
    /// What happens once, at opening and to names in the directory, still is.
    pub fn stop_syncing(&mut self) {
        self.no_fsync = true;
    }

    /// From now on each sync is noted, and the log does not open again with less: see
    /// [`sync_watermark`]. For a log that was just opened, since all of that is synced.
    pub fn begin_promising(&mut self) {
        self.watermark = WatermarkFile::begin(&self.dir, self.metadata, self.end_position())
            .inspect_err(warn_of_watermark_error)
            .ok();
    }

    fn end_position(&self) -> Reach {
        Reach { segment: self.tail.seq, offset: self.offset, index: self.sparse.read().last }
    }

    /// A handle that reads the log, for any thread. The locks last as long as any handle.
    pub fn reader(&self) -> WalReader {
        WalReader { sparse: self.sparse.clone() }
    }

    /// A handle that lets go of segments, for any thread.
    pub fn trimmer(&self) -> Trimmer {
        let (dir, segments) = (self.dir.clone(), self.segments.clone());
        Trimmer { dir, segments, sparse: self.sparse.clone() }
    }

    /// A handle that makes the next segment ahead of time, for any thread.
    pub fn spare(&self) -> Arc<SegmentPreallocator> {
        self.spare.reached(self.offset);
        self.spare.clone()
    }

    /// Where the log ends: the last segment and the offset behind its last record.
    pub fn end(&self) -> (&Path, u64) {
        (&self.tail.path, self.offset)
    }

    fn check_poison(&self) -> Result<(), WalError> {
        match &self.poisoned {
            Some(reason) => Err(WalError::Poisoned(reason.clone())),
            None => Ok(()),
        }
    }

    fn poison_on_error(&mut self, result: Result<(), WalError>) -> Result<(), WalError> {
        if let Err(error) = &result {
            tracing::error!(%error, "the write-ahead log failed; nothing more is written");
            self.poisoned = Some(error.to_string());
        }
        result
    }

    /// Refuses entries that would leave a gap, before anything is written.
    fn check_order(&self, entries: &[Entry]) -> Result<(), WalError> {
        let (first, mut last) = {
            let sparse = self.sparse.read();
            (sparse.first, sparse.last)
        };
        for (i, entry) in entries.iter().enumerate() {
            let lowest = if i == 0 { first } else { last + 1 };
            if entry.index < lowest || entry.index > last + 1 {
                return Err(WalError::Gap { index: entry.index, last });
            }
            last = entry.index;
        }
        Ok(())
    }

    fn append(
        &mut self,
        hard_state: Option<&HardState>,
        entries: &[Entry],
        sync: bool,
    ) -> Result<(), WalError> {
        self.buf.clear();
        let mut places = Vec::with_capacity(entries.len());
        let mut crc = self.crc;
        for entry in entries {
            places.push((entry.index, self.offset + self.buf.len() as u64, crc));
            crc = record::put_record(&mut self.buf, &mut self.scratch, crc, ENTRY, |out| {
                record::put_entry(out, entry);
            });
        }
        if let Some(state) = hard_state {
            crc = record::put_record(&mut self.buf, &mut self.scratch, crc, STATE, |out| {
                record::put_state(out, state);
            });
            self.state = *state;
        }
        let buf = std::mem::take(&mut self.buf);
        let written = self.write_at_end(&buf, crc);
        self.buf = buf;
        written?;
        {
            let mut sparse = self.sparse.write();
            for (index, offset, crc) in places {
                sparse.note(index, &self.tail, offset, crc);
            }
        }
        self.buf.shrink_to(KEPT_BUFFER_BYTES);
        self.scratch.shrink_to(KEPT_BUFFER_BYTES);
        if self.offset >= self.segment_bytes {
            self.cut()
        } else if sync {
            self.sync_tail()
        } else {
            Ok(())
        }
    }

    /// Writes records behind the last one, the newest with this checksum.
    fn write_at_end(&mut self, buf: &[u8], crc: u32) -> Result<(), WalError> {
        let begin = SystemClock.now();
        self.is_synced = false;
        failpoint::io(failpoint::WAL_WRITE)
            .and_then(|()| self.tail.file.write_all_at(buf, self.offset))
            .map_err(|e| self.tail.io(e))?;
        failpoint::hit(failpoint::WAL_WRITTEN);
        metrics().wal_write.observe(begin.elapsed().as_secs_f64());
        metrics().wal_write_bytes.add(buf.len() as i64);
        self.offset += buf.len() as u64;
        self.spare.reached(self.offset);
        self.written += buf.len() as u64;
        self.crc = crc;
        Ok(())
    }

    fn sync_tail(&mut self) -> Result<(), WalError> {
        if self.no_fsync {
            self.commit_durable = self.state.commit;
            return Ok(());
        }
        let begin = SystemClock.now();
        let _busy = rusd_obs::busy::WAL_FSYNC.start(begin);
        let result = failpoint::io(failpoint::WAL_SYNC)
            .and_then(|()| self.zeros.write(&self.tail.file, self.offset))
            .and_then(|()| self.tail.file.sync_data())
            .map_err(|e| self.tail.io(e));
        let took = begin.elapsed();
        metrics().wal_fsync.observe(took.as_secs_f64());
        if took > SLOW_SYNC {
            tracing::warn!(?took, "expected-duration" = ?SLOW_SYNC, "slow fdatasync");
        }
        result?;
        (self.is_synced, self.commit_durable) = (true, self.state.commit);
        if let Some(watermark) = &self.watermark
            && let Err(error) = watermark.note(self.metadata, self.end_position())
        {
            warn_of_watermark_error(&error);
            self.watermark = None;
        }
        Ok(())
    }

    /// Closes the segment and goes on in a new one, which gets its name only when its head is
    /// durable, and all of the old one. The two are synced at the same time, since writes wait.
    fn cut(&mut self) -> Result<(), WalError> {
        self.tail.file.set_len(self.offset).map_err(|e| self.tail.io(e))?;
        let last = self.sparse.read().last;
        let seq = self.tail.seq + 1;
        let path = self.dir.join(segment_name(seq, last + 1));
        let tmp = self.dir.join(NEXT_SEGMENT);
        let file = self.spare.take()?;
        self.buf.clear();
        let mut crc = record::put_record(&mut self.buf, &mut self.scratch, self.crc, CRC, |_| {});
        let metadata = self.metadata;
        crc = record::put_record(&mut self.buf, &mut self.scratch, crc, METADATA, |out| {
            record::put_metadata(out, metadata);
        });
        if !is_empty(&self.state) {
            let state = &self.state;
            crc = record::put_record(&mut self.buf, &mut self.scratch, crc, STATE, |out| {
                record::put_state(out, state);
            });
        }
        file.write_all_at(&self.buf, 0).map_err(io(&tmp))?;
        std::thread::scope(|scope| {
            let head = std::thread::Builder::new().spawn_scoped(scope, || file.sync_data());
            self.sync_tail()?;
            let synced = head.ok().and_then(|head| head.join().ok());
            synced.unwrap_or_else(|| file.sync_data()).map_err(io(&tmp))
        })?;
        std::fs::rename(&tmp, &path).map_err(io(&path))?;
        self.dir_file.sync_all().map_err(io(&self.dir))?;
        tracing::info!(path = %path.display(), "created a new WAL segment");
        self.tail = Arc::new(Segment { file, path, seq });
        self.segments.lock().push(self.tail.clone());
        self.offset = self.buf.len() as u64;
        self.zeros = Zeros::new(&self.tail.file, self.offset, self.segment_bytes);
        self.crc = crc;
        Ok(())
    }
}
