//! Quotas per prefix, as clients and operators see them.

use super::auth::{QUICK, enable, log_in, with_token};
use super::command::rusd;
use super::daemon::{Member, members, roles, single, single_with, start};
use futures_util::future::join_all;
use rpc::alarm_request::AlarmAction;
use rpc::request_op::Request as Op;
use rusd::pb::etcdserverpb as rpc;
use rusd_testkit::TestRng;
use serde_json::Value;
use tonic::{Code, Status};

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
    let file = RulesFile::new("- {prefix: a, keys: 0}\n- {prefix: z, keys: 0}");
    let member = single_with(&[QUICK, &[&file.flag()]].concat(), "").await;
    enable(&member).await;
    let token = log_in(&member, "u").await.unwrap();
    let put = async |key: &'static str| {
        let request = rpc::PutRequest { key: key.into(), ..Default::default() };
        member.kv().put(with_token(&token, request)).await
    };
    assert_refused(put("a/1").await, "a");
    assert_eq!(put("z/1").await.unwrap_err().code(), Code::PermissionDenied);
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
                            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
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
