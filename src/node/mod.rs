//! The composition: the only place that knows everyone. Boots a member from its flags, serves, and
//! stops it.
//!
//! A start binds every port, recovers the member (`boot.rs`), starts the actors and serves peers.
//! Then the member tells the cluster its name and client URLs through the log. Only when that is
//! applied are clients served, and the line is logged that says so.
//!
//! At a stop a leader hands over, the ports close, RaftActor writes its last commit index and
//! StoreActor its position; that may take two election timeouts, since the log has everything. Then
//! etcd's database file is brought up to date, however long the disk needs.

mod boot;
mod close_when_gone;
pub mod default_host;
mod discovery;
mod ending;
mod glue;
mod join;
mod peer_cas;
mod publish;
mod resolve;
mod scrape;
mod self_join;
mod serve;
mod settings;
mod standalone;
mod start;

// The commands' former paths, which programs may depend on.
#[doc(hidden)]
pub use {
    crate::grpcproxy::command as grpcproxy,
    rusd_tools::check::{
        cluster as check_cluster, data_dir as check_data, upgrade as check_upgrade,
    },
    rusd_tools::{gateway as tcpproxy, history},
};

use crate::actors::handle::Node as _;
use crate::actors::rt;
use crate::grpc::traces::Tracer;
use crate::node::boot::Booted;
use crate::node::ending::Stop;
use crate::node::self_join::SelfJoin;
use crate::node::serve::{Listeners, Tls};
use crate::node::start::Member;
use futures_util::FutureExt as _;
use rusd_base::threads;
use rusd_cluster::lifecycle::Lifecycle;
use rusd_cluster::self_join::JoinPhase;
use rusd_config::parse::Extensions;
use rusd_config::self_join::SelfJoinConfig;
use rusd_config::settings::Config;
use rusd_storage::markers::JoiningMarker;
use rusd_transport::tls::Connector;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::sync::watch;

/// A member that was asked to end does so within this many election timeouts, whatever hangs.
const STOP_ELECTIONS: u32 = 2;

/// Runs a member until it is told to stop, and ends the process.
pub fn run(config: Config) -> ! {
    run_with_self_join(config, None)
}

/// [`run`], for a member that may found or join its cluster by itself.
pub fn run_with_self_join(config: Config, self_join: Option<SelfJoinConfig>) -> ! {
    let mut extensions = Extensions::default();
    extensions.self_join = self_join;
    run_with_extensions(config, extensions)
}

/// [`run`], with the settings that a [`Config`] cannot carry.
pub fn run_with_extensions(config: Config, extensions: Extensions) -> ! {
    rusd_base::file_limit::raise_limit();
    config.release.clone().set();
    let election_timeout = Duration::from_millis(config.election_timeout_ms);
    let stop = match Stop::watch(STOP_ELECTIONS * election_timeout) {
        Ok(stop) => stop,
        Err(error) => fail(&format!("failed to wait for signals: {error}")),
    };
    let system = actix_rt::System::with_tokio_rt(|| {
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(threads::count())
            .enable_all()
            .thread_name("rusd-edge")
            .build()
            .expect("a runtime starts")
    });
    // On the system's own thread, which arbiters need to be started from; connections are spawned
    // onto the runtime's workers. It is never dropped: that would wait for whatever blocks in it,
    // such as a name that no server resolves.
    match system.block_on(run_process(&config, extensions, &stop)) {
        Ok(()) => stop.end(),
        Err(error) => fail(&error),
    }
}

fn fail(error: &str) -> ! {
    rusd_obs::log::fatal_line("failed to start or run the member", &[("error", &error)]);
    rusd_obs::log::exit(1);
}

/// Why a member has stopped without an error.
#[derive(PartialEq, Eq)]
enum StopCause {
    Signal,
    Removed,
}

async fn run_process(config: &Config, extensions: Extensions, stop: &Stop) -> Result<(), String> {
    let close_when_gone = extensions.close_when_gone;
    let has_low_latency_reads = !extensions.no_low_latency_reads;
    let Extensions { self_join, prefix_quota, .. } = extensions;
    let prefix_quota = prefix_quota.as_ref().map(start::PrefixQuotaSetup::read).transpose()?;
    let provider = start::token_provider(config)?;
    let tls = serve::tls(config)?;
    let listeners = serve::bind(config)?;
    let connector = Connector::for_peers(tls.peer.clone().unwrap_or_default());
    let connector = connector.from(config.peer_local_address);
    let activity = start::activity(config)?;
    let self_join = self_join.map(|settings| SelfJoin::new(config, settings, connector.clone()));
    let new_peers = match &self_join {
        Some(self_join) => self_join.initialize(&tls, &listeners).await?,
        None => None,
    };
    let mut booted = recover(config, &connector).await?;
    booted.remotes = new_peers.or(booted.remotes);
    let marker = JoiningMarker::of(&booted.dir.member());
    let joining = self_join.as_ref().zip(marker.exists().then_some(marker));
    let parts = (provider, activity, prefix_quota);
    let member =
        start::start(config, connector.clone(), parts, booted, has_low_latency_reads).await?;
    let ports = (listeners, close_when_gone);
    let cause = serve_member(config, (&tls, connector), ports, member, joining, stop).await?;
    if let Some(self_join) = self_join.filter(|_| cause == StopCause::Removed) {
        self_join.stay_removed(&tls, stop.asked()).await?;
    }
    Ok(())
}

