//! A snapshot on its way to a base: fetched into a file without a name, then taken apart.
//!
//! The file lets the member go as soon as the network allows, however slow the target is: an etcd
//! cannot use its free pages while it sends a snapshot.

use super::{blocking, now_ms};
use crate::format::{BLOCK_BYTES, Base, Block, Bucket, Change, KEY_BUCKET};
use crate::member::{Member, SNAPSHOT_SILENCE_MAX, within};
use crate::target::scratch_file;
use crate::{Error, Result};
use bytes::Bytes;
use ring::digest::{Context, SHA256};
use rusd_bbolt::{Cursor, Db, Item};
use rusd_mvcc::{FINISHED_COMPACTION, Row, SCHEDULED_COMPACTION};
use rusd_mvcc::{main_revision, parse_revision_key};
use std::fs::File;
use std::io::Write as _;
use std::path::Path;

/// Bytes of a snapshot that are gathered for one write.
const CHUNK_BYTES: usize = 1 << 20;
/// The revision of a store that nothing was ever written to.
const FIRST_REVISION: i64 = 1;

/// The member's database, checked against its digest, and a time at which it had been taken.
/// `progress` gets the bytes so far and in all.
pub async fn fetch(
    member: &Member<'_>,
    scratch: &Path,
    mut progress: impl FnMut(u64, u64),
) -> Result<(File, i64)> {
    let failed = Error::at(scratch.display());
    let mut file = scratch_file(scratch).map_err(&failed)?;
    let mut stream = member.snapshot().await?;
    let (mut digest, mut chunk, mut time_ms) = (Context::new(&SHA256), Vec::new(), None);
    // Held back, since the last message is the digest.
    let (mut last, mut received) = (Bytes::new(), 0u64);
    loop {
        let message = within(SNAPSHOT_SILENCE_MAX, stream.message()).await?;
        let time_ms = *time_ms.get_or_insert_with(now_ms);
        if message.is_none() || chunk.len() >= CHUNK_BYTES {
            let write = move || {
                digest.update(&chunk);
                file.write_all(&chunk).map(|()| (file, digest, chunk))
            };
            (file, digest, chunk) = blocking(write).await.map_err(&failed)?;
            chunk.clear();
        }
        let Some(message) = message else {
            let is_whole = digest.finish().as_ref() == last;
            return if is_whole { Ok((file, time_ms)) } else { Err(unfit("its digest differs")) };
        };
        received += message.blob.len() as u64;
        progress(received, received.saturating_add(message.remaining_bytes));
        chunk.extend_from_slice(&std::mem::replace(&mut last, message.blob));
    }
}

/// The rows of etcd's database file, a block at a time.
pub struct Parts {
    db: Db<File>,
    buckets: Cursor,
    rows: Option<Cursor>,
    /// Its revision, weight and buckets are those of the parts so far.
    pub base: Base,
}

impl Parts {
    pub fn new(file: File, base: Base) -> Result<Parts> {
        let db = Db::open(file).map_err(unfit)?;
        let buckets = db.seek(&db.root(), &[]).map_err(unfit)?;
        Ok(Parts { db, buckets, rows: None, base: Base { revision: FIRST_REVISION, ..base } })
    }

    /// The next part with its number; none at the end.
    pub fn next(&mut self) -> Result<Option<(u64, Block)>> {
        loop {
            let part = self.fill()?;
            let number = self.base.buckets.last().map_or(0, |bucket| bucket.end);
            if let Some(bucket) = self.base.buckets.last_mut().filter(|_| !part.rows.is_empty()) {
                bucket.end += 1;
                return Ok(Some((number, part)));
            }
            match self.buckets.next(&self.db).transpose().map_err(unfit)? {
                None => return Ok(None),
                Some(Item::Row(..)) => return Err(unfit("it has a row outside of all buckets")),
                Some(Item::Bucket(name, bucket)) => {
                    self.rows = Some(self.db.seek(&bucket, &[]).map_err(unfit)?);
                    self.base.buckets.push(Bucket { name, start: number, end: number });
                }
            }
        }
    }

    pub fn into_base(self) -> Base {
        self.base
    }

    /// More rows of the bucket at hand.
    fn fill(&mut self) -> Result<Block> {
        let (mut part, mut weight) = (Block::default(), 0);
        let (Some(rows), Some(bucket)) = (&mut self.rows, self.base.buckets.last()) else {
            return Ok(part);
        };
        while weight < BLOCK_BYTES
            && let Some(item) = rows.next(&self.db)
        {
            let Item::Row(key, row) = item.map_err(unfit)? else {
                return Err(unfit("it has a bucket within a bucket"));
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
            self.base.revision = self.base.revision.max(change.revision).max(compacted);
            weight += change.weight(&row);
            part.push(change, row);
        }
        self.base.weight_bytes += weight as u64;
        Ok(part)
    }
}

fn change_of(revision_key: &[u8], row: &Bytes) -> Result<Change> {
    let (at, is_deletion) = parse_revision_key(revision_key).map_err(unfit)?;
    let Row { key, lease, .. } = Row::parse(row).map_err(unfit)?;
    let key = row.slice_ref(key);
    Ok(Change { key, revision: at.main, sub: at.sub, is_deletion, lease, ..Change::default() })
}

pub fn unfit(why: impl std::fmt::Display) -> Error {
    Error::Cluster(format!("the member's snapshot cannot be used: {why}"))
}
