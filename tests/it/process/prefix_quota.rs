//! Quotas per prefix, as clients and operators see them.

use super::auth::{QUICK, enable, give, log_in, with_token};
use super::command::rusd;
use super::daemon::{Member, joiner, members, roles, single, single_with, start};
use super::membership::try_add;
use futures_util::future::join_all;
use rpc::alarm_request::AlarmAction;
use rpc::request_op::Request as Op;
use rusd::pb::authpb::permission::Type as Access;
use rusd::pb::etcdserverpb as rpc;
use rusd_testkit::TestRng;
use rustix::process::Signal;
use serde_json::Value;
use std::time::Duration;
use tonic::{Code, Status};

const AUTOMATIC: [&str; 2] = ["--prefix-quota-auto", QUOTA];
const QUOTA: &str = "--quota-backend-bytes=4000000";
const PERCENT: usize = 40_000;

struct RulesFile(tempfile::TempDir);

impl RulesFile {
    fn new(rules: &str) -> RulesFile {
        let file = RulesFile(tempfile::tempdir().unwrap());
        file.write(rules);
        file
    }

    fn path(&self) -> String {
        self.0.path().join("quotas.yaml").display().to_string()
    }

    fn write(&self, rules: &str) {
        std::fs::write(self.path(), format!("rules:\n{rules}\n")).unwrap();
    }

    fn flag(&self) -> String {
        format!("--prefix-quota-file={}", self.path())
    }
}

fn series(name: &str, mode: &str, prefix: &str) -> String {
    format!("rusd_prefix_quota_{name}{{mode=\"{mode}\",prefix=\"{prefix}\"}}")
}

fn endpoints(member: &Member) -> String {
    format!("--endpoints=127.0.0.1:{}", member.client_port)
}

fn json(member: &Member, args: &[&str]) -> Value {
    let output = rusd([args, &["-w=json", &endpoints(member)]].concat(), &[]);
    let text = &output.expect(0, "").text;
    serde_json::from_str(&text[text.find('{').unwrap()..]).unwrap()
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, Status>, prefix: &str) {
    let status = result.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
    assert!(status.message().contains(&format!("quota exceeded: {prefix:?}")), "{status}");
}

async fn delete(member: &Member, key: String, range_end: String) -> i64 {
    let (key, range_end) = (key.into(), range_end.into());
    let request = rpc::DeleteRangeRequest { key, range_end, prev_kv: false };
    member.kv().delete_range(request).await.unwrap().into_inner().header.unwrap().revision
}

/// Kubernetes' creation: a put unless the key exists.
async fn create(member: &Member, key: &'static str) -> Result<bool, Status> {
    let put = rpc::PutRequest { key: key.into(), ..Default::default() };
    let compare = rpc::Compare {
        key: "/a/0".into(),
        target: rpc::compare::CompareTarget::Mod as i32,
        target_union: Some(rpc::compare::TargetUnion::ModRevision(0)),
        ..Default::default()
    };
    let success = vec![rpc::RequestOp { request: Some(Op::RequestPut(put)) }];
    let txn = rpc::TxnRequest { compare: vec![compare], success, failure: Vec::new() };
    Ok(member.kv().txn(txn).await?.into_inner().succeeded)
}

fn put_op(key: String, bytes: usize) -> rpc::RequestOp {
    let put = rpc::PutRequest { key: key.into(), value: vec![1; bytes].into(), ..<_>::default() };
    rpc::RequestOp { request: Some(Op::RequestPut(put)) }
}

fn delete_op(key: &'static str) -> rpc::RequestOp {
    let delete = rpc::DeleteRangeRequest { key: key.into(), ..Default::default() };
    rpc::RequestOp { request: Some(Op::RequestDeleteRange(delete)) }
}

/// A transaction without compares, which takes `success`.
async fn txn(
    member: &Member,
    success: Vec<rpc::RequestOp>,
    failure: Vec<rpc::RequestOp>,
) -> Result<(), Status> {
    member.kv().txn(rpc::TxnRequest { compare: Vec::new(), success, failure }).await.map(drop)
}

