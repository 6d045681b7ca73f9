//! Fills the backlog from one member, for as long as that responds.
//!
//! Three loops share one thread: one reads the watch, one asks for the cluster's revision, and one
//! checks for changes of users and roles.

use super::environment::{Environment, RecordedMember};
use super::receiver::EventReceiver;
use super::recording::{Connection, Recording, StopReason};
use crate::Error;
use crate::format::AuthState;
use crate::member::{Member, WatchMessage};
use futures_util::{FutureExt as _, StreamExt as _};
use prost::Message as _;
use rusd_pb::mvccpb::Event;
use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How often the cluster is asked for its revision. Unlike a progress notification of the watch,
/// the response holds also on a member that is cut off, and in every version of etcd.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// How often users and roles are checked for changes.
const AUTH_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A member is left when so many probes fail in a row; one fails in every election.
const FAILED_PROBES_MAX: u32 = 2;
/// And when its watch owes a revision for so many.
const SILENT_PROBES_MAX: u32 = 60;
/// How often a full backlog is checked for an outage of the target, which raises its bound.
const FULL_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long events gather, and so how late their times may be; not if that brings so many bytes.
const GATHER_PAUSE: Duration = Duration::from_millis(20);
const GATHER_BYTES_MAX: usize = 64 * 1024;

type Result<T> = std::result::Result<T, StopReason>;

pub struct Session<'a, E: Environment> {
    pub recording: &'a Recording<'a, E>,
    pub connection: Rc<Connection<E::Member>>,
    pub receiver: RefCell<EventReceiver>,
    pub auth: AuthWatch,
}

/// The cluster's users and roles, compared with the newest snapshot's.
#[derive(Default)]
pub struct AuthWatch {
    /// `None` while there is no snapshot that can be read.
    pub in_snapshot: Cell<Option<AuthState>>,
    /// The last two checks, the newer one second.
    checks: Cell<[Option<AuthState>; 2]>,
}

impl AuthWatch {
    /// Whether authentication was enabled or disabled since the newest snapshot.
    pub fn is_toggled(&self) -> bool {
        self.change().is_some_and(|(saved, now)| saved.is_enabled != now.is_enabled)
    }

    /// Whether users or roles have changed since that snapshot, but not between the last checks.
    pub fn has_settled_change(&self) -> bool {
        let [before, now] = self.checks.get();
        self.change().is_some() && before == now
    }

