//! Watchers by what they watch.

use super::ranges::Ranges;
use super::{Span, Spec};
use std::collections::{BTreeMap, BTreeSet};

/// Finds the watchers of a key without looking at the others.
#[derive(Debug, Default)]
pub(super) struct Group {
    keys: BTreeMap<Box<[u8]>, OfKey>,
    ranges: Ranges,
}

/// The watchers of a key. Most keys have one, which takes no memory besides this.
#[derive(Debug)]
struct OfKey {
    one: u32,
    others: BTreeSet<u32>,
}

impl Group {
    /// Adds a watcher that is not in the group.
    pub(super) fn insert(&mut self, spec: &Spec, watcher: u32) {
        match &spec.span {
            Span::One(key) => match self.keys.get_mut(&key[..]) {
                Some(OfKey { one, others }) => {
                    assert!(*one != watcher && others.insert(watcher), "{watcher} is added once");
                }
                None => {
                    self.keys
                        .insert(key[..].into(), OfKey { one: watcher, others: BTreeSet::new() });
                }
            },
            Span::Range(start, end) => self.ranges.insert(start, end.as_ref(), watcher),
        }
    }

    /// Takes out a watcher that is in the group.
    pub(super) fn remove(&mut self, spec: &Spec, watcher: u32) {
        match &spec.span {
            Span::One(key) => {
                let watchers = self.keys.get_mut(&key[..]);
                let watchers = watchers.expect("a watcher of the group has its key there");
                if watchers.one != watcher {
                    assert!(watchers.others.remove(&watcher), "{watcher} is under its key");
                } else if let Some(next) = watchers.others.pop_first() {
                    watchers.one = next;
                } else {
                    self.keys.remove(&key[..]);
                }
            }
            Span::Range(start, end) => self.ranges.remove(start, end.as_ref(), watcher),
        }
    }

    pub(super) fn visit(&self, key: &[u8], mut visit: impl FnMut(u32)) {
        if let Some(watchers) = self.keys.get(key) {
            visit(watchers.one);
            watchers.others.iter().for_each(|&watcher| visit(watcher));
        }
        self.ranges.visit(key, &mut visit);
    }
}
