//! What the recorder does beside following changes: it takes snapshots, and removes what is old.
//! A failure here is retried later, and never interrupts the recording.

use super::environment::{Environment, RecordedMember as _};
use super::metrics::Operation;
use super::recording::{Recording, StopReason};
use super::rules::{self, HistoryTime, Removal, Retention};
use super::scratch::ScratchWriter;
use super::session::Session;
use super::snapshot_source::{SnapshotParts, download, unusable};
use crate::archive::{Archive, Format};
use crate::format::{Manifest, Position};
use crate::run::{Run, RunId};
use crate::{Error, Result, if_intact};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::sleep;

/// How often it is checked whether something is due, or has come about.
const TICK: Duration = Duration::from_millis(200);
/// First and longest pause after a snapshot that came to nothing: each costs the cluster.
const SNAPSHOT_PAUSE_MS: (i64, i64) = (1000, 600_000);
/// The pause after a failed survey.
const SURVEY_PAUSE: Duration = Duration::from_secs(5);
/// Snapshots come early by up to this share of their interval, by chance, so that of two recorders
/// one finds the other's done.
const EARLY_SHARE: i64 = 10;
/// Snapshots for changes of users and roles within `--snapshot-every`: each is a whole copy of the
/// store. Enabling or disabling authentication always causes one.
const AUTH_SNAPSHOTS_MAX: usize = 8;
/// The range of the random part of a snapshot's ID, which keeps two recorders from using the same.
const ID_SPREAD: u64 = 1_000_000;

/// What outlasts a connection. Times are steady ones.
#[derive(Default)]
pub struct Maintenance {
    /// A snapshot that was begun and has no manifest.
    unfinished: Option<(RunId, u64)>,
    /// When the next snapshot may be tried, and how long the one after it waits.
    not_before_ms: i64,
    pause_ms: i64,
    is_ready: bool,
    has_taken_snapshot: bool,
    /// When the last [`AUTH_SNAPSHOTS_MAX`] snapshots with changed users or roles were taken.
    auth_snapshots_ms: VecDeque<i64>,
    /// The run's segments before this one have been found complete, or replaced by a snapshot.
    checked: (RunId, u64),
    /// The clock steps so far, and until when nothing is removed because of one.
    clock_steps: u64,
    hold_until_ms: Option<i64>,
}

/// What a survey has found.
struct Survey {
    /// The run's newest snapshot, unless a file is missing that the newest revision needs.
    newest: Option<Manifest>,
    highest_id: u64,
}

impl Maintenance {
    /// Goes on until the run is not the one to write to any more. Calls `ready` once there is a
    /// snapshot.
    pub async fn run<E: Environment>(
        &mut self,
        session: &Session<'_, E>,
        ready: &dyn Fn(),
    ) -> std::result::Result<Infallible, StopReason> {
        let (on, context) = (session.recording, session.recording.context);
        let every_ms = context.settings.snapshot_every_ms;
        let every_ms =
            every_ms - (context.env.random() % (every_ms / EARLY_SHARE + 1) as u64) as i64;
        // Only then is it known that this cluster continues this run.
        until(|| session.receiver.borrow().has_been_level()).await;
        loop {
            let survey = match self.survey(session).await {
                Ok(survey) => survey,
                Err(StopReason::Failed(error)) if !self.is_fatal(&error) => {
                    tracing::warn!(%error, "failed to survey the history");
                    context.metrics.count_error(Operation::Survey);
                    sleep(SURVEY_PAUSE).await;
                    continue;
                }
                Err(reason) => return Err(reason),
            };
            if survey.newest.is_some() && !std::mem::replace(&mut self.is_ready, true) {
                tracing::info!("the history has a snapshot, and changes are recorded");
                ready();
            }
            if self.is_due(session, &survey, every_ms) {
                self.try_snapshot(session, survey.highest_id).await?;
                continue;
            }
            // Another recorder may take the snapshot first, so a survey precedes it.
            let next_ms = on.now().steady_ms + context.settings.survey_interval_ms;
            until(|| on.now().steady_ms >= next_ms || self.is_due(session, &survey, every_ms))
                .await;
        }
    }

