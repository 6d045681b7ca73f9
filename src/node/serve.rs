//! Listeners: what is served where, and the line that says so.

use crate::actors::handle::LocalNode;
use crate::actors::shutdown::{ShutdownHandle, ShutdownReason};
use crate::gateway::{self, Gateway};
use crate::grpc::port::{HttpPort, Port, RejectCalls};
use crate::grpc::traces::{self, Tracer};
use crate::grpc::{self, GrpcOptions, Reads};
use crate::http;
use crate::http::waiting::{PeerPortEnv, WaitStatus};
use crate::node::scrape::{self, Scrape};
use crate::node::start::Member;
use crate::v2http;
use parking_lot::Mutex;
use rusd_base::release;
use rusd_base::threads;
use rusd_base::url::Url;
use rusd_config::settings::{Config, MetricsDetail, TlsConfig};
use rusd_obs::log::known;
use rusd_pb::etcdserverpb as rpc;
use rusd_rafthttp::{disk_notice, log_sample, stores};
use rusd_transport::app::App;
use rusd_transport::connection_workers::EdgeThreads;
use rusd_transport::http1::{Answers, Signal};
use rusd_transport::listen::{self, Listener, PortGate, ServeOptions};
use rusd_transport::tls::{self, TlsInfo};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Shortest interval of watch progress notices (etcd: minWatchProgressInterval).
const WATCH_PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// How long a stop waits for clients of HTTP/1 to take the ends of their answers: they are on their
/// way at once, and an operator waits.
const LAST_WORDS_TIMEOUT: Duration = Duration::from_millis(500);

/// TLS of the two kinds of ports.
pub struct Tls {
    pub client: Option<Arc<TlsInfo>>,
    pub peer: Option<Arc<TlsInfo>>,
}

/// Bound sockets with the URL each stands for.
#[derive(Clone)]
pub struct Listeners {
    pub peer: Vec<(Url, Arc<Listener>)>,
    pub clients: ClientPorts,
    pub metrics: Vec<(Url, Arc<Listener>)>,
}

#[derive(Clone)]
pub struct ClientPorts {
    /// gRPC, and HTTP unless [`ClientPorts::http`] has its own.
    pub client: Vec<ClientPort>,
    pub http: Vec<ClientPort>,
}

/// One client port: `http://` and `https://` URLs of the same address share it.
#[derive(Clone)]
pub struct ClientPort {
    pub listener: Arc<Listener>,
    /// The first of its URLs.
    pub url: Url,
    pub address: String,
    pub plain: bool,
    pub tls: bool,
}

/// TLS from the flags; self-made certificates where `auto-tls` asks for them.
pub fn tls(config: &Config) -> Result<Tls, String> {
    let hosts = |urls: &[Url]| -> Vec<String> { urls.iter().map(|url| url.host.clone()).collect() };
    let client =
        endpoint(config, &config.client_tls, "client", &hosts(&config.listen_client_urls))?;
    let peer = endpoint(config, &config.peer_tls, "peer", &hosts(&config.listen_peer_urls))?;
    Ok(Tls { client, peer })
}

fn endpoint(
    config: &Config,
    flags: &TlsConfig,
    kind: &str,
    hosts: &[String],
) -> Result<Option<Arc<TlsInfo>>, String> {
    let path = |text: &str| (!text.is_empty()).then(|| PathBuf::from(text));
    let mut info = TlsInfo {
        cert_file: path(&flags.cert_file),
        key_file: path(&flags.key_file),
        trusted_ca_file: path(&flags.trusted_ca_file),
        client_cert_file: path(&flags.client_cert_file),
        client_key_file: path(&flags.client_key_file),
        crl_file: path(&flags.crl_file),
        client_cert_auth: flags.client_cert_auth,
        allowed_cn: flags.allowed_cn.clone(),
        allowed_hostname: flags.allowed_hostname.clone(),
        skip_client_san_verify: flags.skip_client_san_verification,
        ..TlsInfo::default()
    };
    if flags.auto_tls && info.is_empty() {
        let dir = config.data_dir.join("fixtures").join(kind);
        info = tls::self_cert(&dir, hosts, config.self_signed_cert_validity, kind == "peer")
            .map_err(|error| error.to_string())?;
    }
    tls::known_suites(&flags.cipher_suites).map_err(|error| error.to_string())?;
    info.cipher_suites = flags.cipher_suites.clone();
    info.min_version = flags.tls_min_version.name().map(str::to_owned);
    info.max_version = flags.tls_max_version.name().map(str::to_owned);
    if info.is_empty() && info.trusted_ca_file.is_none() {
        return Ok(None);
    }
    Ok(Some(Arc::new(info)))
}

