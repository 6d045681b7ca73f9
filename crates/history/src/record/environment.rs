//! All that a recorder needs besides its target: a cluster, clocks and threads. The simulation has
//! another implementation.

use crate::Result;
use crate::format::AuthState;
use crate::member::{Access, Member, SnapshotStream, WatchStream};
use crate::time_spec::millis;
use rusd_base::clock::{Clock, SystemClock};
use rusd_pb::etcdserverpb::StatusResponse;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// If reading the clocks takes longer, the process was paused between them.
const READING_MS_MAX: i64 = 100;
const READINGS_MAX: usize = 3;

/// Both clocks at one instant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockReading {
    /// Since the Unix epoch. It may be set to anything at any time.
    pub wall_ms: i64,
    /// Monotonic, since some instant before the recorder's start.
    pub steady_ms: i64,
}

pub(crate) trait Environment {
    type Member: RecordedMember;

    /// Connects and logs in.
    async fn connect(&self, endpoint: &str) -> Result<(Self::Member, StatusResponse)>;
    fn now(&self) -> ClockReading;
    fn random(&self) -> u64;
    /// Blocks the recorder's thread, so that no socket wakes it.
    fn block_for(&self, pause: Duration);
    /// Runs work on files. It goes on if the future is dropped.
    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T;
}

/// The calls of a recorder; see [`Member`].
pub(crate) trait RecordedMember {
    async fn status(&self) -> Result<StatusResponse>;
    async fn revision(&self) -> Result<i64>;
    async fn auth_state(&self) -> Result<AuthState>;
    async fn is_compacted(&self, revision: i64) -> Result<bool>;
    async fn granted_ttl(&self, id: i64) -> Result<i64>;
    async fn watch(&self, start_revision: i64, fragment: bool) -> Result<WatchStream>;
    async fn snapshot(&self) -> Result<SnapshotStream>;
}

/// This machine, and a cluster that is reached by gRPC.
pub(crate) struct SystemEnvironment<'a>(pub &'a Access);

/// The monotonic clock of [`SystemEnvironment`].
pub fn steady_ms() -> i64 {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(|| SystemClock.now());
    let origin = *ORIGIN;
    millis(SystemClock.now() - origin)
}

impl<'a> Environment for SystemEnvironment<'a> {
    type Member = Member<'a>;

    async fn connect(&self, endpoint: &str) -> Result<(Member<'a>, StatusResponse)> {
        Member::connect(self.0, endpoint).await
    }

    fn now(&self) -> ClockReading {
        let mut now = ClockReading::default();
        for _ in 0..READINGS_MAX {
            now = ClockReading { steady_ms: steady_ms(), wall_ms: millis(SystemClock.unix()) };
            if steady_ms() - now.steady_ms <= READING_MS_MAX {
                break;
            }
        }
        now
    }

    fn random(&self) -> u64 {
        RandomState::new().hash_one(())
    }

    fn block_for(&self, pause: Duration) {
        std::thread::sleep(pause);
    }

    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        tokio::task::spawn_blocking(work).await.expect("work on files does not panic")
    }
}

impl RecordedMember for Member<'_> {
    async fn status(&self) -> Result<StatusResponse> {
        Member::status(self).await
    }

    async fn revision(&self) -> Result<i64> {
        Member::revision(self).await
    }

    async fn auth_state(&self) -> Result<AuthState> {
        Member::auth_state(self).await
    }

    async fn is_compacted(&self, revision: i64) -> Result<bool> {
        Member::is_compacted(self, revision).await
    }

    async fn granted_ttl(&self, id: i64) -> Result<i64> {
        Member::granted_ttl(self, id).await
    }

    async fn watch(&self, start_revision: i64, fragment: bool) -> Result<WatchStream> {
        Member::watch(self, start_revision, fragment).await
    }

    async fn snapshot(&self) -> Result<SnapshotStream> {
        Member::snapshot(self).await
    }
}
