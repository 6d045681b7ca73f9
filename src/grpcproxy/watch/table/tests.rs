//! The table between clients and members that are played here: one key, which each revision puts.

use super::*;
use crate::grpcproxy::watch::outlet::{Inlet, queue_of};
use bytes::Bytes;
use futures_util::FutureExt as _;
use prost::Message as _;
use rpc::watch_request::RequestUnion;
use rusd_pb::mvccpb;
use rusd_testkit::TestRng;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

const KEY: &[u8] = b"k";

fn event(revision: i64) -> Bytes {
    let row = |mod_revision| {
        Some(mvccpb::KeyValue { key: KEY.into(), mod_revision, ..Default::default() })
    };
    let event =
        mvccpb::Event { kv: row(revision), prev_kv: row(revision - 1), ..Default::default() };
    event.encode_to_vec().into()
}

fn header(revision: i64) -> rpc::ResponseHeader {
    rpc::ResponseHeader { revision, ..Default::default() }
}

fn create(start_revision: i64) -> rpc::WatchCreateRequest {
    rpc::WatchCreateRequest { key: KEY.into(), start_revision, ..Default::default() }
}

/// A member's end of a link.
#[derive(Default)]
struct Link {
    /// The revision that each watch goes on from.
    watches: BTreeMap<i64, i64>,
    /// The latest that one of them was asked for.
    begin: i64,
    answers: VecDeque<rpc::WatchResponse>,
}

/// A client's watcher and what it has heard.
struct Heard {
    /// Of the first event that it is to hear.
    from: i64,
    revisions: Vec<i64>,
}

struct Reader {
    inlet: Inlet,
    watchers: BTreeMap<i64, Heard>,
    others: Vec<rpc::WatchResponse>,
}

#[derive(Default)]
struct World {
    table: Table,
    revision: i64,
    compacted: i64,
    links: BTreeMap<u64, Link>,
    /// In whose name.
    tokens: BTreeMap<u64, Arc<str>>,
    readers: BTreeMap<ClientId, Reader>,
    clients: ClientId,
    /// Watches that were asked for.
    made: usize,
}

impl World {
    fn at(revision: i64) -> World {
        World { revision, ..World::default() }
    }

    fn client(&mut self, token: &str) -> ClientId {
        self.clients += 1;
        let (outlet, inlet) = queue_of(8);
        self.table.open(self.clients, Client::new(outlet, token.into(), false));
        let reader = Reader { inlet, watchers: BTreeMap::new(), others: Vec::new() };
        self.readers.insert(self.clients, reader);
        self.clients
    }

    fn watch(&mut self, client: ClientId, start_revision: i64) {
        self.table.watch(client, create(start_revision), Ok(header(self.revision)));
        self.act();
    }

    /// The members reach a revision, and everybody hears of it.
    fn reach(&mut self, revision: i64) {
        self.revision = revision;
        self.settle();
    }

    fn look(&mut self, everywhere: bool) {
        self.table.look(everywhere);
        self.act();
    }

    /// What the table wants of the links.
    fn act(&mut self) {
        for effect in self.table.effects() {
            match effect {
                Effect::Open { link, token, .. } => {
                    self.links.insert(link, Link::default());
                    self.tokens.insert(link, token);
                }
                Effect::Close { link } => {
                    self.links.remove(&link);
                }
                Effect::Ask { link, request } => {
                    let revision = self.revision;
                    let Some(link) = self.links.get_mut(&link) else { panic!("{link} is closed") };
                    let answer =
                        rpc::WatchResponse { header: Some(header(revision)), ..Default::default() };
                    match request {
                        RequestUnion::CreateRequest(create) => {
                            self.made += 1;
                            let watch_id = create.watch_id;
                            link.begin = link.begin.max(create.start_revision);
                            let old = link.watches.insert(watch_id, create.start_revision);
                            assert_eq!(old, None);
                            let created = rpc::WatchResponse { watch_id, created: true, ..answer };
                            link.answers.push_back(created);
                        }
                        RequestUnion::CancelRequest(cancel) => {
                            link.watches.remove(&cancel.watch_id);
                        }
                        RequestUnion::ProgressRequest(_) => {
                            // As since etcd 3.5.22.
                            let is_there = link.begin <= revision;
                            if is_there && link.watches.values().all(|next| *next > revision) {
                                let told = rpc::WatchResponse { watch_id: NO_WATCHER, ..answer };
                                link.answers.push_back(told);
                            }
                        }
                    }
                }
            }
        }
    }

