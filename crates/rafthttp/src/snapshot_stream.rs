//! A database on its way to another member, made as that takes it.

use super::client::timed_out;
use bytes::Bytes;
use rusd_base::{failpoint, threads};
use rusd_mvcc::backend::{PinMeter, PinUsage};
use rusd_obs::metrics::metrics;
use rusd_storage::image::Image;
use std::io;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;

/// Bytes of the database that are made at a time.
const CHUNK_BYTES: usize = 256 * 1024;
/// Chunks that are made and not yet on the connection.
pub(super) const CHUNKS_MAX: usize = 2;
/// A peer that takes or sends no chunk for this long is gone; etcd's sender would wait for ever. A
/// pause of half as long must not cost the transfer.
pub(super) const STALL_MAX: Duration = Duration::from_secs(60);
/// How often the storage that the database pins is measured while the peer takes nothing.
const PIN_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Reads all of it once; the bytes that it will have.
pub(super) async fn prepare(mut database: Box<dyn Image>) -> io::Result<(Box<dyn Image>, u64)> {
    loop {
        let prepared;
        (database, prepared) = blocking(database, |database| database.prepare()).await?;
        if let Some(size) = prepared {
            return Ok((database, size));
        }
    }
}

/// Sends `head`, which may be empty, and then a database that is prepared.
pub(super) async fn write_chunks(
    head: Bytes,
    mut database: Box<dyn Image>,
    chunks: &mpsc::Sender<Bytes>,
) -> io::Result<()> {
    let mut chunk = head;
    loop {
        if !chunk.is_empty() {
            let taken = tokio::select! {
                taken = timeout(STALL_MAX, chunks.send(chunk)) => taken,
                error = pins_exceeded(database.pin_meter()) => return Err(error),
            };
            let taken = taken.map_err(|_| timed_out("write"))?;
            taken.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
        }
        failpoint::io(failpoint::SNAP_SENDING)?;
        (database, chunk) = blocking(database, |database| database.read(CHUNK_BYTES)).await?;
        if chunk.is_empty() {
            return Ok(());
        }
    }
}

/// Fails if the database pins more storage than the engine allows. May block.
fn check_pins(meter: &PinMeter) -> Result<(), String> {
    let PinUsage { bytes, is_over_limit: true } = meter() else { return Ok(()) };
    metrics().admission_resets.with_label_values(&["pinned"]).inc();
    Err(format!("the snapshot pins {bytes} bytes of storage, which is over the limit"))
}

/// Returns once [`check_pins`] fails.
async fn pins_exceeded(meter: PinMeter) -> io::Error {
    loop {
        tokio::time::sleep(PIN_CHECK_INTERVAL).await;
        let meter = meter.clone();
        if let Ok(Err(error)) = threads::blocking(move || check_pins(&meter)).await {
            return io::Error::other(error);
        }
    }
}

async fn blocking<T: Send + 'static>(
    mut database: Box<dyn Image>,
    work: impl FnOnce(&mut dyn Image) -> Result<T, String> + Send + 'static,
) -> io::Result<(Box<dyn Image>, T)> {
    let done = threads::blocking(move || {
        let done = check_pins(&database.pin_meter()).and_then(|()| work(&mut *database));
        done.map(|done| (database, done))
    });
    done.await.map_err(io::Error::other)?.map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    /// A database of ten chunks, whose pins go over the limit when a flag is set.
    struct Pinning(usize, Arc<AtomicBool>);

    impl Image for Pinning {
        fn prepare(&mut self) -> Result<Option<u64>, String> {
            Ok(Some(10))
        }

        fn read(&mut self, _: usize) -> Result<Bytes, String> {
            self.0 += 1;
            Ok(Bytes::from_static(if self.0 <= 10 { b"x" } else { b"" }))
        }

        fn pin_meter(&self) -> PinMeter {
            let is_over_limit = self.1.clone();
            Arc::new(move || PinUsage { bytes: 7, is_over_limit: is_over_limit.load(Relaxed) })
        }
    }

    /// Sends to a peer that pauses for 31 s after the first chunk.
    async fn write_with_pause(exceeds_limit: bool) -> io::Result<()> {
        let (is_over_limit, (sender, mut chunks)) = (Arc::default(), mpsc::channel(1));
        let database = Box::new(Pinning(0, Arc::clone(&is_over_limit)));
        let peer = async {
            chunks.recv().await;
            tokio::time::sleep(Duration::from_secs(31)).await;
            is_over_limit.store(exceeds_limit, Relaxed);
            while !exceeds_limit && chunks.recv().await.is_some() {}
            std::future::pending().await
        };
        tokio::select! {
            written = write_chunks(Bytes::new(), database, &sender) => written,
            never = peer => never,
        }
    }

    #[tokio::test]
    async fn snapshot_to_a_paused_peer_ends_only_when_it_pins_too_much() {
        let (within, beyond) = tokio::join!(write_with_pause(false), write_with_pause(true));
        within.unwrap();
        assert!(beyond.unwrap_err().to_string().contains("pins 7 bytes"));
    }
}