/// Binds every port before anything else happens, as etcd does.
pub fn bind(config: &Config) -> Result<Listeners, String> {
    let one = |url: &Url| -> Result<Arc<Listener>, String> {
        listen::bind_with(url, config.socket_reuse_port)
            .map(Arc::new)
            .map_err(|error| error.to_string())
    };
    let each = |urls: &[Url]| -> Result<Vec<(Url, Arc<Listener>)>, String> {
        urls.iter().map(|url| Ok((url.clone(), one(url)?))).collect()
    };
    let shared = |urls: &[Url]| -> Result<Vec<ClientPort>, String> {
        let mut ports: Vec<ClientPort> = Vec::new();
        for url in urls {
            let address = url.socket_path();
            if let Some(port) = ports.iter_mut().find(|port| port.address == address) {
                port.plain |= !url.is_tls();
                port.tls |= url.is_tls();
                continue;
            }
            let (plain, tls) = (!url.is_tls(), url.is_tls());
            ports.push(ClientPort { listener: one(url)?, url: url.clone(), address, plain, tls });
        }
        Ok(ports)
    };
    Ok(Listeners {
        peer: each(&config.listen_peer_urls)?,
        clients: ClientPorts {
            client: shared(&config.listen_client_urls)?,
            http: shared(&config.listen_client_http_urls)?,
        },
        metrics: each(&config.listen_metrics_urls)?,
    })
}

/// What health checks read: a key that need not exist.
fn health_key() -> rpc::RangeRequest {
    rpc::RangeRequest { key: "health".into(), serializable: true, ..rpc::RangeRequest::default() }
}

async fn stopped(mut stopping: watch::Receiver<bool>) {
    let _ = stopping.wait_for(|stop| *stop).await;
}

fn spawn(
    listener: Arc<Listener>,
    options: ServeOptions,
    app: impl App,
    stop: watch::Receiver<bool>,
) {
    spawn_gated(listener, None, options, app, stop);
}

fn spawn_gated(
    listener: Arc<Listener>,
    gate: Option<PortGate>,
    options: ServeOptions,
    app: impl App,
    stop: watch::Receiver<bool>,
) {
    tokio::spawn(async move {
        if let Err(error) = listen::serve_gated(listener, gate, options, app, stopped(stop)).await {
            crate::actors::rt::fatal(&error.to_string());
        }
    });
}

fn options_for(url: &Url, tls: &Option<Arc<TlsInfo>>) -> ServeOptions {
    let tls = tls.clone().filter(|_| url.is_tls());
    ServeOptions { tls, plain: !url.is_tls(), ..ServeOptions::default() }
}

/// Serves all ports for a process that is no member of a cluster, until the result is dropped.
#[must_use]
pub fn waiting(
    tls: &Tls,
    listeners: &Listeners,
    status: watch::Receiver<WaitStatus>,
    env: Arc<dyn PeerPortEnv>,
) -> watch::Sender<bool> {
    let Listeners { peer, clients, metrics } = listeners.clone();
    let (serving, pages) =
        (watch::Sender::new(false), http::waiting::client_router(status.clone()));
    let peer_router = http::waiting::peer_router(status, env);
    for (url, listener) in peer {
        let options = ServeOptions { peer: true, ..options_for(&url, &tls.peer) };
        spawn(listener, options, peer_router.clone(), serving.subscribe());
    }
    for (url, listener) in metrics {
        spawn(listener, options_for(&url, &tls.client), pages.clone(), serving.subscribe());
    }
    for port in clients.client.into_iter().chain(clients.http) {
        let tls = tls.client.clone().filter(|_| port.tls);
        let options = ServeOptions { tls, plain: port.plain, ..ServeOptions::default() };
        let app = Port { calls: RejectCalls, pages: pages.clone() };
        spawn(port.listener, options, app, serving.subscribe());
    }
    serving
}

