//! Files damaged while a member is down: a torn tail is cut off, a damaged log is refused with file
//! and offset, a damaged store is made again. Nothing acknowledged is lost, nothing served short.

use super::checkpoint::names;
use super::daemon::{Member, single};
use prost::Message as _;
use rusd::pb::etcdserverpb as rpc;
use rusd::pb::mvccpb::KeyValue;
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// Of values that fill the store's tables soon.
const BIG_VALUE_BYTES: usize = 512 * 1024;
/// So many do not fit into the memory in which rows gather.
const BIG_VALUES: usize = 40;

/// What must be there after every restart: revisions by key, and the store's hash.
#[derive(Debug, PartialEq)]
struct State {
    keys: Vec<(Vec<u8>, i64)>,
    hash: u32,
}

/// Bytes that do not compress, as the store would make little of others.
fn noise(seed: u64, count: usize) -> Vec<u8> {
    let mut rng = rusd_testkit::TestRng::new(seed);
    (0..count).map(|_| rng.below(256) as u8).collect()
}

/// Puts, some overwritten, some deleted; then what there is.
async fn write(member: &Member, count: usize) {
    let mut kv = member.kv();
    for i in 0..count {
        let key = format!("damage/{:03}", i % (count - count / 4));
        member.put(key, noise(i as u64, 100)).await.unwrap();
        if i % 20 == 19 {
            let key = format!("damage/{:03}", i / 2);
            let delete = rpc::DeleteRangeRequest { key: key.into(), ..Default::default() };
            kv.delete_range(delete).await.unwrap();
        }
    }
}

async fn state(member: &Member, revision: i64) -> State {
    let all = rpc::RangeRequest {
        key: "damage/".into(),
        range_end: "damage0".into(),
        keys_only: true,
        ..Default::default()
    };
    let kvs = member.kv().range(all).await.unwrap().into_inner().kvs;
    let rows = kvs.into_iter().map(|kv| KeyValue::decode(kv).unwrap());
    let keys = rows.map(|kv| (kv.key.to_vec(), kv.mod_revision)).collect();
    State { keys, hash: member.hash_kv(revision).await.hash }
}

async fn revision(member: &Member) -> i64 {
    member.status().await.header.unwrap().revision
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { found.extend(files(&path)) } else { found.push(path) }
    }
    found.sort();
    found
}

/// The offset behind the last byte that is not zero.
fn data_end(path: &Path) -> u64 {
    let bytes = fs::read(path).unwrap();
    bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last as u64 + 1)
}

/// The middle of what is written, at a byte that counts: what pads a record is zero.
fn middle(path: &Path) -> u64 {
    let bytes = fs::read(path).unwrap();
    let half = data_end(path) / 2;
    (half..).find(|at| bytes[*at as usize] != 0).unwrap()
}

fn edit(path: &Path) -> fs::File {
    fs::OpenOptions::new().read(true).write(true).open(path).unwrap()
}

fn flip(path: &Path, at: u64) {
    let (file, mut byte) = (edit(path), [0]);
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 0x41], at).unwrap();
}

fn copy(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    for file in files(from) {
        let target = to.join(file.strip_prefix(from).unwrap());
        fs::create_dir_all(target.parent().unwrap()).unwrap();
        fs::copy(&file, &target).unwrap();
    }
}

/// Where each record of a segment begins and ends: eight bytes of length, the highest of which says
/// how many bytes of padding follow, and the rest.
fn frames(bytes: &[u8]) -> Vec<(usize, usize)> {
    let (mut frames, mut at) = (Vec::new(), 0);
    loop {
        let head = u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap());
        if head == 0 {
            return frames;
        }
        let padding = if head >> 63 == 1 { head >> 56 & 7 } else { 0 };
        let next = at + 8 + ((head & 0xff_ffff_ffff_ffff) + padding) as usize;
        frames.push((at, next));
        at = next;
    }
}

