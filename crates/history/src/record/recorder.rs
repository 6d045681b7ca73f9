//! The recorder's main loop: finds the run that the cluster continues, records it from one member
//! after the other, and writes out its backlog before it goes on to the next run.

use super::backlog::{Backlog, Break};
use super::environment::{Environment, RecordedMember};
use super::maintenance::Maintenance;
use super::metrics::Operation;
use super::receiver::EventReceiver;
use super::recording::{Connection, Context, Recording, StopReason};
use super::rules;
use super::session::{AuthWatch, Session};
use super::writer::SegmentWriter;
use crate::archive::Archive;
use crate::format::{Block, Position};
use crate::run::{Run, RunId};
use crate::time_spec::millis;
use crate::{Error, Result};
use std::cell::RefCell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// First and longest pause before the next member is tried.
const PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));
/// How long the last changes may take to be written when the recorder stops.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(20);
/// A member may report a revision a moment before it reports that revision's Raft index.
const INDEX_LAG_MAX: Duration = Duration::from_millis(200);

pub struct Recorder<'a, E> {
    context: &'a Context<'a, E>,
    ready: &'a dyn Fn(),
    maintenance: Maintenance,
    /// Attempts to connect so far, which choose the endpoint, and the pause before the next.
    attempts: usize,
    pause: Duration,
    broken: Option<BrokenRun>,
}

/// A run that this recorder could not continue after a revision.
struct BrokenRun {
    id: RunId,
    revision: i64,
    why: Break,
}

/// A member that has just been connected.
struct NewConnection<M> {
    connection: Rc<Connection<M>>,
    endpoint: String,
    version: String,
    cluster_id: u64,
    /// Its applied index at the start.
    applied_index: u64,
}

impl<'a, E: Environment> Recorder<'a, E> {
    /// `ready` is called once the history has a snapshot.
    pub fn new(context: &'a Context<'a, E>, ready: &'a dyn Fn()) -> Self {
        let maintenance = Maintenance::default();
        Recorder { context, ready, maintenance, attempts: 0, pause: Duration::ZERO, broken: None }
    }

    /// Records until `stop` resolves, and then writes the last changes.
    pub async fn run(mut self, stop: impl Future<Output = ()>) -> Result<()> {
        let (mut stop, mut writer) = (pin!(stop), SegmentWriter::default());
        let metrics = self.context.metrics;
        metrics.durable_ms.set(self.context.env.now().steady_ms);
        metrics.snapshot_interval.set(self.context.settings.snapshot_every_ms as f64 / 1000.0);
        loop {
            let (recording, receiver) = tokio::select! {
                biased;
                () = &mut stop => return Ok(()),
                opened = self.open_run() => opened?,
            };
            let reason = tokio::select! {
                biased;
                () = &mut stop => return flush_at_stop(&mut writer, &recording).await,
                reason = self.record_run(&recording, receiver, &mut writer) => reason,
            };
            match reason {
                StopReason::Fatal(error) => return Err(error),
                StopReason::Failed(error) => self.log_failure(&error),
                StopReason::Superseded(why) => {
                    tracing::warn!(why, "looking for the run to continue")
                }
                StopReason::Broken(why) => {
                    let revision = recording.backlog.borrow().end().revision;
                    self.broken = Some(BrokenRun { id: recording.run, revision, why });
                }
            }
        }
    }

    async fn record_run(
        &mut self,
        recording: &Recording<'_, E>,
        receiver: EventReceiver,
        writer: &mut SegmentWriter,
    ) -> StopReason {
        let reason = tokio::select! {
            biased;
            reason = self.follow(recording, receiver) => reason,
            Err(reason) = writer.run(recording) => return reason,
        };
        if matches!(reason, StopReason::Fatal(_)) {
            return reason;
        }
        // The next run would need the target for its snapshot, so nothing is lost by waiting.
        writer.flush(recording).await.err().unwrap_or(reason)
    }

