//! The versions of a key that the index has no room for beside the newest one, packed into runs:
//! keys that are written all day have hundreds of thousands between two compactions, and each costs
//! some bytes.

use rusd_base::ids::Revision;
use rusd_base::varint::{put_varint, take_varint};
use std::iter;
use std::sync::Arc;

/// Versions of a run: a search reads one.
const RUN_VERSIONS_MAX: usize = 64;

/// A version as a search finds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyVersion {
    pub revision: Revision,
    pub tombstone: bool,
    /// Length of the stored row; of no matter for a deletion.
    pub bytes: u32,
}

/// A run of versions, and by `prev` all before them. `jump` skips back over a number of runs, so
/// that a search is logarithmic.
#[derive(Debug)]
pub(crate) struct Older {
    /// Main revision of the first.
    since: i64,
    /// For each, oldest first and as varints: how far its main revision is above `since`, its sub
    /// revision, and the length of its row, 0 for a deletion.
    packed: Box<[u8]>,
    depth: u32,
    prev: Option<Arc<Self>>,
    jump: Option<Arc<Self>>,
}

impl Older {
    /// A run of these, oldest first and at least one, behind those before them.
    pub(crate) fn run(versions: &[KeyVersion], prev: Option<Arc<Self>>) -> Arc<Self> {
        let (depth, jump) = match &prev {
            None => (0, None),
            Some(top) => {
                let middle = top.jump.as_ref().unwrap_or(top);
                let bottom = middle.jump.as_ref().unwrap_or(middle);
                let even = top.depth - middle.depth == middle.depth - bottom.depth;
                (top.depth + 1, Some(Arc::clone(if even { bottom } else { top })))
            }
        };
        let since = versions[0].revision.main;
        let mut packed = Vec::with_capacity(versions.len() * 8);
        versions.iter().for_each(|version| pack(&mut packed, since, *version));
        Arc::new(Self { since, packed: packed.into(), depth, prev, jump })
    }

    /// Those of this run, oldest first.
    fn versions(&self) -> impl Iterator<Item = KeyVersion> {
        let mut rest = &self.packed[..];
        iter::from_fn(move || {
            let main = self.since + take_varint(&mut rest)? as i64;
            let sub = take_varint(&mut rest)? as i64;
            let bytes = take_varint(&mut rest)? as u32;
            Some(KeyVersion { revision: Revision { main, sub }, tombstone: bytes == 0, bytes })
        })
    }

    /// Shows all, newest first.
    pub(crate) fn each(&self, mut see: impl FnMut(KeyVersion)) {
        for run in iter::successors(Some(self), |run| run.prev()) {
            let versions: Vec<_> = run.versions().collect();
            versions.into_iter().rev().for_each(&mut see);
        }
    }

    /// The newest with `main <= at`.
    pub(crate) fn find(&self, at: i64) -> Option<KeyVersion> {
        let mut run = self;
        while run.since > at {
            run = match run.jump.as_deref() {
                Some(jump) if jump.since > at => jump,
                _ => run.prev.as_deref()?,
            };
        }
        run.versions().take_while(|version| version.revision.main <= at).last()
    }

    /// Those with `main > at`, and the newest before them if `keep`.
    pub(crate) fn trimmed(&self, at: i64, keep: bool) -> Option<Arc<Self>> {
        let mut runs = vec![self];
        while let Some(prev) = runs.last().filter(|run| run.since > at).and_then(|run| run.prev()) {
            runs.push(prev);
        }
        let newer = runs.into_iter().rev().flat_map(Self::versions);
        let newer = newer.filter(|version| version.revision.main > at);
        let kept: Vec<_> = self.find(at).filter(|_| keep).into_iter().chain(newer).collect();
        Self::runs(&kept)
    }

    /// Runs of these, oldest first.
    pub(crate) fn runs(versions: &[KeyVersion]) -> Option<Arc<Self>> {
        versions.chunks(RUN_VERSIONS_MAX).fold(None, |prev, run| Some(Self::run(run, prev)))
    }