    /// A member finds up to `count` events for one of its watches.
    fn find(&mut self, link: u64, count: i64) {
        let Some(link) = self.links.get_mut(&link) else { return };
        for (watch_id, next) in &mut link.watches {
            if *next > self.revision {
                continue;
            }
            let mut answer = rpc::WatchResponse {
                header: Some(header(self.revision)),
                watch_id: *watch_id,
                ..Default::default()
            };
            if *next < self.compacted {
                (answer.canceled, answer.compact_revision) = (true, self.compacted);
                *next = i64::MAX;
            } else {
                let end = (*next + count).min(self.revision + 1);
                answer.events = (*next..end).map(event).collect();
                *next = end;
            }
            link.answers.push_back(answer);
            return;
        }
    }

    fn answer(&mut self, link: u64) {
        let answer = self.links.get_mut(&link).and_then(|link| link.answers.pop_front());
        if let Some(answer) = answer {
            self.table.answered(link, answer);
            self.act();
        }
    }

    fn lose(&mut self, link: u64) {
        self.links.remove(&link);
        self.table.lost(link, None);
        self.act();
    }

    /// A client reads one response, if there is one.
    fn read(&mut self, client: ClientId) -> bool {
        let Some(reader) = self.readers.get_mut(&client) else { return false };
        let Some(Some((item, can_go_on))) = reader.inlet.next().now_or_never() else {
            return false;
        };
        let response = item.unwrap();
        if response.created && !response.canceled {
            let from = response.header.unwrap().revision + 1;
            reader.watchers.insert(response.watch_id, Heard { from, revisions: Vec::new() });
        } else if response.events.is_empty() {
            reader.others.push(response);
        } else {
            let heard = reader.watchers.get_mut(&response.watch_id).unwrap();
            for event in response.events {
                let event = mvccpb::Event::decode(event).unwrap();
                assert_eq!(event.prev_kv, None);
                heard.revisions.push(event.kv.unwrap().mod_revision);
            }
        }
        if can_go_on {
            self.table.go_on(client);
            self.act();
        }
        true
    }

    /// Until nothing happens any more.
    fn settle(&mut self) {
        loop {
            let links: Vec<u64> = self.links.keys().copied().collect();
            for link in &links {
                self.find(*link, 3);
                self.answer(*link);
            }
            let clients: Vec<ClientId> = self.readers.keys().copied().collect();
            let has_read = clients.into_iter().filter(|client| self.read(*client)).count() > 0;
            let is_idle = |link: &Link| {
                link.answers.is_empty() && link.watches.values().all(|next| *next > self.revision)
            };
            if !has_read && self.links.values().all(is_idle) {
                return;
            }
        }
    }

    fn watches(&self) -> usize {
        self.links.values().map(|link| link.watches.len()).sum()
    }

    fn heard(&self, client: ClientId) -> &[i64] {
        &self.readers[&client].watchers[&0].revisions
    }
}

#[test]
fn a_hundred_watchers_are_one_watch() {
    let mut world = World::at(5);
    let clients: Vec<ClientId> = (0..100).map(|_| world.client("")).collect();
    clients.iter().for_each(|client| world.watch(*client, 0));
    world.settle();
    world.reach(7);
    assert_eq!((world.made, world.watches()), (1, 1));
    for client in &clients {
        assert_eq!(world.heard(*client), [6, 7]);
        world.table.gone(*client);
    }
    world.act();
    assert!(world.links.is_empty() && world.table.spans.is_empty());
}

