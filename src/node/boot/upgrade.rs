//! Whether a member would leave out a minor version on its way up. Its log may not know how far the
//! cluster is: the entry that raised its version may be in there uncommitted, or not at all.

use crate::node::join::{Ask, VERSION_TIMEOUT};
use rusd_base::ids::MemberId;
use rusd_base::url::Url;
use rusd_cluster::members::{Members, Subject, subject};
use rusd_cluster::version::{self, Version};
use rusd_pb::raftpb::Entry;
use rusd_state::apply::{Payload, payload};

/// Refuses a start that leaves one out. `tail` has the entries behind the commit index.
pub(super) fn refuse_skip(
    own: MemberId,
    members: &Members,
    tail: &[Entry],
    ask: &dyn Ask,
) -> Result<(), String> {
    let in_log = tail.iter().filter_map(version_of).next_back();
    let Some(in_log) = in_log.or_else(|| members.version().map(str::to_owned)) else {
        return Ok(());
    };
    if version::skipped(&in_log).is_none() {
        return Ok(());
    }
    let others = members.iter().filter(|member| member.id != own.0).filter_map(|member| {
        let urls = member.peer_urls.iter().filter_map(|url| Url::parse(url).ok());
        let asked = ask.version(&urls.collect::<Vec<_>>(), VERSION_TIMEOUT);
        asked.ok().map(|(_, cluster)| cluster)
    });
    let newest = others.chain([in_log]).max_by_key(|version| Version::parse(version));
    newest.and_then(|newest| version::skipped(&newest)).map_or(Ok(()), Err)
}

/// The version that an entry gives the cluster.
fn version_of(entry: &Entry) -> Option<String> {
    match payload(entry).ok()? {
        Payload::V3(request) => request.cluster_version_set.map(|set| set.ver),
        Payload::V2(request) => match subject(&request) {
            Subject::Version(version) => Some(version.to_owned()),
            _ => None,
        },
        Payload::Empty => None,
    }
}