/// Serves the peer ports.
pub fn peers(
    tls: &Tls,
    listeners: Vec<(Url, Arc<Listener>)>,
    member: &Member,
    stopping: &watch::Receiver<bool>,
) {
    let (core, reads) = (&member.core, member.reads.clone());
    let (shared, store) = (core.raft.state().clone(), member.store.clone());
    let hash = Arc::new(move |rev| shared.require_store().and_then(|()| reads.hash_kv(rev)));
    let stores = stores::router(member.stores.clone(), move |asked| store.serve_peer(asked));
    let (keeper, state) = (member.disk_keeper.clone(), core.raft.state().clone());
    let disks = disk_notice::notice_router(core.transport.clone(), move |peer, is_full| {
        keeper.peer_notice(peer, is_full);
        state.disk.status().report(state.lifecycle.get(), peer)
    });
    let pages = http::peer_router(core.clone(), hash);
    let history = member.history.clone();
    let samples = log_sample::router(core.transport.clone(), move |range| history.sample(range));
    let own = stores.merge(disks).merge(samples);
    let app = core.transport.router().merge(pages).merge(own).fallback(http::not_found);
    for (url, listener) in listeners {
        let options = ServeOptions { peer: true, ..options_for(&url, &tls.peer) };
        spawn(listener, options, app.clone(), stopping.clone());
    }
}

fn announce(port: &ClientPort) {
    let secure = if port.tls { "securely" } else { "insecurely" };
    tracing::info!("traffic" = secure, address = %port.address, "serving client traffic");
    tracing::info!("{}", known::SERVES);
}

/// The pages of the ports that clients use, and who may see them.
pub struct Pages {
    state: http::ClientHttp,
    access: http::AccessControl,
    answers: Answers,
}

impl Pages {
    /// Pages about this member.
    pub fn new(config: &Config, tls: &Tls, core: &Arc<LocalNode>, reads: &Arc<Reads>) -> Pages {
        scrape::constants(config, core.raft.state());
        let scrape = Scrape {
            shared: core.raft.state().clone(),
            reader: reads.reader.clone(),
            prefix_quotas: core.prefix_quotas.clone(),
            tls: tls.client.iter().chain(&tls.peer).cloned().collect(),
            turn: Mutex::default(),
        };
        let local = reads.clone();
        let state = http::ClientHttp {
            node: core.clone(),
            before_metrics: Arc::new(move || scrape.read()),
            local_read: Arc::new(move || local.reader.range(&health_key()).map(|_| ())),
            request_timeout: core.raft.request_timeout(),
            v2: false,
        };
        let cors = config.cors.iter().cloned().collect();
        let hosts = config.host_whitelist.iter().cloned().collect();
        let access = http::AccessControl { cors, hosts };
        Pages { state, access, answers: Answers::default() }
    }

    /// Waits until clients of HTTP/1 have the ends of their answers, which a stop gives them.
    pub async fn answered(&self) {
        if tokio::time::timeout(LAST_WORDS_TIMEOUT, self.answers.over()).await.is_err() {
            tracing::warn!("there are clients who do not read their answers to the end");
        }
    }

    fn guarded(&self, router: axum::Router) -> axum::Router {
        http::with_access_control(router.fallback(http::not_found), self.access.clone())
    }
}

/// Serves metrics and health, also while there is no leader yet. As in etcd, `--host-whitelist` is
/// for the other ports.
pub fn metrics(
    tls: &Tls,
    ports: Vec<(Url, Arc<Listener>)>,
    pages: &Pages,
    stopping: &watch::Receiver<bool>,
) {
    let app = http::metrics_router(pages.state.clone()).fallback(http::not_found);
    for (url, listener) in ports {
        spawn(listener, options_for(&url, &tls.client), app.clone(), stopping.clone());
        tracing::info!(address = %url, "serving metrics");
    }
}