#[test]
fn another_member_goes_on_where_the_last_one_ended() {
    let mut world = World::at(5);
    let client = world.client("");
    world.watch(client, 0);
    world.settle();
    world.reach(7);
    world.lose(1);
    assert_eq!(world.links[&2].watches.values().collect::<Vec<_>>(), [&7]);
    world.reach(9);
    assert_eq!(world.heard(client), [6, 7, 8, 9]);
}

#[test]
fn a_member_that_hangs_is_left() {
    let mut world = World::at(5);
    let client = world.client("");
    world.watch(client, 0);
    world.settle();
    for _ in 0..4 {
        assert!(world.links.contains_key(&1));
        world.look(true);
    }
    assert_eq!(world.links.keys().collect::<Vec<_>>(), [&2]);
    world.reach(6);
    for _ in 0..9 {
        world.look(true);
        world.settle();
    }
    assert_eq!((world.heard(client), world.made), (&[6][..], 2));
}

#[test]
fn who_begins_in_the_past_joins_the_others_later() {
    let mut world = World::at(50);
    let (now, past, future) = (world.client(""), world.client(""), world.client(""));
    world.watch(now, 0);
    world.watch(past, 3);
    world.watch(future, 53);
    assert_eq!(world.watches(), 2);
    world.settle();
    world.look(false);
    world.settle();
    assert_eq!(world.watches(), 1);
    world.reach(54);
    assert_eq!(world.heard(now), [51, 52, 53, 54]);
    assert_eq!(world.heard(past), (3..=54).collect::<Vec<_>>());
    assert_eq!(world.heard(future), [53, 54]);
}

#[test]
fn progress_is_told_behind_the_events_before_it() {
    let mut world = World::at(5);
    let client = world.client("");
    world.watch(client, 2);
    world.table.ask_progress(client);
    world.act();
    world.settle();
    assert_eq!(world.readers[&client].others, []);
    world.look(false);
    world.settle();
    let told = &world.readers[&client].others;
    assert_eq!(told.len(), 1);
    assert_eq!((told[0].watch_id, told[0].header.unwrap().revision), (NO_WATCHER, 5));
    assert_eq!(world.heard(client), [2, 3, 4, 5]);
}

#[test]
fn progress_is_told_while_nobody_writes() {
    let mut world = World::at(5);
    let client = world.client("");
    world.watch(client, 0);
    world.settle();
    world.table.ask_progress(client);
    world.act();
    world.settle();
    assert_eq!(world.readers[&client].others.len(), 1);
    for _ in 0..9 {
        world.look(true);
        world.settle();
    }
    assert_eq!(world.made, 1, "the member is there");
}

#[test]
fn a_refusal_is_for_the_one_in_whose_name_it_was_asked() {
    let mut world = World::at(5);
    let (first, second) = (world.client("first"), world.client("second"));
    world.watch(first, 0);
    world.watch(second, 0);
    world.settle();
    let cancel_reason = "etcdserver: permission denied".to_owned();
    let refusal =
        rpc::WatchResponse { watch_id: 1, canceled: true, cancel_reason, ..Default::default() };
    world.table.answered(1, refusal);
    world.act();
    world.settle();
    assert_eq!(world.readers[&first].others.len(), 1);
    assert_eq!(
        world.tokens.values().map(|token| &**token).collect::<Vec<_>>(),
        ["first", "second"]
    );
    world.reach(6);
    assert_eq!((world.heard(first), world.heard(second)), (&[][..], &[6][..]));
}

