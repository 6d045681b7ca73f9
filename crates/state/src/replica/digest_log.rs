//! What the newest entries have done to this member's store, for others to compare with theirs.

use bytes::{Buf as _, BufMut as _, Bytes};
use std::collections::VecDeque;
use std::ops::Range;

/// Entries that are remembered, in 1 MiB: seconds of the highest load.
const MARKS_MAX: usize = 1 << 17;

/// One applied entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// Tells it from another entry at its index. A cluster that was restored or forced anew has
    /// such, and the ids of the one before.
    pub entry: u32,
    /// See [`crate::apply::digest`].
    pub digest: u32,
}

/// Marks of entries that follow each other.
#[derive(Debug)]
pub struct Trail {
    first: u64,
    marks: VecDeque<Mark>,
}

/// A part of a trail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stretch {
    /// Index at which the whole trail begins: of earlier entries its member cannot tell.
    begins: u64,
    first: u64,
    marks: Vec<Mark>,
}

impl Trail {
    /// An empty one behind the entry at `applied`.
    pub fn behind(applied: u64) -> Trail {
        Trail { first: applied + 1, marks: VecDeque::new() }
    }

    /// Of the entries that it has.
    pub fn indexes(&self) -> Range<u64> {
        self.first..self.first + self.marks.len() as u64
    }

    /// Adds the entry at `index`; one that is not the next begins the trail anew.
    pub fn push(&mut self, index: u64, mark: Mark) {
        if index != self.indexes().end {
            self.marks.clear();
            self.first = index;
        } else if self.marks.len() == MARKS_MAX {
            self.marks.pop_front();
            self.first += 1;
        }
        self.marks.push_back(mark);
    }

    pub fn get(&self, index: u64) -> Option<Mark> {
        self.marks.get(usize::try_from(index.checked_sub(self.first)?).ok()?).copied()
    }

    /// What it has of these entries.
    pub fn stretch(&self, wanted: Range<u64>) -> Stretch {
        let first = wanted.start.max(self.first);
        let marks = (first..wanted.end).map_while(|index| self.get(index)).collect();
        Stretch { begins: self.first, first, marks }
    }
}

impl Stretch {
    /// Whether its member will never tell of the entry at `index`.
    pub fn is_past(&self, index: u64) -> bool {
        self.begins > index
    }

    /// The index behind its last entry.
    pub fn end(&self) -> u64 {
        self.first.saturating_add(self.marks.len() as u64)
    }

    /// Its marks with their indexes.
    pub fn iter(&self) -> impl Iterator<Item = (u64, Mark)> {
        (self.first..self.end()).zip(self.marks.iter().copied())
    }

    /// For the way to another member: 16 bytes, and 8 for each entry.
    pub fn encode(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(16 + 8 * self.marks.len());
        bytes.put_u64(self.begins);
        bytes.put_u64(self.first);
        for mark in &self.marks {
            bytes.put_u32(mark.entry);
            bytes.put_u32(mark.digest);
        }
        bytes.into()
    }

    /// `None` for bytes that [`Stretch::encode`] has not made.
    pub fn decode(mut bytes: &[u8]) -> Option<Stretch> {
        let (begins, first) = (bytes.try_get_u64().ok()?, bytes.try_get_u64().ok()?);
        let mut marks = Vec::new();
        while !bytes.is_empty() && marks.len() < MARKS_MAX {
            marks
                .push(Mark { entry: bytes.try_get_u32().ok()?, digest: bytes.try_get_u32().ok()? });
        }
        bytes.is_empty().then_some(Stretch { begins, first, marks })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_marks_go_and_the_rest_travels() {
        let mut trail = Trail::behind(0);
        let last = MARKS_MAX as u64 + 5;
        (1..=last).for_each(|index| trail.push(index, Mark { entry: 1, digest: index as u32 }));
        let stretch = trail.stretch(0..u64::MAX);
        assert!(stretch.is_past(5) && !stretch.is_past(6));
        assert!(stretch.iter().map(|(_, mark)| u64::from(mark.digest)).eq(6..=last));
        let bytes = stretch.encode();
        assert_eq!(Stretch::decode(&bytes), Some(stretch));
        assert_eq!(Stretch::decode(&bytes[..21]), None);
    }
}
