//! `rusd history record`: follows one member after the other, and each time goes on where the
//! target ends. It keeps nothing that a restart would miss.

pub(super) mod backlog;
pub(super) mod maintenance;
pub(super) mod rules;
mod session;
mod snapshot_parts;

use super::archive::{Archive, Stretch, StretchId};
use super::format::{Block, Position};
use super::member::{Access, Member, block_on};
use super::target::scratch_file;
use super::time_spec::millis;
use super::{Error, Result};
use backlog::{Backlog, Break};
use maintenance::Upkeep;
use rusd_base::clock::{Clock, SystemClock};
use rusd_pb::etcdserverpb::StatusResponse;
use session::{AuthWatch, Ending, Following, Leases};
use std::cell::{Cell, RefCell};
use std::fs::File;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// First and longest pause before the next member is tried.
const PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));
/// How long the last changes may take to be written when the recorder leaves a member, or stops.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(20);
/// A member may tell of a revision a moment before it tells of that revision's raft index.
const INDEX_LAG_MAX: Duration = Duration::from_millis(200);

#[derive(Clone, Debug)]
pub struct Options {
    pub access: Access,
    /// Every moment so far back stays.
    pub keep: Duration,
    pub snapshot_every: Duration,
    /// Between two pieces, at most an hour; `None` for what suits the target.
    pub interval: Option<Duration>,
}

/// Records until `stop` resolves; `ready` is called once a moment can be had back. Failures of the
/// cluster and of the target are logged and waited out. Fails for unusable TLS files, for an error
/// of the local file system before the first snapshot, and if the last changes could not be
/// written at the stop.
pub fn run(
    archive: &Archive,
    options: &Options,
    ready: &dyn Fn(),
    stop: impl Future<Output = ()>,
) -> Result<()> {
    options.access.dialer().map_err(Error::at("TLS"))?;
    let scratch = archive.habits().scratch;
    let name = format!("{}, the directory for temporary snapshots", scratch.display());
    scratch_file(&scratch).map_err(Error::at(name))?;
    block_on(Recorder { archive, options, ready, doubted: Cell::new(None) }.run(stop))
}

/// Downloads a member's snapshot to a file without a name in `scratch`, and verifies its digest.
/// Also returns the member's status from just before.
pub fn download_snapshot(
    access: &Access,
    endpoint: &str,
    scratch: &Path,
) -> Result<(File, StatusResponse)> {
    download_snapshot_with_progress(access, endpoint, scratch, |_, _| {})
}

/// As [`download_snapshot`]. `progress` gets the bytes so far and in all.
pub fn download_snapshot_with_progress(
    access: &Access,
    endpoint: &str,
    scratch: &Path,
    progress: impl FnMut(u64, u64),
) -> Result<(File, StatusResponse)> {
    block_on(async {
        let (member, status) = Member::connect(access, endpoint).await?;
        Ok((snapshot_parts::fetch(&member, scratch, progress).await?.0, status))
    })
}

struct Recorder<'a> {
    archive: &'a Archive,
    options: &'a Options,
    ready: &'a dyn Fn(),
    /// The changes up to this revision may not tell all: a snapshot is wanted that has it.
    doubted: Cell<Option<i64>>,
}

/// A stretch that this recorder could not go on with, behind a revision.
struct Broken {
    stretch: StretchId,
    revision: i64,
    why: Break,
}