    /// Whether the recorder must exit. Before the first snapshot, a local error means that it is
    /// set up wrongly, and a recorder that kept running would seem to protect the cluster.
    pub fn is_fatal(&self, error: &Error) -> bool {
        !self.is_ready && error.is_local()
    }

    fn is_due<E: Environment>(&self, session: &Session<E>, survey: &Survey, every_ms: i64) -> bool {
        let (on, now) = (session.recording, session.recording.now());
        // With a full backlog the watch is not read, and may be of a cluster that is gone.
        if now.steady_ms < self.not_before_ms
            || on.is_full()
            || on.backlog.borrow().delays_snapshot()
        {
            return false;
        }
        let (Some(newest), backlog) = (&survey.newest, on.backlog.borrow()) else { return true };
        let recent = self.auth_snapshots_ms.iter().filter(|at| now.steady_ms - **at < every_ms);
        rules::is_outdated(newest, backlog.end())
            || backlog.elapsed_ms(now) - newest.elapsed_ms >= every_ms
            // Elapsed time omits the recorder's downtime. The wall clock counts only once, because
            // another recorder's may differ.
            || !self.has_taken_snapshot && now.wall_ms - newest.completed_ms >= every_ms
            || session.auth.is_toggled()
            || session.auth.has_settled_change() && recent.count() < AUTH_SNAPSHOTS_MAX
    }

    async fn survey<E: Environment>(
        &mut self,
        session: &Session<'_, E>,
    ) -> std::result::Result<Survey, StopReason> {
        let (on, context) = (session.recording, session.recording.context);
        let written = on.backlog.borrow().end().clone();
        let runs =
            context.with_archive(|archive| archive.declare_format().and_then(|()| archive.runs()));
        let runs = match runs.await {
            Err(error @ Error::Refused(_)) => return Err(StopReason::Fatal(error)),
            runs => runs?,
        };
        context.metrics.set_gaps(&runs);
        let own = runs.iter().find(|run| run.id == on.run);
        let own = own.ok_or(StopReason::Superseded("the target was emptied"))?;
        // Not before that run can take over, or revisions would be lost that this one has.
        let takes_over = |run: &Run| {
            let follows =
                |it: &Manifest| run.end.branch != written.branch || it.revision <= written.revision;
            run.id > on.run
                && run.end.cluster_id == written.cluster_id
                && run.snapshots.iter().any(follows)
        };
        if runs.iter().any(takes_over) {
            return Err(StopReason::Superseded("another recorder has begun a new run"));
        }
        let newest = self.check_newest(session, own, written.segment).await?;
        // By elapsed time if it is dated in the future, or no alert could find it old.
        let (now, elapsed_ms) = (on.now(), on.backlog.borrow().elapsed_ms(on.now()));
        let dated = |it: &Manifest| it.completed_ms.min(now.wall_ms - (elapsed_ms - it.elapsed_ms));
        context.metrics.last_snapshot.set(newest.as_ref().map_or(0, dated) as f64 / 1000.0);
        let ids = |run: &Run| {
            run.snapshots.iter().map(|it| it.id).chain(run.unfinished.last().copied()).max()
        };
        let highest_id = runs.iter().filter_map(ids).max().unwrap_or(0);
        if let Err(error) = self.remove_old(on, runs).await {
            tracing::warn!(%error, "failed to remove what is old");
            context.metrics.count_error(Operation::Survey);
        }
        Ok(Survey { newest, highest_id })
    }

