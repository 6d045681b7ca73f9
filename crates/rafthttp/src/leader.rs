//! What only the leader can say or do: a follower asks it over the peer port.

use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use prost::Message as _;

use super::Pool;
use rusd_base::error::{Error, Result};
use rusd_base::ids::MemberId;
use rusd_cluster::members::Member;
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::leasepb;

/// The longest wait for the leader's response to a lease call. The caller's request timeout, or a
/// change of leader, normally ends it before.
const LEASE_TIMEOUT: Duration = Duration::from_secs(60);
/// After this time without a response, a lease call also goes to the leader's next peer URL.
const NEXT_URL_DELAY: Duration = Duration::from_secs(2);
/// A promotion takes as long as a change of members; the caller's request timeout ends it before.
const PROMOTE_TIMEOUT: Duration = Duration::from_secs(60);

impl Pool {
    /// Renews a lease at the leader, whose peer URLs are given; its TTL.
    pub async fn renew(&self, leader_urls: &[String], id: i64) -> Result<i64> {
        let body = rpc::LeaseKeepAliveRequest { id }.encode_to_vec();
        let answer = self.ask(leader_urls, "/leases", body).await?;
        let answer = rpc::LeaseKeepAliveResponse::decode(answer).map_err(|_| Error::Timeout)?;
        Ok(answer.ttl)
    }

    /// Asks the leader for the rest of a lease's time.
    pub async fn time_to_live(
        &self,
        leader_urls: &[String],
        request: rpc::LeaseTimeToLiveRequest,
    ) -> Result<rpc::LeaseTimeToLiveResponse> {
        let body = leasepb::LeaseInternalRequest { lease_time_to_live_request: Some(request) };
        let answer = self.ask(leader_urls, "/leases/internal", body.encode_to_vec()).await?;
        leasepb::LeaseInternalResponse::decode(answer)
            .ok()
            .and_then(|answer| answer.lease_time_to_live_response)
            .ok_or(Error::Timeout)
    }

    /// Returns the first response of any URL. A request stays open while the next URL is tried,
    /// since a slow link cannot be told from a dead one.
    async fn ask(&self, urls: &[String], path: &str, body: Vec<u8>) -> Result<Bytes> {
        let (body, urls) = (Bytes::from(body), self.by_preference(urls));
        let (mut untried, mut open) = (urls.iter(), FuturesUnordered::new());
        let mut is_refused = false;
        loop {
            let url = untried.next();
            let kind = "application/protobuf";
            open.extend(url.map(|url| self.post(url, path, kind, body.clone(), LEASE_TIMEOUT)));
            match tokio::time::timeout(NEXT_URL_DELAY, open.next()).await {
                Ok(Some(Ok((status, body)))) if status.is_success() => return Ok(body),
                Ok(Some(Ok((StatusCode::NOT_FOUND, _)))) => return Err(Error::LeaseNotFound),
                Ok(Some(failed)) => is_refused |= failed.is_ok(),
                Ok(None) => return Err(Error::Timeout),
                // One URL works, so a retry there is better than waiting for the others.
                Err(_) if is_refused && untried.len() == 0 => return Err(Error::Timeout),
                Err(_) => url.into_iter().for_each(|url| self.mark_silent(url)),
            }
        }
    }

    /// Asks the leader to promote, on behalf of whom the token is of. `Timeout` if it could not be
    /// asked or gave no verdict.
    pub async fn promote(
        &self,
        leader_urls: &[String],
        id: MemberId,
        token: Option<&str>,
    ) -> Result<Vec<rpc::Member>> {
        let path = format!("/members/promote/{}", id.0);
        let headers = promotion_headers(token);
        for url in self.by_preference(leader_urls) {
            let (headers, wait) = (headers.clone(), PROMOTE_TIMEOUT);
            let answer = self.post_with(&url, &path, headers, Bytes::new(), wait).await;
            let Ok((status, body)) = answer else { continue };
            match promotion(status.as_u16(), &body) {
                Err(Error::Timeout) => {}
                verdict => return verdict,
            }
        }
        Err(Error::Timeout)
    }
}

/// What a leader's answer about a promotion means; `Timeout` if it says nothing about it (etcd
/// v3.5.17 `etcdserver/cluster_util.go` promoteMemberHTTP).
fn promotion(status: u16, body: &[u8]) -> Result<Vec<rpc::Member>> {
    let text = String::from_utf8_lossy(body);
    match status {
        200 => serde_json::from_slice::<Vec<Member>>(body)
            .map(|members| members.iter().map(Member::to_wire).collect())
            .map_err(|_| Error::Timeout),
        404 => Err(Error::MemberNotFound),
        412 if text.contains("in sync with leader") => Err(Error::LearnerNotReady),
        412 if text.contains("only promote a learner") => Err(Error::MemberNotLearner),
        _ => Err(Error::Timeout),
    }
}

/// An etcd that leads finds out by the caller's token whether it may promote (since v3.5.28
/// `etcdserver/api/etcdhttp/peer.go`).
fn promotion_headers(token: Option<&str>) -> HeaderMap {
    let kind = HeaderValue::from_static("application/octet-stream");
    let mut headers = HeaderMap::from_iter([(header::CONTENT_TYPE, kind)]);
    // It came in a header.
    if let Some(Ok(mut token)) = token.map(HeaderValue::from_str) {
        token.set_sensitive(true);
        headers.insert(header::AUTHORIZATION, token);
    }
    headers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promotion_carries_the_callers_token() {
        let headers = promotion_headers(Some("abc.7"));
        assert_eq!(headers[header::AUTHORIZATION], "abc.7");
        assert!(!promotion_headers(None).contains_key(header::AUTHORIZATION));
    }
}
