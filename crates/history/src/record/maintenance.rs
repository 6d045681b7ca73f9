//! What the recorder does beside following changes: it takes snapshots, and removes what is old.

use super::rules::{self, Removal};
use super::session::{Ending, Following};
use super::snapshot_parts::{Parts, fetch, unfit};
use super::{blocking, now_ms};
use crate::archive::{Archive, Stretch, StretchId};
use crate::format::{AuthState, Base, Position};
use crate::time_spec::millis;
use crate::{Error, Result};
use rusd_base::clock::{Clock, SystemClock};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How often it is asked whether something is due, or has come about.
const TICK: Duration = Duration::from_millis(200);
/// How often the whole target is looked at, which in a bucket costs some requests.
const SURVEY_INTERVAL: Duration = Duration::from_secs(300);
/// First and longest pause behind a snapshot that came to nothing: each costs the cluster.
const RETRY_PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(600));
/// Snapshots come early by up to this share of their interval, by chance, so that of two recorders
/// one finds the other's done.
const EARLY_SHARE: i64 = 10;
/// Snapshots for changes of users and roles within `--snapshot-every`: each is a whole copy of the
/// store. Enabling or disabling authentication always causes one.
const AUTH_SNAPSHOTS_MAX: usize = 8;

/// What outlasts a connection.
#[derive(Default)]
pub(super) struct Upkeep {
    /// A base that was begun and has no manifest.
    unfinished: Option<(StretchId, u64)>,
    /// When one was last tried, and how long the next waits.
    tried: Option<Instant>,
    pause: Duration,
    has_told_ready: bool,
    /// When the last [`AUTH_SNAPSHOTS_MAX`] snapshots with changed users or roles were taken.
    auth_snapshots: VecDeque<Instant>,
}

impl Upkeep {
    /// Goes on until the stretch is not the one to write to any more.
    pub async fn run(&mut self, on: &Following<'_>) -> std::result::Result<Infallible, Ending> {
        let every_ms = millis(on.recorder.options.snapshot_every);
        let chance = i64::from(SystemClock.unix().subsec_nanos());
        let every_ms = every_ms - chance % (every_ms / EARLY_SHARE + 1);
        let is_due = |upkeep: &Upkeep, newest: &Option<Base>| {
            let backlog = on.backlog.borrow();
            on.recorder.doubted.get().is_some()
                || upkeep.is_due_for_auth(on)
                || rules::is_base_due(newest.as_ref(), backlog.end(), now_ms(), every_ms)
        };
        // Only then is it known that this cluster goes on with this stretch.
        until(|| on.backlog.borrow().has_been_level()).await;
        loop {
            let newest = survey(on).await?;
            if newest.is_some() && !std::mem::replace(&mut self.has_told_ready, true) {
                tracing::info!("the history has a snapshot, and changes are recorded");
                (on.recorder.ready)();
            }
            if is_due(self, &newest) && self.may_try() {
                self.try_base(on).await?;
                continue;
            }
            let next = SystemClock.now() + SURVEY_INTERVAL;
            until(|| SystemClock.now() >= next || (is_due(self, &newest) && self.may_try())).await;
        }
    }

    /// Whether the recorder must exit. Before the first snapshot, a local error means that it is
    /// set up wrongly, and a recorder that kept running would seem to protect the cluster.
    pub fn is_fatal(&self, error: &Error) -> bool {
        !self.has_told_ready && error.is_local()
    }

    fn is_due_for_auth(&self, on: &Following<'_>) -> bool {
        let every = on.recorder.options.snapshot_every;
        let recent = self.auth_snapshots.iter().filter(|at| SystemClock.now() - **at < every);
        on.auth.is_toggled() || on.auth.has_settled_change() && recent.count() < AUTH_SNAPSHOTS_MAX
    }

    fn may_try(&self) -> bool {
        self.tried.is_none_or(|tried| SystemClock.now() - tried >= self.pause)
    }

    async fn try_base(&mut self, on: &Following<'_>) -> Result<()> {
        // Beforehand, since the end of the connection breaks it off.
        self.tried = Some(SystemClock.now());
        self.pause = (self.pause * 2).clamp(RETRY_PAUSE.0, RETRY_PAUSE.1);
        match on.in_a_hurry(self.take_base(on)).await {
            Ok(revision) => {
                tracing::info!(revision, "took a snapshot");
                on.recorder.doubted.update(|doubted| doubted.filter(|at| *at > revision));
                self.pause = RETRY_PAUSE.0;
                if on.auth.has_settled_change() {
                    self.auth_snapshots.push_front(SystemClock.now());
                    self.auth_snapshots.truncate(AUTH_SNAPSHOTS_MAX);
                }
            }
            Err(error) if self.is_fatal(&error) => return Err(error),
            Err(error) => tracing::warn!(%error, pause = ?self.pause, "failed to take a snapshot"),
        }
        self.tried = Some(SystemClock.now());
        Ok(())
    }

