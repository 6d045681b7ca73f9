//! `/v2/stats`: what the tree has done, and how much members tell each other
//! (etcd v3.5.17 `api/v2stats`).

use super::Api;
use super::answer::{Failure, json_text};
use crate::actors::handle::Node as _;
use axum::body::Body;
use axum::http::{Response, StatusCode};
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::gojson;
use rusd_base::govalue::duration_text;
use rusd_cluster::v2::Time;
use rusd_rafthttp::{Rate, Traffic};
use std::time::Duration;

/// A moment and how long ago it was.
fn since(ago: Duration) -> (Time, String) {
    let time = Time::of_day(SystemClock.unix().saturating_sub(ago));
    (time, duration_text(i64::try_from(ago.as_nanos()).unwrap_or(i64::MAX)))
}

/// The rates of a direction, left out where they are none.
fn rates(direction: &str, rate: Rate) -> String {
    let named = [("PkgRate", rate.messages), ("BandwidthRate", rate.bytes)];
    let named = named.into_iter().filter(|(_, rate)| *rate != 0.0);
    named.map(|(name, rate)| format!(",\"{direction}{name}\":{rate}")).collect()
}

impl Api {
    pub(super) async fn store_stats(&self) -> Response<Body> {
        match self.node.tree.tree_stats().await {
            Ok(stats) => json_text(StatusCode::OK, gojson::text(&stats)),
            Err(refusal) => Failure::from(refusal).response(),
        }
    }

    pub(super) fn self_stats(&self) -> Response<Body> {
        let (own, leader) = (self.node.member_id(), self.node.raft_status().leader);
        let members = self.node.members().into_iter();
        let name = members.filter(|member| member.id == own.0).map(|member| member.name);
        let name = gojson::text(&name.collect::<String>());
        let now = SystemClock.now();
        let (start, _) = since(now.saturating_duration_since(self.start));
        let leads = self.node.state().raft.leader_changed_at().unwrap_or(self.start);
        let (leads_since, uptime) = since(now.saturating_duration_since(leads));
        let state = if leader == own { "StateLeader" } else { "StateFollower" };
        let leader = if leader.0 == 0 { String::new() } else { leader.to_string() };
        let (sent, received) =
            self.node.transport.traffic().map(Traffic::rates).unwrap_or_default();
        let text = format!(
            "{{\"name\":{name},\"id\":\"{own}\",\"state\":\"{state}\",\"startTime\":\"{}\",\
             \"leaderInfo\":{{\"leader\":\"{leader}\",\"uptime\":\"{uptime}\",\
             \"startTime\":\"{}\"}},\"recvAppendRequestCnt\":{}{},\"sendAppendRequestCnt\":{}{}}}",
            start.text(),
            leads_since.text(),
            received.count,
            rates("recv", received),
            sent.count,
            rates("send", sent),
        );
        json_text(StatusCode::OK, text)
    }

    pub(super) fn leader_stats(&self) -> Response<Body> {
        let own = self.node.member_id();
        if self.node.raft_status().leader != own {
            return Failure::said(StatusCode::FORBIDDEN, "not current leader").response();
        }
        let mut peers = self.node.transport.peers();
        peers.sort();
        let followers = peers.into_iter().map(|id| {
            let followed = self.node.transport.traffic().map(|traffic| traffic.followed(id));
            let followed = followed.unwrap_or_default();
            format!(
                "\"{id}\":{{\"latency\":{{\"current\":{},\"average\":{},\"standardDeviation\":{},\
                 \"minimum\":{},\"maximum\":{}}},\"counts\":{{\"fail\":0,\"success\":{}}}}}",
                followed.current,
                followed.average,
                followed.deviation(),
                followed.minimum,
                followed.maximum,
                followed.count
            )
        });
        let followers: Vec<String> = followers.collect();
        let text = format!("{{\"leader\":\"{own}\",\"followers\":{{{}}}}}", followers.join(","));
        json_text(StatusCode::OK, text)
    }
}
