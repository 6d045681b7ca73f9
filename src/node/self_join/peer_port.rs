//! The state behind the peer port of a waiting process.

use super::data_paths::DataPaths;
use crate::http::waiting::PeerPortEnv;
use parking_lot::Mutex;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_cluster::self_join::RaftDial;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Different dials that are kept. The oldest is dropped first.
const DIALS_MAX: usize = 32;
/// How long a dial counts. A member repeats it ten times a second, unless its name server is slow.
const DIAL_LIFETIME: Duration = Duration::from_secs(10);

/// Collects the Raft dials that reach the process.
pub struct PeerPort {
    paths: DataPaths,
    dials: Mutex<VecDeque<(RaftDial, Instant)>>,
}

impl PeerPort {
    pub fn new(paths: DataPaths) -> PeerPort {
        PeerPort { paths, dials: Mutex::default() }
    }

    /// Returns the dials of the last [`DIAL_LIFETIME`], and older ones once.
    pub fn recent_dials(&self) -> Vec<RaftDial> {
        let (mut dials, now) = (self.dials.lock(), SystemClock.now());
        let recent = dials.iter().map(|(dial, _)| dial.clone()).collect();
        dials.retain(|(_, at)| now - *at < DIAL_LIFETIME);
        recent
    }
}

impl PeerPortEnv for PeerPort {
    fn has_data(&self) -> bool {
        self.paths.has_data()
    }

    fn record_dial(&self, dial: RaftDial) {
        let mut dials = self.dials.lock();
        dials.retain(|(other, _)| *other != dial);
        if dials.len() == DIALS_MAX {
            dials.pop_front();
        }
        dials.push_back((dial, SystemClock.now()));
    }
}
