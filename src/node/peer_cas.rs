//! Gives the peer connector the voters against which a changed CA file is checked.

use crate::actors::node_state::NodeState;
use rusd_base::url::Url;
use rusd_cluster::members::Member;
use rusd_transport::tls::Connector;
use std::sync::Arc;

pub(super) async fn follow(shared: Arc<NodeState>, connector: Connector) {
    let other_voters = || {
        let is_other_voter = |it: &&Member| !it.is_learner && it.id != shared.member_id.0;
        let urls = |it: &Member| it.peer_urls.iter().flat_map(|url| Url::parse(url)).collect();
        shared.store.members().iter().filter(is_other_voter).map(urls).collect()
    };
    connector.follow_peer_cas(other_voters).await;
}
