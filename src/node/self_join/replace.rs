//! Replaces the member's former entry by a learner.

use super::empty_dir::EmptyDir;
use super::membership_client::{MembershipClient, call_timeout};
use super::{AddedLearner, SelfJoin, blocking};
use crate::node::{glue, join};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use rusd_base::error::Error;
use rusd_base::ids::ClusterId;
use rusd_base::url::Url;
use rusd_cluster::members::Member;
use rusd_cluster::self_join::{EmptyMember, JoinChange, SeedState, WaitReason, contact_urls};
use std::time::Duration;
use tokio::time::timeout;

impl SelfJoin<'_> {
    /// Lists the members at all contacts at once, and tries those that respond in turn: each
    /// judges a change by its own connections.
    pub(super) async fn join(
        &self,
        own: &EmptyMember,
        dir: &EmptyDir,
        round: &[SeedState],
        (cluster, contacts): (ClusterId, &[Member]),
    ) -> Result<AddedLearner, WaitReason> {
        let urls = contact_urls(contacts, self.settings.password_file.is_some());
        let mut lists = FuturesUnordered::from_iter(urls.into_iter().map(async |url| {
            let expected = (cluster, contacts);
            let client =
                MembershipClient::connect(self.config, &self.settings, url, expected).await?;
            client.list().await.map(|members| (client, members))
        }));
        let (mut reason, mut errors, mut patience) = (None, Vec::new(), Duration::MAX);
        if lists.is_empty() {
            errors.push("no other voter has started".to_owned());
        }
        while let Ok(Some(listed)) = timeout(patience, lists.next()).await {
            match listed {
                Ok((client, members)) => match self.replace_entry(own, dir, &client, members).await
                {
                    Ok(added) => return Ok(added),
                    Err(failure) => reason = Some(failure),
                },
                Err(WaitReason::Unreachable(error)) => errors.push(error),
                Err(failure) => reason = reason.or(Some(failure)),
            }
            // The next attempt may succeed there, so a machine that is off must not delay it.
            let is_election = errors.iter().any(|it| it.ends_with(Error::NoLeader.text()));
            if is_election || matches!(reason, Some(WaitReason::Rejected(_))) {
                patience = call_timeout(self.config);
            }
        }
        Err(reason.unwrap_or_else(|| own.diagnose(round, &errors)))
    }

    async fn replace_entry(
        &self,
        own: &EmptyMember,
        dir: &EmptyDir,
        client: &MembershipClient,
        mut members: Vec<Member>,
    ) -> Result<AddedLearner, WaitReason> {
        let change = own.next_change(&members)?;
        members.retain(|member| member.is_started() && !own.is_former_entry(member));
        self.check_version(members).await?;
        own.check_own_urls(&self.probe_own_urls(own).await, Some(change))?;
        if let JoinChange::Remove(former) = change {
            check_writable(dir).await?;
            client.remove(former).await?;
            tracing::warn!("member-id" = %former, "self-join: removed this member's former entry");
        }
        check_writable(dir).await?;
        client.add_learner(own.peer_urls()).await
    }

    async fn check_version(&self, others: Vec<Member>) -> Result<(), WaitReason> {
        let urls = others.iter().flat_map(|member| &member.peer_urls);
        let urls = Vec::from_iter(urls.filter_map(|url| Url::parse(url).ok()));
        let peers = glue::AskPeers::new(self.connector.clone());
        if blocking(move || join::check_versions(&Vec::from_iter(&others), &peers)).await.is_ok() {
            return Ok(());
        }
        Err(match rusd_rafthttp::get_version(&self.connector, &urls, join::VERSION_TIMEOUT).await {
            Ok(_) => WaitReason::IncompatibleVersion,
            Err(error) => WaitReason::Unreachable(format!("no peer reports its version: {error}")),
        })
    }
}

/// Precedes each change: the data may have come back, and a learner that cannot start would keep
/// other members from joining.
async fn check_writable(dir: &EmptyDir) -> Result<(), WaitReason> {
    let dir = dir.clone();
    blocking(move || dir.check_writable()).await.map_err(WaitReason::Storage)
}