/// Creates keys that take this many percent of [`QUOTA`], or fewer if one is refused.
async fn fill(member: &Member, prefix: &str, percent: usize) -> Result<(), Status> {
    let revision = member.status().await.header.unwrap().revision;
    for number in 0..percent * PERCENT / 20_480 {
        member.put_bytes(format!("{prefix}{revision}-{number}"), 20_000).await?;
    }
    Ok(())
}

#[tokio::test]
async fn without_the_flags_nothing_is_counted() {
    let member = single("").await;
    member.put("/a/b", "v").await.unwrap();
    assert!(!member.page("GET /metrics").await.unwrap().contains("prefix_quota"));
    assert!(member.threads().iter().all(|(name, _)| name != "quota-keeper"));
}

#[tokio::test]
async fn a_rule_holds_on_every_member_and_blocks_no_way_out() {
    let file = RulesFile::new("- {prefix: /a/, keys: 30}\n- {prefix: /b/, bytes: 10K}");
    let all = start(members(3, &[&file.flag()]), "").await;
    let writes = (0..100).map(|number| all[0].put(format!("/a/{}", number % 50), "v"));
    let _ = join_all(writes).await;
    for member in &all {
        member.measures(&series("used_keys", "rule", "/a/"), "30").await;
        assert_refused(member.put("/a/new", "v").await, "/a/");
    }
    // A deletion through one member counts at once on another.
    delete(&all[1], "/a/".into(), "/a0".into()).await;
    for number in 0..30 {
        all[2].put(format!("/a/{number}"), "v").await.unwrap();
    }
    assert!(!create(&all[2], "/a/new").await.unwrap(), "the branch with the put is not taken");
    delete(&all[2], "/a/0".into(), String::new()).await;
    all[2].put("/a/other", "v").await.unwrap();
    assert_refused(create(&all[2], "/a/new").await, "/a/");

    all[0].put_bytes("/b/k", 4000).await.unwrap();
    let revision = all[0].put_bytes("/b/k", 4000).await.unwrap();
    assert_refused(all[0].put_bytes("/b/k", 4000).await, "/b/");
    all[1].kv().compact(rpc::CompactionRequest { revision, physical: false }).await.unwrap();
    all[0].put_bytes("/b/k", 4000).await.unwrap();

    assert_eq!(all[0].alarm(AlarmAction::Get, 0, 0).await, []);
    let row = &json(&all[0], &["top", "--interval=100ms", "--view=quotas"])["quotas"][0];
    assert_eq!((&row["prefix"], &row["percent_used"]), (&"/a/".into(), &100.into()));
    assert!(row["refusals"].as_i64() >= Some(4), "{row}");
}

#[tokio::test]
async fn a_bad_file_stops_a_start_but_not_a_member() {
    let file = RulesFile::new("- prefix: /a/\n  keys: many");
    let mut all = members(1, &[&file.flag()]);
    all[0].fails("quotas.yaml: line 3: keys").await;
    assert!(!all[0].data_dir().join("member").exists());

    file.write("- {prefix: /a/, keys: 0}");
    let member = &start(all, "").await[0];
    let failed = "rusd_prefix_quota_reload_failed{mode=\"rule\"}";
    file.write("- {prefix: /a/}");
    member.measures(failed, "1").await;
    member.logged("the old rules stay").await;
    rusd(["check", &endpoints(member)], &[]).expect(1, "has rejected its --prefix-quota-file");
    assert_refused(member.put("/a/1", "v").await, "/a/");

    file.write("- {prefix: /a/, keys: 0, action: warn}");
    member.measures(failed, "0").await;
    member.put("/a/1", "v").await.unwrap();
    member.measures(&series("warnings_total", "rule", "/a/"), "1").await;
    std::fs::remove_file(file.path()).unwrap();
    member.measures(failed, "1").await;
}

