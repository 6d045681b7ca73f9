//! A client's stream and its watchers.

use super::event::Taste;
use super::outlet::Outlet;
use bytes::Bytes;
use rusd_mvcc::watch::WatchRefusal;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A client's stream.
pub(super) type ClientId = u64;
/// A watcher: its client and the id that the client knows.
pub(super) type WatcherKey = (ClientId, i64);
/// Key and end of a range.
pub(super) type Span = (Bytes, Bytes);

pub(super) struct Client {
    pub outlet: Outlet,
    /// Empty if it has shown none.
    pub token: Arc<str>,
    /// Its stream ends when the cluster has no leader.
    pub needs_leader: bool,
    pub watchers: BTreeMap<i64, Watcher>,
    next_id: i64,
    /// When it asked how far its watchers are.
    pub progress_asked: Option<u64>,
}

pub(super) struct Watcher {
    pub span: Span,
    pub taste: Taste,
    /// Wants to be told of progress by itself.
    pub progress: bool,
    /// All before is known to the client, or not wanted; what the joint has told counts too.
    pub next: i64,
    /// `None` while it lags.
    pub joint: Option<i64>,
}

impl Client {
    pub fn new(outlet: Outlet, token: Arc<str>, needs_leader: bool) -> Client {
        let watchers = BTreeMap::new();
        Client { outlet, token, needs_leader, watchers, next_id: 0, progress_asked: None }
    }

    /// The id of a new watcher, as a member gives it (etcd v3.5.17 `server/mvcc/watcher.go` Watch).
    pub fn new_id(&mut self, asked: i64) -> Result<i64, WatchRefusal> {
        if asked != 0 {
            let is_taken = self.watchers.contains_key(&asked);
            return if is_taken { Err(WatchRefusal::DuplicateId) } else { Ok(asked) };
        }
        while self.watchers.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        Ok(self.next_id - 1)
    }
}
