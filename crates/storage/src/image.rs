//! An image of the store as one bbolt file, made while it is read: Maintenance.Snapshot, and
//! whatever else wants etcd's `db` of this moment.
//!
//! The first bytes of the file say how many pages it has and where its root is, so there are two
//! passes over the same view: one that writes into nothing and makes the plan, one that writes.
//! Why not a temporary file: see docs/decisions/snapshot-in-two-passes.md.

use super::engine::{Rows, View};
use bytes::{BufMut as _, Bytes, BytesMut, buf};
use rusd_bbolt::{PAGE_BYTES, Plan, WriteError, Writer};
use rusd_mvcc::BUCKETS;
use rusd_mvcc::backend::{BackendError, PinMeter, PinUsage, RowReader as _};
use std::sync::Arc;

/// Rows of the first pass that one slice looks at.
const SIZING_ROWS: usize = 65_536;
/// After so many bytes of rows a pass lets others have the processor. The kernel would leave it to
/// the pass for milliseconds, at each of the threads that a put goes through.
const TURN_BYTES: usize = 128 * 1024;

/// Why an image cannot be made, or not be made to its end.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    #[error(transparent)]
    Engine(#[from] BackendError),
    /// A row does not fit into the format.
    #[error(transparent)]
    Row(#[from] WriteError),
    /// Two passes over one view differ: a bug of this program or of the engine.
    #[error("image: {found} pages were made, {planned} were planned")]
    Unplanned {
        /// In the first pass.
        planned: u64,
        /// In the second.
        found: u64,
    },
    /// It cannot go on.
    #[error("the image has failed before")]
    FailedBefore,
}

/// One pass over all buckets, a row at a time.
struct Pass<W> {
    view: View,
    /// The next bucket to begin.
    bucket: usize,
    rows: Option<Rows>,
    writer: Writer<W>,
    /// Of the rows since others had their turn.
    turn_bytes: usize,
}

impl<W: std::io::Write> Pass<W> {
    fn new(view: View, writer: Writer<W>) -> Pass<W> {
        Pass { view, bucket: 0, rows: None, writer, turn_bytes: 0 }
    }

    /// Takes a row, or begins a bucket; false at the end.
    fn step(&mut self) -> Result<bool, ImageError> {
        if let Some(row) = self.rows.as_mut().and_then(Iterator::next) {
            let (key, value) = row?;
            self.writer.row(&key, &value)?;
            self.turn_bytes += key.len() + value.len();
            if self.turn_bytes >= TURN_BYTES {
                self.turn_bytes = 0;
                std::thread::yield_now();
            }
            return Ok(true);
        }
        let Some((name, bucket)) = BUCKETS.get(self.bucket) else { return Ok(false) };
        // Every bucket is there, empty or not: etcd's tools end when one is missing.
        self.writer.bucket(name.as_bytes())?;
        self.rows.insert(self.view.rows(*bucket)).lend();
        self.bucket += 1;
        Ok(true)
    }
}

/// Writes a view's pages in one pass. `sink` is handed them in order, some `chunk` bytes at a time.
pub(super) fn write(
    view: View,
    chunk: usize,
    sink: &mut dyn FnMut(&[u8]) -> std::io::Result<()>,
) -> Result<Plan, ImageError> {
    let refused = |error| ImageError::Row(WriteError::Io(error));
    let mut pass = Pass::new(view, Writer::new(Vec::new()));
    while pass.step()? {
        let made = pass.writer.out();
        if made.len() >= chunk {
            sink(made).map_err(refused)?;
            made.clear();
        }
    }
    let (plan, rest) = pass.writer.finish()?;
    sink(&rest).map_err(refused)?;
    Ok(plan)
}

/// What makes an image while a client or a member that is behind reads it. Its calls block, but not
/// for long; the text of an error is for the log.
pub trait Image: Send + 'static {
    /// Gets ready, a slice of the work at a time, so that whoever waits can give up between them;
    /// the bytes of the image once they are known.
    fn prepare(&mut self) -> Result<Option<u64>, String>;
    /// The next bytes, when it is ready: as many as asked for, fewer at the end, and then none.
    fn read(&mut self, bytes: usize) -> Result<Bytes, String>;
    /// Measures the storage that the image pins. Its holder drops it when that is over the limit.
    fn pin_meter(&self) -> PinMeter {
        Arc::new(PinUsage::default)
    }
}

pub struct StoreImage {
    txid: u64,
    pin_meter: PinMeter,
    /// The first pass, until it has made the plan.
    sizing: Option<Pass<std::io::Sink>>,
    plan: Option<Plan>,
    /// The second pass, until the last page is written.
    pass: Option<Pass<buf::Writer<BytesMut>>>,
    /// What that has left.
    rest: BytesMut,
    left: u64,
}

impl StoreImage {
    /// Begins with the first pass.
    pub fn new(view: View) -> StoreImage {
        let (txid, pin_meter) = (view.consistent_index(), view.pin_meter());
        let sizing = Some(Pass::new(view, Writer::planning()));
        let rest = BytesMut::new();
        StoreImage { txid, pin_meter, sizing, plan: None, pass: None, rest, left: 0 }
    }

    /// Looks at `rows` more rows of the first pass.
    fn size(&mut self, rows: usize) -> Result<Option<u64>, ImageError> {
        if self.plan.is_some() {
            return Ok(Some(self.left));
        }
        let mut sizing = self.sizing.take().ok_or(ImageError::FailedBefore)?;
        for _ in 0..rows {
            if !sizing.step()? {
                let (plan, _) = sizing.writer.finish()?;
                let metas = BytesMut::from(&plan.meta_pages(self.txid)[..]);
                self.pass = Some(Pass::new(sizing.view, Writer::new(metas.writer())));
                self.left = plan.file_bytes();
                self.plan = Some(plan);
                return Ok(Some(self.left));
            }
        }
        self.sizing = Some(sizing);
        Ok(None)
    }

