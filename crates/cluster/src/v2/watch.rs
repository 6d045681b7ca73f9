//! Who waits for changes of the tree, by path (etcd v3.5.17 `v2store/{watcher,watcher_hub}.go`).

use super::error::Error;
use super::event::{Change, Event};
use super::node::{self, Node};
use super::path;
use super::store::Store;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Watch {
    pub path: Bytes,
    /// Also for changes below the path, but those of hidden nodes.
    pub recursive: bool,
    /// For all changes instead of the first.
    pub stream: bool,
    /// For changes from this index on; 0 is the next one.
    pub since: u64,
}

/// The watchers. `W` is how one of them is told.
#[derive(Debug)]
pub struct Watchers<W> {
    by_path: BTreeMap<Bytes, Vec<(Watch, W)>>,
}

impl<W> Default for Watchers<W> {
    fn default() -> Watchers<W> {
        Watchers { by_path: BTreeMap::new() }
    }
}

impl Store {
    /// Whether [`Store::take_changes`] is to have anything.
    pub fn keep_changes(&mut self, keep: bool) {
        if keep != self.changes.is_some() {
            self.changes = keep.then(Vec::new);
        }
    }

    /// The changes since the last call.
    pub fn take_changes(&mut self) -> Vec<Change> {
        self.changes.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Begins a watch: with the first of the known events that it is for, if there is one.
    pub fn begin(&self, watch: &mut Watch) -> Result<Option<Arc<Event>>, Error> {
        watch.path = path::clean(&watch.path).into();
        if watch.since == 0 {
            watch.since = self.index + 1;
        }
        let known = self.history.scan(&watch.path, watch.recursive, watch.since);
        known.map_err(|error| error.at(self.index))
    }
}

impl<W> Watchers<W> {
    /// Adds one that [`Store::begin`] had nothing for.
    pub fn add(&mut self, watch: Watch, who: W) {
        self.by_path.entry(watch.path.clone()).or_default().push((watch, who));
    }

    pub fn is_empty(&self) -> bool {
        self.by_path.is_empty()
    }

    pub fn len(&self) -> usize {
        self.by_path.values().map(Vec::len).sum()
    }

    /// Forgets those that are not to be kept.
    pub fn retain(&mut self, mut keep: impl FnMut(&W) -> bool) {
        self.by_path.retain(|_, here| {
            here.retain(|(_, who)| keep(who));
            !here.is_empty()
        });
    }

    /// Tells those whom a change concerns. `tell` says whether one could take it; who could not is
    /// forgotten, as is who waited for one change only.
    pub fn tell(&mut self, change: &Change, mut tell: impl FnMut(&W, &Arc<Event>) -> bool) {
        let event = &change.event;
        if let Some(gone) = &change.gone {
            for path in self.below(gone) {
                self.tell_at(&path, event, true, &mut tell);
            }
        }
        // From the root down. As in etcd, who streams a node hears of its end a second time.
        let key = event.node.key.clone();
        self.tell_at(b"/", event, false, &mut tell);
        let ends = key.iter().enumerate().skip(1).filter(|(_, byte)| **byte == b'/');
        let ends = ends.map(|(at, _)| at).chain((key.len() > 1).then_some(key.len()));
        for end in ends {
            self.tell_at(&key[..end], event, false, &mut tell);
        }
    }

    /// Watched paths that were in what is gone.
    fn below(&self, gone: &Arc<Node>) -> Vec<Bytes> {
        let from = (Bound::Included(gone.path.clone()), Bound::Unbounded);
        let near = self.by_path.range::<Bytes, _>(from).map(|(path, _)| path);
        let near = near.take_while(|path| path.starts_with(&gone.path));
        let was_there = |path: &&Bytes| {
            let rest = &path[gone.path.len()..];
            (rest.is_empty() || rest[0] == b'/') && node::find(gone, rest, 0).is_ok()
        };
        near.filter(was_there).cloned().collect()
    }

