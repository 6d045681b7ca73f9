//! Leases across panics, followers, dead leaders and leaders that were asleep.

use super::daemon::{Member, cluster, leader, members, roles, single, single_with, start};
use super::load::{Load, assert_all_there, read};
use futures_util::future::join_all;
use rusd::pb::etcdserverpb as rpc;
use rusd::pb::etcdserverpb::lease_client::LeaseClient;
use rusd::pb::v3lockpb as lockpb;
use rustix::process::Signal;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio_stream::StreamExt as _;
use tonic::transport::Channel;

/// What a promotion adds to every lease: the election timeout.
const EXTENSION: i64 = 1;
const RENEWED: &str = "etcd_debugging_lease_renewed_total";

/// Grants a lease with a key on it.
async fn grant(member: &Member, id: i64, ttl: i64) {
    member.grant(id, ttl).await;
    let put = rpc::PutRequest { key: key(id).into(), lease: id, ..Default::default() };
    member.kv().put(put).await.unwrap();
}

fn key(id: i64) -> String {
    format!("leased/{id}")
}

/// Renews once, on a stream of its own: the TTL told, 0 for a lease that is gone.
pub(super) async fn renew(member: &Member, id: i64) -> Result<i64, tonic::Status> {
    let request = tokio_stream::iter([rpc::LeaseKeepAliveRequest { id }]);
    let mut answers = member.lease().lease_keep_alive(request).await?.into_inner();
    let answer = answers.message().await?;
    Ok(answer.ok_or_else(|| tonic::Status::unavailable("no answer"))?.ttl)
}

/// The rest of a lease's time; −1 when it is gone.
async fn remaining(member: &Member, id: i64) -> i64 {
    let request = rpc::LeaseTimeToLiveRequest { id, keys: true };
    let answer = member.lease().lease_time_to_live(request).await.unwrap().into_inner();
    if answer.ttl >= 0 {
        assert_eq!(answer.keys, [key(id)]);
    }
    answer.ttl
}

async fn is_there(member: &Member, id: i64) -> bool {
    !read(member, &key(id)).await.is_empty()
}

/// Waits until a lease's key is gone: after how long.
async fn expires(member: &Member, id: i64) -> Duration {
    let started = Instant::now();
    member.until("rid of the lease", async || !is_there(member, id).await).await;
    started.elapsed()
}