    fn next(&mut self, bytes: usize) -> Result<Bytes, ImageError> {
        if let Some(lacking) = bytes.checked_sub(self.made().len()) {
            // Pages are made whole, and one may bring a branch with it.
            self.made().reserve(lacking + 2 * PAGE_BYTES);
        }
        while self.made().len() < bytes && self.make()? {}
        let made = self.made();
        let read = made.split_to(bytes.min(made.len())).freeze();
        self.left -= read.len() as u64;
        Ok(read)
    }

    /// Bytes that are made and not read.
    fn made(&mut self) -> &mut BytesMut {
        self.pass.as_mut().map_or(&mut self.rest, |pass| pass.writer.out().get_mut())
    }

    /// Makes more of the file; false at its end.
    fn make(&mut self) -> Result<bool, ImageError> {
        let Some(pass) = &mut self.pass else { return Ok(false) };
        if !pass.step()?
            && let Some(pass) = self.pass.take()
        {
            let (found, rest) = pass.writer.finish()?;
            if let Some(plan) = self.plan.as_ref().filter(|plan| **plan != found) {
                return Err(ImageError::Unplanned { planned: plan.pages, found: found.pages });
            }
            self.rest = rest.into_inner();
        }
        Ok(true)
    }
}

impl Image for StoreImage {
    fn prepare(&mut self) -> Result<Option<u64>, String> {
        self.size(SIZING_ROWS).map_err(|error| error.to_string())
    }

    fn read(&mut self, bytes: usize) -> Result<Bytes, String> {
        self.next(bytes).map_err(|error| error.to_string())
    }

    fn pin_meter(&self) -> PinMeter {
        self.pin_meter.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::Engine;
    use crate::testing::{batch, new_engine};
    use rusd_bbolt::testing::{Buckets, content};
    use rusd_bbolt::{Db, Direction};
    use rusd_mvcc::backend::{Backend, Bucket};

    fn put(engine: &Engine, index: u64, bucket: Bucket, key: &[u8], value: Vec<u8>) {
        engine.submit(batch(index, vec![(bucket, key.to_vec().into(), Some(value.into()))]));
    }

    /// Reads the rest of an image whose first bytes are in `file`, and checks the whole.
    fn finish(mut image: StoreImage, mut file: Vec<u8>, bytes: usize) -> (Bytes, Buckets) {
        while image.size(1_000).unwrap().is_none() {}
        let total = file.len() as u64 + image.left;
        while image.left > 0 {
            let part = image.read(bytes).unwrap();
            assert!(part.len() == bytes || image.left == 0);
            file.extend_from_slice(&part);
            assert_eq!(image.left, total - file.len() as u64);
        }
        assert!(image.read(bytes).unwrap().is_empty());
        let db = Db::open(Bytes::from(file)).unwrap();
        db.check().unwrap();
        (db.source().clone(), content(&db, Direction::Forward))
    }

    #[test]
    fn an_image_is_of_one_moment() {
        let (_tmp, engine) = new_engine();
        for n in 1..=3_000u64 {
            put(&engine, n, Bucket::Key, &n.to_be_bytes(), vec![n as u8; 1 + (n % 400) as usize]);
        }
        put(&engine, 3_001, Bucket::Lease, b"lease", vec![1; 30]);
        put(&engine, 3_002, Bucket::Key, &4_000u64.to_be_bytes(), vec![9; 100_000]);
        let view = engine.view().unwrap();
        assert_eq!(view.consistent_index(), 3_002);
        let mut image = StoreImage::new(view.clone());
        // Neither what is changed, nor removed, nor added while the image is made, shows in it.
        while image.size(100).unwrap().is_none() {
            put(&engine, 3_003, Bucket::Key, &1u64.to_be_bytes(), vec![0; 9_000]);
        }
        put(&engine, 3_004, Bucket::Auth, b"later", vec![1]);
        let (expected, found) = finish(StoreImage::new(view), Vec::new(), 32 * 1024);
        let begun = image.read(10).unwrap().to_vec();
        assert!(finish(image, begun, 1_000).0 == expected);
        let rows = |bucket: &str| Vec::from_iter(found[bucket.as_bytes()].clone());
        assert_eq!((found.len(), rows("key").len()), (10, 3_001));
        assert_eq!(rows("key")[0].1, [1; 2]);
        assert_eq!(rows("lease"), [(b"lease".to_vec(), vec![1; 30])]);
        assert!(rows("auth").is_empty());
        assert_eq!(rows("meta")[0], rusd_bbolt::testing::consistent_index(3_002));
    }

    #[test]
    fn an_empty_store_has_all_buckets() {
        let (_tmp, engine) = new_engine();
        let (bytes, found) = finish(StoreImage::new(engine.view().unwrap()), Vec::new(), 4096);
        assert_eq!((bytes.len(), found.len()), (4 * 4096, 10));
        assert!(found.values().all(|rows| rows.is_empty()));
    }

    #[test]
    fn a_row_that_bbolt_cannot_hold_is_an_error() {
        let (_tmp, engine) = new_engine();
        put(&engine, 1, Bucket::AuthUsers, &[b'u'; 40_000], vec![1]);
        let error = StoreImage::new(engine.view().unwrap()).prepare().unwrap_err();
        assert!(error.contains("bucket \"authUsers\": a row of 40000"), "{error}");
    }
}
