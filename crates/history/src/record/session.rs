//! One stretch written from one member, for as long as that answers.
//!
//! Four loops share the backlog on one thread: one reads the watch, one asks where the cluster is,
//! one checks for changes of users and roles, one writes pieces.

use super::backlog::{Backlog, Break};
use super::{Recorder, now_ms};
use crate::Error;
use crate::archive::StretchId;
use crate::format::{AuthState, Block, Index};
use crate::member::Member;
use crate::time_spec::millis;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use prost::Message as _;
use rusd_pb::mvccpb::Event;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

/// How often the cluster is asked for its revision. Unlike a progress notice of the watch, the
/// answer holds also on a member that is cut off, and in every version of etcd.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// How often users and roles are checked for changes.
const AUTH_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A member is left when so many of these fail in a row; one fails in every election.
const FAILED_PROBES_MAX: u32 = 2;
/// And when its watch owes a revision for so many.
const SILENT_PROBES_MAX: u32 = 60;
/// While nobody writes, a piece says so after this many intervals.
const IDLE_INTERVALS: i64 = 10;
/// First and longest pause after the target has refused a piece.
const WRITE_PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(15));
/// How long a piece waits for what the member has to say about it.
const QUESTIONS_TIMEOUT: Duration = Duration::from_millis(300);
/// Leases that are asked for at a time, and that wait to be asked for with a later piece.
const LEASES_ASKED_MAX: usize = 32;
const LEASES_OWED_MAX: usize = 100_000;

/// How long events gather, and so how late their times may be; not if that brings so many bytes.
const GATHER_PAUSE: Duration = Duration::from_millis(20);
const GATHER_BYTES_MAX: usize = 64 * 1024;

/// Why it is over.
pub enum Ending {
    /// The stretch can go on, perhaps with another member.
    Failed(Error),
    Broken(Break),
}

type Result<T> = std::result::Result<T, Ending>;

impl<E: Into<Error>> From<E> for Ending {
    fn from(error: E) -> Ending {
        Ending::Failed(error.into())
    }
}

pub struct Following<'a> {
    pub recorder: &'a Recorder<'a>,
    pub member: Member<'a>,
    pub may_lose_deletions: bool,
    pub stretch: StretchId,
    pub backlog: RefCell<Backlog>,
    /// Calls of [`Following::in_a_hurry`] under way.
    pub hurried: Cell<u32>,
    pub auth: AuthWatch,
}

/// The cluster's users and roles, compared with the newest base's.
#[derive(Default)]
pub struct AuthWatch {
    /// `None` while there is no base that can be read.
    pub in_base: Cell<Option<AuthState>>,
    /// The last two checks, the newer one second.
    checks: Cell<[Option<AuthState>; 2]>,
}

impl AuthWatch {
    /// Whether authentication was enabled or disabled since the newest base.
    pub fn is_toggled(&self) -> bool {
        self.change().is_some_and(|(base, now)| base.is_enabled != now.is_enabled)
    }

    /// Whether users or roles have changed since the newest base, but not between the last checks.
    pub fn has_settled_change(&self) -> bool {
        let [before, now] = self.checks.get();
        self.change().is_some() && before == now
    }

    fn change(&self) -> Option<(AuthState, AuthState)> {
        self.in_base.get().zip(self.checks.get()[1]).filter(|(base, now)| now.is_newer_than(*base))
    }
}

/// Why a watch has to be created again.
enum WatchEnd {
    /// By a compaction at this revision, which is above the watch's start.
    Compacted(i64),
    /// A response was too large to be taken whole, so the next watch asks for fragments.
    TooLarge,
    /// A watch with fragments has passed such responses, so the next one does without.
    CaughtUp,
}

/// How the reader of the watch and the writer of pieces wake each other.
#[derive(Default)]
struct Bells {
    large_piece: Notify,
    room: Notify,
}

/// The seconds of leases, which no event tells.
#[derive(Default)]
pub struct Leases {
    /// Those of the last piece. No more are kept, since an id may be granted anew.
    known: BTreeMap<i64, i64>,
    owed: BTreeSet<i64>,
}