    /// Fills the backlog from any member, without waiting for the target.
    async fn follow(
        &mut self,
        recording: &Recording<'_, E>,
        mut receiver: EventReceiver,
    ) -> StopReason {
        loop {
            let (began_ms, connection) =
                (recording.now().steady_ms, recording.connection.borrow().clone());
            let session = Session {
                recording,
                connection,
                receiver: RefCell::new(receiver),
                auth: AuthWatch::default(),
            };
            let Err(mut reason) = tokio::select! {
                biased;
                ended = session.run() => ended,
                ended = self.maintenance.run(&session, self.ready) => ended,
            };
            if recording.now().steady_ms - began_ms > millis(PAUSE.1) {
                self.pause = PAUSE.0;
            }
            receiver = loop {
                match reason {
                    StopReason::Failed(error) if self.maintenance.is_fatal(&error) => {
                        return StopReason::Fatal(error);
                    }
                    StopReason::Failed(error) => self.log_failure(&error),
                    reason => return reason,
                }
                match self.reconnect(recording).await {
                    Ok(receiver) => break receiver,
                    Err(next) => reason = next,
                }
            };
        }
    }

    async fn reconnect(
        &mut self,
        recording: &Recording<'_, E>,
    ) -> std::result::Result<EventReceiver, StopReason> {
        let new = self.connect().await?;
        let (end, recorded) = {
            let backlog = recording.backlog.borrow();
            let revision = backlog.tip().revision.max(backlog.end().revision);
            (backlog.end().clone(), (revision, backlog.index_lead()))
        };
        if new.cluster_id != end.cluster_id {
            // The same endpoint is tried again.
            self.attempts -= 1;
            return Err(StopReason::Superseded("another cluster responds"));
        }
        let member = &new.connection.member;
        let (asked_ms, revision) = (recording.now().steady_ms, member.revision().await?);
        if let Some(why) = check_restored(member, recorded, revision).await? {
            return Err(StopReason::Broken(why));
        }
        new.log(end.branch, recorded.0);
        recording.connection.replace(new.connection);
        let (backlog, id) = (&mut recording.backlog.borrow_mut(), self.context.env.random());
        Ok(EventReceiver::new(backlog, id, (revision, asked_ms), false))
    }

    /// Connects to the next endpoint, after a pause.
    async fn connect(&mut self) -> Result<NewConnection<E::Member>> {
        sleep(self.pause).await;
        self.pause = (self.pause * 2).clamp(PAUSE.0, PAUSE.1);
        self.attempts += 1;
        let endpoint = self.endpoint().to_owned();
        let (member, status) = self.context.env.connect(&endpoint).await?;
        let may_lose_deletions = rules::may_lose_deletions(&status.version);
        Ok(NewConnection {
            connection: Rc::new(Connection { member, may_lose_deletions }),
            endpoint,
            cluster_id: status.header.unwrap_or_default().cluster_id,
            applied_index: status.raft_applied_index,
            version: status.version,
        })
    }

    /// The endpoint of the last attempt.
    fn endpoint(&self) -> &str {
        let endpoints = &self.context.settings.endpoints;
        &endpoints[self.attempts.saturating_sub(1) % endpoints.len()]
    }

    fn log_failure(&self, error: &Error) {
        tracing::warn!(endpoint = self.endpoint(), %error, "not recording");
        let is_cluster = matches!(error, Error::Cluster(_));
        self.context.metrics.count_error(if is_cluster {
            Operation::Watch
        } else {
            Operation::Survey
        });
    }

    async fn open_run(&mut self) -> Result<(Recording<'a, E>, EventReceiver)> {
        loop {
            match self.try_open_run().await {
                Err(error) if !self.maintenance.is_fatal(&error) => self.log_failure(&error),
                opened => return opened,
            }
        }
    }