#[tokio::test]
async fn check_reports_members_whose_rules_differ() {
    let files = [1, 1, 2].map(|keys| RulesFile::new(&format!("- {{prefix: /a/, keys: {keys}}}")));
    let mut all = members(3, &[]);
    all.iter_mut().zip(&files).for_each(|(it, file)| it.more("--prefix-quota-file", &file.path()));
    let all = start(all, "").await;
    let differs = format!("the prefix quotas of {} differ", all[2].name);
    rusd(["check", &endpoints(&all[0])], &[]).expect(1, &differs);
    files[2].write("- {keys: 1, prefix: /a/}");
    let agree = async || !rusd(["check", &endpoints(&all[0])], &[]).text.contains("differ");
    all[0].until("the rules agree", agree).await;
}

#[tokio::test]
async fn a_refusal_tells_nothing_to_a_user_without_permission() {
    let file =
        RulesFile::new("- {prefix: a, keys: 0}\n- {prefix: y/, keys: 0}\n- {prefix: z, keys: 0}");
    let member = single_with(&[QUICK, &[&file.flag()]].concat(), "").await;
    enable(&member).await;
    let token = log_in(&member, "u").await.unwrap();
    let put = async |key: &'static str| {
        let request = rpc::PutRequest { key: key.into(), ..Default::default() };
        member.kv().put(with_token(&token, request)).await
    };
    assert_refused(put("a/1").await, "a");
    assert_eq!(put("z/1").await.unwrap_err().code(), Code::PermissionDenied);

    let root = log_in(&member, "root").await.unwrap();
    for (access, key, shows_usage) in
        [(Access::Write, "y/", false), (Access::Read, "y/1", false), (Access::Read, "y", true)]
    {
        give(&member, &root, "r", access as i32, key).await;
        let request = rpc::PutRequest { key: "y/1".into(), ..Default::default() };
        let token = log_in(&member, "u").await.unwrap();
        let status = member.kv().put(with_token(&token, request)).await.unwrap_err();
        assert_eq!(status.message().contains("has 0 keys"), shows_usage, "{status}");
        assert_refused::<()>(Err(status), "y/");
    }
}

#[tokio::test]
async fn a_transaction_counts_with_the_puts_and_deletions_of_the_branch_that_it_takes() {
    let file = RulesFile::new("- {prefix: /q/, keys: 1}\n- {prefix: /w/, keys: 1, action: warn}");
    let member = single_with(&[&file.flag()], "").await;
    let put = |key: &str| put_op(key.to_owned(), 1);
    txn(&member, vec![put("/q/1"), put("/w/1")], Vec::new()).await.unwrap();
    txn(&member, vec![delete_op("/q/1"), put("/q/2")], Vec::new()).await.unwrap();
    assert_refused(txn(&member, vec![put("/q/3")], vec![delete_op("/q/2")]).await, "/q/");
    assert_refused(txn(&member, vec![delete_op("/q/1"), put("/q/3")], Vec::new()).await, "/q/");

    txn(&member, Vec::new(), vec![put("/w/untaken")]).await.unwrap();
    txn(&member, vec![delete_op("/w/1"), put("/w/2")], Vec::new()).await.unwrap();
    let no_lease = rpc::PutRequest { key: "/w/fails".into(), lease: 7, ..Default::default() };
    member.kv().put(no_lease).await.unwrap_err();
    txn(&member, vec![put("/w/3")], Vec::new()).await.unwrap();
    assert_eq!(member.metric(&series("warnings_total", "rule", "/w/")).await.unwrap(), "1");
}

#[tokio::test]
async fn a_rule_that_matches_nothing_is_logged_and_shown() {
    let file = RulesFile::new("- {prefix: /jobs/*, keys: 1}");
    let member = single_with(&[&file.flag()], "").await;
    member.logged("is no pattern").await;
    let top = ["top", "--once", "--interval=100ms", "--view=quotas", &endpoints(&member)];
    rusd(top, &[]).expect(0, "no key begins with /jobs/*").expect(0, "\n/jobs/* ");
    file.write("- {prefix: “/jobs/”, keys: 1}");
    member.logged("typographic quotes").await;
}

