use rusd_pb::methods::{self, Method};
use rusd_pb::rusdpb::Deletion;
use rusd_stats::*;

const SECOND: u64 = 1_000_000;

fn range() -> &'static Method {
    &methods::served()[0]
}

fn client(user: &str, address: &str) -> Client {
    Client { user: Some(user.into()), common_name: None, address: Some(address.into()) }
}

fn sample(now: u64, client: Client, key: &[u8], micros: u64) -> Sample<'_> {
    let counts = CallCounts { calls: 1, micros: Some(micros), ..CallCounts::default() };
    Sample { now, method: range(), client, key: Some(key), is_single_key: true, counts }
}

#[test]
fn prefix_of_follows_the_layout_of_kubernetes() {
    for (key, want) in [
        ("/registry/pods/default/web-0", "/registry/pods/"),
        ("/registry/minions/node.example.com", "/registry/minions/"),
        ("/registry/cilium.io/ciliumnodes/a", "/registry/cilium.io/ciliumnodes/"),
        ("/registry/cilium.io/", "/registry/cilium.io/"),
        ("/app/v1.2/x/y", "/app/v1.2/"),
        ("locks/a", "locks/"),
        ("/health", ""),
        ("", ""),
    ] {
        assert_eq!(prefix_of(key.as_bytes()), want.as_bytes(), "{key}");
    }
    assert_eq!(prefix_of(&[&[b'x'; 200][..], b"/"].concat()), b"");
}

#[test]
fn histogram_buckets_have_the_documented_bounds() {
    let cases = [(0, 0), (31, 0), (32, 1), (45, 1), (46, 2), (64, 3), (1000, 10), (1 << 40, 39)];
    for (micros, bucket) in cases {
        let recorder = CallRecorder::default();
        recorder.record(sample(1, Client::default(), b"a", micros));
        let latency = recorder.snapshot(2).summary().total.unwrap().latency.unwrap();
        assert_eq!((latency.first_bucket, latency.counts), (bucket, vec![1]), "{micros}");
    }
}

#[test]
fn recorder_counts_every_method_from_every_thread() {
    let recorder = CallRecorder::default();
    std::thread::scope(|scope| {
        for port in 0..40 {
            let (recorder, client) = (&recorder, client("u", &format!("[::1]:{port}")));
            scope.spawn(move || {
                for method in methods::served().iter().cycle().take(5 * methods::served().len()) {
                    recorder.record(Sample { method, ..sample(1, client.clone(), b"a/b", 1) });
                }
            });
        }
    });
    let rows = recorder.snapshot(2).clients(10);
    assert_eq!((rows.len(), &*rows[0].client.as_ref().unwrap().address), (1, "[::1]"));
    let counts: Vec<u64> = rows[0].usage.iter().flat_map(|u| &u.calls).map(|c| c.count).collect();
    assert_eq!(counts, vec![200; methods::served().len()]);
}

#[test]
fn evicted_row_comes_back_with_a_later_start() {
    let recorder = CallRecorder::default();
    recorder.record(sample(5, Client::default(), b"old/key", SECOND));
    assert_eq!(recorder.snapshot(10).prefixes(1)[0].since_micros, 5);
    let later = 600 * SECOND;
    for number in 0..50_000 {
        recorder.record(sample(later, Client::default(), format!("{number}/").as_bytes(), 1));
    }
    assert!(recorder.snapshot(later).prefixes(usize::MAX).iter().all(|row| row.prefix != "old/"));
    recorder.record(sample(later, Client::default(), b"old/key", SECOND));
    let row = recorder.snapshot(later + 5).prefixes(1).remove(0);
    assert_eq!((&row.prefix[..], row.since_micros), (&b"old/"[..], later + 1));
    assert_eq!(row.usage.unwrap().time_micros, SECOND);
}

#[test]
fn large_deletion_outlasts_routine_ones() {
    let mut deletions = Deletions::default();
    for revision in 1..1000 {
        let keys_deleted = if revision == 7 { 500 } else { 1 + revision as u64 % 2 };
        deletions.push(Deletion { revision, keys_deleted, ..Deletion::default() });
    }
    let revisions: Vec<i64> = deletions.newest(3).iter().map(|found| found.revision).collect();
    assert_eq!(revisions, [999, 997, 7]);
}

#[test]
fn lease_holders_keep_live_leases_among_many_that_ended() {
    let (mut holders, leaky, tidy) = (LeaseHolders::default(), client("a", "@"), client("b", "@"));
    let is_live = |lease: i64| lease % 1000 == 0;
    for lease in 1..=300_000 {
        holders.granted(lease, if is_live(lease) { &leaky } else { &tidy }, 0, is_live);
    }
    let rows = holders.report(10, |id| is_live(id).then_some(LeaseState { ttl: 60, keys: 0 }));
    let [row] = &rows[..] else { panic!("{rows:?}") };
    assert_eq!((row.leases, row.empty_leases, row.newest_lease), (300, 300, 300_000));
    assert_eq!(row.client.as_ref().unwrap().user, "a");
}
