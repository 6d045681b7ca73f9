//! A member's snapshot on its way to the target: downloaded into a temporary file, then split.
//!
//! The file lets the member go as soon as the network allows, however slow the target is: an etcd
//! cannot use its free pages while it sends a snapshot.

use super::environment::{Environment, RecordedMember as _};
use super::scratch::ScratchReader;
use crate::format::{
    AuthState, BLOCK_BYTES, Block, Bucket, Change, FIRST_REVISION, KEY_BUCKET, Manifest,
};
use crate::member::{SNAPSHOT_SILENCE_MAX, timed_out};
use crate::{Error, Result};
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use ring::digest::{Context, SHA256};
use rusd_bbolt::{Cursor, Db, Item};
use rusd_mvcc::{FINISHED_COMPACTION, Row, SCHEDULED_COMPACTION};
use rusd_mvcc::{main_revision, parse_revision_key};
use std::io::Write;
use std::path::Path;
use tokio::time::timeout;

/// Bytes of a snapshot that are gathered for one write.
const CHUNK_BYTES: usize = 1 << 20;

/// Writes the member's database to `file`, which is in `folder`, and checks its digest. Also
/// returns a steady time at which it had been taken. `progress` gets the bytes so far and in all.
pub async fn download<E: Environment, W: Write + Send + 'static>(
    env: &E,
    member: &E::Member,
    (mut file, folder): (W, &Path),
    mut progress: impl FnMut(u64, u64),
) -> Result<(W, i64)> {
    let mut stream = member.snapshot().await?;
    let (mut digest, mut chunk, mut taken_ms) = (Context::new(&SHA256), Vec::new(), None);
    // Held back, since the last message is the digest.
    let (mut last, mut received) = (Bytes::new(), 0u64);
    loop {
        let message = timeout(SNAPSHOT_SILENCE_MAX, stream.try_next()).await;
        let message = message.map_err(|_| timed_out(SNAPSHOT_SILENCE_MAX))??;
        let taken_ms = *taken_ms.get_or_insert_with(|| env.now().steady_ms);
        if message.is_none() || chunk.len() >= CHUNK_BYTES {
            let write = move || {
                digest.update(&chunk);
                file.write_all(&chunk).map(|()| (file, digest, chunk))
            };
            (file, digest, chunk) =
                env.blocking(write).await.map_err(Error::at(folder.display()))?;
            chunk.clear();
        }
        let Some(message) = message else {
            let is_whole = digest.finish().as_ref() == last;
            return if is_whole {
                Ok((file, taken_ms))
            } else {
                Err(unusable("its digest differs"))
            };
        };
        received += message.blob.len() as u64;
        progress(received, received.saturating_add(message.remaining_bytes));
        chunk.extend_from_slice(&std::mem::replace(&mut last, message.blob));
    }
}

/// The rows of etcd's database file, a block at a time.
pub struct SnapshotParts {
    db: Db<ScratchReader>,
    buckets: Cursor,
    rows: Option<Cursor>,
    /// Its revision, weight, buckets and authentication are those of the parts so far.
    pub manifest: Manifest,
}

impl SnapshotParts {
    pub fn new(file: ScratchReader, manifest: Manifest) -> Result<SnapshotParts> {
        let db = Db::open(file).map_err(unusable)?;
        let buckets = db.seek(&db.root(), &[]).map_err(unusable)?;
        let manifest =
            Manifest { revision: FIRST_REVISION, auth: Some(AuthState::INITIAL), ..manifest };
        Ok(SnapshotParts { db, buckets, rows: None, manifest })
    }

    /// The next part with its number; none at the end.
    pub fn next(&mut self) -> Result<Option<(u64, Block)>> {
        loop {
            let part = self.fill()?;
            let number = self.manifest.part_count();
            if let Some(bucket) = self.manifest.buckets.last_mut().filter(|_| !part.rows.is_empty())
            {
                bucket.end += 1;
                return Ok(Some((number, part)));
            }
            match self.buckets.next(&self.db).transpose().map_err(unusable)? {
                None => return Ok(None),
                Some(Item::Row(..)) => return Err(unusable("it has a row outside of all buckets")),
                Some(Item::Bucket(name, bucket)) => {
                    self.rows = Some(self.db.seek(&bucket, &[]).map_err(unusable)?);
                    self.manifest.buckets.push(Bucket { name, start: number, end: number });
                }
            }
        }
    }

    pub fn into_manifest(self) -> Manifest {
        self.manifest
    }

    /// More rows of the bucket that is being read.
    fn fill(&mut self) -> Result<Block> {
        let (mut part, mut weight) = (Block::default(), 0);
        let (Some(rows), Some(bucket)) = (&mut self.rows, self.manifest.buckets.last()) else {
            return Ok(part);
        };
        while weight < BLOCK_BYTES
            && let Some(item) = rows.next(&self.db)
        {
            let Item::Row(key, row) = item.map_err(unusable)? else {
                return Err(unusable("it has a bucket within a bucket"));
            };
            // A row may be alone in its page, which it would keep in memory.
            let row = Bytes::copy_from_slice(&row);
            // A compaction may have taken the newest revision's rows away.
            let is_mark = [SCHEDULED_COMPACTION, FINISHED_COMPACTION].contains(&&key[..]);
            let compacted = if bucket.name == "meta" && is_mark { main_revision(&row) } else { 0 };
            let change = match bucket.name == KEY_BUCKET {
                true => change_of(&key, &row)?,
                false => Change { key: Bytes::copy_from_slice(&key), ..Change::default() },
            };
            self.manifest.revision = self.manifest.revision.max(change.revision).max(compacted);
            if bucket.name == AuthState::BUCKET {
                self.manifest.auth = self.manifest.auth.map(|state| state.with_row(&key, &row));
            }
            weight += change.weight(&row);
            part.push(change, row);
        }
        self.manifest.weight_bytes += weight as u64;
        Ok(part)
    }
}

fn change_of(revision_key: &[u8], row: &Bytes) -> Result<Change> {
    let (at, is_deletion) = parse_revision_key(revision_key).map_err(unusable)?;
    let Row { key, lease, .. } = Row::parse(row).map_err(unusable)?;
    let key = row.slice_ref(key);
    Ok(Change { key, revision: at.main, sub: at.sub, is_deletion, lease, ..Change::default() })
}

pub fn unusable(why: impl std::fmt::Display) -> Error {
    Error::Cluster(format!("the member's snapshot cannot be used: {why}"))
}
