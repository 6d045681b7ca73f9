//! The evidence that a member without data has about the others, and when it counts.

use super::SeedState;
use crate::members::Member;
use rusd_base::ids::{ClusterId, MemberId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The flags of a seed that take effect only if the founder has them too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FoundingFlags {
    pub has_snapshot: bool,
    pub has_password: bool,
}

impl FoundingFlags {
    /// One of these flags that the founder lacks.
    pub(super) fn missing_at(self, founder: FoundingFlags) -> Option<&'static str> {
        if self.has_snapshot && !founder.has_snapshot {
            return Some("--self-join-snapshot");
        }
        (self.has_password && !founder.has_password).then_some("--self-join-password-file")
    }
}

/// A request for a Raft stream that has reached a process without data. Members keep dialling
/// every entry of their member list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftDial {
    pub cluster: ClusterId,
    /// The member that the caller expects here.
    pub to: MemberId,
    /// The `host:port` that it has dialled.
    pub authority: String,
    pub caller_urls: Vec<String>,
}

impl RaftDial {
    /// Whether the caller has dialled one of these URLs, and no stale name for the same address.
    pub(super) fn is_for(&self, urls: &[String]) -> bool {
        urls.iter().any(|url| url.split_once("://").is_some_and(|(_, it)| it == self.authority))
    }
}

impl SeedState {
    /// The state as it counts for a probe of `urls`. A name may lead to a member of any cluster, so
    /// a member list without one of these URLs is silence.
    #[must_use]
    pub fn verified(self, urls: &[String]) -> SeedState {
        match self {
            SeedState::InCluster(cluster, members)
                if !members.iter().any(|member| share_url(&member.peer_urls, urls)) =>
            {
                let urls = urls.join(",");
                SeedState::Silent(format!("cluster {cluster} responds, but does not list {urls}"))
            }
            state => state,
        }
    }
}

pub(super) fn share_url(these: &[String], those: &[String]) -> bool {
    these.iter().any(|url| those.contains(url))
}

/// The client URLs for membership calls, in the order of `contacts`. A password is never sent in
/// the clear to a member that also offers TLS.
pub fn contact_urls(contacts: &[Member], has_password: bool) -> Vec<&str> {
    let urls = || contacts.iter().flat_map(|it| it.client_urls.iter().map(|url| (it.id, &**url)));
    let offers_tls = |id| urls().any(|(other, url)| other == id && url.starts_with("https://"));
    let leaks = |id, url: &str| has_password && url.starts_with("http://") && offers_tls(id);
    let mut seen = BTreeSet::new();
    urls().filter(|(id, url)| !leaks(*id, url) && seen.insert(*url)).map(|(_, url)| url).collect()
}
