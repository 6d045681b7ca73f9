//! The simulated cluster. It remembers every revision that it ever had, also of pasts that a
//! restore has abandoned.

use bytes::Bytes;
use prost::Message as _;
use ring::digest::{SHA256, digest};
use rusd_base::ids::Revision as RevisionKey;
use rusd_bbolt::{FIRST_PAGE, PAGE_BYTES, Writer};
use rusd_mvcc::{FINISHED_COMPACTION, revision_key, tombstone_key};
use rusd_pb::mvccpb::{Event, KeyValue};
use rusd_testkit::TestRng;
use std::collections::BTreeMap;
use std::rc::Rc;

const KEYS: u64 = 12;
const BUMP: i64 = 1_000_000_000;

pub type State = BTreeMap<Bytes, KeyValue>;

#[derive(Default)]
pub struct Revision {
    /// Its index in [`Cluster::all`], and that of the revision before it.
    pub id: usize,
    pub parent: Option<usize>,
    pub cluster_id: u64,
    pub number: i64,
    pub created_ms: i64,
    /// [`Cluster::incarnation`] then.
    pub incarnation: u64,
    raft_index: u64,
    pub events: Vec<Event>,
    pub state: State,
}

#[derive(Clone, Default)]
pub struct Store {
    pub cluster_id: u64,
    pub log: Vec<Rc<Revision>>,
    pub compacted: i64,
    pub raft_index: u64,
}

pub struct Cluster {
    pub store: Store,
    /// Another cluster, which now and then responds at the same endpoint.
    other: Store,
    pub all: Vec<Rc<Revision>>,
    /// For each cluster ID, which revision was the newest from which time on.
    pub newest_since: BTreeMap<u64, Vec<(i64, usize)>>,
    /// Counts restores and exchanges with the other cluster.
    pub incarnation: u64,
    /// Also counts restarts. A watch ends when it changes.
    pub epoch: u64,
    pub down_until_ms: i64,
}

impl Store {
    pub fn newest(&self) -> &Rc<Revision> {
        self.log.last().unwrap()
    }

    pub fn since(&self, number: i64) -> &[Rc<Revision>] {
        &self.log[self.log.partition_point(|it| it.number < number)..]
    }

    /// The database file, and its digest.
    pub fn snapshot(&self) -> [Bytes; 2] {
        let mut writer = Writer::new(vec![0; FIRST_PAGE as usize * PAGE_BYTES]);
        let kept = &self.since(self.compacted)[0].state;
        writer.bucket(b"key").unwrap();
        for Revision { number: main, events, .. } in self.log.iter().map(|it| &**it) {
            for (kv, sub) in events.iter().map(|event| event.kv.as_ref().unwrap()).zip(0..) {
                let at = RevisionKey { main: *main, sub };
                if *main > self.compacted && kv.version == 0 {
                    let row = KeyValue { key: kv.key.clone(), ..KeyValue::default() };
                    writer.row(&tombstone_key(at), &row.encode_to_vec()).unwrap();
                } else if *main > self.compacted || kept.get(&kv.key) == Some(kv) {
                    writer.row(&revision_key(at), &kv.encode_to_vec()).unwrap();
                }
            }
        }
        writer.bucket(b"meta").unwrap();
        let mark = revision_key(RevisionKey { main: self.compacted, sub: 0 });
        writer.row(FINISHED_COMPACTION, &mark).unwrap();
        let (plan, mut file) = writer.finish().unwrap();
        let meta = plan.meta_pages(1);
        file[..meta.len()].copy_from_slice(&meta);
        let sum = Bytes::copy_from_slice(digest(&SHA256, &file).as_ref());
        [file.into(), sum]
    }
}

impl Cluster {
    pub fn new() -> Cluster {
        let all = [0, 1].map(|id| {
            Rc::new(Revision { id, cluster_id: 0xc0 + id as u64, number: 1, ..Revision::default() })
        });
        let [store, other] = all.clone().map(|first| Store {
            cluster_id: first.cluster_id,
            log: vec![first],
            compacted: 0,
            raft_index: 3,
        });
        let newest_since =
            [&store, &other].map(|it| (it.cluster_id, vec![(0, it.newest().id)])).into();
        Cluster {
            store,
            other,
            all: all.into(),
            newest_since,
            incarnation: 0,
            epoch: 0,
            down_until_ms: 0,
        }
    }

    /// One transaction. It always has a put of a new value, so that no two pasts share a revision.
    pub fn write(&mut self, rng: &mut TestRng, now_ms: i64) {
        let (mut state, mut events) = (self.store.newest().state.clone(), Vec::new());
        let (mod_revision, first) = (self.store.newest().number + 1, rng.below(KEYS));
        for at in 0..rng.between(1, 4) {
            let key = Bytes::from(format!("key-{}", (first + at) % KEYS));
            let mut kv = KeyValue { key: key.clone(), mod_revision, ..KeyValue::default() };
            match state.remove(&key) {
                Some(_) if at > 0 && rng.one_in(2) => {}
                old => {
                    kv.value = format!("value-{}", self.all.len()).into();
                    kv.create_revision = old.as_ref().map_or(mod_revision, |it| it.create_revision);
                    kv.version = old.map_or(1, |it| it.version + 1);
                    state.insert(key, kv.clone());
                }
            }
            events.push(Event { r#type: (kv.version == 0).into(), kv: Some(kv), prev_kv: None });
        }
        self.store.raft_index += 1;
        self.add(Revision { number: mod_revision, events, state, ..Revision::default() }, now_ms);
    }

    pub fn restart(&mut self, until_ms: i64) {
        self.down_until_ms = self.down_until_ms.max(until_ms);
        self.epoch += 1;
        self.store.raft_index += 1;
    }

    /// Goes back some revisions: as etcdutl does, with or without a bump, or as a disk's rollback.
    pub fn restore(&mut self, rng: &mut TestRng, now_ms: i64) {
        let (store, highest) =
            (&mut self.store, self.all.iter().map(|it| it.number).max().unwrap());
        let index_lead = store.raft_index as i64 - store.newest().number;
        store.log.truncate(store.log.len().saturating_sub(rng.below(8) as usize).max(1));
        let newest = store.newest().clone();
        store.compacted = store.compacted.min(newest.number);
        self.incarnation += 1;
        self.newest_since.entry(store.cluster_id).or_default().push((now_ms, newest.id));
        match rng.below(4) {
            0 => store.raft_index = 3,
            1 => {
                (store.raft_index, store.compacted) = (3, highest + BUMP);
                let state = newest.state.clone();
                self.add(Revision { number: highest + BUMP, state, ..Revision::default() }, now_ms);
            }
            2 => store.raft_index = newest.raft_index.max(3),
            // With so many other entries that the index gives nothing away.
            _ => store.raft_index = (newest.number + index_lead + 10).max(3) as u64,
        }
    }

    pub fn exchange(&mut self) {
        std::mem::swap(&mut self.store, &mut self.other);
        self.incarnation += 1;
    }

    fn add(&mut self, revision: Revision, created_ms: i64) {
        let (id, parent) = (self.all.len(), Some(self.store.newest().id));
        let (incarnation, raft_index) = (self.incarnation, self.store.raft_index);
        let revision = Rc::new(Revision {
            id,
            parent,
            cluster_id: self.store.cluster_id,
            created_ms,
            incarnation,
            raft_index,
            ..revision
        });
        self.newest_since.entry(self.store.cluster_id).or_default().push((created_ms, id));
        self.all.push(revision.clone());
        self.store.log.push(revision);
    }
}
