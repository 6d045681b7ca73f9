//! Parts of the keys that follow each other, and the search for the one that has a key. What a
//! search compares lies side by side: the parts themselves lie anywhere in memory.

use bytes::Bytes;
use std::ops::{Deref, Range};
use std::sync::Arc;

/// A part of the keys, from one on, up to the next part's.
pub(super) trait Part {
    fn from(&self) -> &Bytes;
}

/// At least one part. The first has all keys before the second as well.
#[derive(Debug)]
pub(super) struct Parts<T> {
    parts: Vec<Arc<T>>,
    /// What those behind the first begin with alike.
    common: Bytes,
    /// For each what follows that: the first bytes, as a number.
    leads: Vec<u64>,
}

impl<T> Deref for Parts<T> {
    type Target = [Arc<T>];

    fn deref(&self) -> &[Arc<T>] {
        &self.parts
    }
}

/// The first bytes, filled with zeros: in order as the keys are, or equal.
fn lead(key: &[u8]) -> u64 {
    let mut bytes = [0; 8];
    let len = key.len().min(bytes.len());
    bytes[..len].copy_from_slice(&key[..len]);
    u64::from_be_bytes(bytes)
}

/// What both begin with.
fn common(a: &Bytes, b: &Bytes) -> Bytes {
    a.slice(..a.iter().zip(b).take_while(|(a, b)| a == b).count())
}

impl<T: Part> Parts<T> {
    pub(super) fn new(parts: Vec<Arc<T>>) -> Self {
        let common = match &parts[..] {
            [_, second, .., last] => common(second.from(), last.from()),
            [_, only] => only.from().clone(),
            _ => Bytes::new(),
        };
        let leads = leads(&parts, &common);
        Self { parts, common, leads }
    }

    /// These with others in the place of some.
    pub(super) fn with(&self, gone: Range<usize>, new: &[Arc<T>]) -> Self {
        let (before, after) = (&self.parts[..gone.start], &self.parts[gone.end..]);
        let parts = [before, new, after].concat();
        // What lies between others begins as they do.
        if before.len() < 2 || after.is_empty() {
            return Self::new(parts);
        }
        let common = self.common.clone();
        let new = leads(&[&before[..1], new].concat(), &common);
        let leads = [&self.leads[..gone.start], &new[1..], &self.leads[gone.end..]].concat();
        Self { parts, common, leads }
    }

    /// Which part has a key.
    pub(super) fn position(&self, key: &[u8]) -> usize {
        let Some(rest) = key.strip_prefix(&self.common[..]) else {
            return if key < &self.common[..] { 0 } else { self.parts.len() - 1 };
        };
        let lead = lead(rest);
        let from = self.leads.partition_point(|other| *other < lead);
        let alike = self.leads[from..].iter().take_while(|other| **other == lead).count();
        let alike = &self.parts[from..from + alike];
        (from + alike.partition_point(|part| part.from()[..] <= *key)).saturating_sub(1)
    }
}

/// The first part's is below all.
fn leads<T: Part>(parts: &[Arc<T>], common: &[u8]) -> Vec<u64> {
    let behind = parts.iter().skip(1).map(|part| lead(&part.from()[common.len()..]));
    std::iter::once(0).chain(behind).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_testkit::TestRng;
    use std::collections::BTreeSet;

    impl Part for Bytes {
        fn from(&self) -> &Bytes {
            self
        }
    }

    #[test]
    fn a_search_finds_what_a_look_at_all_finds() {
        let mut random = TestRng::new(9);
        for prefix in [&b""[..], b"/registry/pods/", &[0; 9], &[0xff; 2]] {
            let key = |random: &mut TestRng| -> Bytes {
                let letters = (0..random.below(12)).map(|_| [0, 1, 0xff][random.below(3) as usize]);
                [prefix, &letters.collect::<Vec<u8>>()].concat().into()
            };
            let mut all = BTreeSet::from([Bytes::new()]);
            let mut parts = Parts::new(vec![Arc::new(Bytes::new())]);
            for _ in 0..1_500 {
                let new = key(&mut random);
                let at = all.range(..=new.clone()).count();
                if all.insert(new.clone()) {
                    parts = parts.with(at..at, &[Arc::new(new)]);
                }
                if random.below(3) == 0 && all.len() > 1 {
                    let gone = 1 + random.below(all.len() as u64 - 1) as usize;
                    all.remove(&all.iter().nth(gone).unwrap().clone());
                    parts = parts.with(gone..gone + 1, &[]);
                }
                for wanted in [key(&mut random), key(&mut random), "/registry/z".into()] {
                    let expected = all.range(..=wanted.clone()).count() - 1;
                    assert_eq!(parts.position(&wanted), expected, "{wanted:?} in {all:?}");
                }
            }
        }
    }
}
