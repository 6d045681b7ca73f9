//! The state that all parts of a simulation share.

use super::cluster::Cluster;
use super::plan::Plan;
use super::target::{SimTarget, Storage};
use crate::archive::{self, Archive};
use crate::encryption::Keyring;
use crate::time_spec::millis;
use parking_lot::Mutex;
use rusd_testkit::TestRng;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// Times are true ones, in milliseconds since the seed began.
pub struct World {
    pub plan: Plan,
    began: Instant,
    pub rng: RefCell<TestRng>,
    pub cluster: RefCell<Cluster>,
    pub cluster_changed: Notify,
    pub storage: Arc<Mutex<Storage>>,
    pub keyring: Keyring,
    /// How far the wall clock of each recorder's host is ahead.
    pub clock_errors_ms: [Cell<i64>; 2],
    /// When a clock was wrong, and by how much.
    pub wrong_clocks: RefCell<Vec<(Range<i64>, i64)>>,
    /// The IDs of the revisions that a recorder had received when it exited with success.
    pub promised: RefCell<BTreeSet<usize>>,
    /// What has happened, for the report of a failure.
    pub events: RefCell<Vec<String>>,
}

impl World {
    pub fn new(plan: Plan) -> World {
        World {
            began: Instant::now(),
            rng: RefCell::new(TestRng::new(!plan.seed)),
            cluster: RefCell::new(Cluster::new()),
            cluster_changed: Notify::new(),
            storage: Storage::new(BTreeMap::new(), plan.seed),
            keyring: if plan.is_encrypted { Keyring::for_tests() } else { Keyring::default() },
            clock_errors_ms: Default::default(),
            wrong_clocks: RefCell::default(),
            promised: RefCell::default(),
            events: RefCell::default(),
            plan,
        }
    }

    pub fn now_ms(&self) -> i64 {
        millis(Instant::now() - self.began)
    }

    pub fn below(&self, bound: u64) -> u64 {
        self.rng.borrow_mut().below(bound)
    }

    /// Sleeps for up to so many milliseconds.
    pub async fn delay(&self, most_ms: u64) {
        sleep(Duration::from_millis(1 + self.below(most_ms))).await;
    }

    pub fn log(&self, event: impl std::fmt::Display) {
        let revision = self.cluster.borrow().store.newest().number;
        self.events
            .borrow_mut()
            .push(format!("{:>7} ms, revision {revision}: {event}", self.now_ms()));
    }

    /// Opens the history in this storage, without faults.
    pub fn open(&self, storage: Arc<Mutex<Storage>>) -> crate::Result<Archive> {
        archive::open(Arc::new(SimTarget { storage, process: None }), "sim", self.keyring.clone())
    }
}