impl Recorder<'_> {
    async fn run(&self, stop: impl Future<Output = ()>) -> Result<()> {
        let mut stop = pin!(stop);
        let (mut leases, mut upkeep) = (Leases::default(), Upkeep::default());
        let (mut broken, mut pause) = (None, Duration::ZERO);
        for endpoint in self.options.access.endpoints.iter().cycle() {
            let begun = tokio::select! {
                begun = async { sleep(pause).await; self.begin(endpoint, &broken).await } => begun,
                () = &mut stop => break,
            };
            pause = (pause * 2).clamp(PAUSE.0, PAUSE.1);
            let warn = |error: &Error| tracing::warn!(endpoint, %error, "not recording");
            let on = match begun {
                Ok(on) => on,
                Err(error) if upkeep.is_fatal(&error) => return Err(error),
                Err(error) => {
                    warn(&error);
                    continue;
                }
            };
            let since = SystemClock.now();
            let ending = tokio::select! {
                ending = on.run(&mut leases, upkeep.run(&on)) => ending,
                () = &mut stop => return flush(&on, &mut leases).await,
            };
            if SystemClock.now() - since > PAUSE.1 {
                pause = PAUSE.0;
            }
            if !matches!(ending, Ending::Broken(Break::Branch(_))) {
                flush(&on, &mut leases).await.unwrap_or_else(|error| warn(&error));
            }
            let revision = on.backlog.borrow().end().revision;
            match ending {
                Ending::Failed(error) if upkeep.is_fatal(&error) => return Err(error),
                Ending::Failed(error) => warn(&error),
                Ending::Broken(why) => broken = Some(Broken { stretch: on.stretch, revision, why }),
            }
        }
        Ok(())
    }

    /// Connects, and finds the stretch that this cluster goes on with, or begins one.
    async fn begin(&self, endpoint: &str, broken: &Option<Broken>) -> Result<Following<'_>> {
        let (member, status) = Member::connect(&self.options.access, endpoint).await?;
        let cluster_id = status.header.unwrap_or_default().cluster_id;
        // IMPORTANT: the target before the revision, or another recorder would seem to be ahead of
        // the cluster.
        let stretches = self.with_archive(Archive::stretches).await?;
        let (asked_ms, revision) = (now_ms(), member.revision().await?);
        let index_lead = status.raft_applied_index as i64 - revision;
        let here = Position { cluster_id, revision, index_lead, ..Position::default() };
        let (stretch, end) = match stretches.iter().rfind(|it| it.end.cluster_id == cluster_id) {
            None => {
                let why = if stretches.is_empty() { "recording began" } else { "another cluster" };
                self.begin_stretch(&stretches, here, Break::Branch(why.to_owned())).await?
            }
            Some(last) => match break_behind(last, &member, revision, broken).await? {
                Some(why) => {
                    let here = Position { branch: last.end.branch, ..here };
                    self.begin_stretch(&stretches, here, why).await?
                }
                None => {
                    let index_lead = index_lead.max(last.end.index_lead);
                    (last.id, Position { index_lead, ..last.end.clone() })
                }
            },
        };
        // On a new branch, no snapshot might ever reach a revision of the old one.
        self.doubted.update(|doubted| doubted.map(|at| at.min(revision)));
        if end.hashes.is_empty() {
            // There are no changes by which to know the cluster again.
            self.doubted.set(Some(end.revision));
        }
        let version = status.version;
        tracing::info!(endpoint, version, branch = end.branch, after = end.revision, "recording");
        let may_lose_deletions = rules::may_lose_deletions(&version);
        if may_lose_deletions {
            tracing::warn!("etcd before 3.4.36 and 3.5.18 can hide a deletion when it compacts");
        }
        let mut backlog = Backlog::new(end, revision, asked_ms);
        if stretches.iter().any(|it| it.id == stretch)
            && let Some(newest) = stretches.last().filter(|newest| newest.id != stretch)
        {
            backlog.resume_after(newest.end.time_ms);
        }
        let backlog = RefCell::new(backlog);
        let (hurried, auth) = (Cell::new(0), AuthWatch::default());
        Ok(Following {
            recorder: self,
            member,
            may_lose_deletions,
            stretch,
            backlog,
            hurried,
            auth,
        })
    }

    async fn begin_stretch(
        &self,
        stretches: &[Stretch],
        here: Position,
        why: Break,
    ) -> Result<(StretchId, Position)> {
        let id = StretchId(stretches.iter().map(|stretch| stretch.id.0).fold(0, u64::max) + 1);
        let ends = || stretches.iter().map(|stretch| &stretch.end);
        let (branch, cause) = match why {
            Break::Gap(cause) => (here.branch, cause),
            Break::Branch(cause) => (ends().map(|end| end.branch).fold(0, u64::max) + 1, cause),
        };
        let time_ms = ends().map(|end| end.time_ms).fold(now_ms(), i64::max);
        let (own, mut piece) = (Position { branch, cause, time_ms, ..here }, Block::default());
        piece.index.position = own.clone();
        if self.with_archive(move |archive| archive.append(id, piece)).await? != own {
            return Err(Error::Refused("another recorder has just begun".to_owned()));
        }
        if !stretches.is_empty() {
            tracing::warn!(branch, cause = own.cause, "the history goes on behind a gap");
        }
        Ok((id, own))
    }

    async fn with_archive<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Archive) -> T + Send + 'static,
    ) -> T {
        let archive = self.archive.clone();
        blocking(move || work(&archive)).await
    }
}

/// Why a member at this revision cannot go on with a stretch, as far as is known without a watch.
async fn break_behind(
    last: &Stretch,
    member: &Member<'_>,
    revision: i64,
    broken: &Option<Broken>,
) -> Result<Option<Break>> {
    let restored = async || -> Result<_> {
        Ok(rules::restored(&last.end, revision, member.status().await?.raft_index))
    };
    if restored().await?.is_some() {
        sleep(INDEX_LAG_MAX).await;
        if let Some(why) = restored().await? {
            return Ok(Some(why));
        }
    }
    Ok(match broken.as_ref().filter(|broken| broken.stretch == last.id) {
        Some(Broken { why: why @ Break::Branch(_), .. }) => Some(why.clone()),
        // Unless another recorder has had what this one has missed.
        Some(Broken { why, revision, .. }) if *revision >= last.end.revision => Some(why.clone()),
        _ => last.is_torn.then(|| Break::Gap("the last piece was damaged".to_owned())),
    })
}

async fn flush(on: &Following<'_>, leases: &mut Leases) -> Result<()> {
    match timeout(FLUSH_TIMEOUT, on.flush(leases)).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(Ending::Failed(error))) => Err(error),
        Ok(Err(Ending::Broken(Break::Gap(why) | Break::Branch(why)))) => Err(Error::Refused(why)),
        Err(_) => Err(Error::Refused("the last changes were not written in time".to_owned())),
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work).await.expect("work on files does not panic")
}

fn now_ms() -> i64 {
    millis(SystemClock.unix())
}
