//! The probe of a peer: its round trip, its clock, and a warning while it does not answer.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use http::{Method, StatusCode};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::time::{MissedTickBehavior, interval_at};

use super::super::PROBE_INTERVAL;
use super::super::client;
use super::Contact;
use rusd_base::clock::{Clock, SystemClock};

/// A time of day, and a few words.
const ANSWER_BYTES_MAX: usize = 1024;

/// Measures the round trip, for metrics, and warns while the peer does not answer.
pub(super) async fn probe_loop(contact: Arc<Contact>) {
    let start = tokio::time::Instant::now() + PROBE_INTERVAL;
    let mut ticks = interval_at(start, PROBE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let begin = SystemClock.now();
        let probed = probe(&contact).await;
        if probed.is_ok() {
            contact.counters.round_trip.observe(begin.elapsed().as_secs_f64());
        }
        if let Err(error) = probed
            && contact.may_warn()
        {
            tracing::warn!(
                "remote-peer-id" = %contact.id,
                %error,
                "prober detected unhealthy status"
            );
        }
    }
}

async fn probe(contact: &Contact) -> io::Result<()> {
    let url = contact.picker.pick()?;
    let headers = http::HeaderMap::new();
    let request = client::request(Method::GET, &url, "/raft/probing", headers, Bytes::new())?;
    let config = &contact.context.config;
    let asked = SystemClock.unix().as_secs_f64();
    let (response, connection) =
        contact.connections.send(config, &url, request, config.read_timeout).await?;
    match response.status() {
        StatusCode::OK => {
            let body =
                client::read_all(response.into_body(), ANSWER_BYTES_MAX, config.read_timeout)
                    .await?;
            connection.keep();
            if let Some(theirs) = time_in(&body) {
                // It has read its clock at some moment between question and answer.
                let nearest = theirs.max(asked).min(SystemClock.unix().as_secs_f64());
                contact.counters.clock_offset.set(theirs - nearest);
            }
            Ok(())
        }
        status => Err(io::Error::other(format!("got unexpected HTTP status code {status}"))),
    }
}

/// Seconds since 1970.
fn time_in(answer: &[u8]) -> Option<f64> {
    let answer: serde_json::Value = serde_json::from_slice(answer).ok()?;
    let time = OffsetDateTime::parse(answer.get("Now")?.as_str()?, &Rfc3339).ok()?;
    Some((time - OffsetDateTime::UNIX_EPOCH).as_seconds_f64())
}
