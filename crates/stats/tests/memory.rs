//! The only test of its process, since it measures the resident memory.
#![cfg(target_os = "linux")]

use rusd_pb::methods;
use rusd_stats::{CallCounts, CallRecorder, Client, LeaseHolders, Sample};

const MEMORY_KIB_MAX: u64 = 16 * 1024;

fn peak_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim().trim_end_matches(" kB").parse().unwrap()
}

#[test]
fn tables_stay_small_and_keep_the_heaviest_of_a_million_prefixes() {
    let before = peak_kib();
    let (recorder, mut holders) = (CallRecorder::default(), LeaseHolders::default());
    let (mut key, long_name) = (vec![b'x'; 1 << 20], "n".repeat(2000));
    for number in 0..1_000_000 {
        let name = if number % 100 == 0 { "heavy".to_owned() } else { number.to_string() };
        key[..9].copy_from_slice(format!("/{name:>7}/").as_bytes());
        let client = Client {
            user: Some([&name[..], &long_name].concat().into()),
            common_name: Some(long_name[..].into()),
            address: Some("127.0.0.1:1".into()),
        };
        if number % 5 == 0 {
            holders.granted(number as i64, &client, number, |_| true);
        }
        let counts = CallCounts { calls: 1, micros: Some(100), ..CallCounts::default() };
        let (method, key) = (&methods::served()[0], Some(&key[..]));
        recorder.record(Sample { now: number, method, client, key, is_single_key: true, counts });
    }
    let tables = recorder.snapshot(1_000_000);
    let (prefixes, summary) = (tables.prefixes(usize::MAX), tables.summary());
    let used = peak_kib() - before;
    assert!(used < MEMORY_KIB_MAX, "{used} KiB");

    assert_eq!(prefixes[0].prefix, "/  heavy/");
    assert_eq!(prefixes[0].usage.as_ref().unwrap().calls[0].count, 10_000);
    assert_eq!(summary.prefixes_evicted + prefixes.len() as u64, 990_001);
    assert_eq!(summary.total.unwrap().calls[0].count, 1_000_000);
    assert!(tables.hot_keys(1)[0].key.starts_with(b"/  heavy/"));
    assert!(tables.clients(1)[0].client.as_ref().unwrap().user.starts_with("heavy"));
}