    fn change(&self) -> Option<(AuthState, AuthState)> {
        let both = self.in_snapshot.get().zip(self.checks.get()[1]);
        both.filter(|(saved, now)| now.is_newer_than(*saved))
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

impl<E: Environment> Session<'_, E> {
    pub async fn run(&self) -> Result<Infallible> {
        tokio::select! {
            biased;
            ended = self.receive() => ended,
            ended = self.probe() => ended,
            ended = self.follow_auth() => ended,
        }
    }

    pub fn member(&self) -> &E::Member {
        &self.connection.member
    }

    async fn receive(&self) -> Result<Infallible> {
        let mut fragment = false;
        loop {
            let start = self.receiver.borrow().received();
            match self.watch(start, fragment).await? {
                WatchEnd::TooLarge | WatchEnd::CaughtUp => fragment = !fragment,
                WatchEnd::Compacted(revision) => {
                    let backlog = &mut self.recording.backlog.borrow_mut();
                    let skipped = self.receiver.borrow_mut().compacted(backlog, revision);
                    skipped.map_err(StopReason::Broken)?;
                }
            }
            self.recording.publish();
        }
    }

    /// Reads a watch from revision `start` on, until it has to be created again.
    async fn watch(&self, start: i64, fragment: bool) -> Result<WatchEnd> {
        let fragment_until = if fragment { Some(self.member().revision().await?) } else { None };
        let mut watch = self.member().watch(start, fragment).await?;
        let mut gathered_bytes = 0;
        loop {
            while self.recording.is_full() {
                let _ =
                    timeout(FULL_CHECK_INTERVAL, self.recording.segment_written.notified()).await;
            }
            let message = match watch.next().now_or_never() {
                Some(message) => message,
                None => {
                    self.gather(std::mem::take(&mut gathered_bytes));
                    watch.next().await
                }
            };
            let response = match message.transpose()? {
                None => return Err(Error::Cluster("the watch was closed".to_owned()).into()),
                Some(WatchMessage::TooLarge) => return Ok(WatchEnd::TooLarge),
                Some(WatchMessage::Response(response)) => response,
            };
            gathered_bytes += response.events.iter().map(|event| event.len()).sum::<usize>();
            if response.compact_revision > start {
                return Ok(WatchEnd::Compacted(response.compact_revision));
            }
            if response.canceled {
                let why = format!("the watch was ended: {}", response.cancel_reason);
                return Err(Error::Cluster(why).into());
            }
            self.take(response.events, response.fragment)?;
            self.recording.publish();
            let received = self.receiver.borrow().received();
            if !response.fragment && fragment_until.is_some_and(|until| received >= until) {
                return Ok(WatchEnd::CaughtUp);
            }
        }
    }

    /// Lets events gather in the socket, unless so many bytes have just come or something is in a
    /// hurry. The whole thread sleeps: one that waits for the socket is woken by each event.
    fn gather(&self, bytes: usize) {
        if (1..GATHER_BYTES_MAX).contains(&bytes) && !self.recording.is_in_a_hurry() {
            self.recording.context.env.block_for(GATHER_PAUSE);
        }
    }

    fn take(&self, events: Vec<bytes::Bytes>, is_fragment: bool) -> Result<()> {
        let (now, ends_revision) = (self.recording.now(), !is_fragment && !events.is_empty());
        let (backlog, mut receiver) =
            (&mut self.recording.backlog.borrow_mut(), self.receiver.borrow_mut());
        for event in events {
            let event = Event::decode(event).map_err(|why| Error::Cluster(why.to_string()))?;
            receiver.event(backlog, event, now).map_err(StopReason::Broken)?;
        }
        if ends_revision {
            receiver.close(backlog, now).map_err(StopReason::Broken)
        } else {
            Ok(())
        }
    }

    async fn probe(&self) -> Result<Infallible> {
        let (mut failed, mut silent) = (0, 0);
        loop {
            self.recording.publish();
            let received = self.receiver.borrow().received();
            sleep(PROBE_INTERVAL).await;
            let asked_ms = self.recording.now().steady_ms;
            let response = self.member().revision().await;
            let is_full = self.recording.is_full();
            let (backlog, mut receiver) =
                (&mut self.recording.backlog.borrow_mut(), self.receiver.borrow_mut());
            if response.as_ref().is_err_and(Member::is_locked_out) {
                // etcd lets the watch go on, so changes of the protected store may be recorded.
                backlog.auth_checked(AuthState::LOCKED_OUT, None);
            }
            failed = if response.is_err() { failed + 1 } else { 0 };
            match response {
                Ok(revision) if revision >= received => {
                    receiver.cluster_was_at(backlog, revision, asked_ms)
                }
                Ok(_) => return Err(Error::Cluster("the revision went back".to_owned()).into()),
                Err(error) if failed >= FAILED_PROBES_MAX => return Err(error.into()),
                Err(_) => {}
            }
            let owes = receiver.is_behind() && receiver.received() == received && !is_full;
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
        let revision = self.member().revision().await?;
        let status = self.member().status().await?;
        // A call connects again by itself, while the watch may not be read just now.
        if status.header.unwrap_or_default().cluster_id
            != self.recording.backlog.borrow().end().cluster_id
        {
            return Err(Error::Cluster("another cluster responds".to_owned()));
        }
        let applied = status.raft_applied_index;
        let (state, index) = match last.filter(|(_, index)| *index == applied) {
            Some(unchanged) => unchanged,
            None => {
                // IMPORTANT: a revision from after the index, or the lead would be too high.
                let index_lead = applied as i64 - self.member().revision().await?;
                self.recording.backlog.borrow_mut().raise_index_lead(index_lead);
                (self.member().auth_state().await?, applied + 1)
            }
        };
        self.auth.checks.update(|[_, before]| [before, Some(state)]);
        let is_unchanged = self.auth.in_snapshot.get() == Some(state);
        self.recording.backlog.borrow_mut().auth_checked(state, is_unchanged.then_some(revision));
        Ok((state, index))
    }
}
