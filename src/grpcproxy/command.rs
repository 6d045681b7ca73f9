//! `grpc-proxy start`: from its options to TLS, ports and the proxy that answers there (etcd
//! v3.5.17 `server/etcdmain/grpc_proxy.go`).

use super::{Options, Proxy, Registration};
use crate::grpc::port::Port;
use crate::http::not_found;
use rusd_base::url::{Url, split_host_port};
use rusd_client::Dialer;
use rusd_obs::log::{Level, LogConfig, Note};
use rusd_obs::systemd;
use rusd_tools::daemon;
use rusd_tools::grpc_proxy_args::{DialTls, GrpcProxyConfig};
use rusd_tools::srv_discovery::{self, Discovery};
use rusd_transport::listen::{self, Listener, ServeOptions};
use rusd_transport::tls::{self, Connector, TlsInfo};
use rusd_transport::web::Web;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// What HTTP/2 is called in a TLS handshake.
const HTTP_2: &[u8] = b"h2";

/// Runs until the process is ended. Otherwise what went wrong, in etcd's words.
pub fn run(config: &GrpcProxyConfig, running: &Note) -> Result<(), String> {
    let level = if config.debug { Level::Debug } else { Level::Info };
    daemon::run(LogConfig { level, ..LogConfig::default() }, running, serve(config))
}

fn text(error: io::Error) -> String {
    error.to_string()
}

async fn serve(config: &GrpcProxyConfig) -> Result<(), String> {
    let listen_tls = listen_tls(config).map_err(text)?;
    let is_tls = listen_tls.is_some();
    let address = &config.listen_addr;
    let scheme = if is_tls { "https" } else { "http" };
    split_host_port(address).map_err(|why| format!("listen tcp: {why}"))?;
    let url = Url::parse(&format!("{scheme}://{address}"))?;
    let listener = listen::bind(&url).map_err(text)?;
    tracing::info!(address, "listening for gRPC proxy client requests");
    let options = options(config, listen_tls.as_ref()).await?;
    let (proxy, pages, watching) = Proxy::start(options).await;
    let pages = pages.fallback(not_found);
    let (keepalive_interval, keepalive_timeout) =
        listen::keepalive(config.grpc_keepalive.0, config.grpc_keepalive.1);
    let serving = ServeOptions {
        tls: listen_tls.clone(),
        plain: !is_tls,
        max_concurrent_streams: config.max_concurrent_streams,
        keepalive_interval: Some(keepalive_interval),
        keepalive_timeout,
        ..ServeOptions::default()
    };
    let metrics = metrics_port(config)?;
    let client_port = Port { calls: proxy, pages: pages.clone() };
    let clients = listen::serve(listener, serving, client_port, std::future::pending());
    let pages = async {
        let Some((url, listener)) = metrics else { return std::future::pending().await };
        let tls = listen_tls.clone().filter(|_| url.is_tls());
        let serving = ServeOptions { tls, plain: !url.is_tls(), ..ServeOptions::default() };
        tracing::info!("gRPC proxy server metrics URL serving");
        listen::serve(listener, serving, pages, std::future::pending()).await
    };
    tracing::info!(address, "started gRPC proxy");
    systemd::notify("READY=1");
    tokio::select! {
        ended = clients => ended.map_err(text),
        ended = pages => ended.map_err(text),
        _ = watching => Err("the watches of the proxy have failed".to_owned()),
    }
}

fn metrics_port(config: &GrpcProxyConfig) -> Result<Option<(Url, Listener)>, String> {
    if config.metrics_addr.is_empty() {
        return Ok(None);
    }
    let url = Url::parse(&config.metrics_addr)
        .map_err(|why| format!("cannot parse {:?}: {why}", config.metrics_addr))?;
    let listener = listen::bind(&url).map_err(text)?;
    tracing::info!(address = %url, "gRPC proxy listening for metrics");
    Ok(Some((url, listener)))
}

