//! Probes a seed of `--self-join`. A member without data responds to `GET /rusd/empty`. One with
//! data responds to etcd's `GET /members`, and never says that it is empty.

use crate::client::{first, get_members};
use rusd_base::url::Url;
use rusd_cluster::self_join::{EmptyReport, SeedState};
use rusd_transport::tls::Connector;
use std::time::Duration;

/// Where a member without data serves its [`EmptyReport`], as JSON.
pub const EMPTY_PATH: &str = "/rusd/empty";

/// The state of the seed with these peer URLs. `timeout` bounds each step of each request.
pub async fn probe(connector: &Connector, urls: &[String], timeout: Duration) -> SeedState {
    let urls = Vec::from_iter(urls.iter().filter_map(|url| Url::parse(url).ok()));
    let parse = |body: &[u8]| Ok(serde_json::from_slice::<EmptyReport>(body).ok());
    match first(connector, &urls, EMPTY_PATH, timeout, parse).await {
        Err(error) => SeedState::Silent(error.to_string()),
        Ok(Some(report)) => SeedState::Empty(report),
        Ok(None) => match get_members(connector, &urls, timeout).await {
            Ok((cluster, members)) => SeedState::InCluster(cluster, members),
            Err(_) => SeedState::Silent("it is not empty, but lists no members".to_owned()),
        },
    }
}