#[tokio::test]
async fn a_torn_tail_of_the_log_is_cut_off() {
    let mut member = single("").await;
    write(&member, 40).await;
    let revision = revision(&member).await;
    let before = state(&member, revision).await;
    member.kill();
    let segment = names(&member, "wal", ".wal").pop().unwrap();
    // What a crash leaves of a record: its length and half of it.
    let bytes = fs::read(&segment).unwrap();
    let frames = frames(&bytes);
    let (start, next) = frames[frames.len() / 2];
    let half = &bytes[start..start + (next - start) / 2];
    let end = frames[frames.len() - 1].1;
    let file = edit(&segment);
    file.set_len((end + half.len()) as u64).unwrap();
    file.write_all_at(half, end as u64).unwrap();
    member.run("").await;
    assert_eq!(state(&member, revision).await, before);
    write(&member, 4).await;
    let after = state(&member, revision + 4).await;
    member.restart("").await;
    assert_eq!(state(&member, revision + 4).await, after);
}

#[tokio::test]
async fn a_byte_flipped_in_the_middle_of_the_log_stops_the_start() {
    let mut member = single("").await;
    write(&member, 200).await;
    member.kill();
    let segment = names(&member, "wal", ".wal").pop().unwrap();
    let at = middle(&segment);
    flip(&segment, at);
    for _ in 0..2 {
        member.fails("is damaged at offset").await;
    }
    let log = member.log();
    let name = segment.file_name().unwrap().to_str().unwrap();
    let said = |line: &&str| line.contains(name) && line.contains("is damaged at offset");
    let line = log.lines().find(said).unwrap_or_else(|| panic!("{log}"));
    let (_, rest) = line.split_once("at offset ").unwrap();
    let offset: u64 = rest.split(|c: char| !c.is_ascii_digit()).next().unwrap().parse().unwrap();
    assert!(offset <= at && at - offset < 400, "{offset} is named, {at} was flipped");
    flip(&segment, at);
    member.run("").await;
}

#[tokio::test]
async fn a_damaged_store_is_made_again() {
    let mut member = single("").await;
    let data = member.data_dir();
    let (store, good) = (data.join("member/fjall"), data.with_extension("good"));
    write(&member, 40).await;
    for big in 0..BIG_VALUES {
        let value = noise(big as u64, BIG_VALUE_BYTES);
        member.put(format!("damage/big/{big:03}"), value).await.unwrap();
    }
    let revision = revision(&member).await;
    let before = state(&member, revision).await;
    member.kill();
    copy(&store, &good);
    let all = files(&store);
    let largest = |dir: &str| {
        let within = |file: &&PathBuf| file.parent().is_some_and(|parent| parent.ends_with(dir));
        let size = |file: &&PathBuf| fs::metadata(file).unwrap().len();
        all.iter().filter(within).max_by_key(size).unwrap_or_else(|| panic!("{dir}: {all:?}"))
    };
    // The first keyspace is fjall's own.
    let (rows, others) = (largest("1/tables"), largest("2/tables"));
    let named = |name: &str| all.iter().find(|file| file.ends_with(name)).unwrap();
    let (journal, list) = (named("0.jnl"), named("1/current"));
    let flipped = |file: &Path| flip(file, data_end(file) / 2);
    let hole = |file: &Path| edit(file).write_all_at(&[0; 4096], data_end(file) / 2).unwrap();
    let damages: [(&str, &dyn Fn()); 10] = [
        ("the journal deleted", &|| fs::remove_file(journal).unwrap()),
        ("a table of revisions flipped", &|| flipped(rows)),
        ("a table of revisions with a hole", &|| hole(rows)),
        ("a table of revisions cut", &|| edit(rows).set_len(data_end(rows) / 2).unwrap()),
        ("a table of revisions deleted", &|| fs::remove_file(rows).unwrap()),
        ("another table flipped", &|| flipped(others)),
        ("another table deleted", &|| fs::remove_file(others).unwrap()),
        ("a list of tables flipped", &|| flipped(list)),
        ("a list of tables deleted", &|| fs::remove_file(list).unwrap()),
        ("the directory deleted", &|| fs::remove_dir_all(&store).unwrap()),
    ];
    for (what, damage) in damages {
        copy(&good, &store);
        damage();
        member.run("").await;
        assert_eq!(state(&member, revision).await, before, "{what}: {}", member.log());
        member.kill();
    }
}