/// What makes spans of the calls, if they are wanted. As in etcd, nobody looks whether there is a
/// collector, and the member serves without one.
fn tracer(config: &Config) -> Option<Arc<Tracer>> {
    if !config.experimental_enable_distributed_tracing {
        return None;
    }
    let address = &config.experimental_distributed_tracing_address;
    let service = &config.experimental_distributed_tracing_service_name;
    let instance = &config.experimental_distributed_tracing_instance_id;
    let settings = traces::Settings {
        address: address.clone(),
        service: service.clone(),
        instance: Some(instance.clone()).filter(|id| !id.is_empty()),
        of_a_million: config.experimental_distributed_tracing_sampling_rate,
    };
    match Tracer::start(&settings) {
        Ok(tracer) => {
            tracing::debug!(
                address,
                "service-name" = service,
                "service-instance-id" = instance,
                "distributed tracing enabled"
            );
            tracing::info!("distributed tracing setup enabled");
            Some(Arc::new(tracer))
        }
        Err(error) => {
            tracing::warn!(address, error, "no traces are exported");
            None
        }
    }
}

/// Serves the client ports, and says so once for each. What makes spans of their calls, if any, is
/// to be stopped after them. The ports refuse connections while `are_closed` is true.
pub fn clients(
    config: &Config,
    tls: &Tls,
    (ports, are_closed): (ClientPorts, Option<watch::Receiver<bool>>),
    member: &Member,
    pages: &Pages,
    stopping: watch::Receiver<bool>,
) -> Result<Option<Arc<Tracer>>, String> {
    let core = &member.core;
    let ids = core.raft.clone();
    let tracer = tracer(config);
    let options = GrpcOptions {
        max_request_bytes: config.max_request_bytes,
        admission: member.admission.clone(),
        max_txn_ops: config.max_txn_ops,
        election_timeout: Duration::from_millis(config.election_timeout_ms),
        slow_read: config.experimental_warning_apply_duration,
        watch_progress_interval: watch_progress_interval(config),
        serving: member.serving.subscribe(),
        activity: member.activity.clone(),
        tracer: tracer.clone(),
        observer: Arc::new(grpc::CallMetrics::at_zero(
            config.metrics == MetricsDetail::Extensive,
            release::minor()
                .has_gates
                .then_some(config.experimental_warning_unary_request_duration),
        )),
        lease_ids: Arc::new(move || ids.next_id()),
    };
    let services = grpc::Services::new(core.clone(), member.reads.clone(), options);
    let stop = Signal(stopping.clone());
    let separate = !ports.http.is_empty();
    let v2 = config.enable_v2;
    let mut routes = http::client_router(http::ClientHttp { v2, ..pages.state.clone() });
    if v2 {
        tracing::warn!("--enable-v2 serves an API that etcd 3.6 does not have");
        let certificates = config.client_tls.client_cert_auth;
        let api = v2http::Api::of_node(
            core.clone(),
            member.admission.clone(),
            certificates,
            stop.clone(),
        )
        .with_audit_log(member.activity.audit_log().cloned());
        routes = routes.merge(api.router());
    }
    // As in etcd, the debug level turns it on too.
    if config.enable_pprof || config.log.level == rusd_obs::log::Level::Debug {
        tracing::info!(path = http::pprof::PREFIX, "pprof is enabled");
        routes = routes.merge(http::pprof::router());
    }
    if config.enable_grpc_gateway {
        let gateway = Gateway::new(services.clone(), config.max_concurrent_streams, stop);
        routes = routes.merge(gateway.router());
    }
    let guarded = |routes| {
        let routes = pages.guarded(routes);
        if config.enable_grpc_gateway && config.client_tls.client_cert_auth {
            gateway::without_names(routes, services.clone())
        } else {
            routes
        }
    };
    let beside_grpc = if separate { axum::Router::new() } else { routes.clone() };
    let web = HttpPort { pages: guarded(routes), services: services.clone() };
    let both = Port { pages: guarded(beside_grpc), calls: services };
    let (keepalive_interval, keepalive_timeout) =
        listen::keepalive(config.grpc_keepalive_interval, config.grpc_keepalive_timeout);
    let threads = EdgeThreads::start(threads::count())
        .map_err(|error| format!("failed to start the threads of client connections: {error}"))?;
    let threads = Arc::new(threads);
    let serve_options = |plain: bool, with_tls: bool| ServeOptions {
        threads: Some(threads.clone()),
        tls: with_tls.then(|| tls.client.clone()).flatten(),
        plain,
        peer: false,
        max_concurrent_streams: config.max_concurrent_streams,
        keepalive_interval: Some(keepalive_interval),
        keepalive_timeout,
        answers: pages.answers.clone(),
        ..ServeOptions::default()
    };
    let gate = |port: &ClientPort| {
        let (url, reuse_port) = (port.url.clone(), config.socket_reuse_port);
        let bind = Box::new(move || listen::bind_with(&url, reuse_port));
        are_closed.clone().map(|is_closed| PortGate { is_closed, bind })
    };
    for port in ports.client {
        let (gate, options) = (gate(&port), serve_options(port.plain, port.tls));
        announce(&port);
        spawn_gated(port.listener, gate, options, both.clone(), stopping.clone());
    }
    for port in ports.http {
        let (gate, options) = (gate(&port), serve_options(port.plain, port.tls));
        announce(&port);
        spawn_gated(port.listener, gate, options, web.clone(), stopping.clone());
    }
    Ok(tracer)
}

