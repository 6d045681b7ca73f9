//! What the v2 tree answers to the edge of the v2 API.

use rusd_base::error::Error;
use rusd_cluster::v2::{self, Event};
use std::sync::Arc;
use tokio::sync::mpsc;

/// Events that wait for one watcher; with one more it is over (etcd v3.5.17
/// `v2store/watcher_hub.go` watch).
pub const WATCHER_EVENTS_MAX: usize = 100;

/// Why there is no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    Tree(v2::Error),
    /// The member cannot say.
    Member(Error),
}

impl From<v2::Error> for Refusal {
    fn from(error: v2::Error) -> Refusal {
        Refusal::Tree(error)
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Refusal {
        Refusal::Member(error)
    }
}

/// An answer of the tree.
pub type Told<T> = Result<T, Refusal>;

/// A watcher's end of its events. Dropping it ends the watch.
pub struct Events {
    pub events: mpsc::Receiver<Arc<Event>>,
    /// The tree's index when the watch began.
    pub index: u64,
    /// Of one that got what it waited for out of the history: as in etcd it is told nothing more,
    /// nor that it is over.
    pub held: Option<mpsc::Sender<Arc<Event>>>,
}