#[test]
fn progress_is_not_below_the_created_revision_of_a_member_that_is_ahead() {
    let mut world = World::at(5);
    let (first, second) = (world.client(""), world.client(""));
    world.watch(first, 0);
    world.settle();
    world.table.watch(second, create(0), Ok(header(7)));
    world.table.ask_progress(second);
    world.act();
    world.settle();
    assert_eq!(world.readers[&second].others, []);
    world.reach(7);
    world.look(false);
    world.settle();
    let notified = world.readers[&second].others.iter().map(|other| other.header.unwrap().revision);
    assert_eq!(notified.collect::<Vec<_>>(), [7]);
}

#[test]
fn compacted_revisions_end_watchers_that_want_them() {
    let mut world = World::at(50);
    world.compacted = 20;
    let (past, later) = (world.client(""), world.client(""));
    world.watch(past, 3);
    world.watch(later, 51);
    world.settle();
    let told = &world.readers[&past].others;
    assert_eq!((told.len(), told[0].canceled, told[0].compact_revision), (1, true, 20));
    world.reach(51);
    assert_eq!(world.heard(later), [51]);
}

#[test]
fn requests_that_members_refuse_are_refused() {
    let mut world = World::at(5);
    let client = world.client("");
    let range = |end: &'static [u8], watch_id| rpc::WatchCreateRequest {
        range_end: end.into(),
        watch_id,
        ..create(0)
    };
    for (create, checked, reason) in [
        (range(b"a", 0), Ok(header(5)), "mvcc: watcher range is empty"),
        (range(b"", 7), Ok(header(5)), ""),
        (range(b"", 7), Ok(header(5)), "mvcc: duplicate watch ID provided on the WatchStream"),
        (range(b"", 0), Err("denied".to_owned()), "denied"),
    ] {
        world.table.watch(client, create, checked);
        let (response, _) =
            world.readers.get_mut(&client).unwrap().inlet.next().now_or_never().unwrap().unwrap();
        let response = response.unwrap();
        assert!(response.created && response.canceled != reason.is_empty());
        assert_eq!(response.cancel_reason, reason);
        assert_eq!(response.watch_id, if reason.is_empty() { 7 } else { NO_WATCHER });
    }
}

/// Whatever happens in whatever order, every watcher hears each event once, in order.
#[test]
fn nothing_is_missed_or_told_twice() {
    for seed in 1..=200_u64 {
        let mut dice = TestRng::new(seed);
        let mut random = |below: u64| dice.below(below);
        let mut world = World::at(10);
        let mut from = BTreeMap::new();
        for _ in 0..600 {
            let links: Vec<u64> = world.links.keys().copied().collect();
            let any_link = links.get(random(links.len().max(1) as u64) as usize).copied();
            let client = 1 + random(world.clients + 1);
            match random(20) {
                0..4 => world.revision += 1,
                4..8 => world.find(any_link.unwrap_or_default(), 1 + random(4) as i64),
                8..13 => world.answer(any_link.unwrap_or_default()),
                13..17 => {
                    world.read(client);
                }
                17 if world.clients < 12 => {
                    let token = ["", "a", "b"][random(3) as usize];
                    let client = world.client(token);
                    let start = random(world.revision as u64 + 5) as i64;
                    world.watch(client, start);
                    from.insert(client, start);
                }
                18 => {
                    world.look(random(2) == 0);
                }
                19 if random(4) == 0 => {
                    if let Some(link) = any_link {
                        world.lose(link);
                    }
                }
                _ => {}
            }
        }
        world.settle();
        for (client, start) in from {
            let heard = &world.readers[&client].watchers[&0];
            let from = if start == 0 { heard.from } else { start };
            let all: Vec<i64> = (from..=world.revision).collect();
            assert_eq!(heard.revisions, all, "seed {seed}, client {client} from {start}");
        }
        for _ in 0..2 {
            world.look(true);
            world.settle();
        }
        assert!(world.watches() <= 1, "seed {seed}: {} watches of one key", world.watches());
    }
}
