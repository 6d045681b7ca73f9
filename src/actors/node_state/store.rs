//! What StoreActor publishes.

use super::Publisher;
use arc_swap::ArcSwap;
use rusd_cluster::lifecycle::Event;
use rusd_cluster::members::Members;
use rusd_pb::etcdserverpb as rpc;
use rusd_state::auth::AuthReader;
use rusd_state::replica::{ReplicatedState, StoreLoss};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::{Notify, watch};

/// The replicated state beside keys and leases, which have readers of their own. What an entry
/// changes is published before its index is, and that before its proposer gets a response.
#[derive(Default)]
pub struct PublishedStore {
    applied_index: AtomicU64,
    applied_term: AtomicU64,
    promoted_term: AtomicU64,
    promotion: Notify,
    compacted: watch::Sender<i64>,
    members: ArcSwap<Members>,
    alarms: ArcSwap<Vec<rpc::AlarmMember>>,
    downgrade: ArcSwap<Option<String>>,
    outdated_index: AtomicU64,
    version_fell_at: AtomicU64,
    auth: OnceLock<AuthReader>,
    auth_changes: watch::Sender<u64>,
    token_changes: AtomicU64,
    installs: watch::Sender<()>,
    loss: ArcSwap<Option<StoreLoss>>,
}

impl PublishedStore {
    pub(super) fn new() -> PublishedStore {
        PublishedStore { compacted: watch::Sender::new(i64::MIN), ..PublishedStore::default() }
    }

    pub fn applied_index(&self) -> u64 {
        self.applied_index.load(Ordering::Acquire)
    }

    /// The term of the newest applied entry.
    pub fn applied_term(&self) -> u64 {
        self.applied_term.load(Ordering::Acquire)
    }

    /// The newest term in which this member led when it applied the term's empty entry.
    pub(super) fn promoted_term(&self) -> u64 {
        self.promoted_term.load(Ordering::Acquire)
    }

    /// Waits until the member is promoted, unless it was since the last call. For one caller.
    pub async fn promotion(&self) {
        self.promotion.notified().await;
    }

    /// The revision of the newest compaction that is complete.
    pub fn compacted(&self) -> i64 {
        *self.compacted.borrow()
    }

    /// Waits, without a limit, until a compaction at `revision` is complete.
    pub async fn wait_compacted(&self, revision: i64) {
        let _ = self.compacted.subscribe().wait_for(|compacted| *compacted >= revision).await;
    }

    pub fn members(&self) -> Arc<Members> {
        self.members.load_full()
    }

    /// The cluster version, as `3.5.0`, once it is decided.
    pub fn cluster_version(&self) -> Option<String> {
        self.members.load().version().map(str::to_owned)
    }

    /// The alarms that were raised through the log.
    pub fn alarms(&self) -> Arc<Vec<rpc::AlarmMember>> {
        self.alarms.load_full()
    }

    /// The target version of a downgrade in progress.
    pub fn downgrade(&self) -> Arc<Option<String>> {
        self.downgrade.load_full()
    }

    /// The newest entry that a joining member must get as part of a snapshot, because the next
    /// version of etcd exits on it or because it depends on `--max-learners`; 0: none.
    pub fn outdated_index(&self) -> u64 {
        self.outdated_index.load(Ordering::Acquire)
    }

    /// The index of the last entry that lowered the cluster version; 0: none.
    pub(super) fn version_fell_at(&self) -> u64 {
        self.version_fell_at.load(Ordering::Acquire)
    }

    /// Users and roles, from the end of recovery on.
    pub fn auth(&self) -> Option<&AuthReader> {
        self.auth.get()
    }

    /// Counts changes of users and roles. Each is counted before later watch events are sent.
    pub fn auth_changes(&self) -> watch::Receiver<u64> {
        self.auth_changes.subscribe()
    }

    /// Changes of tokens that were sent to AuthActor.
    pub fn token_changes(&self) -> u64 {
        self.token_changes.load(Ordering::Acquire)
    }

    /// Waits until the next snapshot of a leader is installed. The proposals that it covers get no
    /// response.
    pub async fn next_install(&self) {
        let _ = self.installs.subscribe().changed().await;
    }

    /// Whether the store is known to differ from the others', until it is replaced.
    pub(crate) fn has_diverged(&self) -> bool {
        self.loss().is_some_and(|loss| loss.has_diverged())
    }

    /// Why the store was lost, until it is replaced.
    pub(crate) fn loss(&self) -> Option<StoreLoss> {
        self.loss.load().as_ref().clone()
    }

    pub fn loss_reason(&self) -> Option<String> {
        self.loss().map(|loss| loss.reason)
    }
}

impl Publisher<PublishedStore> {
    pub fn publish_applied(&self, index: u64, term: u64) {
        self.store.applied_term.store(term, Ordering::Release);
        self.store.applied_index.store(index, Ordering::Release);
        self.progress.send_replace(());
    }

    pub fn publish_promoted(&self, term: u64) {
        self.store.promoted_term.store(term, Ordering::Release);
        self.store.promotion.notify_one();
    }

    pub fn publish_compacted(&self, revision: i64) {
        self.store.compacted.send_if_modified(|old| std::mem::replace(old, revision) != revision);
    }

    pub fn publish_members(&self, members: Members) {
        self.store.members.store(Arc::new(members));
    }

    pub fn publish_alarms(&self, alarms: Vec<rpc::AlarmMember>) {
        self.store.alarms.store(Arc::new(alarms));
    }

    pub fn publish_downgrade(&self, target: Option<String>) {
        self.store.downgrade.store(Arc::new(target));
    }

    pub fn publish_outdated(&self, index: u64) {
        self.store.outdated_index.store(index, Ordering::Release);
    }

    pub fn publish_version_fell(&self, index: u64) {
        self.store.version_fell_at.store(index, Ordering::Release);
    }

    /// Panics if it was called before.
    pub fn publish_auth(&self, auth: AuthReader) {
        assert!(self.store.auth.set(auth).is_ok(), "the auth reader is published once");
    }

    /// Publishes the state that a start has recovered up to the entry at `index` of `term`.
    pub fn publish_recovered(
        &self,
        ReplicatedState { machine, cluster }: &ReplicatedState,
        index: u64,
        term: u64,
    ) {
        self.publish_members(cluster.members().clone());
        self.publish_alarms(machine.alarms());
        self.publish_downgrade(machine.downgrade().map(str::to_owned));
        self.publish_auth(machine.auth_reader());
        self.publish_loss(machine.damage().cloned().map(StoreLoss::from));
        self.publish_applied(index, term);
    }

    pub fn count_auth_change(&self) {
        self.store.auth_changes.send_modify(|count| *count += 1);
    }

    pub fn count_token_change(&self) {
        self.store.token_changes.fetch_add(1, Ordering::Release);
    }

    pub fn publish_installed(&self) {
        self.store.installs.send_replace(());
    }

    /// Reports that the store is lost, or was replaced. IMPORTANT: before an index is published
    /// that the store lacks.
    pub fn publish_loss(&self, loss: Option<StoreLoss>) {
        let event = if loss.is_some() { Event::StoreLost } else { Event::StoreReplaced };
        self.store.loss.store(Arc::new(loss));
        self.report(event);
    }
}
