//! The file's pages as a growth sees them: which may be written, and the writes.

use super::super::page::{HEADER_BYTES, Header, Kind, Meta, SUM_BYTES, seal};
use super::super::tree::{Pages, Run};
use super::pins::{PageChurn, Pins};
use super::runs::Runs;
use super::{Disk, GrowError};
use std::collections::VecDeque;
use std::io;

/// Pages that a free list in the file may name. etcd writes none at all, since a long one would
/// cost more than what a transaction changes; a short one spares who opens the file next from
/// going through all of it.
const LISTED_MAX: u64 = 8_192;

#[derive(Debug)]
pub(super) struct Space<D> {
    disk: D,
    page_bytes: usize,
    /// Pages that were ever used; those from here on may be written.
    next: u64,
    /// Pages that neither meta page reaches: they may be written.
    ready: Runs,
    /// Pages that only the older meta page reaches.
    waiting: Runs,
    /// Pages that the newer meta page reaches, and the growth at hand will not.
    freed: Runs,
    /// Pages that neither meta page reaches, and who reads a state before this transaction's may.
    held: VecDeque<(u64, Runs)>,
    /// Of the newer meta page: pages that are `waiting` are in no state from it on.
    txid: u64,
    pins: Pins,
    /// A page that was given back twice: the file is not what it seems.
    clash: Option<u64>,
    written: u64,
    /// `next` and `written` as of the last commit.
    committed: (u64, u64),
}

impl<D: Disk> Space<D> {
    /// `free` are the pages that the newest meta page does not reach. The older one may: none of
    /// them is written before it is replaced, nor while a state that is pinned may reach it.
    pub(super) fn new(disk: D, meta: &Meta, free: Runs, pins: Pins) -> Space<D> {
        Space {
            disk,
            page_bytes: meta.page_bytes as usize,
            next: meta.pages,
            ready: Runs::default(),
            waiting: free,
            freed: Runs::default(),
            held: VecDeque::new(),
            txid: meta.txid,
            pins,
            clash: None,
            written: 0,
            committed: (meta.pages, 0),
        }
    }

    pub(super) fn disk(&self) -> &D {
        &self.disk
    }

    /// Pages that were ever used.
    pub(super) fn pages(&self) -> u64 {
        self.next
    }

    /// Of these, how many hold nothing.
    pub(super) fn dead(&self) -> u64 {
        self.unused().map(Runs::pages).sum()
    }

    fn unused(&self) -> impl Iterator<Item = &Runs> {
        let held = self.held.iter().map(|(_, runs)| runs);
        [&self.ready, &self.waiting, &self.freed].into_iter().chain(held)
    }

    /// Bytes handed to the disk so far.
    pub(super) fn written(&self) -> u64 {
        self.written
    }

    fn take(&mut self, pages: u64) -> Run {
        self.ready.take(pages).unwrap_or_else(|| {
            let page = self.next;
            self.next += pages;
            Run { page, pages }
        })
    }

    fn write(&mut self, run: Run, mut bytes: Vec<u8>) -> io::Result<()> {
        bytes.resize(run.pages as usize * self.page_bytes, 0);
        seal(&mut bytes);
        self.disk.write_all_at(&bytes, run.page * self.page_bytes as u64)?;
        self.written += bytes.len() as u64;
        Ok(())
    }

    /// Writes the list of what is free after this growth, if it is short.
    pub(super) fn write_freelist(&mut self) -> io::Result<Option<Run>> {
        let dead = self.dead();
        if dead > LISTED_MAX {
            return Ok(None);
        }
        // The list's own pages may come from those that it would name.
        let bytes = HEADER_BYTES + dead as usize * 8;
        let run = self.take((bytes + SUM_BYTES).div_ceil(self.page_bytes) as u64);
        let mut free: Vec<Run> = self.unused().flat_map(Runs::iter).collect();
        free.sort_unstable_by_key(|run| run.page);
        let (count, overflow) = (self.dead() as u16, run.pages as u32 - 1);
        let header = Header { id: run.page, kind: Kind::Freelist, count, overflow };
        let mut list = header.bytes().to_vec();
        for page in free.into_iter().flat_map(|run| run.page..run.page + run.pages) {
            list.extend_from_slice(&page.to_le_bytes());
        }
        self.write(run, list)?;
        Ok(Some(run))
    }

    /// Makes everything written so far durable.
    pub(super) fn sync(&mut self) -> Result<(), GrowError> {
        if let Some(page) = self.clash {
            return Err(GrowError::Unfit(format!("page {page} is both free and in use")));
        }
        Ok(self.disk.sync()?)
    }

    /// Reports what the commit at hand has written and freed, and what pins have cost it.
    fn report_to_pins(&mut self) {
        let page_bytes = self.page_bytes as u64;
        let (next, written) = std::mem::replace(&mut self.committed, (self.next, self.written));
        let (written_bytes, freed_bytes) =
            (self.written - written, self.freed.pages() * page_bytes);
        let held: u64 = self.held.iter().map(|(_, runs)| runs.pages()).sum();
        let growth_bytes = (self.next - next).min(held) * page_bytes;
        let churn = PageChurn { written_bytes, freed_bytes };
        self.pins.record_commit(churn, growth_bytes, (self.ready.pages() + held) * page_bytes);
    }

    /// Makes the meta page in `slot` the newest, durably. What it names is durable.
    pub(super) fn commit(&mut self, slot: u64, meta: &Meta) -> Result<(), GrowError> {
        let page = meta.page(slot);
        self.written += page.len() as u64;
        self.disk.write_all_at(&page, slot * self.page_bytes as u64)?;
        self.disk.sync()?;
        self.report_to_pins();
        // The meta page that reached what was waiting is gone.
        let waited = std::mem::replace(&mut self.waiting, std::mem::take(&mut self.freed));
        self.held.push_back((std::mem::replace(&mut self.txid, meta.txid), waited));
        let oldest = self.pins.oldest().unwrap_or(u64::MAX);
        while self.held.front().is_some_and(|(txid, _)| *txid <= oldest) {
            let Some((_, runs)) = self.held.pop_front() else { break };
            for run in runs.iter() {
                if !self.ready.insert(run) {
                    return Err(GrowError::Unfit(format!("page {} is free twice", run.page)));
                }
            }
        }
        Ok(())
    }
}

impl<D: Disk> Pages for Space<D> {
    fn page_bytes(&self) -> usize {
        self.page_bytes
    }

    fn put(&mut self, bytes: usize, encode: impl FnOnce(u64, u32) -> Vec<u8>) -> io::Result<Run> {
        let run = self.take((bytes + SUM_BYTES).div_ceil(self.page_bytes) as u64);
        self.write(run, encode(run.page, run.pages as u32 - 1))?;
        Ok(run)
    }

    fn free(&mut self, run: Run) {
        let held = self.held.iter().map(|(_, runs)| runs);
        let known =
            [&self.ready, &self.waiting].into_iter().chain(held).any(|runs| runs.meets(run));
        if known || !self.freed.insert(run) {
            self.clash = Some(run.page);
        }
    }
}