/// etcd v3.5.17 `v3rpc/watch.go` NewWatchServer: shorter ones are raised.
fn watch_progress_interval(config: &Config) -> Duration {
    let asked = config.experimental_watch_progress_notify_interval;
    if asked < WATCH_PROGRESS_INTERVAL_MIN {
        tracing::warn!(
            minimum = ?WATCH_PROGRESS_INTERVAL_MIN,
            "adjusting watch progress notify interval to minimum period"
        );
    }
    asked.max(WATCH_PROGRESS_INTERVAL_MIN)
}

/// Waits for a request to shut down. `Ok` if the cluster has removed this member, after the lines
/// with which etcd ends then.
pub async fn shutdown(requests: &ShutdownHandle) -> Result<(), String> {
    if let ShutdownReason::Failed(error) = requests.requested().await {
        return Err(error);
    }
    tracing::warn!(error = known::REMOVED, "server error");
    tracing::warn!("data-dir used by this member must be removed");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_config::testing::serve as config_of;

    #[tokio::test]
    async fn serve_reuse_port_lets_two_bind() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("peer").display().to_string();
        let config = |reuse: bool, port: &str| {
            config_of(&[
                &format!("--listen-client-urls=http://127.0.0.1:{port}"),
                &format!("--advertise-client-urls=http://127.0.0.1:{port}"),
                &format!("--listen-peer-urls=unix://{socket}"),
                &format!("--socket-reuse-port={reuse}"),
            ])
        };
        for reuse in [false, true] {
            let first = bind(&config(reuse, "0")).unwrap();
            let address = first.clients.client[0].listener.local_addr();
            let port = address.rsplit(':').next().unwrap();
            assert_eq!(bind(&config(reuse, port)).is_ok(), reuse);
        }
    }

    #[test]
    fn serve_keepalive_of_the_flags() {
        let seconds = Duration::from_secs;
        for (interval, timeout, want) in [
            (seconds(30), seconds(5), (seconds(30), seconds(5))),
            (Duration::from_millis(10), seconds(5), (seconds(1), seconds(5))),
            (seconds(0), seconds(5), (seconds(7200), seconds(20))),
            (seconds(30), seconds(0), (seconds(7200), seconds(20))),
        ] {
            assert_eq!(listen::keepalive(interval, timeout), want);
        }
    }
}
