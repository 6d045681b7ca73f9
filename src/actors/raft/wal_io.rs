//! RaftActor's real I/O: the WAL, snapshot files and the transport.

use super::handle::RaftHandle;
use super::io::{LogCompaction, Raft, RaftIo};
use super::log_writer::{LogWriter, WalJob};
use super::messages::WalSynced;
use super::retention::{LogRetention, RetentionConfig};
use crate::actors::checkpointer::CheckpointerHandle;
use crate::actors::mailbox::Mailbox;
use crate::actors::node_state::{PublishedWal, Publisher};
use rusd_base::failpoint;
use rusd_cluster::members::{Member, PeerChange};
use rusd_pb::raftpb::{ConfState, Entry, Message, Snapshot, SnapshotMetadata};
use rusd_raft::effect::WalWrite;
use rusd_raft::node::Acknowledged;
use rusd_rafthttp::Transport;
use rusd_storage::markers::LostEntryMarker;
use rusd_storage::snap::{self, Snap};
use rusd_storage::wal::{Wal, WalReader};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// How long one flush may write on the actor's thread. After that the WAL's thread takes over, so
/// that ticks and messages are handled.
const INLINE_WRITES_FOR: Duration = Duration::from_millis(10);

/// The files that RaftActor owns.
pub struct RaftFiles {
    pub wal: Wal,
    pub wal_state: Publisher<PublishedWal>,
    pub retention: RetentionConfig,
    /// `member/snap`.
    pub snap_dir: PathBuf,
    pub loss_marker: Option<LostEntryMarker>,
    /// Deletes the segments that are released.
    pub checkpointer: CheckpointerHandle,
}

pub(super) struct WalIo {
    log: LogWriter,
    retention: LogRetention,
    snap_dir: PathBuf,
    loss_marker: Option<LostEntryMarker>,
    checkpointer: CheckpointerHandle,
    transport: Transport,
    handle: RaftHandle,
    inline_until: Option<Instant>,
}

impl WalIo {
    pub(super) fn new(files: RaftFiles, transport: Transport, handle: RaftHandle) -> WalIo {
        let RaftFiles { wal, wal_state, retention, snap_dir, loss_marker, checkpointer } = files;
        let retention = LogRetention::new(retention, wal.trimmer(), handle.state().clone());
        let log = LogWriter::new(wal, wal_state, handle.clock().clone());
        let inline_until = None;
        WalIo {
            log,
            retention,
            snap_dir,
            loss_marker,
            checkpointer,
            transport,
            handle,
            inline_until,
        }
    }

    /// Starts the WAL's thread, which reports to `actor`.
    pub(super) fn start(&mut self, actor: Mailbox<WalSynced>) {
        self.log.start(actor);
    }
}

impl RaftIo<WalReader> for WalIo {
    fn send(&mut self, messages: Vec<Message>) {
        self.transport.send(messages);
    }

    /// In etcd's order (v3.5.17 `etcdserver/storage.go` SaveSnap): the file, then the record.
    fn persist_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), String> {
        failpoint::hit(failpoint::INSTALL_SAVE);
        let SnapshotMetadata { conf_state, index, term } = snapshot.get_metadata().clone();
        let conf_state = conf_state.unwrap_or_default();
        let tree = snapshot.data.clone();
        let file = Snap { index, term, conf_state: conf_state.clone(), tree };
        snap::save(&self.snap_dir, &file).map_err(|error| error.to_string())?;
        self.log.wait(move |wal| wal.install_snapshot(index, term, &conf_state));
        failpoint::hit(failpoint::INSTALL_RECORDED);
        Ok(())
    }

    fn append(&mut self, write: WalWrite) -> Result<bool, String> {
        let is_inline = self.inline_until.is_some_and(|until| self.handle.clock().now() < until);
        let failed = |error| format!("failed to write the WAL: {error}");
        if is_inline && self.log.write_inline(&write).map_err(failed)? {
            return Ok(true);
        }
        self.log.push(WalJob::Append(write));
        Ok(false)
    }

    fn sync(&mut self) {
        self.log.wait(|_| Ok(()));
    }

    fn busy_since(&mut self) -> Option<Instant> {
        self.log.busy_since()
    }

    fn unique_id(&mut self) -> u64 {
        self.handle.next_id()
    }

    fn allow_inline_writes(&mut self, is_allowed: bool) {
        self.inline_until = is_allowed.then(|| self.handle.clock().now() + INLINE_WRITES_FOR);
    }

    fn has_space_for(&self, entries: &[Entry]) -> bool {
        self.log.has_space_for(entries)
    }

    fn after_sync(&mut self, event: WalSynced) {
        self.log.push(WalJob::Report(event));
    }

    fn save_lost_entry(&mut self, entry: Option<Acknowledged>) {
        let Some(marker) = self.loss_marker.clone() else { return };
        self.log.run(move |_| {
            if let Err(error) = marker.set(entry) {
                tracing::error!(%error, "cannot record whether the log has lost entries");
            }
            Ok(())
        });
    }

    fn record_snapshot(&mut self, index: u64, term: u64, conf_state: ConfState) {
        self.log.push(WalJob::Snapshot(index, term, conf_state));
    }

    fn compact_log(&mut self, raft: &mut Raft<WalReader>, cause: LogCompaction) {
        match cause {
            LogCompaction::Snapshot(index) => {
                self.checkpointer.recorded(index, self.retention.release_before(index, raft));
            }
            LogCompaction::Skipped(index) => self.checkpointer.recorded(index, Vec::new()),
            LogCompaction::Periodic => {
                if self.retention.has_surplus(raft, self.handle.clock().now()) {
                    self.checkpointer.released(self.retention.trim(raft));
                }
            }
        }
    }

    fn change_peer(&mut self, change: PeerChange) {
        self.transport.change(change);
    }

    fn replace_peers(&mut self, members: Vec<Member>) {
        self.transport.replace(members);
    }
}