    fn tell_at(
        &mut self,
        path: &[u8],
        event: &Arc<Event>,
        gone: bool,
        tell: &mut impl FnMut(&W, &Arc<Event>) -> bool,
    ) {
        let Some(here) = self.by_path.get_mut(path) else { return };
        let key = &event.node.key;
        let itself = key[..] == *path;
        if itself || !is_hidden(path, key) {
            here.retain(|(watch, who)| {
                let concerned = watch.recursive || itself || gone;
                if !concerned || event.node.modified_index < watch.since {
                    return true;
                }
                tell(who, event) && watch.stream
            });
        }
        if here.is_empty() {
            self.by_path.remove(path);
        }
    }
}

/// Whether a changed key is hidden from who watches a directory above it. When a directory goes,
/// the watched path may be the longer one.
fn is_hidden(watched: &[u8], key: &[u8]) -> bool {
    let rest = key.get(watched.len()..).unwrap_or_default();
    path::names(rest).any(|name| name.starts_with(b"_"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v2::{Code, Expiry, Time};

    const NOW: Time = Time(1_700_000_000_000_000_000);

    /// A tree, its watchers by name, and what they were told: name and index.
    #[derive(Default)]
    struct World {
        store: Store,
        watchers: Watchers<&'static str>,
    }

    impl World {
        fn watch(&mut self, name: &'static str, path: &'static str, recursive: bool, stream: bool) {
            let mut watch = Watch { path: path.into(), recursive, stream, since: 0 };
            assert_eq!(self.store.begin(&mut watch), Ok(None));
            self.watchers.add(watch, name);
        }

        fn after(&mut self, change: impl FnOnce(&mut Store)) -> Vec<&'static str> {
            self.store.keep_changes(true);
            change(&mut self.store);
            let mut told = Vec::new();
            for change in self.store.take_changes() {
                self.watchers.tell(&change, |name, _| {
                    told.push(*name);
                    true
                });
            }
            told.sort_unstable();
            told
        }
    }

    fn set(path: &'static str) -> impl Fn(&mut Store) {
        move |store| {
            store.set(path.as_bytes(), Some(b"x"), Expiry::default(), NOW).unwrap();
        }
    }

    #[test]
    fn a_change_concerns_the_path_and_those_above_that_want_to_know() {
        let mut world = World::default();
        world.watch("exact", "/1/a/b", false, false);
        world.watch("above", "/1/a", false, true);
        world.watch("all above", "/1/a/", true, true);
        world.watch("root", "/", true, true);
        world.watch("beside", "/1/ab", true, true);
        assert_eq!(world.after(set("/1/a/b")), ["all above", "exact", "root"]);
        assert_eq!(world.after(set("/1/a/b")), ["all above", "root"], "one change was enough");
        assert_eq!(world.after(set("/1/a/_b/c")), [""; 0], "hidden");
        world.watch("hidden", "/1/a/_b", true, true);
        assert_eq!(world.after(set("/1/a/_b/c")), ["hidden"]);
        let refresh = Expiry { at: Some(Time(i64::MAX)), refresh: true };
        let refreshed = world.after(|store| {
            store.set(b"/1/a/b", Some(b""), refresh, NOW).unwrap();
        });
        assert_eq!(refreshed, [""; 0]);
    }

    #[test]
    fn who_watches_what_goes_with_its_directory_is_told() {
        let mut world = World::default();
        set("/1/a/b/c")(&mut world.store);
        set("/1/ab")(&mut world.store);
        world.watch("below", "/1/a/b/c", false, false);
        world.watch("never there", "/1/a/x", false, false);
        world.watch("beside", "/1/ab", false, false);
        world.watch("itself", "/1/a", false, true);
        world.watch("above", "/1", true, true);
        let told = world.after(|store| {
            store.delete(b"/1/a", true, true, NOW).unwrap();
        });
        assert_eq!(told, ["above", "below", "itself", "itself"]);
        assert_eq!(world.watchers.len(), 4);
        world.watchers.retain(|name| *name == "above");
        assert_eq!(world.watchers.len(), 1);
    }

    #[test]
    fn a_watch_of_the_past_begins_with_what_is_known_of_it() {
        let mut world = World::default();
        (0..1001).for_each(|_| set("/1/a")(&mut world.store));
        let mut watch = Watch { path: "/1/a".into(), since: 2, ..Watch::default() };
        let known = world.store.begin(&mut watch).unwrap().unwrap();
        assert_eq!(known.node.modified_index, 2);
        watch.since = 1;
        let cleared = world.store.begin(&mut watch).unwrap_err();
        assert_eq!(cleared.code(), Some(Code::EventIndexCleared));
        assert!(matches!(cleared, Error::Coded { index: 1001, .. }), "{cleared:?}");
        watch.since = 1010;
        assert_eq!(world.store.begin(&mut watch), Ok(None));
        world.watchers.add(watch, "later");
        for index in 1002..=1010 {
            let told = world.after(set("/1/a"));
            assert_eq!(told.is_empty(), index < 1010, "{index}");
        }
    }

    #[test]
    fn who_cannot_take_an_event_is_forgotten() {
        let mut world = World::default();
        world.watch("full", "/1", true, true);
        world.store.keep_changes(true);
        set("/1/a")(&mut world.store);
        for change in world.store.take_changes() {
            world.watchers.tell(&change, |_, _| false);
        }
        assert!(world.watchers.is_empty());
    }
}