    fn prev(&self) -> Option<&Self> {
        self.prev.as_deref()
    }
}

fn pack(packed: &mut Vec<u8>, since: i64, version: KeyVersion) {
    put_varint(packed, (version.revision.main - since) as u64);
    put_varint(packed, version.revision.sub as u64);
    put_varint(packed, if version.tombstone { 0 } else { version.bytes.into() });
}

impl Drop for Older {
    /// Takes the chain apart in a loop: a million versions must not need a deep stack.
    fn drop(&mut self) {
        // A jump's target is still held by the chain below, so dropping a jump ends nothing.
        self.jump = None;
        let mut next = self.prev.take();
        while let Some(mut run) = next.and_then(Arc::into_inner) {
            run.jump = None;
            next = run.prev.take();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_testkit::TestRng;

    fn version(main: i64, sub: i64, bytes: u32) -> KeyVersion {
        KeyVersion { revision: Revision { main, sub }, tombstone: bytes == 0, bytes }
    }

    fn chain(versions: impl Iterator<Item = KeyVersion>) -> Arc<Older> {
        Older::runs(&versions.collect::<Vec<_>>()).unwrap()
    }

    fn plain(found: Option<KeyVersion>) -> Option<(i64, i64, bool, u32)> {
        found.map(|f| (f.revision.main, f.revision.sub, f.tombstone, f.bytes))
    }

    #[test]
    fn a_search_finds_what_a_list_has_also_after_a_compaction() {
        let mut random = TestRng::new(1);
        for len in [1, 2, 63, 64, 65, 128, 129, 5_000] {
            let (mut main, mut sub) = (1 << 40, 0);
            let all: Vec<_> = (0..len)
                .map(|_| {
                    // Some versions of one transaction, some deletions, some long gaps.
                    match random.below(4) {
                        0 => sub += 1 + random.below(300) as i64,
                        1 => (main, sub) = (main + 1 + random.below(1 << 33) as i64, 0),
                        _ => (main, sub) = (main + 1, 0),
                    }
                    version(main, sub, random.below(3) as u32 * 1_000_000)
                })
                .collect();
            let older = chain(all.iter().copied());
            let newest = |at: i64| all.iter().rev().find(|v| v.revision.main <= at).copied();
            let looked = |older: Option<&Arc<Older>>, at| plain(older.and_then(|o| o.find(at)));
            for _ in 0..200 {
                let near = all[random.below(len) as usize].revision.main;
                let (at, cut) = (near - random.below(3) as i64, near);
                assert_eq!(looked(Some(&older), at), plain(newest(at)), "{at} of {len}");
                for keep in [true, false] {
                    let trimmed = older.trimmed(cut, keep);
                    let least = newest(cut).filter(|_| keep).map_or(cut + 1, |v| v.revision.main);
                    for at in [at, cut, cut + 1, main] {
                        let expected = newest(at).filter(|v| v.revision.main >= least);
                        assert_eq!(looked(trimmed.as_ref(), at), plain(expected), "{at} of {len}");
                    }
                }
            }
        }
    }

    #[test]
    fn a_search_takes_few_steps_and_a_version_few_bytes() {
        let older = chain((1..=1_000_000).map(|main| version(main * 20_000, 0, 600)));
        let (mut run, mut steps, mut bytes) = (&*older, 0, 0);
        while run.since > 20_000 {
            let jump = run.jump.as_deref().filter(|jump| jump.since > 20_000);
            run = jump.unwrap_or_else(|| run.prev().unwrap());
            steps += 1;
        }
        assert!(steps < 40, "{steps}");
        let mut run = Some(&*older);
        while let Some(this) = run {
            bytes += size_of::<Older>() + 2 * size_of::<usize>() + this.packed.len();
            run = this.prev();
        }
        assert!(bytes < 8 * 1_000_000, "{bytes}");
    }

    #[test]
    fn a_million_versions_drop_without_a_deep_stack() {
        let older = chain((1..=1_000_000).map(|main| version(main, 0, 1)));
        let held = older.jump.clone();
        drop(older);
        drop(held);
    }
}
