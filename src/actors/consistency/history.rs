//! Compares this member's Raft log with its peers' (`consistency::history`), and ends the process
//! if the cluster has gone on with another history. The files then stay as they are.
//!
//! A peer is compared before Raft takes anything but proposals from it, whenever it reconnects or
//! becomes the leader, and before its store replaces the local one.

use crate::actors::node_state::NodeState;
use crate::actors::rt;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use rusd_base::ids::MemberId;
use rusd_base::threads;
use rusd_cluster::advice;
use rusd_cluster::members::Member;
use rusd_rafthttp::Transport;
use rusd_rafthttp::log_sample::LogSampler;
use rusd_state::consistency::history::{self, LogSample, Verdict};
use rusd_storage::wal::WalReader;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a start waits for peers that neither respond nor refuse the connection.
const START_WAIT_MAX: Duration = Duration::from_millis(500);
/// How often connections and the leader are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// See the module.
pub(crate) struct HistoryGuard {
    shared: Arc<NodeState>,
    log: WalReader,
    transport: Transport,
    sampler: LogSampler,
}

/// What a verdict on a peer holds for: since when it is connected, and the term that it leads.
type PeerEpoch = (Instant, Option<u64>);

fn digest_at(log: &WalReader, index: u64) -> Option<u64> {
    history::digest(log.entries(index, index + 1, 0).ok()?.first()?)
}

impl HistoryGuard {
    pub(crate) fn new(shared: Arc<NodeState>, log: WalReader, transport: Transport) -> Self {
        HistoryGuard { shared, log, sampler: LogSampler::new(transport.clone()), transport }
    }

    /// A sample of the applied entries in `range`, for a peer. `None` while this member leads
    /// and does not know yet how far the log is committed. Blocks.
    pub(crate) fn sample(&self, range: RangeInclusive<u64>) -> Option<LogSample> {
        let (term, status) = (self.shared.promoted_term(), self.shared.raft.status());
        if status.is_leader && term.is_none() {
            return None;
        }
        let leadership = term.map(|term| (term, status.committed));
        let first = self.log.bounds().0.max(*range.start());
        let last = self.shared.store.applied_index().min(*range.end());
        let indexes = history::sample_indexes(first..=last).into_iter();
        let digests = indexes.filter_map(|index| Some((index, digest_at(&self.log, index)?)));
        Some(LogSample { leadership, digests: digests.collect() })
    }

    /// Compares with one peer. `None` if that has to be tried again.
    pub(crate) async fn compare(&self, peer: &Member) -> Option<Verdict> {
        // IMPORTANT: in this order, so that the entry was committed in that term at the latest.
        let position = (self.shared.store.applied_index(), self.shared.raft.status().term);
        let sample = self.sampler.request(peer, self.log.bounds().0..=position.0).await?;
        let log = self.log.clone();
        let compare = move || sample.compare(position, |index| digest_at(&log, index));
        let verdict = threads::blocking(compare).await.ok()?;
        if let Verdict::Differs { index, .. } = verdict {
            let id = MemberId(peer.id);
            tracing::error!("remote-peer-id" = %id, index, "a peer's Raft log has another history");
        }
        Some(verdict)
    }

    fn peers(&self) -> Vec<Member> {
        let members = self.shared.store.members();
        members.iter().filter(|member| member.id != self.shared.member_id.0).cloned().collect()
    }

    fn exit_if_contradicted(&self, verdicts: &[(MemberId, Verdict)]) {
        let voters = self.shared.store.members().conf_state().voters;
        if let Some(index) = history::contradiction(verdicts, &voters) {
            rt::fatal(&advice::other_history(self.shared.member_id, index, "its cluster"));
        }
    }

    /// Compares with all peers, before this member's term or log can disturb them.
    pub(crate) async fn check_at_start(&self) {
        // No leader has written to this log yet.
        if self.shared.store.applied_term() <= 1 {
            return;
        }
        let peers = self.peers();
        let compare = async |peer: &Member| (MemberId(peer.id), self.compare(peer).await);
        let mut pending: FuturesUnordered<_> = peers.iter().map(compare).collect();
        let mut verdicts = Vec::new();
        let collect = async {
            while let Some((id, verdict)) = pending.next().await {
                verdicts.extend(verdict.map(|verdict| (id, verdict)));
                self.exit_if_contradicted(&verdicts);
                let same = verdicts.iter().filter(|(_, verdict)| *verdict == Verdict::Same);
                if 2 * same.count() >= peers.len() {
                    return;
                }
            }
        };
        // Those that are late are compared when they connect.
        let _ = tokio::time::timeout(START_WAIT_MAX, collect).await;
    }

    /// Compares with each peer that has connected or become the leader. Never returns.
    pub(crate) async fn run(&self) {
        let mut known: BTreeMap<MemberId, (PeerEpoch, Verdict)> = BTreeMap::new();
        loop {
            let status = self.shared.raft.status();
            let epoch_of = |id| {
                let leads = (status.leader == id).then_some(status.term);
                self.transport.active_since(id).map(|since| (since, leads))
            };
            known.retain(|id, (epoch, _)| epoch_of(*id) == Some(*epoch));
            let compare = async |peer: Member| {
                let id = MemberId(peer.id);
                let epoch = epoch_of(id).filter(|_| !known.contains_key(&id))?;
                Some((id, (epoch, self.compare(&peer).await?)))
            };
            let compared = futures_util::future::join_all(self.peers().into_iter().map(compare));
            let compared = compared.await;
            known.extend(compared.into_iter().flatten());
            let verdicts: Vec<_> = known.iter().map(|(id, (_, verdict))| (*id, *verdict)).collect();
            self.exit_if_contradicted(&verdicts);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
