//! Brings the values that others publish into the metrics, when somebody asks for the page.

use crate::actors::node_state::NodeState;
use crate::actors::quota_keeper::PrefixQuotas;
use parking_lot::Mutex;
use prometheus::IntCounter;
use rusd_base::ids::MemberId;
use rusd_base::release;
use rusd_config::settings::Config;
use rusd_mvcc::Reader;
use rusd_obs::metrics::metrics;
use rusd_state::apply::QUOTA_BYTES_DEFAULT;
use rusd_transport::tls::TlsInfo;
use std::sync::Arc;

pub struct Scrape {
    pub shared: Arc<NodeState>,
    pub reader: Reader,
    pub prefix_quotas: Option<Arc<PrefixQuotas>>,
    /// Of the kinds of ports that have any.
    pub tls: Vec<Arc<TlsInfo>>,
    /// Two scrapes at once must not both add what happened since the one before.
    pub turn: Mutex<()>,
}

/// Values that stay as they are while the process runs.
pub fn constants(config: &Config, shared: &NodeState) {
    let metrics = metrics();
    metrics.server_version.with_label_values(&[release::name()]).set(1);
    metrics.server_id.with_label_values(&[&shared.member_id.to_string()]).set(1);
    metrics.server_go_version.with_label_values(&[RUNTIME]).set(1);
    for &(name, stage, is_on) in &config.features {
        metrics.feature_enabled.with_label_values(&[name, stage]).set(i64::from(is_on));
    }
    metrics.quota_backend_bytes.set(match config.quota_backend_bytes {
        0 => i64::try_from(QUOTA_BYTES_DEFAULT).unwrap_or(i64::MAX),
        bytes => bytes,
    });
}

/// Where etcd names its Go version.
const RUNTIME: &str = concat!("rusd-", env!("CARGO_PKG_VERSION"));

/// Brings a counter up to a count kept elsewhere, which only grows.
fn raise(counter: &IntCounter, count: u64) {
    counter.inc_by(count.saturating_sub(counter.get()));
}

fn signed(count: u64) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

impl Scrape {
    /// Reads everything.
    pub fn read(&self) {
        let _turn = self.turn.lock();
        self.raft();
        self.store();
        self.prefix_quotas.iter().for_each(|quotas| quotas.update_metrics());
        for (file, expiry) in self.tls.iter().flat_map(|info| info.expiries()) {
            metrics().certificate_expiry.with_label_values(&[file.to_string_lossy()]).set(expiry);
        }
    }

    fn raft(&self) {
        let metrics = metrics();
        let standing = self.shared.raft.status();
        metrics.has_leader.set(i64::from(standing.leader.0 != 0));
        metrics.is_leader.set(i64::from(standing.is_leader));
        metrics.is_learner.set(i64::from(standing.is_learner));
        raise(&metrics.leader_changes, self.shared.raft.leader_changes());
        if let Some(revision) = self.shared.store.auth().map(|auth| auth.revision()) {
            metrics.auth_revision.set(signed(revision));
        }
        metrics.proposals_committed.set(signed(standing.committed));
        metrics.proposals_applied.set(signed(self.shared.store.applied_index()));
        let own = self.shared.member_id.to_string();
        metrics.known_peers.reset();
        for member in self.shared.store.members().iter() {
            metrics.known_peers.with_label_values(&[&own, &member.id.to_string()]).set(1);
        }
        metrics.alarms.reset();
        for alarm in self.shared.store.alarms().iter() {
            let (id, kind) = (MemberId(alarm.member_id).to_string(), alarm.alarm().as_str_name());
            metrics.alarms.with_label_values(&[id.as_str(), kind]).set(1);
        }
        if let Some(version) = self.shared.store.members().version() {
            // etcd shows major and minor, and the version before no more.
            let short = version.rsplit_once('.').map_or(version, |(short, _)| short);
            metrics.cluster_version.reset();
            metrics.cluster_version.with_label_values(&[short]).set(1);
        }
    }

    fn store(&self) {
        let metrics = metrics();
        let counts = self.reader.counts();
        raise(&metrics.mvcc_range, counts.ranges());
        raise(&metrics.mvcc_range_debugging, counts.ranges());
        raise(&metrics.mvcc_put, counts.puts());
        raise(&metrics.mvcc_delete, counts.deletes());
        raise(&metrics.mvcc_txn, counts.txns());
        raise(&metrics.db_compaction_keys, counts.compacted_rows());
        metrics.total_put_size.set(signed(counts.put_bytes()));
        metrics.keys.set(counts.keys());
        metrics.current_revision.set(self.reader.revision());
        metrics.compact_revision.set(self.reader.compact_revision());
        metrics.db_total_size.set(signed(self.reader.size_bytes()));
        metrics.db_size_in_use.set(signed(self.reader.size_in_use_bytes()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actors::node_state::Publishers;
    use rusd_mvcc::backend::MemBackend;
    use rusd_pb::etcdserverpb as rpc;
    use rusd_raft::driver::NodeStatus;
    use rusd_state::apply::{Machine, Options};

    #[test]
    fn a_scrape_shows_what_is_published() {
        let mut machine =
            Machine::open(Arc::new(MemBackend::default()), Options::default()).unwrap();
        let put = Some(rpc::PutRequest { key: "k".into(), ..Default::default() });
        machine.apply(1, 1, &rpc::InternalRaftRequest { put, ..Default::default() });
        let Publishers { raft, store, .. } = Publishers::new(MemberId(1), Default::default());
        let shared = raft.reader();
        store.publish_applied(1, 1);
        for leader in [7, 0, 9] {
            let is_leader = leader == 7;
            let leader = MemberId(leader);
            raft.publish_status(NodeStatus { leader, is_leader, ..NodeStatus::default() });
        }
        assert_eq!(shared.raft.leader_changes(), 2);
        let reader = machine.reader();
        let scrape =
            Scrape { tls: Vec::new(), shared, reader, prefix_quotas: None, turn: Mutex::default() };
        scrape.read();
        let metrics = metrics();
        assert_eq!((metrics.has_leader.get(), metrics.is_leader.get()), (1, 0));
        assert_eq!((metrics.current_revision.get(), metrics.keys.get()), (2, 1));
        assert_eq!(metrics.db_total_size.get(), 20_480);
        assert_eq!(metrics.db_size_in_use.get(), 16_384);
        assert_eq!(metrics.proposals_applied.get(), 1);
    }

    #[test]
    fn a_counter_is_raised_and_never_lowered() {
        let counter = IntCounter::new("a", "b").unwrap();
        for (count, shown) in [(3, 3), (3, 3), (5, 5), (4, 5)] {
            raise(&counter, count);
            assert_eq!(counter.get(), shown);
        }
    }
}
