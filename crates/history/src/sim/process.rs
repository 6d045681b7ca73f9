//! A simulated recorder process: the real recorder, with the simulation as its environment.

use super::plan::{Bug, EPOCH_MS};
use super::target::{Liveness, SimTarget, TURNS};
use super::world::World;
use crate::format::AuthState;
use crate::member::{SnapshotStream, WatchMessage, WatchStream};
use crate::record::environment::{ClockReading, Environment, RecordedMember};
use crate::record::metrics::RecorderMetrics;
use crate::record::recorder::Recorder;
use crate::record::recording::Context;
use crate::{Error, Result, archive};
use futures_util::{StreamExt as _, stream};
use prost::Message as _;
use rusd_pb::etcdserverpb::{ResponseHeader, SnapshotResponse, StatusResponse, WatchResponse};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Sleep, sleep};

pub struct Process {
    world: Rc<World>,
    /// Whose clock it has.
    host: usize,
    pub liveness: Arc<Liveness>,
    pub stop: Notify,
    /// While this runs, the process is stopped.
    pause: RefCell<Option<Pin<Box<Sleep>>>>,
    /// The IDs of the revisions that watches have given it, of the incarnation that made them.
    pub received: RefCell<BTreeSet<usize>>,
    pub metrics: RecorderMetrics,
    latest_wall_ms: Cell<i64>,
}

/// Also the member, which is whatever responds at the endpoint at the time of a call.
#[derive(Clone)]
pub struct SimEnvironment(Rc<Process>);

impl Process {
    pub fn new(world: Rc<World>, host: usize) -> Rc<Process> {
        Rc::new(Process {
            world,
            host,
            liveness: Arc::default(),
            stop: Notify::new(),
            pause: RefCell::new(None),
            received: RefCell::default(),
            metrics: RecorderMetrics::default(),
            latest_wall_ms: Cell::new(0),
        })
    }

    pub fn pause_for(&self, length: Duration) {
        self.pause.borrow_mut().get_or_insert_with(|| Box::pin(sleep(length)));
    }

    /// Runs until it exits. `None` if it was killed.
    pub async fn run(self: &Rc<Self>) -> Option<Result<()>> {
        let mut recording = pin!(self.record());
        poll_fn(|context| {
            if let Some(pause) = &mut *self.pause.borrow_mut() {
                std::task::ready!(pause.as_mut().poll(context));
            }
            self.pause.take();
            let has_failed = self.liveness.has_failed_to_list.swap(false, Relaxed);
            if has_failed && self.world.plan.bug == Some(Bug::FailedSurveyDropsBacklog) {
                recording.set(self.record());
            }
            match self.liveness.is_dead.load(Relaxed) {
                true => Poll::Ready(None),
                false => recording.as_mut().poll(context).map(Some),
            }
        })
        .await
    }

    async fn record(self: &Rc<Self>) -> Result<()> {
        let (env, world) = (&SimEnvironment(self.clone()), &self.world);
        let archive = &loop {
            let (storage, process) = (world.storage.clone(), Some(self.liveness.clone()));
            let (target, keyring) =
                (Arc::new(SimTarget { storage, process }), world.keyring.clone());
            match env
                .blocking(|| archive::create(target, "sim", keyring.without_identities()))
                .await
            {
                // The service manager starts it again.
                Err(Error::Io { .. }) => sleep(Duration::from_secs(1)).await,
                created => break created?,
            }
        };
        let context =
            Context { env, archive, settings: &world.plan.settings, metrics: &self.metrics };
        Recorder::new(&context, &|| {}).run(self.stop.notified()).await
    }
}

impl Environment for SimEnvironment {
    type Member = SimEnvironment;

    async fn connect(&self, _: &str) -> Result<(SimEnvironment, StatusResponse)> {
        Ok((self.clone(), self.status().await?))
    }

    fn now(&self) -> ClockReading {
        let Process { world, host, latest_wall_ms, .. } = &*self.0;
        let (steady_ms, error_ms) = (world.now_ms(), world.clock_errors_ms[*host].get());
        let wall_ms = EPOCH_MS + steady_ms + error_ms;
        latest_wall_ms.update(|latest| latest.max(wall_ms));
        match world.plan.bug {
            Some(Bug::AgeByWallClock) => {
                ClockReading { wall_ms, steady_ms: steady_ms + error_ms.max(0) }
            }
            Some(Bug::TimesNeverGoBack) => {
                ClockReading { wall_ms: latest_wall_ms.get(), steady_ms }
            }
            _ => ClockReading { wall_ms, steady_ms },
        }
    }

