//! Reads what is left of a damaged file. Unlike a [`Walk`](crate::Walk) it goes on past a bad page,
//! and it corrects a page in which a single bit has flipped.

use super::page::{Header, Kind, OVERFLOW_AT, RowsPage, SUM_BYTES};
use super::page::{is_sealed, parse_bucket, u32_at, u64_at};
use super::reader::{Bucket, Db, Item, LEVELS_MAX, RUN_BYTES_MAX, Seen};
use super::source::{ReadAhead, Source};
use super::{Error, Result};
use bytes::Bytes;

/// CRC-32C's polynomial, bit-reversed.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// What [`Db::salvage`] comes across, in the order of the keys.
#[derive(Debug)]
pub enum Salvaged {
    /// A row or a bucket. It is not verified if its page has a wrong checksum, and yet the shape of
    /// a page: any of its bytes may be wrong.
    Item { item: Item, is_verified: bool },
    /// One bit of this page was flipped. Its items follow, as they were written.
    Corrected { page: u64 },
    /// A page is unusable. Keys from `from` and before `to` may be missing; `None` is no bound.
    Lost { error: Error, from: Option<Bytes>, to: Option<Bytes> },
}

/// The bits in which a run's checksum differs from that of its content.
fn syndrome(run: &[u8]) -> Option<u32> {
    let (data, seal) = run.split_last_chunk::<SUM_BYTES>()?;
    Some(u32_at(seal, 0) ^ crc32c::crc32c(data))
}

/// Flips the one bit with which a run of pages matches its checksum, if there is one.
///
/// The checksum tells one flipped bit from two for certain. Wider damage is mistaken for one bit
/// with a probability of the run's bits in 2^31: 1 in 65,000 for a page of 4 KiB.
fn correct_bit(run: &mut [u8]) -> bool {
    let Some(syndrome) = syndrome(run) else { return false };
    if syndrome.count_ones() == 1 {
        // The bit is in the checksum itself.
        return true;
    }
    // The syndrome of the last bit is the polynomial, and each earlier one's is a step further.
    let step = |syndrome: &u32| Some(syndrome >> 1 ^ (POLYNOMIAL * (syndrome & 1)));
    let syndromes = std::iter::successors(Some(POLYNOMIAL), step);
    let bits = (run.len() - SUM_BYTES) * 8;
    let Some(distance) = syndromes.take(bits).position(|found| found == syndrome) else {
        return false;
    };
    let bit = bits - 1 - distance;
    run[bit / 8] ^= 1 << (bit % 8);
    true
}

/// The key bounds that a branch gives a page.
type Bounds = (Option<Bytes>, Option<Bytes>);

impl<S: Source> Db<S> {
    /// Shows `visit` everything that can be read of a bucket. Ends at its first error.
    pub fn salvage<E>(
        &self,
        bucket: &Bucket,
        visit: &mut dyn FnMut(Salvaged) -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E> {
        let mut walk = SalvageWalk { db: self, seen: Seen::new(self.pages()), visit };
        match &bucket.inline {
            Some(node) => walk.leaf(bucket.page, node, true),
            None => walk.page(bucket.page, (None, None), 0),
        }
    }

    /// The bytes of `count` pages from `page` on, if the file has them.
    fn raw_run(&self, page: u64, count: u64) -> Option<Vec<u8>> {
        let size = u64::from(self.meta().page_bytes);
        if page.checked_add(count)? > self.pages() || count * size > RUN_BYTES_MAX {
            return None;
        }
        let mut run = vec![0; usize::try_from(count * size).ok()?];
        self.source().read_exact_at(&mut run, page * size).ok().map(|()| run)
    }

    /// Whether a run of `count` pages from `page` on would end with a checksum.
    fn ends_sealed(&self, page: u64, count: u64) -> bool {
        self.raw_run(page + count - 1, 1).is_some_and(|last| is_sealed(&last))
    }

    /// A page that failed to load, and whether it was corrected. If not, it is as it is on disk.
    fn damaged_page(&self, page: u64) -> Option<(RowsPage, bool)> {
        let parse = |run: Vec<u8>, count: u64| {
            let fits = |header: &Header| {
                let is_tree = matches!(header.kind, Kind::Branch | Kind::Leaf);
                is_tree && header.id == page && u64::from(header.overflow) + 1 == count
            };
            let header = Header::parse(&run).ok().filter(fits)?;
            RowsPage::parse(run.into(), &header).ok()
        };
        let first = self.raw_run(page, 1)?;
        // No single bit mends such an ID, and the length beside it is arbitrary.
        if (u64_at(&first, 0) ^ page).count_ones() > 1 {
            return None;
        }
        let overflow = u32_at(&first, OVERFLOW_AT);
        if let Some((run, count)) = self.corrected_run(page, overflow)
            && let Some(node) = parse(run, count)
        {
            return Some((node, true));
        }
        let count = u64::from(overflow) + 1;
        Some((parse(self.raw_run(page, count)?, count)?, false))
    }

    /// The run that starts at `page` with one bit corrected, and its length in pages. `overflow` is
    /// what its header says, and may itself have the flipped bit.
    fn corrected_run(&self, page: u64, overflow: u32) -> Option<(Vec<u8>, u64)> {
        let flipped = (0..u32::BITS).map(|bit| overflow ^ 1 << bit);
        let mut candidates = Vec::from_iter(flipped.chain([overflow]));
        // Only the shortest that ends with a checksum is read: longer ones end in other runs.
        candidates.sort_unstable();
        let actual =
            candidates.into_iter().find(|it| self.ends_sealed(page, u64::from(*it) + 1))?;
        let count = u64::from(actual) + 1;
        let mut run = self.raw_run(page, count)?;
        let is_corrected = if actual == overflow {
            correct_bit(&mut run)
        } else {
            run[OVERFLOW_AT..][..4].copy_from_slice(&actual.to_le_bytes());
            syndrome(&run) == Some(0)
        };
        is_corrected.then_some((run, count))
    }
}

struct SalvageWalk<'a, S, E> {
    db: &'a Db<S>,
    /// Keeps a damaged branch from leading to a page twice.
    seen: Seen,
    visit: &'a mut dyn FnMut(Salvaged) -> std::result::Result<(), E>,
}