#[tokio::test]
async fn a_write_counts_until_it_is_applied_although_its_client_has_given_up() {
    let file = RulesFile::new("- {prefix: /a/, bytes: 1M}");
    let all = start(members(3, &[&file.flag(), "--election-timeout=3000"]), "").await;
    let [leader, followers @ ..] = roles(&all).await.map(|at| &all[at]);
    followers.iter().for_each(|member| member.signal(Signal::STOP));
    for number in 0..20 {
        let put = leader.put_bytes(format!("/a/{number}"), 200_000);
        assert!(tokio::time::timeout(Duration::from_millis(50), put).await.is_err());
    }
    followers.iter().for_each(|member| member.signal(Signal::CONT));
    // It waits for the abandoned write, and must not do so for ever.
    leader.until("a put", async || leader.put("/a/last", "v").await.is_ok()).await;
    let keys = leader.metric(&series("used_keys", "rule", "/a/")).await.unwrap();
    assert!(keys.parse::<u64>().unwrap() <= 2, "{keys} keys");
}

#[tokio::test]
async fn a_write_that_a_leader_has_lost_holds_up_no_other() {
    let file = RulesFile::new("- {prefix: /a/, bytes: 1M}");
    let mut all = start(members(3, &[&file.flag()]), "").await;
    let [leader, follower, _] = roles(&all).await;
    all[leader].kill();
    let follower = &all[follower];
    let next = async {
        follower.measures("etcd_server_proposals_pending", "1").await;
        follower.until("a put", async || follower.put("/a/next", "v").await.is_ok()).await;
    };
    let lost = async {
        // If it came too late for the dead leader, there is nothing to hold up the other.
        assert!(follower.put_bytes("/a/lost", 200_000).await.is_ok(), "it had to time out first");
    };
    tokio::select! {
        () = next => {}
        () = lost => {}
    }
}

#[tokio::test]
async fn deleting_small_objects_at_once_raises_no_alarm() {
    let member = single_with(&AUTOMATIC, "").await;
    let (root, mut keys) = ("/clusters/prod", 0..);
    let lease = format!("{root}/leases/kube-node-lease/node-1");
    member.put_bytes(lease.clone(), 500).await.unwrap();
    let refusal = loop {
        let key = |number| put_op(format!("{root}/secrets/default/{number:0100}"), 50);
        if let Err(status) = txn(&member, keys.by_ref().take(50).map(key).collect(), vec![]).await {
            break status;
        }
    };
    assert_refused::<()>(Err(refusal), &format!("{root}/secrets/"));
    delete(&member, format!("{root}/secrets/"), format!("{root}/secrets0")).await;
    for key in [lease, "compact_rev_key".to_owned(), format!("{root}/pods/default/a")] {
        member.put_bytes(key, 500).await.unwrap();
    }
    assert_eq!(member.alarm(AlarmAction::Get, 0, 0).await, []);
}

#[tokio::test]
async fn neither_a_restart_nor_a_catch_up_blames_the_pods() {
    let mut all = start(members(1, &[QUOTA]), "").await;
    fill(&all[0], "/registry/pods/a/", 86).await.unwrap();
    all[0].set("ETCD_PREFIX_QUOTA_AUTO", "true");
    all[0].restart("").await;
    let mut new = joiner("m1", &[&all[0]]);
    new.more("--quota-backend-bytes", "4000000");
    new.set("ETCD_PREFIX_QUOTA_AUTO", "true");
    all[0]
        .until("a new member", async || try_add(&all[0], &new.peer_url, false).await.is_ok())
        .await;
    new.run("").await;
    for member in [&new, &all[0]] {
        assert_refused(fill(member, "/registry/secrets/a/", 9).await, "/registry/secrets/");
        member.put_bytes("/registry/pods/a/new", 2000).await.unwrap();
    }
}