    /// Connects, and finds the run that this cluster continues, or begins one.
    async fn try_open_run(&mut self) -> Result<(Recording<'a, E>, EventReceiver)> {
        let (new, context) = (self.connect().await?, self.context);
        let (member, cluster_id) = (&new.connection.member, new.cluster_id);
        // IMPORTANT: the target before the revision, or another recorder would seem to be ahead of
        // the cluster.
        let runs = context.with_archive(Archive::runs).await?;
        let (asked, revision) = (context.env.now(), member.revision().await?);
        let last = runs.iter().rfind(|run| run.end.cluster_id == cluster_id);
        let elapsed_ms = runs.iter().map(Run::elapsed_ms).fold(0, i64::max) + 1;
        let why = match last {
            Some(last) => match self.break_after(last, member, revision).await? {
                None if rules::is_expiring(last, elapsed_ms, context.settings.retention) => {
                    Some(Break::Gap("another cluster was recorded for too long".to_owned()))
                }
                why => why,
            },
            None if runs.is_empty() => Some(Break::Branch("recording began".to_owned())),
            None => Some(Break::Branch("another cluster".to_owned())),
        };
        let (recorder_id, index_lead) =
            (context.env.random() | 1, new.applied_index as i64 - revision);
        let is_new_run = why.is_some();
        let (run, end) = match last.filter(|_| !is_new_run) {
            Some(last) => (last.id, last.end.clone()),
            None => {
                let next_branch = runs.iter().map(|it| it.end.branch).fold(0, u64::max) + 1;
                let continued = last.filter(|_| matches!(why, Some(Break::Gap(_))));
                let start = Position {
                    branch: continued.map_or(next_branch, |last| last.end.branch),
                    cause: why.map(Break::into_text).unwrap_or_default(),
                    time_ms: asked.wall_ms,
                    cluster_id,
                    revision,
                    index_lead,
                    elapsed_ms,
                    recorder_id,
                    ..Position::default()
                };
                (self.begin_run(&runs, start.clone()).await?, start)
            }
        };
        new.log(end.branch, end.revision);
        let settings = (recorder_id, millis(context.settings.interval));
        let mut backlog = Backlog::new(end, elapsed_ms, settings, asked);
        backlog.raise_index_lead(index_lead);
        let id = context.env.random();
        let receiver =
            EventReceiver::new(&mut backlog, id, (revision, asked.steady_ms), is_new_run);
        Ok((Recording::new(context, run, backlog, new.connection), receiver))
    }

    /// Why a member at this revision cannot continue a run, as far as is known without a watch.
    async fn break_after(
        &self,
        last: &Run,
        member: &E::Member,
        revision: i64,
    ) -> Result<Option<Break>> {
        if let Some(why) =
            check_restored(member, (last.newest(), last.end.index_lead), revision).await?
        {
            return Ok(Some(why));
        }
        Ok(match self.broken.as_ref().filter(|broken| broken.id == last.id) {
            Some(BrokenRun { why: why @ Break::Branch(_), .. }) => Some(why.clone()),
            // Unless another recorder has had what this one has missed.
            Some(BrokenRun { why, revision, .. }) if *revision >= last.end.revision => {
                Some(why.clone())
            }
            _ => last.is_torn.then(|| Break::Gap("the last segment was damaged".to_owned())),
        })
    }

    /// Writes the first segment of a run, which has only its position.
    async fn begin_run(&self, runs: &[Run], start: Position) -> Result<RunId> {
        let id = RunId(runs.iter().map(|run| run.id.0).fold(0, u64::max) + 1);
        let mut segment = Block::default();
        segment.index.position = start.clone();
        if self.context.with_archive(move |archive| archive.append(id, segment)).await? != start {
            return Err(Error::Refused("another recorder has just begun".to_owned()));
        }
        self.context.metrics.last_snapshot.set(0.0);
        if !runs.is_empty() {
            let Position { branch, cause, .. } = start;
            tracing::warn!(branch, cause, "the history goes on behind a gap");
        }
        Ok(id)
    }
}

impl<M> NewConnection<M> {
    fn log(&self, branch: u64, after: i64) {
        tracing::info!(
            endpoint = self.endpoint,
            version = self.version,
            branch,
            after,
            "recording"
        );
        if self.connection.may_lose_deletions {
            tracing::warn!("etcd before 3.4.36 and 3.5.18 can hide a deletion when it compacts");
        }
    }
}

/// Applies [`rules::restored`] to a member that was at `revision` just now.
async fn check_restored(
    member: &impl RecordedMember,
    recorded: (i64, i64),
    revision: i64,
) -> Result<Option<Break>> {
    if rules::restored(recorded, revision, member.status().await?.raft_index).is_none() {
        return Ok(None);
    }
    sleep(INDEX_LAG_MAX).await;
    Ok(rules::restored(recorded, revision, member.status().await?.raft_index))
}

async fn flush_at_stop<E: Environment>(
    writer: &mut SegmentWriter,
    recording: &Recording<'_, E>,
) -> Result<()> {
    let why = match timeout(FLUSH_TIMEOUT, writer.flush(recording)).await {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(StopReason::Failed(error) | StopReason::Fatal(error))) => return Err(error),
        Ok(Err(StopReason::Broken(why))) => why.into_text(),
        Ok(Err(StopReason::Superseded(why))) => why.to_owned(),
        // Only the times would have been brought up to date.
        Err(_) if recording.backlog.borrow().bytes() == 0 => return Ok(()),
        Err(_) => "the last changes were not written in time".to_owned(),
    };
    Err(Error::Refused(why))
}