#[tokio::test]
async fn lease_keeper_panics_and_is_made_anew() {
    // A look every 500 ms: it panics two seconds after the start.
    let member = single("lease-look=4*off->1*panic").await;
    let load = Load::start(&member);
    grant(&member, 1, 3).await;
    grant(&member, 2, 3).await;
    let restarts = async || member.metric("rusd_actor_restarts_total{actor=\"LeaseKeeper\"}").await;
    assert_eq!(restarts().await.as_deref(), Some("0"));
    member.logged("an actor panicked and is made anew").await;
    member.logged("failpoint lease-look panic").await;
    assert_eq!(restarts().await.as_deref(), Some("1"));
    // Both have their whole time again and one election timeout more.
    assert!((2..=3 + EXTENSION).contains(&remaining(&member, 1).await));

    let renewals = Instant::now();
    let mut gone_after = None;
    while renewals.elapsed() < Duration::from_secs(8) {
        assert_eq!(renew(&member, 2).await.unwrap(), 3);
        if gone_after.is_none() && !is_there(&member, 1).await {
            gone_after = Some(renewals.elapsed());
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    let gone_after = gone_after.expect("the lease that nobody renews expires");
    assert!(gone_after > Duration::from_secs(2), "{gone_after:?}: before its time");
    assert!(is_there(&member, 2).await);
    expires(&member, 2).await;
    let acknowledged = load.finish().await;
    assert_all_there(&member, &acknowledged).await;
}

/// Keeps a lease alive on one stream after the other, each until it fails.
async fn keep_alive(member: Channel, id: i64, renewals: Arc<AtomicU64>) {
    loop {
        let asks = tokio_stream::iter(std::iter::repeat_n(rpc::LeaseKeepAliveRequest { id }, 1000));
        let asks = asks.throttle(Duration::from_millis(100));
        let Ok(answers) = LeaseClient::new(member.clone()).lease_keep_alive(asks).await else {
            continue;
        };
        let mut answers = answers.into_inner();
        while let Ok(Some(answer)) = answers.message().await {
            assert!(answer.ttl > 0, "lease {id} is gone");
            renewals.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[tokio::test]
async fn lease_keeper_panics_and_locks_stay_with_their_holders() {
    const SESSIONS: i64 = 20;
    let member = single("lease-look=2*off->1*panic->3*off->1*panic").await;
    let load = Load::start(&member);
    let renewals = Arc::new(AtomicU64::new(0));
    let mut kept = Vec::new();
    for id in 1..=SESSIONS {
        member.grant(id, 5).await;
        kept.push(tokio::spawn(keep_alive(member.channel(), id, renewals.clone())));
    }
    let take = |lease: i64| {
        let mut lock = member.lock();
        let request = lockpb::LockRequest { name: "held".into(), lease };
        tokio::spawn(async move { lock.lock(request).await.map(|held| held.into_inner().key) })
    };
    assert_eq!(take(1).await.unwrap().unwrap(), "held/1");
    let mut waiters = Vec::new();
    for id in 2..=SESSIONS {
        waiters.push(take(id));
        let is_queued = async || read(&member, "held/").await.len() >= id as usize;
        member.until("queued", is_queued).await;
    }
    member.measures("rusd_actor_restarts_total{actor=\"LeaseKeeper\"}", "2").await;
    // This lease outlasts any session without its renewals, the extension included.
    grant(&member, SESSIONS + 1, 9).await;
    expires(&member, SESSIONS + 1).await;
    let before = renewals.load(Ordering::Relaxed);
    assert!(waiters.iter().all(|waiter| !waiter.is_finished()), "held/1 is still the holder");
    assert_eq!(read(&member, "held/").await.len(), SESSIONS as usize);
    // The holder dies: its lease ends, and the next one in line has the lock.
    kept.remove(0).abort();
    assert_eq!(waiters.remove(0).await.unwrap().unwrap(), "held/2");
    assert!(waiters.iter().all(|waiter| !waiter.is_finished()));
    assert!(renewals.load(Ordering::Relaxed) > before, "the others are renewed");
    kept.iter().for_each(tokio::task::JoinHandle::abort);
    assert_all_there(&member, &load.finish().await).await;
}

#[tokio::test]
async fn lease_calls_wait_for_a_leader_and_say_that_there_is_none() {
    let members = cluster(3, "").await;
    let [at, others @ ..] = roles(&members).await;
    grant(&members[at], 4, 60).await;
    let alone = &members[others[0]];
    for i in [at, others[1]] {
        members[i].signal(Signal::STOP);
    }
    let started = Instant::now();
    let request = rpc::LeaseTimeToLiveRequest { id: 4, keys: false };
    let mut lease = alone.lease();
    let (renewed, asked) = tokio::join!(renew(alone, 4), lease.lease_time_to_live(request));
    let took = started.elapsed();
    for refused in [renewed.unwrap_err(), asked.unwrap_err()] {
        assert_eq!(refused.code(), tonic::Code::Unavailable);
        assert_eq!(refused.message(), "etcdserver: no leader");
    }
    assert!((6..10).contains(&took.as_secs()), "{took:?}: the request timeout");
    // A call that is under way when a leader comes back is answered by it.
    let waiting = async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        members[others[1]].signal(Signal::CONT);
    };
    let (renewed, ()) = tokio::join!(renew(alone, 4), waiting);
    assert_eq!(renewed.unwrap(), 60);
    members[at].signal(Signal::CONT);
    assert!(remaining(alone, 4).await > 50);
}

#[tokio::test]
async fn a_lease_keeper_that_always_panics_ends_the_member() {
    let mut member = single("lease-look=panic").await;
    assert_eq!(member.ended().await, Some(1));
    let log = member.log();
    assert!(log.contains("fatal: the member stops") && log.contains("made anew 5 times"), "{log}");
}

#[tokio::test]
async fn followers_forward_and_an_expiry_happens_once() {
    let members = cluster(3, "").await;
    let [at, one, other] = roles(&members).await.map(|at| &members[at]);
    grant(one, 5, 4).await;
    for member in &members {
        assert_eq!(renew(member, 5).await.unwrap(), 4);
        assert!((3..=4).contains(&remaining(member, 5).await));
        assert_eq!(renew(member, 6).await.unwrap(), 0, "no such lease");
        assert_eq!(remaining(member, 6).await, -1);
    }
    other.until("nearly expired", async || remaining(other, 5).await <= 1).await;
    assert_eq!(renew(other, 5).await.unwrap(), 4);
    let before = at.status().await.header.unwrap().revision;
    assert!(expires(one, 5).await > Duration::from_secs(3), "renewed through a follower");
    // Outlasts a second revoke, which the keeper proposes after 3 s.
    grant(at, 7, 4).await;
    expires(at, 7).await;
    for member in &members {
        assert!(!is_there(member, 7).await);
        // One revision for each expiry, and one for the put.
        assert_eq!(member.status().await.header.unwrap().revision, before + 3);
        assert_eq!(remaining(member, 5).await, -1);
    }
}

#[tokio::test]
async fn a_new_leader_extends_leases() {
    let mut members = cluster(3, "").await;
    let [at, rest @ ..] = roles(&members).await;
    grant(&members[at], 8, 5).await;
    members[at].until("nearly expired", async || remaining(&members[at], 8).await <= 1).await;
    members[at].kill();
    let next = leader(&members, &rest).await;
    let follower = if next == rest[0] { rest[1] } else { rest[0] };
    assert!(remaining(&members[follower], 8).await > 1, "its whole time begins again");
    let took = expires(&members[follower], 8).await;
    assert!(took > Duration::from_secs(3), "{took:?}: before its time");
    assert!(took < Duration::from_secs(10), "{took:?}: long after its time");
}

/// A leader that slept through an election must not revoke what its successor has renewed, nor have
/// its successor do it (etcd#15247). The failpoint lets the election reach RaftActor between the
/// keeper's look, in which it still leads, and its proposal.
#[tokio::test]
async fn a_leader_that_was_asleep_revokes_nothing() {
    let members = cluster(3, "lease-revoke=sleep(1000)").await;
    for id in 20..22 {
        let [at, rest @ ..] = roles(&members).await;
        grant(&members[at], id, 2).await;
        members[at].signal(Signal::STOP);
        let next = leader(&members, &rest).await;
        let asleep = Instant::now();
        while asleep.elapsed() < Duration::from_secs(4) {
            assert_eq!(renew(&members[next], id).await.unwrap(), 2);
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
        members[at].signal(Signal::CONT);
        let awake = Instant::now();
        while awake.elapsed() < Duration::from_secs(4) {
            assert_eq!(renew(&members[next], id).await.unwrap(), 2, "{}", members[at].log());
            assert!(is_there(&members[next], id).await);
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
        expires(&members[next], id).await;
    }
}

#[tokio::test]
async fn lease_granted_at_a_follower_is_found_at_once() {
    let members = super::daemon::cluster(3, "").await;
    let [_, follower, _] = super::daemon::roles(&members).await;
    let client = async || {
        let mut leases = members[follower].lease();
        for _ in 0..300 {
            let grant = rpc::LeaseGrantRequest { id: 0, ttl: 600 };
            let id = leases.lease_grant(grant).await.unwrap().into_inner().id;
            let found = leases.lease_time_to_live(rpc::LeaseTimeToLiveRequest { id, keys: false });
            assert!(found.await.unwrap().into_inner().ttl > 0);
        }
    };
    tokio::join!(client(), client(), client(), client());
}

/// The others cannot tell a dead leader from one whose firewall resets their connections, and
/// which renews leases for two more election timeouts.
#[tokio::test]
async fn lease_outlives_what_the_old_leader_can_promise_after_a_fast_failover() {
    const ELECTION_TIMEOUT: u64 = 2;
    const TTL: u64 = 3;
    let flag = format!("--election-timeout={ELECTION_TIMEOUT}000");
    let mut all = start(members(3, &[&flag]), "").await;
    let [at, other, _] = roles(&all).await;
    grant(&all[at], 1, TTL as i64).await;
    let cut_off = Instant::now();
    all[at].kill();
    all[other].ready().await;
    all[other].until("expired", async || !is_there(&all[other], 1).await).await;
    let lived = cut_off.elapsed();
    assert!(lived >= Duration::from_secs(2 * ELECTION_TIMEOUT + TTL), "{lived:?}");
}

#[tokio::test]
async fn shortest_lease_is_computed_in_whole_ticks_as_in_etcd() {
    for (heartbeat, election, shortest) in [("1000", "5000", 7), ("500", "2999", 4)] {
        let flags = ["--heartbeat-interval", heartbeat, "--election-timeout", election];
        let member = single_with(&flags, "").await;
        let granted = member.lease().lease_grant(rpc::LeaseGrantRequest { id: 1, ttl: 1 }).await;
        assert_eq!(granted.unwrap().into_inner().ttl, shortest, "{flags:?}");
    }
}

#[tokio::test]
async fn renewals_after_a_restart_share_their_writes_or_need_none() {
    const LEASES: i64 = 200;
    let mut member = single_with(&["--experimental-enable-lease-checkpoint"], "").await;
    // The checkpoint interval is 300 s.
    let (short, long) = ((1..=LEASES, 300), (LEASES + 1..=2 * LEASES, 301));
    for (ids, ttl) in [&short, &long] {
        join_all(ids.clone().map(|id| member.grant(id, *ttl))).await;
    }
    member.restart("wal-sync=sleep(20)").await;
    let fsyncs = async || -> i64 {
        let count = member.metric("etcd_disk_wal_fsync_duration_seconds_count").await;
        count.unwrap().parse().unwrap()
    };
    for ((ids, ttl), fsyncs_max) in [(short, 4), (long, LEASES / 4)] {
        let before = fsyncs().await;
        let requests = tokio_stream::iter(ids.clone().map(|id| rpc::LeaseKeepAliveRequest { id }));
        let responses = member.lease().lease_keep_alive(requests).await.unwrap().into_inner();
        let renewed: Vec<_> =
            responses.map(Result::unwrap).map(|it| (it.id, it.ttl)).collect().await;
        assert_eq!(renewed, Vec::from_iter(ids.map(|id| (id, ttl))));
        let made = fsyncs().await - before;
        assert!(made <= fsyncs_max, "{made} fsyncs for leases of {ttl} s");
    }
}

#[tokio::test]
async fn client_that_reads_no_renewals_keeps_no_connection_to_the_leader() {
    let all = cluster(3, "").await;
    let follower = &all[roles(&all).await[2]];
    follower.grant(1, 600).await;
    let endpoint = Channel::from_shared(format!("http://127.0.0.1:{}", follower.client_port));
    let stalled = endpoint.unwrap().initial_stream_window_size(64).connect().await.unwrap();
    let requests = tokio_stream::iter(std::iter::repeat(rpc::LeaseKeepAliveRequest { id: 1 }));
    let _unread = LeaseClient::new(stalled).lease_keep_alive(requests).await.unwrap();
    let is_stuck = async || {
        let renewed = async || all[roles(&all).await[0]].metric(RENEWED).await;
        let before = renewed().await;
        tokio::time::sleep(Duration::from_millis(500)).await;
        before == renewed().await
    };
    follower.until("done with the stalled stream", is_stuck).await;
    assert_eq!(renew(follower, 1).await.unwrap(), 600);
}