    /// The run's newest snapshot, whoever has taken it, if it and the segments up to `last` are all
    /// there.
    async fn check_newest<E: Environment>(
        &mut self,
        session: &Session<'_, E>,
        run: &Run,
        last: u64,
    ) -> Result<Option<Manifest>> {
        let Some(newest) = run.snapshots.last().cloned() else { return Ok(None) };
        let checked = if self.checked.0 == run.id { self.checked.1 } else { 0 };
        let (id, snapshot) = (run.id, newest.clone());
        let segments = checked.max(newest.after.segment + 1)..last + 1;
        let check = move |archive: &Archive| {
            archive.check_parts(id, &snapshot)?;
            archive.check_segments(id, segments)?;
            archive.auth_state(id, &snapshot)
        };
        match session.recording.context.with_archive(check).await {
            Ok(state) => {
                session.auth.in_snapshot.set(Some(state));
                self.checked = (id, last + 1);
                Ok(Some(newest))
            }
            Err(error @ Error::Damaged { .. }) => {
                tracing::warn!(%error, "the history has lost a file; a snapshot follows");
                session.recording.context.metrics.count_error(Operation::Survey);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    async fn remove_old<E: Environment>(
        &mut self,
        on: &Recording<'_, E>,
        mut runs: Vec<Run>,
    ) -> Result<()> {
        let (now, retention) = (on.now(), on.context.settings.retention);
        on.publish();
        // One pass follows each hold, so that a clock that keeps jumping does not fill the target.
        let steps = on.context.metrics.clock_steps.get();
        if std::mem::replace(&mut self.clock_steps, steps) != steps {
            self.hold_until_ms.get_or_insert(now.steady_ms + retention.grace_ms);
        }
        if self.hold_until_ms.is_some_and(|until_ms| now.steady_ms < until_ms) {
            return Ok(());
        }
        self.hold_until_ms = None;
        // This recorder's count holds only while no other has written since, which may be behind.
        let elapsed_ms = match runs.last() {
            Some(last) if on.backlog.borrow().is_own(&last.end) => {
                on.backlog.borrow().elapsed_ms(now)
            }
            _ => runs.iter().map(Run::elapsed_ms).max().unwrap_or(0),
        };
        // A run that has just been resumed may still look expired.
        runs.sort_by_key(|run| run.id == on.run);
        let now = HistoryTime { wall_ms: now.wall_ms, elapsed_ms };
        on.context.with_archive(move |archive| prune(archive, &runs, now, retention)).await
    }

    async fn try_snapshot<E: Environment>(
        &mut self,
        session: &Session<'_, E>,
        highest_id: u64,
    ) -> Result<()> {
        let on = session.recording;
        // Beforehand, since the end of the connection breaks it off.
        self.pause_ms = (self.pause_ms * 2).clamp(SNAPSHOT_PAUSE_MS.0, SNAPSHOT_PAUSE_MS.1);
        self.not_before_ms = on.now().steady_ms + self.pause_ms;
        match on.in_a_hurry(self.take_snapshot(session, highest_id)).await {
            Ok(revision) => {
                tracing::info!(revision, "took a snapshot");
                (self.pause_ms, self.has_taken_snapshot) = (SNAPSHOT_PAUSE_MS.0, true);
                if session.auth.has_settled_change() {
                    self.auth_snapshots_ms.push_front(on.now().steady_ms);
                    self.auth_snapshots_ms.truncate(AUTH_SNAPSHOTS_MAX);
                }
            }
            Err(error) if self.is_fatal(&error) => return Err(error),
            Err(error) => {
                let pause = Duration::from_millis(self.pause_ms as u64);
                tracing::warn!(%error, ?pause, "failed to take a snapshot");
                on.context.metrics.count_error(Operation::Snapshot);
            }
        }
        self.not_before_ms = on.now().steady_ms + self.pause_ms;
        Ok(())
    }

    /// Returns the revision of the new snapshot.
    async fn take_snapshot<E: Environment>(
        &mut self,
        session: &Session<'_, E>,
        highest_id: u64,
    ) -> Result<i64> {
        let (on, context, run) =
            (session.recording, session.recording.context, session.recording.run);
        self.discard(on).await?;
        let (began, auth) = (on.now(), on.backlog.borrow().auth());
        let after = Position { auth, ..on.backlog.borrow().end().clone() };
        // Another recorder's member may be ahead of this one.
        session.member().revision().await?;
        let (folder, is_encrypted) =
            (context.archive.habits().scratch, context.archive.format() == Format::Encrypted);
        let failed = Error::at(folder.display());
        let scratch = ScratchWriter::create(&folder, is_encrypted).map_err(&failed)?;
        let (scratch, taken_ms) =
            download(context.env, session.member(), (scratch, &folder), |_, _| {}).await?;
        let id = (began.wall_ms.max(0) as u64).saturating_mul(1_000_000).max(highest_id);
        let id = id.saturating_add(1 + context.env.random() % ID_SPREAD);
        let time_ms = after.time_ms.max(began.wall_ms + taken_ms - began.steady_ms);
        let manifest = Manifest { id, time_ms, after, ..Manifest::default() };
        let parts = SnapshotParts::new(scratch.finish().map_err(&failed)?, manifest)?;
        self.unfinished = Some((run, id));
        let added = add_parts(on, parts).await;
        if added.is_err() {
            // They may be what has filled the disk.
            self.discard(on).await?;
        }
        let manifest = added?;
        let revision = manifest.revision;
        // Once the watch has passed it, the snapshot is known to be of the same cluster.
        until(|| on.backlog.borrow().tip().revision >= revision).await;
        let lineage = on.backlog.borrow().tip().up_to(revision);
        until(|| on.backlog.borrow().end().revision >= revision).await;
        // From here on it may count, whatever the target responds.
        self.unfinished = None;
        let now = on.now();
        let elapsed_ms = on.backlog.borrow().elapsed_ms(now);
        let manifest = Manifest { completed_ms: now.wall_ms, elapsed_ms, ..manifest };
        context.with_archive(move |archive| archive.add_manifest(run, &manifest, &lineage)).await?;
        Ok(revision)
    }

    async fn discard<E: Environment>(&mut self, on: &Recording<'_, E>) -> Result<()> {
        let Some((run, id)) = self.unfinished.take() else { return Ok(()) };
        on.context.with_archive(move |archive| archive.remove_snapshot(run, id)).await
    }
}

/// Removes what is not to be kept.
pub fn prune(
    archive: &Archive,
    runs: &[Run],
    now: HistoryTime,
    retention: Retention,
) -> Result<()> {
    let has_all_parts =
        |run, snapshot: &Manifest| Ok(if_intact(archive.check_parts(run, snapshot))?.is_some());
    for removal in rules::removals(runs, now, retention, has_all_parts)? {
        match removal {
            Removal::Snapshot(run, id) => archive.remove_snapshot(run, id)?,
            Removal::SegmentsBefore(run, first) => archive.remove_segments_before(run, first)?,
            Removal::Run(run) => archive.remove_run(run)?,
        }
    }
    archive.sweep()
}

async fn add_parts<E: Environment>(
    on: &Recording<'_, E>,
    mut parts: SnapshotParts,
) -> Result<Manifest> {
    let env = on.context.env;
    loop {
        let next;
        (next, parts) = env.blocking(move || (parts.next(), parts)).await;
        let Some((number, part)) = next? else { break };
        let name = on.run.part(parts.manifest.id, number);
        on.context.with_archive(move |archive| archive.add_part(&name, part)).await?;
    }
    // Closing a large file without a name takes its time.
    let manifest = env.blocking(move || parts.into_manifest()).await;
    if manifest.revision < manifest.after.revision {
        return Err(unusable("it is older than what is recorded"));
    }
    Ok(manifest)
}

async fn until(holds: impl Fn() -> bool) {
    while !holds() {
        sleep(TICK).await;
    }
}