    fn random(&self) -> u64 {
        self.0.world.rng.borrow_mut().next_u64()
    }

    fn block_for(&self, _: Duration) {}

    /// With two recorders, the work runs on a thread that takes turns with the simulation, so that
    /// their requests interleave. Only one of the threads ever runs.
    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let (world, (done, result)) = (self.0.world.clone(), oneshot::channel());
        tokio::task::spawn_local(async move {
            world.delay(world.plan.target_latency_ms).await;
            if world.plan.recorders == 1 {
                return drop(done.send(work()));
            }
            let (turns, requests) = std::sync::mpsc::channel();
            let thread = std::thread::spawn(move || {
                TURNS.set(Some(turns));
                let output = work();
                TURNS.take();
                output
            });
            while let Ok(go) = requests.recv() {
                world.delay(world.plan.target_latency_ms / 4 + 1).await;
                go.send(()).unwrap();
            }
            drop(done.send(thread.join().unwrap()));
        });
        result.await.unwrap()
    }
}

impl SimEnvironment {
    async fn call<T>(&self, respond: impl FnOnce(&mut super::cluster::Cluster) -> T) -> Result<T> {
        let world = &self.0.world;
        world.delay(5).await;
        let mut cluster = world.cluster.borrow_mut();
        match world.now_ms() < cluster.down_until_ms {
            true => Err(Error::Cluster("connection refused".to_owned())),
            false => Ok(respond(&mut cluster)),
        }
    }

    /// The next response of a watch that was created in `epoch`.
    async fn next_response(&self, epoch: u64, next: &mut i64) -> Result<WatchMessage> {
        let (process, world) = (&self.0, &self.0.world);
        loop {
            let changed = world.cluster_changed.notified();
            {
                let cluster = world.cluster.borrow();
                if cluster.epoch != epoch {
                    return Err(Error::Cluster("connection reset".to_owned()));
                }
                let (store, mut response) = (&cluster.store, WatchResponse::default());
                if store.compacted > *next {
                    (response.compact_revision, response.canceled) = (store.compacted, true);
                    return Ok(WatchMessage::Response(response));
                }
                for revision in store.since(*next).iter().take(5) {
                    response
                        .events
                        .extend(revision.events.iter().map(|it| it.encode_to_vec().into()));
                    *next = revision.number + 1;
                    if revision.incarnation == cluster.incarnation {
                        process.received.borrow_mut().insert(revision.id);
                    }
                }
                if !response.events.is_empty() {
                    return Ok(WatchMessage::Response(response));
                }
            }
            changed.await;
        }
    }
}

impl RecordedMember for SimEnvironment {
    async fn status(&self) -> Result<StatusResponse> {
        self.call(|cluster| StatusResponse {
            header: Some(ResponseHeader {
                cluster_id: cluster.store.cluster_id,
                ..Default::default()
            }),
            version: "3.6.0".to_owned(),
            raft_index: cluster.store.raft_index,
            raft_applied_index: cluster.store.raft_index,
            ..StatusResponse::default()
        })
        .await
    }

    async fn revision(&self) -> Result<i64> {
        self.call(|cluster| cluster.store.newest().number).await
    }

    async fn auth_state(&self) -> Result<AuthState> {
        self.call(|cluster| cluster.store.raft_index += 1).await.map(|()| AuthState::INITIAL)
    }

    async fn is_compacted(&self, revision: i64) -> Result<bool> {
        self.call(|cluster| revision < cluster.store.compacted).await
    }

    async fn granted_ttl(&self, _: i64) -> Result<i64> {
        self.call(|_| 0).await
    }

    async fn watch(&self, start_revision: i64, _: bool) -> Result<WatchStream> {
        let epoch = self.call(|cluster| cluster.epoch).await?;
        let step = move |(env, mut next): (SimEnvironment, i64)| async move {
            Some((env.next_response(epoch, &mut next).await, (env, next)))
        };
        Ok(stream::unfold((self.clone(), start_revision), step).boxed_local())
    }

    async fn snapshot(&self) -> Result<SnapshotStream> {
        let (blobs, env) = (self.call(|cluster| cluster.store.snapshot()).await?, self.clone());
        let send = move |blob| {
            let env = env.clone();
            async move {
                env.0.world.delay(500).await;
                env.call(|_| SnapshotResponse { blob, ..SnapshotResponse::default() }).await
            }
        };
        Ok(stream::iter(blobs).then(send).boxed_local())
    }
}