impl<S: Source, E> SalvageWalk<'_, S, E> {
    /// A page, and the error for which it is not verified.
    fn load(&mut self, page: u64, depth: usize) -> Result<(RowsPage, Option<Error>, bool)> {
        if depth >= LEVELS_MAX || !self.seen.mark(page) {
            let reason = "is out of the file, or reached twice".to_owned();
            return Err(Error::Malformed { page, reason });
        }
        match self.db.rows(page, &mut Seen::careless(), &mut ReadAhead::default()) {
            Ok(node) => Ok((node, None, false)),
            Err(error) => match self.db.damaged_page(page) {
                Some((node, true)) => Ok((node, None, true)),
                Some((node, false)) => Ok((node, Some(error), false)),
                None => Err(error),
            },
        }
    }

    fn page(&mut self, page: u64, (from, to): Bounds, depth: usize) -> std::result::Result<(), E> {
        let (node, doubt, is_corrected) = match self.load(page, depth) {
            Ok(loaded) => loaded,
            Err(error) => return (self.visit)(Salvaged::Lost { error, from, to }),
        };
        let is_inside = |at| {
            let key = node.key_bytes(at);
            from.as_ref().is_none_or(|from| key >= from) && to.as_ref().is_none_or(|to| key < to)
        };
        if node.count().checked_sub(1).is_some_and(|last| !is_inside(0) || !is_inside(last)) {
            let reason = "has keys outside those of its branch".to_owned();
            return (self.visit)(Salvaged::Lost {
                error: Error::Malformed { page, reason },
                from,
                to,
            });
        }
        if is_corrected {
            (self.visit)(Salvaged::Corrected { page })?;
        }
        if node.is_leaf() {
            return self.leaf(page, &node, doubt.is_none());
        }
        if let Some(error) = doubt {
            // Its children vouch for themselves, but it may have lost some.
            (self.visit)(Salvaged::Lost { error, from, to: to.clone() })?;
        }
        (0..node.count()).try_for_each(|at| {
            let next = (at + 1 < node.count()).then(|| node.key(at + 1)).or_else(|| to.clone());
            self.page(node.child(at), (Some(node.key(at)), next), depth + 1)
        })
    }

    fn leaf(
        &mut self,
        page: u64,
        node: &RowsPage,
        is_verified: bool,
    ) -> std::result::Result<(), E> {
        (0..node.count()).try_for_each(|at| {
            let (key, value) = (node.key(at), node.value(at));
            let item = match node.is_bucket(at).then(|| parse_bucket(&value)) {
                None => Item::Row(key, value),
                Some(Ok((_, inline @ Some(_)))) => Item::Bucket(key, Bucket { page, inline }),
                Some(Ok((page, None))) => Item::Bucket(key, Bucket { page, inline: None }),
                Some(Err(reason)) => {
                    let (error, from) = (Error::Malformed { page, reason }, Some(key));
                    return (self.visit)(Salvaged::Lost { error, to: from.clone(), from });
                }
            };
            (self.visit)(Salvaged::Item { item, is_verified })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{PAGE_BYTES, testing};
    use std::cell::Cell;

    /// A file whose bucket has a branch and three leaves, of which the first has two pages.
    fn file() -> (Vec<u8>, testing::Rows) {
        let row = |n: u8| (vec![n], vec![n; if n == 0 { 5_000 } else { 1_500 }]);
        let rows: testing::Rows = (0..6).map(row).collect();
        (testing::file(1, &[("key", rows.clone())]), rows)
    }

    /// The verified rows, and how many things of other kinds there are: corrected pages, unverified
    /// rows and losses.
    fn salvage(file: Vec<u8>, intact: &Db<Bytes>) -> (testing::Rows, [usize; 3]) {
        let (db, bucket) = (Db::open(Bytes::from(file)).unwrap(), intact.bucket(b"key").unwrap());
        let (mut rows, mut others) = (Vec::new(), [0; 3]);
        let visit = &mut |found| {
            match found {
                Salvaged::Item { item: Item::Row(key, value), is_verified: true } => {
                    rows.push((key.to_vec(), value.to_vec()));
                }
                Salvaged::Corrected { .. } => others[0] += 1,
                Salvaged::Item { .. } => others[1] += 1,
                Salvaged::Lost { .. } => others[2] += 1,
            }
            Ok::<_, ()>(())
        };
        db.salvage(&bucket.unwrap(), visit).unwrap();
        (rows, others)
    }

    #[test]
    fn salvage_corrects_any_single_bit() {
        let (file, rows) = file();
        let intact = Db::open(Bytes::from(file.clone())).unwrap();
        let header = 2 * PAGE_BYTES * 8..(2 * PAGE_BYTES + 64) * 8;
        let seal = (4 * PAGE_BYTES - 12) * 8..(4 * PAGE_BYTES - 4) * 8;
        let tree_end = (intact.bucket(b"key").unwrap().unwrap().page as usize + 1) * PAGE_BYTES;
        let spread = (header.end..(tree_end - 4) * 8).step_by(1_009);
        for bit in header.chain(seal).chain(spread) {
            let mut damaged = file.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(salvage(damaged, &intact), (rows.clone(), [1, 0, 0]), "bit {bit}");
        }
    }

    #[test]
    fn salvage_goes_on_past_wider_damage_and_vouches_for_none_of_it() {
        let (file, rows) = file();
        let intact = Db::open(Bytes::from(file.clone())).unwrap();
        let mut two_bits = file.clone();
        two_bits[2 * PAGE_BYTES + 500] ^= 3;
        assert_eq!(salvage(two_bits, &intact), (rows[2..].to_vec(), [0, 2, 0]));
        let mut zeroed = file;
        zeroed[2 * PAGE_BYTES..3 * PAGE_BYTES].fill(0);
        assert_eq!(salvage(zeroed, &intact), (rows[2..].to_vec(), [0, 0, 1]));
    }

    /// A file that counts the bytes that are read from it.
    struct CountedFile(Bytes, Cell<usize>);

    impl Source for CountedFile {
        fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> std::io::Result<()> {
            self.1.set(self.1.get() + buf.len());
            self.0.read_exact_at(buf, offset)
        }

        fn len(&self) -> std::io::Result<u64> {
            Source::len(&self.0)
        }
    }

    #[test]
    fn the_cost_of_a_damaged_page_does_not_grow_with_the_file() {
        let rows = (0..2_100u32).map(|n| (n.to_be_bytes().to_vec(), vec![7; 1_500])).collect();
        let file = testing::file(1, &[("key", rows)]);
        type Damage = fn(&mut [u8]);
        let damages: [(&str, Damage, _); 5] = [
            ("zeroed", |page| page.fill(0), None),
            ("zeroed but for its header", |page| page[16..].fill(0), None),
            ("two bits of a value", |page| page[500] ^= 3, Some(false)),
            ("a high bit of the length", |page| page[13] ^= 4, Some(true)),
            ("the length and the ID", |page| page[7..14].fill(3), None),
        ];
        for (name, damage, is_corrected) in damages {
            let mut file = file.clone();
            damage(&mut file[2 * PAGE_BYTES..3 * PAGE_BYTES]);
            let db = Db::open(CountedFile(file.into(), Cell::new(0))).unwrap();
            db.source().1.set(0);
            assert_eq!(db.damaged_page(2).map(|page| page.1), is_corrected, "{name}");
            let pages_read = db.source().1.get() / PAGE_BYTES;
            assert!(pages_read < 10, "{name}: read {pages_read} pages");
        }
    }
}