/// TLS for clients, if there is any.
fn listen_tls(config: &GrpcProxyConfig) -> io::Result<Option<Arc<TlsInfo>>> {
    let flags = &config.listen_tls;
    tls::known_suites(&flags.cipher_suites)?;
    let mut info = TlsInfo {
        cert_file: flags.cert_file.clone(),
        key_file: flags.key_file.clone(),
        trusted_ca_file: flags.trusted_ca_file.clone(),
        ..TlsInfo::default()
    };
    if info.is_empty() && info.trusted_ca_file.is_none() {
        if !flags.auto_tls {
            return Ok(None);
        }
        let dir = config.data_dir.join("fixtures").join("proxy");
        let hosts = [config.listen_addr.clone()];
        info = tls::self_cert(&dir, &hosts, flags.self_signed_cert_validity, false)?;
    }
    info.crl_file.clone_from(&flags.client_crl_file);
    info.cipher_suites.clone_from(&flags.cipher_suites);
    info.min_version = flags.min_version.name().map(str::to_owned);
    info.max_version = flags.max_version.name().map(str::to_owned);
    tracing::info!("tls-info" = shown(&info), "gRPC proxy server TLS");
    Ok(Some(Arc::new(info)))
}

fn path(path: Option<&PathBuf>) -> String {
    path.map(|path| path.display().to_string()).unwrap_or_default()
}

fn shown(info: &TlsInfo) -> String {
    format!(
        "cert = {}, key = {}, trusted-ca = {}, crl-file = {}",
        path(info.cert_file.as_ref()),
        path(info.key_file.as_ref()),
        path(info.trusted_ca_file.as_ref()),
        path(info.crl_file.as_ref())
    )
}

/// TLS to the members. A common name in the certificate would be the name of every client of the
/// proxy.
fn dial_tls(flags: &DialTls) -> io::Result<TlsInfo> {
    let info = TlsInfo {
        cert_file: flags.cert.clone(),
        key_file: flags.key.clone(),
        trusted_ca_file: flags.cacert.clone(),
        insecure_skip_verify: flags.insecure_skip_tls_verify,
        ..TlsInfo::default()
    };
    info.client_config(&[])?;
    if let Some(name) = info.own_common_name()? {
        let file = path(info.cert_file.as_ref());
        return Err(io::Error::other(format!("cert has non empty Common Name ({name}): {file}")));
    }
    if flags.insecure_skip_tls_verify {
        tracing::warn!(
            "--insecure-skip-tls-verify was given: the certificates of the members are not checked"
        );
    }
    Ok(info)
}

async fn options(
    config: &GrpcProxyConfig,
    listen_tls: Option<&Arc<TlsInfo>>,
) -> Result<Options, String> {
    let discovery = Discovery {
        domain: &config.discovery_srv,
        name: &config.discovery_srv_name,
        insecure: config.insecure_discovery,
        trusted_ca_file: config.dial_tls.cacert.as_ref(),
    };
    let discovered = discovery.members().await?;
    let mut endpoints: Vec<String> = discovered.iter().map(srv_discovery::url).collect();
    if endpoints.is_empty() {
        endpoints.clone_from(&config.endpoints);
    }
    if endpoints.is_empty() {
        return Err("etcdclient: no available endpoints".to_owned());
    }
    let flags = &config.dial_tls;
    let is_tls = *flags != DialTls::default();
    let dial_tls = dial_tls(flags).map_err(text)?;
    if is_tls {
        tracing::info!("tls-info" = shown(&dial_tls), "gRPC proxy client TLS");
    }
    let dialer = |info: &Arc<TlsInfo>, is_tls| Dialer {
        connector: Connector::new(info.clone(), vec![HTTP_2.to_vec()]),
        is_tls,
        keepalive: config.dial_keepalive,
        pings_when_idle: config.permit_without_stream,
    };
    let own_tls = listen_tls.cloned().unwrap_or_default();
    Ok(Options {
        endpoints,
        dialer: dialer(&Arc::new(dial_tls.clone()), is_tls),
        sync_interval: config.endpoints_auto_sync_interval,
        namespace: config.namespace.clone(),
        registration: Registration {
            advertised: config.advertise_client_url.clone(),
            prefix: config.resolver_prefix.clone(),
            ttl: config.resolver_ttl,
        },
        own_dialer: dialer(&own_tls, listen_tls.is_some()),
        web: Web::trusting(dial_tls, "").map_err(text)?,
        sent_bytes_max: config.max_send_bytes,
        received_bytes_max: config.max_recv_bytes,
        is_ordered: config.is_ordered,
    })
}
