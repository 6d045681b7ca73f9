//! Places for connections. The listeners of a process share as many as there are files to spare;
//! further clients wait in the kernel.

use parking_lot::Mutex;
use rusd_base::clock::{Clock, SystemClock};
use rusd_base::file_limit;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

/// Places that a peer listener has for itself: clients who take all others do not part the members.
const KEPT_FOR_PEERS: usize = 64;
/// The same for other listeners: health checks get through.
const KEPT: usize = 8;
/// It is said so often that there are no places.
const SAY_INTERVAL: Duration = Duration::from_secs(60);

fn semaphore(places: usize) -> Arc<Semaphore> {
    Arc::new(Semaphore::new(places.min(Semaphore::MAX_PERMITS)))
}

static SHARED: LazyLock<Arc<Semaphore>> =
    LazyLock::new(|| semaphore(file_limit::for_connections()));
static WANTED: LazyLock<Wanted> = LazyLock::new(Wanted::default);

/// How many listeners wait for a place.
#[derive(Default)]
struct Wanted(watch::Sender<usize>);

/// A listener that waits.
struct Want<'a>(&'a Wanted);

impl Wanted {
    fn want(&self) -> Want<'_> {
        self.0.send_modify(|count| *count += 1);
        Want(self)
    }

    async fn heard(&self) {
        let _ = self.0.subscribe().wait_for(|count| *count > 0).await;
    }
}

impl Drop for Want<'_> {
    fn drop(&mut self) {
        self.0.0.send_modify(|count| *count -= 1);
    }
}

/// Waits until there are no places left.
pub(super) async fn wanted() {
    WANTED.heard().await;
}

/// The places of one listener.
pub(super) struct Places {
    /// As many as its options allow.
    all: Arc<Semaphore>,
    kept: Arc<Semaphore>,
    /// When it was last said that there are none. Both sides only look and write.
    said: Mutex<Option<Instant>>,
}

/// A place, free again when it is dropped.
pub(super) type Place = [OwnedSemaphorePermit; 2];

async fn one_of(places: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    places.clone().acquire_owned().await.expect("it is never closed")
}

impl Places {
    pub(super) fn new(most: usize, is_peer: bool) -> Places {
        let kept = semaphore(if is_peer { KEPT_FOR_PEERS } else { KEPT });
        Places { all: semaphore(most), kept, said: Mutex::new(None) }
    }

    /// Waits for a place.
    pub(super) async fn take(&self, address: &str) -> Place {
        let own = one_of(&self.all).await;
        let free = SHARED.clone().try_acquire_owned();
        if let Ok(place) = free.or_else(|_| self.kept.clone().try_acquire_owned()) {
            return [own, place];
        }
        self.say(address);
        let _want = WANTED.want();
        let place = tokio::select! {
            place = one_of(&SHARED) => place,
            place = one_of(&self.kept) => place,
        };
        [own, place]
    }

    fn say(&self, address: &str) {
        let now = SystemClock.now();
        let mut said = self.said.lock();
        if said.is_none_or(|said| now.duration_since(said) >= SAY_INTERVAL) {
            *said = Some(now);
            tracing::warn!(
                address,
                connections = file_limit::for_connections(),
                "open-files-limit" = file_limit::limit(),
                "there are no files left for further connections: new ones wait until others end"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn who_waits_for_a_place_is_heard() {
        let wanted = Wanted::default();
        let mut idle = std::pin::pin!(wanted.heard());
        assert!(idle.as_mut().now_or_never().is_none());
        let want = wanted.want();
        assert!(idle.as_mut().now_or_never().is_some());
        drop(want);
        assert!(wanted.heard().now_or_never().is_none());
    }
}
