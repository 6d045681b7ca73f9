//! Downloads a member's snapshot, and reports how far it is.

use crate::display::printable;
use bytes::Bytes;
use ring::digest::{Context, SHA256};
use rusd_client::{Client, ConnectOptions};
use rusd_pb::etcdserverpb::maintenance_client::MaintenanceClient;
use rusd_pb::etcdserverpb::{SnapshotRequest, StatusResponse};
use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

/// Longest wait for the next part of a snapshot. A member may first read its whole store.
const SILENCE_MAX: Duration = Duration::from_secs(300);

/// Saves the snapshot to a file without a name in `scratch`, and verifies its digest. Also returns
/// the member's status from just before. `progress` gets the bytes so far and in all.
pub fn snapshot(
    options: &ConnectOptions,
    endpoint: &str,
    scratch: &Path,
    progress: impl FnMut(u64, u64),
) -> Result<(File, StatusResponse), String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = runtime.map_err(|error| error.to_string())?.block_on(async {
        let client = Client::connect(options, &[endpoint.to_owned()]);
        let client = client.map_err(|error| format!("TLS: {error}"))?;
        let status = async |members, request| MaintenanceClient::new(members).status(request).await;
        let timeout = options.dial_timeout + options.command_timeout;
        match client.unary(timeout, Default::default(), status).await {
            Ok(status) => Ok((receive(&client, scratch, progress).await?, status)),
            Err(error) => Err(options.explain(&client.members().urls().concat(), &error).await),
        }
    });
    result.map_err(|error: String| printable(error.as_bytes()))
}

async fn receive(
    client: &Client,
    scratch: &Path,
    mut progress: impl FnMut(u64, u64),
) -> Result<File, String> {
    let failed = |error: std::io::Error| format!("{}: {error}", scratch.display());
    let mut file = tempfile::tempfile_in(scratch).map_err(failed)?;
    let open = async |members, request| MaintenanceClient::new(members).snapshot(request).await;
    let mut stream = client.unary(SILENCE_MAX, SnapshotRequest {}, open).await?;
    // Each blob is held back until the next one, since the last is the digest.
    let (mut digest, mut held_back, mut received) = (Context::new(&SHA256), Bytes::new(), 0u64);
    loop {
        let message = tokio::time::timeout(SILENCE_MAX, stream.message()).await;
        let message = message.map_err(|_| format!("no data for {SILENCE_MAX:?}"))?;
        let Some(message) = message.map_err(|status| status.message().to_owned())? else { break };
        received += message.blob.len() as u64;
        progress(received, received.saturating_add(message.remaining_bytes));
        let blob = std::mem::replace(&mut held_back, message.blob);
        digest.update(&blob);
        file.write_all(&blob).map_err(failed)?;
    }
    match digest.finish().as_ref() == held_back {
        true => Ok(file),
        false => Err("the snapshot does not match its digest".to_owned()),
    }
}