impl Following<'_> {
    /// Records, with `maintenance` running beside it, until either fails.
    pub async fn run(
        &self,
        leases: &mut Leases,
        maintenance: impl Future<Output = Result<Infallible>>,
    ) -> Ending {
        let bells = Bells::default();
        let Err(ending) = tokio::select! {
            ended = self.receive(&bells) => ended,
            ended = self.probe() => ended,
            ended = self.follow_auth() => ended,
            ended = self.write(&bells, leases) => ended,
            ended = maintenance => ended,
        };
        ending
    }

    /// Writes all that has come: the cluster may never tell it again.
    pub async fn flush(&self, leases: &mut Leases) -> Result<()> {
        while let Some(piece) = self.next_piece(1) {
            self.append(piece, leases).await?;
        }
        Ok(())
    }

    async fn receive(&self, bells: &Bells) -> Result<Infallible> {
        let mut fragment = false;
        loop {
            let start = self.backlog.borrow().received();
            let end = self.watch(start, fragment, bells).await?;
            let mut backlog = self.backlog.borrow_mut();
            let WatchEnd::Compacted(compacted) = end else {
                fragment = !fragment;
                continue;
            };
            backlog.compacted(compacted).map_err(Ending::Broken)?;
            if compacted == backlog.end().revision {
                // Nothing is left by which to know the cluster again.
                self.recorder.doubted.set(Some(compacted));
            }
        }
    }

    /// Reads a watch from revision `start` on, until it has to be created again.
    async fn watch(&self, start: i64, fragment: bool, bells: &Bells) -> Result<WatchEnd> {
        let fragment_until = if fragment { Some(self.member.revision().await?) } else { None };
        let mut watch = self.member.watch(start, fragment).await?;
        let mut gathered_bytes = 0;
        loop {
            let message = match watch.message().now_or_never() {
                Some(message) => message,
                None => {
                    self.gather(std::mem::take(&mut gathered_bytes));
                    watch.message().await
                }
            };
            if !fragment && message.as_ref().is_err_and(Member::is_too_large) {
                return Ok(WatchEnd::TooLarge);
            }
            let Some(response) = message? else { break };
            gathered_bytes += response.events.iter().map(|event| event.len()).sum::<usize>();
            if response.compact_revision > start {
                return Ok(WatchEnd::Compacted(response.compact_revision));
            }
            if response.canceled {
                let why = format!("the watch was ended: {}", response.cancel_reason);
                return Err(Error::Cluster(why).into());
            }
            self.take(response.events, response.fragment)?;
            if self.backlog.borrow().has_large_piece() {
                bells.large_piece.notify_one();
            }
            while self.backlog.borrow().is_full() {
                bells.room.notified().await;
            }
            let received = self.backlog.borrow().received();
            if !response.fragment && fragment_until.is_some_and(|until| received >= until) {
                return Ok(WatchEnd::CaughtUp);
            }
        }
        Err(Error::Cluster("the watch was closed".to_owned()).into())
    }

    /// Lets events gather in the socket, unless so many bytes have just come or something is in a
    /// hurry. The whole thread sleeps: one that waits for the socket is woken by each event.
    fn gather(&self, bytes: usize) {
        if (1..GATHER_BYTES_MAX).contains(&bytes) && self.hurried.get() == 0 {
            std::thread::sleep(GATHER_PAUSE);
        }
    }

    /// Does work of many steps, none of which is to wait while events gather.
    pub async fn in_a_hurry<T>(&self, work: impl Future<Output = T>) -> T {
        self.hurried.update(|count| count + 1);
        let done = work.await;
        self.hurried.update(|count| count - 1);
        done
    }

    fn take(&self, events: Vec<bytes::Bytes>, is_fragment: bool) -> Result<()> {
        let (mut backlog, now_ms) = (self.backlog.borrow_mut(), now_ms());
        let ends_revision = !is_fragment && !events.is_empty();
        for event in events {
            let event = Event::decode(event).map_err(|why| Error::Cluster(why.to_string()))?;
            backlog.event(event, now_ms).map_err(Ending::Broken)?;
        }
        if ends_revision { backlog.close().map_err(Ending::Broken) } else { Ok(()) }
    }

    async fn probe(&self) -> Result<Infallible> {
        let (mut failed, mut silent) = (0, 0);
        loop {
            let received = self.backlog.borrow().received();
            sleep(PROBE_INTERVAL).await;
            let asked_ms = now_ms();
            let answer = self.member.revision().await;
            let mut backlog = self.backlog.borrow_mut();
            if answer.as_ref().is_err_and(Member::is_locked_out) {
                // etcd lets the watch go on, so changes of the protected store may be recorded.
                backlog.auth_checked(AuthState::LOCKED_OUT, None);
            }
            failed = if answer.is_err() { failed + 1 } else { 0 };
            match answer {
                Ok(revision) if revision >= received => backlog.cluster_was_at(revision, asked_ms),
                Ok(_) => return Err(Error::Cluster("the revision went back".to_owned()).into()),
                Err(error) if failed >= FAILED_PROBES_MAX => return Err(error.into()),
                Err(_) => {}
            }
            let owes = backlog.is_behind() && backlog.received() == received && !backlog.is_full();
            silent = if owes { silent + 1 } else { 0 };
            if silent >= SILENT_PROBES_MAX {
                return Err(Error::Cluster("the watch is silent".to_owned()).into());
            }
        }
    }

    async fn follow_auth(&self) -> Result<Infallible> {
        let mut last = None;
        loop {
            // A member that fails is left by `probe`. etcd 3.4 always fails here.
            last = self.check_auth(last).await.ok();
            sleep(AUTH_CHECK_INTERVAL).await;
        }
    }

    /// Returns the state, and the applied index if only this check adds to the log. With that
    /// result as `last`, an idle cluster is not written to.
    async fn check_auth(&self, last: Option<(AuthState, u64)>) -> crate::Result<(AuthState, u64)> {
        let revision = self.member.revision().await?;
        let applied = self.member.status().await?.raft_applied_index;
        let (state, index) = match last.filter(|(_, index)| *index == applied) {
            Some(unchanged) => unchanged,
            None => (self.member.auth_state().await?, applied + 1),
        };
        self.auth.checks.update(|[_, before]| [before, Some(state)]);
        let is_unchanged = self.auth.in_base.get() == Some(state);
        self.backlog.borrow_mut().auth_checked(state, is_unchanged.then_some(revision));
        Ok((state, index))
    }

    async fn write(&self, bells: &Bells, leases: &mut Leases) -> Result<Infallible> {
        let Recorder { options, archive, .. } = self.recorder;
        let every = options.interval.unwrap_or(archive.habits().interval);
        let (mut ticks, mut pause) = (interval(every), WRITE_PAUSE.0);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut was_overtaken = false;
        loop {
            while !was_overtaken && !self.backlog.borrow().has_large_piece() {
                tokio::select! {
                    _ = ticks.tick() => break,
                    () = bells.large_piece.notified() => {}
                }
            }
            was_overtaken = false;
            let Some(piece) = self.next_piece(millis(every) * IDLE_INTERVALS) else { continue };
            match self.append(piece, leases).await {
                Err(Ending::Failed(error @ Error::Io { .. })) => {
                    tracing::warn!(%error, ?pause, "failed to write changes; they wait");
                    sleep(pause).await;
                    pause = (pause * 2).min(WRITE_PAUSE.1);
                }
                is_own => (was_overtaken, pause) = (!is_own?, WRITE_PAUSE.0),
            }
            bells.room.notify_one();
        }
    }

    fn next_piece(&self, idle_ms: i64) -> Option<Block> {
        self.backlog.borrow().piece(idle_ms)
    }

    /// False if another recorder has written the piece of this number.
    async fn append(&self, mut piece: Block, leases: &mut Leases) -> Result<bool> {
        self.doubt(&piece.index).await;
        self.in_a_hurry(leases.fill(&self.member, &mut piece.index)).await;
        let (stretch, own) = (self.stretch, piece.index.position.clone());
        let end = self.recorder.with_archive(move |archive| archive.append(stretch, piece)).await?;
        let is_own = end == own;
        self.backlog.borrow_mut().written(end).map_err(Ending::Broken)?;
        Ok(is_own)
    }

    /// Asks for a snapshot if an old etcd has compacted among these changes.
    async fn doubt(&self, index: &Index) {
        let Some(first) = index.changes.first().filter(|_| self.may_lose_deletions) else { return };
        let asked = timeout(QUESTIONS_TIMEOUT, self.member.is_compacted(first.revision - 1));
        if matches!(asked.await, Ok(Ok(true))) {
            let revision = index.position.revision;
            tracing::warn!(revision, "a compaction may have hidden a deletion; a snapshot follows");
            self.recorder.doubted.set(Some(revision));
        }
    }
}

impl Leases {
    /// Gives a piece the leases of its changes, and those that earlier pieces had to go without.
    async fn fill(&mut self, member: &Member<'_>, index: &mut Index) {
        for id in index.changes.iter().map(|change| change.lease).filter(|id| *id != 0) {
            if let Some(seconds) = self.known.get(&id) {
                index.leases.insert(id, *seconds);
            } else if self.owed.len() < LEASES_OWED_MAX {
                self.owed.insert(id);
            }
        }
        let asked = stream::iter(&self.owed).map(async |id| (*id, member.granted_ttl(*id).await));
        let answers = asked.buffer_unordered(LEASES_ASKED_MAX).take_until(sleep(QUESTIONS_TIMEOUT));
        for (id, answer) in answers.collect::<Vec<_>>().await {
            if let Ok(seconds) = answer {
                self.owed.remove(&id);
                index.leases.insert(id, seconds);
            }
        }
        self.known.clone_from(&index.leases);
    }
}