    /// The revision of the new base.
    async fn take_base(&mut self, on: &Following<'_>) -> Result<i64> {
        let (recorder, stretch) = (on.recorder, on.stretch);
        self.discard(on).await?;
        let auth = on.backlog.borrow().auth();
        let after = Position { auth, ..on.backlog.borrow().end().clone() };
        // Another recorder's member may be ahead of this one.
        on.member.revision().await?;
        let scratch = &recorder.archive.habits().scratch;
        let (file, taken_ms) = fetch(&on.member, scratch, |_, _| {}).await?;
        let (id, time_ms) = (SystemClock.unix().as_nanos() as u64, taken_ms.max(after.time_ms));
        let parts = Parts::new(file, Base { id, time_ms, after, ..Base::default() })?;
        self.unfinished = Some((stretch, id));
        let added = add_parts(on, parts).await;
        if added.is_err() {
            // They may be what has filled the disk.
            self.discard(on).await?;
        }
        let base = added?;
        let revision = base.revision;
        until(|| on.backlog.borrow().end().revision >= revision).await;
        // From here on it may count, whatever the target answers.
        self.unfinished = None;
        let base = Base { whole_ms: now_ms(), ..base };
        recorder.with_archive(move |archive| archive.add_manifest(stretch, &base)).await?;
        Ok(revision)
    }

    async fn discard(&mut self, on: &Following<'_>) -> Result<()> {
        let Some((stretch, id)) = self.unfinished.take() else { return Ok(()) };
        on.recorder.with_archive(move |archive| archive.remove_base(stretch, id)).await
    }
}

/// Removes what is not to be kept.
pub fn prune(archive: &Archive, stretches: &[Stretch], now_ms: i64, keep_ms: i64) -> Result<()> {
    for removal in rules::removals(stretches, now_ms, keep_ms) {
        match removal {
            Removal::Base(stretch, id) => archive.remove_base(stretch, id)?,
            Removal::PiecesBefore(stretch, first) => {
                archive.remove_pieces_before(stretch, first)?
            }
            Removal::Stretch(stretch) => archive.remove_stretch(stretch)?,
        }
    }
    archive.sweep()
}

async fn add_parts(on: &Following<'_>, mut parts: Parts) -> Result<Base> {
    loop {
        let next;
        (next, parts) = blocking(move || (parts.next(), parts)).await;
        let Some((number, part)) = next? else { break };
        let name = on.stretch.part(&parts.base, number);
        on.recorder.with_archive(move |archive| archive.add_part(&name, part)).await?;
    }
    // Closing a large file without a name takes its time.
    let base = blocking(move || parts.into_base()).await;
    if base.revision < base.after.revision {
        return Err(unfit("it is older than what is recorded"));
    }
    Ok(base)
}

/// The stretch's newest base, whoever has made it.
async fn survey(on: &Following<'_>) -> Result<Option<Base>> {
    let branch = on.backlog.borrow().end().branch;
    let stretches = on.recorder.with_archive(Archive::stretches).await?;
    let own = stretches.iter().rfind(|it| it.end.branch == branch).filter(|it| it.id == on.stretch);
    let gone = || Error::Refused("the target was emptied, or another recorder began anew".into());
    let newest = own.ok_or_else(gone)?.bases.last().cloned();
    if let Some((stretch, base)) = newest.clone().map(|base| (on.stretch, base)) {
        let read = move |archive: &Archive| AuthState::of_base(archive, stretch, &base);
        match on.recorder.with_archive(read).await {
            Ok(state) => on.auth.in_base.set(Some(state)),
            Err(error) => {
                tracing::warn!(%error, "failed to read the users of the newest snapshot");
                on.auth.in_base.set(None);
            }
        }
    }
    let keep_ms = millis(on.recorder.options.keep);
    let prune = move |archive: &Archive| {
        archive.mark()?;
        prune(archive, &stretches, now_ms(), keep_ms)
    };
    if let Err(error) = on.recorder.with_archive(prune).await {
        tracing::warn!(%error, "failed to remove what is old");
    }
    Ok(newest)
}

async fn until(holds: impl Fn() -> bool) {
    while !holds() {
        sleep(TICK).await;
    }
}