#[tokio::test]
async fn a_full_store_names_what_fills_it_and_raises_nospace_only_for_leases() {
    let mut member = single_with(&[QUOTA, "--auto-defrag=false"], "").await;
    for number in 0..60 {
        member.put_bytes(format!("/registry/resource{number}/a"), 100).await.unwrap();
    }
    fill(&member, "/registry/secrets/a/", 95).await.unwrap();
    member.set("ETCD_PREFIX_QUOTA_AUTO", "true");
    member.restart("").await;
    // The second is so large that etcd would raise the alarm for it, even in an untaken branch.
    let large = || vec![put_op("/registry/pods/a/b".to_owned(), 10 * PERCENT)];
    for refused in [
        member.put_bytes("/registry/pods/a/b", 100).await.map(drop),
        txn(&member, large(), Vec::new()).await,
        txn(&member, Vec::new(), large()).await,
    ] {
        let text = refused.unwrap_err().message().to_owned();
        assert!(text.contains("store is full") && text.contains("/registry/secrets/"), "{text}");
    }
    assert_eq!(member.alarm(AlarmAction::Get, 0, 0).await, []);
    let row = &json(&member, &["top", "--interval=100ms", "--view=quotas"])["quotas"][0];
    assert_eq!((&row["prefix"], &row["percent_used"]), (&"/registry/secrets/".into(), &100.into()));
    let check = rusd(["check", &endpoints(&member)], &[]).text;
    assert!(check.contains("prefix /registry/secrets/") && !check.contains("resource"), "{check}");

    let status = loop {
        if let Err(status) = member.put_bytes("/registry/leases/a/b", 3000).await {
            break status;
        }
    };
    assert!(status.message().contains("database space exceeded"), "{status}");
    assert_eq!(member.alarm(AlarmAction::Get, 0, 0).await.len(), 1);
    let status = member.put_bytes("/registry/pods/a/b", 10 * PERCENT).await.unwrap_err();
    assert!(status.message().contains("database space exceeded"), "{status}");
}

#[tokio::test]
async fn a_member_without_a_quorum_is_slow_and_refuses_nothing() {
    let file = RulesFile::new("- {prefix: /a/, keys: 0}");
    let mut all = start(members(3, &[&file.flag()]), "").await;
    all[1..].iter_mut().for_each(Member::kill);
    assert_ne!(all[0].put("/a/1", "v").await.unwrap_err().code(), Code::ResourceExhausted);
}

/// Many writers on all members, with rows that take more space in rusd's file than in etcd's.
#[tokio::test]
async fn runaway_clients_raise_no_alarm_in_automatic_mode() {
    let all =
        start(members(3, &["--prefix-quota-auto", "--quota-backend-bytes=16000000"]), "").await;
    let innocent = async || {
        for member in &all {
            member.put_bytes("/registry/pods/a/b", 2000).await.unwrap();
        }
    };
    for (prefix, keys, bytes) in [("/r/rewrites/", 1, 100_000), ("/r/creates/", usize::MAX, 4200)] {
        for _ in 0..2 {
            let writer = async |id: usize| {
                for number in 0.. {
                    let key = format!("{prefix}{id}/{}", number % keys);
                    match all[id % 3].put_bytes(key, bytes).await {
                        Err(status) if status.message().contains("defragmentation") => {
                            tokio::time::sleep(Duration::from_millis(100)).await;
                        }
                        Err(status) => return assert_refused::<()>(Err(status), prefix),
                        Ok(_) => {}
                    }
                }
            };
            join_all((0..24).map(writer)).await;
            innocent().await;
            let in_use = all[0].status().await.db_size_in_use;
            assert!(in_use < 14_500_000, "{prefix} has taken the store to {in_use}");
            let revision = delete(&all[0], prefix.into(), format!("{prefix}~")).await;
            let compaction = rpc::CompactionRequest { revision, physical: false };
            all[0].kv().compact(compaction).await.unwrap();
        }
    }
    innocent().await;
    assert_eq!(all[0].alarm(AlarmAction::Get, 0, 0).await, []);
}

