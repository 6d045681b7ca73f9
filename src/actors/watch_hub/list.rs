//! The list of watchers for the statistics service.

use crate::actors::handle::watch::Outlet;
use bytes::Bytes;
use rusd_mvcc::watch::{Span, StreamId, Watchers};
use rusd_pb::rusdpb;
use rusd_stats::InlineKey;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The watchers that are furthest behind, and the number of all.
#[derive(Debug, Default)]
pub struct WatcherList {
    pub rows: Vec<rusdpb::Watcher>,
    pub count: u64,
}

/// Lists up to `limit` watchers. `revision` is the store's.
pub(super) fn list(
    watchers: &Watchers,
    outlets: &BTreeMap<StreamId, Outlet>,
    revision: i64,
    limit: usize,
) -> WatcherList {
    let mut found = Vec::new();
    let mut count = 0;
    for (stream, id, spec, next) in watchers.positions() {
        let Some(outlet) = outlets.get(&stream) else { continue };
        let behind = next.map_or(0, |next| revision.saturating_sub(next.max(1) - 1).max(0));
        let (responses, bytes) = outlet.queued();
        found.push(((Reverse((behind, bytes, responses)), stream, id), spec, outlet));
        count += 1;
        // Keeps the memory bounded, however many watchers there are.
        if found.len() > 2 * limit {
            found.select_nth_unstable_by_key(limit, |(order, ..)| *order);
            found.truncate(limit);
        }
    }
    found.sort_unstable_by_key(|(order, ..)| *order);
    let rows = found.into_iter().take(limit).map(|(order, spec, outlet)| {
        let (Reverse((revisions_behind, bytes, responses)), stream, watch_id) = order;
        let cut = |key: &Bytes| InlineKey::new(key).to_bytes();
        let (key, range_end) = match &spec.span {
            Span::One(key) => (cut(key), Bytes::new()),
            Span::Range(key, end) => (cut(key), end.as_ref().map_or(Bytes::from("\0"), cut)),
        };
        rusdpb::Watcher {
            client: Some(outlet.client.to_message()),
            stream_id: stream.0,
            watch_id,
            key,
            range_end,
            revisions_behind,
            queued_responses: responses as u64,
            queued_bytes: bytes as u64,
        }
    });
    WatcherList { rows: rows.collect(), count }
}
