//! The tables of calls by client, by prefix, by both and by key.

use crate::client::Client;
use crate::heavy_table::HeavyTable;
use crate::key::{InlineKey, prefix_of};
use crate::usage::{CallCounts, Usage};
use rusd_pb::methods::Method;
use rusd_pb::rusdpb;

/// Rows by client, of 0.9 KiB each.
const CLIENTS_MAX: u16 = 1024;
/// Rows by prefix, of 1.2 KiB each.
const PREFIXES_MAX: u16 = 2048;
/// Rows by client and prefix, of 1.2 KiB each.
const CLIENT_PREFIXES_MAX: u16 = 1024;
/// Rows by key, of 0.4 KiB each.
const HOT_KEYS_MAX: u16 = 512;
/// A call weighs its duration in microseconds, and this much more, so that streams count too.
const CALL_WEIGHT: u64 = 32;
/// Bytes that weigh as much as a microsecond.
const BYTES_PER_WEIGHT: u64 = 256;

/// One finished call, or the activity of a stream since its previous sample.
pub struct Sample<'a> {
    /// Microseconds since the member started.
    pub now: u64,
    pub method: &'static Method,
    pub client: Client,
    /// The call's first key, if it has one.
    pub key: Option<&'a [u8]>,
    /// Whether `key` is one key, and not the start of a range.
    pub is_single_key: bool,
    pub counts: CallCounts,
}

#[derive(Clone)]
struct ClientRow {
    client: Client,
    since: u64,
    usage: Usage,
}

#[derive(Clone)]
struct PrefixRow {
    prefix: InlineKey,
    since: u64,
    last_client: Client,
    usage: Usage,
}

#[derive(Clone)]
struct ClientPrefixRow {
    client: Client,
    prefix: InlineKey,
    since: u64,
    usage: Usage,
}

#[derive(Clone)]
struct KeyRow {
    key: InlineKey,
    since: u64,
    last_client: Client,
    reads: u64,
    writes: u64,
    bytes: u64,
}

/// The tables, and the sum of all calls.
#[derive(Clone)]
pub struct CallTables {
    total: Usage,
    clients: HeavyTable<ClientRow>,
    prefixes: HeavyTable<PrefixRow>,
    client_prefixes: HeavyTable<ClientPrefixRow>,
    hot_keys: HeavyTable<KeyRow>,
    /// The latest time at which rows were reported. New rows are not dated before it.
    reported_at: u64,
}

impl Default for CallTables {
    fn default() -> CallTables {
        CallTables {
            total: Usage::default(),
            clients: HeavyTable::new(CLIENTS_MAX),
            prefixes: HeavyTable::new(PREFIXES_MAX),
            client_prefixes: HeavyTable::new(CLIENT_PREFIXES_MAX),
            hot_keys: HeavyTable::new(HOT_KEYS_MAX),
            reported_at: 0,
        }
    }
}

impl CallTables {
    pub(crate) fn add(&mut self, sample: Sample<'_>) {
        let Sample { now, method, client, key, is_single_key, counts } = sample;
        let since = now.max(self.reported_at + 1);
        let bytes = counts.bytes_in + counts.bytes_out;
        let weight =
            counts.calls * CALL_WEIGHT + counts.micros.unwrap_or(0) + bytes / BYTES_PER_WEIGHT;
        self.total.add(method.index, &counts);

        let create = || ClientRow { client: client.clone(), since, usage: Usage::default() };
        let client_hash = self.clients.hash(client.row_key());
        self.clients.add(client_hash, weight, now, create).usage.add(method.index, &counts);

        let Some(key) = key else { return };
        let prefix = prefix_of(key);
        let create = || PrefixRow {
            prefix: InlineKey::new(prefix),
            since,
            last_client: Client::default(),
            usage: Usage::default(),
        };
        let prefix_hash = self.prefixes.hash(prefix);
        let row = self.prefixes.add(prefix_hash, weight, now, create);
        row.usage.add(method.index, &counts);
        if row.last_client != client {
            row.last_client = client.clone();
        }

        let create = || ClientPrefixRow {
            client: client.clone(),
            prefix: InlineKey::new(prefix),
            since,
            usage: Usage::default(),
        };
        let hash = self.client_prefixes.hash((client_hash, prefix_hash));
        self.client_prefixes.add(hash, weight, now, create).usage.add(method.index, &counts);

        if is_single_key {
            let create = || KeyRow {
                key: InlineKey::new(key),
                since,
                last_client: Client::default(),
                reads: 0,
                writes: 0,
                bytes: 0,
            };
            let row = self.hot_keys.add(self.hot_keys.hash(key), CALL_WEIGHT, now, create);
            let has_written = counts.writes.puts + counts.writes.deleted > 0;
            *(if has_written { &mut row.writes } else { &mut row.reads }) += counts.calls;
            row.bytes += bytes;
            row.last_client = client;
        }
    }

    pub(crate) fn set_reported_at(&mut self, now: u64) {
        self.reported_at = self.reported_at.max(now);
    }

    /// A response with the totals and the counts of evictions, and no rows.
    pub fn summary(&self) -> rusdpb::StatsResponse {
        rusdpb::StatsResponse {
            total: Some(self.total.to_message()),
            clients_evicted: self.clients.evicted(),
            prefixes_evicted: self.prefixes.evicted(),
            hot_keys_evicted: self.hot_keys.evicted(),
            ..rusdpb::StatsResponse::default()
        }
    }

    pub fn clients(&self, limit: usize) -> Vec<rusdpb::ClientRow> {
        let message = |row: &ClientRow| rusdpb::ClientRow {
            client: Some(row.client.to_row_message()),
            since_micros: row.since,
            usage: Some(row.usage.to_message()),
        };
        self.clients.heaviest(limit, self.reported_at).map(message).collect()
    }

    pub fn prefixes(&self, limit: usize) -> Vec<rusdpb::PrefixRow> {
        let message = |row: &PrefixRow| rusdpb::PrefixRow {
            prefix: row.prefix.to_bytes(),
            since_micros: row.since,
            usage: Some(row.usage.to_message()),
            last_client: Some(row.last_client.to_message()),
        };
        self.prefixes.heaviest(limit, self.reported_at).map(message).collect()
    }

    pub fn client_prefixes(&self, limit: usize) -> Vec<rusdpb::ClientPrefixRow> {
        let message = |row: &ClientPrefixRow| rusdpb::ClientPrefixRow {
            client: Some(row.client.to_row_message()),
            prefix: row.prefix.to_bytes(),
            since_micros: row.since,
            usage: Some(row.usage.to_message()),
        };
        self.client_prefixes.heaviest(limit, self.reported_at).map(message).collect()
    }

    pub fn client_prefixes_evicted(&self) -> u64 {
        self.client_prefixes.evicted()
    }

    pub fn hot_keys(&self, limit: usize) -> Vec<rusdpb::KeyRow> {
        let message = |row: &KeyRow| rusdpb::KeyRow {
            key: row.key.to_bytes(),
            since_micros: row.since,
            reads: row.reads,
            writes: row.writes,
            bytes: row.bytes,
            last_client: Some(row.last_client.to_message()),
        };
        self.hot_keys.heaviest(limit, self.reported_at).map(message).collect()
    }
}