/// The usage of the children of `/t/`, by both modes, equals what `rusd du` reads from the file.
async fn assert_usage_is_that_of_du(member: &Member, step: &str) {
    member.ready().await;
    let report = json(member, &["du", "--prefix=/t/", "--depth=1"]);
    let children = report["tree"]["children"].as_array().unwrap();
    assert!(!children.is_empty(), "{report}");
    for (child, mode) in children.iter().flat_map(|it| [(it, "rule"), (it, "auto")]) {
        let prefix = child["prefix"].as_str().unwrap();
        for (name, field) in [("used_bytes", "stored_bytes"), ("used_keys", "keys")] {
            let (series, expected) = (series(name, mode, prefix), child[field].as_f64());
            let agrees =
                async || member.metric(&series).await.map(|it| it.parse().ok()) == Some(expected);
            member.until(&format!("{series} is {expected:?} after {step}"), agrees).await;
        }
    }
}

async fn write_at_random(member: &Member, random: &mut TestRng) {
    let key = |random: &mut TestRng| format!("/t/{}/{}", random.below(3), random.below(20));
    for _ in 0..60 {
        match (random.below(8), key(random), key(random)) {
            (0, from, _) => _ = delete(member, from.clone(), from + "~").await,
            (1, a, b) if a != b => {
                _ = member.put_all([a, b].map(|it| (it, vec![1])).into_iter()).await
            }
            (_, key, _) => _ = member.put_bytes(key, random.below(3000) as usize).await.unwrap(),
        }
    }
}

#[tokio::test]
async fn usage_equals_du_after_random_writes_and_every_kind_of_recovery() {
    let seed = std::env::var("SEED").map_or(1, |seed| seed.parse().unwrap());
    let (random, rule) = (&mut TestRng::new(seed), "- {prefix: /t/, each-child: true, bytes: 1G}");
    let file = RulesFile::new(rule);
    let flags =
        ["--snapshot-count=20", "--experimental-snapshot-catchup-entries=5", "--max-wals=1"];
    let rules_flag = file.flag();
    let flags = [&flags[..], &["--prefix-quota-auto", &rules_flag]].concat();
    let mut all = start(members(3, &flags), "log-kept=return(EIO)").await;
    let [writer, tested, _] = roles(&all).await;
    let mut steps = ["compaction", "restart", "snapshot", "repair", "new rules"].repeat(2);
    while !steps.is_empty() {
        let step = steps.swap_remove(random.below(steps.len() as u64) as usize);
        write_at_random(&all[writer], random).await;
        match step {
            "compaction" => {
                // At a put: a compaction keeps the deletions of its own revision in the file.
                let revision = all[writer].put("/mark", "").await.unwrap();
                write_at_random(&all[writer], random).await;
                all[tested].compact(revision).await;
            }
            "restart" => all[tested].restart("").await,
            "snapshot" => {
                all[tested].kill();
                super::behind::put_many(&all[writer]).await;
                write_at_random(&all[writer], random).await;
                let applied = |it: &Member| it.log().matches("\"applied snapshot\"").count();
                let before = applied(&all[tested]);
                all[tested].run("").await;
                all[tested].until("a snapshot", async || applied(&all[tested]) > before).await;
            }
            "repair" => {
                // No put is left to replay, so the next one is the one that goes wrong.
                all[tested].ready().await;
                all[tested].stop().await;
                all[tested].run("apply-put=1*return->off").await;
                all[writer].put_bytes("/t/0/wrong", 500).await.unwrap();
                all[tested].measures("rusd_store_exchanges_total", "1").await;
            }
            _ => {
                file.write("- {prefix: /t/, keys: 100000}");
                all[tested].measures(&series("limit_keys", "rule", "/t/"), "100000").await;
                file.write(rule);
            }
        }
        write_at_random(&all[writer], random).await;
        assert_usage_is_that_of_du(&all[tested], &format!("a {step}, with SEED={seed}")).await;
    }
}
