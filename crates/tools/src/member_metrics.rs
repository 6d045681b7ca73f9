//! Reads `/metrics` at a member's client URL. Unlike a gRPC call, that needs no login, and so no
//! leader.

use rusd_base::clock::{Clock as _, SystemClock};
use rusd_client::ConnectOptions;
use rusd_pb::etcdserverpb as rpc;
use rusd_transport::web::{Question, Web};
use std::collections::BTreeMap;
use std::error::Error;
use std::ops::Range;
use std::time::UNIX_EPOCH;

/// One scrape of a member.
#[derive(Debug, Default)]
pub struct MemberMetrics {
    pub series: BTreeMap<String, f64>,
    /// Bounds of the seconds by which the member's clock is ahead of this machine's.
    pub clock: Option<Range<f64>>,
}

impl MemberMetrics {
    /// Scrapes the server at `url`. An error names the URL.
    pub async fn at(options: &ConnectOptions, url: &str) -> Result<MemberMetrics, String> {
        let url = format!("{url}/metrics");
        scrape(options, &url).await.map_err(|error| format!("{url}: {error}"))
    }

    /// Scrapes a member at the URLs that it advertises. It checks the ID, because a URL may be that
    /// of a load balancer.
    pub async fn of(
        options: &ConnectOptions,
        member: &rpc::Member,
    ) -> Result<MemberMetrics, String> {
        let id = format!("etcd_server_id{{server_id=\"{:x}\"}}", member.id);
        let mut reason = "it has never started".to_owned();
        for url in &member.client_ur_ls {
            reason = match MemberMetrics::at(options, url).await {
                Ok(metrics) if metrics.series.contains_key(&id) => return Ok(metrics),
                Ok(_) => format!("another member responds at {url}"),
                Err(error) => error,
            };
        }
        Err(reason)
    }

    /// Whether the program is rusd, and not the etcd that it emulates.
    pub fn is_rusd(&self) -> bool {
        self.series.keys().any(|series| series.starts_with("rusd_"))
    }

    pub fn lacks_leader(&self) -> bool {
        self.series.get("etcd_server_has_leader") == Some(&0.0)
    }
}

async fn scrape(options: &ConnectOptions, url: &str) -> Result<MemberMetrics, Box<dyn Error>> {
    let request = Question {
        method: ::http::Method::GET,
        uri: url.parse()?,
        form: String::new(),
        wait: options.command_timeout,
    };
    let sent = SystemClock.unix().as_secs_f64();
    let response = Web::trusting(options.tls(), "")?.ask(&request).await?;
    let received = SystemClock.unix().as_secs_f64();
    if !response.status.is_success() {
        return Err(response.status.to_string().into());
    }
    let date = response.headers.get("date");
    let date = date.and_then(|date| httpdate::parse_http_date(date.to_str().ok()?).ok());
    let date = date.and_then(|date| Some(date.duration_since(UNIX_EPOCH).ok()?.as_secs_f64()));
    let text = String::from_utf8_lossy(&response.body);
    let series = text.lines().filter_map(|line| {
        let (name, value) = line.rsplit_once(' ')?;
        Some((name.to_owned(), value.parse().ok()?))
    });
    // The date has whole seconds.
    let clock = date.map(|date| date - received..date + 1.0 - sent);
    Ok(MemberMetrics { series: series.collect(), clock })
}
