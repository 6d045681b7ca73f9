//! The task that owns the table of watchers, and the streams that lead to the members.

use super::client::{Client, ClientId};
use super::links::Effect;
use super::table::Table;
use crate::grpcproxy::metadata::{Caller, HAS_LEADER};
use crate::grpcproxy::namespace::Namespace;
use futures_util::{StreamExt as _, stream};
use rpc::watch_client::WatchClient;
use rpc::watch_request::RequestUnion;
use rusd_client::members::Members;
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::wire::NO_EAGER_PROGRESS;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::{MissedTickBehavior, interval};
use tonic::Status;

/// Answers of all members that wait to be handed to watchers. Beyond it members wait.
const ANSWERS_MAX: usize = 64;
/// How often members are asked for their progress while somebody waits for it.
const LOOK_PERIOD: Duration = Duration::from_millis(500);
/// Of those, how many pass until all members are asked anyway.
const LOOKS_PER_ROUND: u32 = 20;
/// First and longest pause before another stream is opened, after one that did not work.
const PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));
/// What a member says that has none.
const NO_LEADER: &str = "etcdserver: no leader";

/// What clients' streams tell.
pub(super) enum Tell {
    Open(ClientId, Client),
    Watch(ClientId, rpc::WatchCreateRequest, Result<rpc::ResponseHeader, String>),
    Cancel(ClientId, i64),
    Progress(ClientId),
    /// It has read most of what it was sent.
    GoOn(ClientId),
    Gone(ClientId),
}

/// What the streams to members tell.
enum News {
    Answer(rpc::WatchResponse),
    /// The stream is lost; whether no member has a leader.
    Lost(Status, bool),
}

struct Hub {
    members: Members,
    namespace: Namespace,
    table: Table,
    links: HashMap<u64, (mpsc::UnboundedSender<RequestUnion>, AbortHandle)>,
    news: mpsc::Sender<(u64, News)>,
}

/// Runs as long as there is somebody to tell it something. What waits in `told` is bounded by its
/// senders: a stream has few requests on their way.
pub(super) async fn run(
    members: Members,
    namespace: Namespace,
    mut told: mpsc::UnboundedReceiver<Tell>,
) {
    let (news, mut answers) = mpsc::channel(ANSWERS_MAX);
    let mut hub = Hub { members, namespace, table: Table::default(), links: HashMap::new(), news };
    let mut look = interval(LOOK_PERIOD);
    look.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut looks = 0;
    loop {
        tokio::select! {
            told = told.recv() => match told {
                Some(told) => hub.told(told),
                None => return,
            },
            Some((link, news)) = answers.recv() => match news {
                News::Answer(answer) => hub.table.answered(link, answer),
                News::Lost(status, is_leaderless) => {
                    hub.links.remove(&link);
                    tracing::debug!(%status, "a stream of watches is lost; another is opened");
                    hub.table.lost(link, is_leaderless.then_some(&status));
                }
            },
            _ = look.tick() => {
                looks = (looks + 1) % LOOKS_PER_ROUND;
                hub.table.look(looks == 0);
            }
        }
        for effect in hub.table.effects() {
            hub.effect(effect);
        }
    }
}

impl Hub {
    fn told(&mut self, told: Tell) {
        match told {
            Tell::Open(id, client) => self.table.open(id, client),
            Tell::Watch(id, asked, checked) => self.table.watch(id, asked, checked),
            Tell::Cancel(id, watcher) => self.table.cancel(id, watcher),
            Tell::Progress(id) => self.table.ask_progress(id),
            Tell::GoOn(id) => self.table.go_on(id),
            Tell::Gone(id) => self.table.gone(id),
        }
    }

    fn effect(&mut self, effect: Effect) {
        match effect {
            Effect::Open { link, token, failures } => {
                let (sender, requests) = mpsc::unbounded_channel();
                let stream = Stream {
                    members: self.members.clone(),
                    namespace: self.namespace.clone(),
                    token,
                    failures,
                };
                let task = tokio::spawn(stream.run(link, requests, self.news.clone()));
                self.links.insert(link, (sender, task.abort_handle()));
            }
            Effect::Ask { link, request } => {
                if let Some((requests, _)) = self.links.get(&link) {
                    // A stream that has ended says so itself.
                    let _ = requests.send(request);
                }
            }
            Effect::Close { link } => {
                if let Some((_, task)) = self.links.remove(&link) {
                    task.abort();
                }
            }
        }
    }
}

struct Stream {
    members: Members,
    namespace: Namespace,
    token: Arc<str>,
    /// Streams that were lost before this one, since one worked.
    failures: u32,
}

impl Stream {
    async fn run(
        self,
        link: u64,
        requests: mpsc::UnboundedReceiver<RequestUnion>,
        news: mpsc::Sender<(u64, News)>,
    ) {
        // The first time another member is asked at once.
        if let Some(doublings) = self.failures.checked_sub(2) {
            let pause = PAUSE.0.saturating_mul(1 << doublings.min(16));
            tokio::time::sleep(pause.min(PAUSE.1)).await;
        }
        let status = match self.pass_on(link, requests, &news).await {
            Ok(()) => Status::unavailable("the member has ended the stream"),
            Err(status) => status,
        };
        let members = self.members.endpoints().len();
        let is_leaderless = status.message() == NO_LEADER && self.failures as usize + 1 >= members;
        // The hub ends last.
        let _ = news.send((link, News::Lost(status, is_leaderless))).await;
    }

    async fn pass_on(
        &self,
        link: u64,
        requests: mpsc::UnboundedReceiver<RequestUnion>,
        news: &mpsc::Sender<(u64, News)>,
    ) -> Result<(), Status> {
        let namespace = self.namespace.clone();
        let requests =
            stream::unfold(requests, async |mut requests| Some((requests.recv().await?, requests)));
        let requests = requests.map(move |mut request| {
            if let RequestUnion::CreateRequest(create) = &mut request {
                namespace.enter(&mut create.key, &mut create.range_end);
            }
            rpc::WatchRequest { request_union: Some(request) }
        });
        let mut caller = Caller::with_token(&self.token);
        // A member that is cut off from the others hears of no events: it is to end the stream.
        caller.set(HAS_LEADER, "true");
        // One client's progress request would bring notifications to all others.
        caller.set(NO_EAGER_PROGRESS.0, NO_EAGER_PROGRESS.1);
        let mut client =
            WatchClient::new(self.members.clone()).max_decoding_message_size(usize::MAX);
        let mut answers = client.watch(caller.asks(requests)).await?.into_inner();
        while let Some(mut answer) = answers.message().await? {
            if !self.namespace.is_none() {
                let left = answer.events.iter_mut().try_for_each(|e| self.namespace.leave_event(e));
                left.map_err(|error| Status::internal(error.to_string()))?;
            }
            if news.send((link, News::Answer(answer))).await.is_err() {
                break;
            }
        }
        Ok(())
    }
}