/// The time that a stopping member gives watch streams to send their last progress notifications,
/// and waiting Lock and Campaign calls to delete their keys.
const SHUTDOWN_GUARD_WAIT_MAX: Duration = Duration::from_millis(500);

/// Serves a member whose actors run, and stops it. `joining` is for one that is new.
async fn serve_member(
    config: &Config,
    (tls, connector): (&Tls, Connector),
    (listeners, close_when_gone): (Listeners, bool),
    member: Member,
    joining: Option<(&SelfJoin<'_>, JoiningMarker)>,
    stop: &Stop,
) -> Result<StopCause, String> {
    // IMPORTANT: before any port is served.
    member.lifecycle.report_join(joining.as_ref().map(|_| JoinPhase::CatchingUp));
    let core = &member.core.clone();
    let (stop_serving, stopping) = watch::channel(false);
    tokio::spawn(peer_cas::follow(core.raft.state().clone(), connector.clone()));
    serve::peers(tls, listeners.peer, &member, &stopping);
    let pages = serve::Pages::new(config, tls, core, &member.reads);
    serve::metrics(tls, listeners.metrics, &pages, &stopping);
    member.join_peers().await;
    let owes_version = Arc::new(AtomicBool::new(member.has_restored_version));
    publish::spawn_monitors(core, config, &connector, &owes_version, &stopping);
    let publish = publish::publish(core, config, &connector, &owes_version);
    let publish = publish.map(|()| member.lifecycle.report_started());
    let mut published = Box::pin(publish.fuse());
    let is_removed = tokio::select! {
        () = &mut published => false,
        () = core.state().lifecycle.wait_for(Lifecycle::serves_client_ports) => false,
        outcome = serve::shutdown(&member.shutdown) => outcome.map(|()| true)?,
    };
    let (mut tracer, mut outcome) = (None, Ok(StopCause::Removed));
    if !is_removed {
        let follow = || close_when_gone::follow_lifecycle(core.raft.state().clone());
        let ports = (listeners.clients, close_when_gone.then(follow));
        tracer = serve::clients(config, tls, ports, &member, &pages, stopping)?;
        stop.serving();
        let ready = async {
            if let Some((self_join, marker)) = joining {
                self_join.finish(&member.lifecycle, &member.shutdown, marker).await;
            }
            rusd_obs::systemd::notify("READY=1");
        };
        let mut ready = Box::pin(ready.fuse());
        outcome = loop {
            tokio::select! {
                biased;
                () = &mut ready => {}
                () = stop.asked() => break Ok(StopCause::Signal),
                outcome = serve::shutdown(&member.shutdown) => {
                    break outcome.map(|()| StopCause::Removed);
                }
                () = &mut published => {}
            }
        };
    }
    if let Err(error) = &outcome {
        tracing::error!(error, "stopping the member");
    }
    drop(published);
    member.lifecycle.report_stopping();
    member.serving.send_replace(false);
    let _ = tokio::time::timeout(
        SHUTDOWN_GUARD_WAIT_MAX,
        core.state().lifecycle.shutdown_guards_dropped(),
    )
    .await;
    if outcome != Ok(StopCause::Removed) {
        core.cluster.transfer_before_stop().await;
    }
    let _ = stop_serving.send(true);
    pages.answered().await;
    core.transport.stop();
    let activity = member.activity.clone();
    end(member, tracer, stop).await;
    if let Some(log) = activity.audit_log() {
        log.flush();
    }
    outcome
}

/// Recovers what the member had, on a thread that may block.
async fn recover(config: &Config, connector: &Connector) -> Result<Booted, String> {
    let (config, ask) = (config.clone(), glue::AskPeers::new(connector.clone()));
    let booted = tokio::task::spawn_blocking(move || boot::boot(&config, &ask)).await;
    let booted = booted.map_err(|error| error.to_string())?;
    booted.map_err(|error| rusd_base::pinned_path::resolve(&error.to_string()).into_owned())
}

/// Ends the actors within the time that a stop may take, then writes the files up.
async fn end(member: Member, tracer: Option<Arc<Tracer>>, stop: &Stop) {
    if tokio::time::timeout(stop.left(), member.stop_actors()).await.is_err() {
        tracing::warn!("the member still works; what it does is in the log");
        return;
    }
    stop.saving();
    let closed = threads::blocking(move || {
        member.checkpointing.stop();
        if let Some(tracer) = tracer {
            tracer.stop();
        }
        member.engine.now().end()
    });
    if let Err(error) = closed.await {
        rt::fatal(&format!("failed to close the engine: {error}"));
    }
}
