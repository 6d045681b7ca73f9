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
    use crate::wal::Metadata;
    use rusd_bbolt::{Db, Direction, Item};
    use rusd_mvcc::backend::{Backend, Batch, Bucket};
    use std::collections::BTreeMap;

    fn engine(dir: &std::path::Path) -> Engine {
        let id = Metadata { node_id: 7, cluster_id: 9 };
        Engine::open(dir, id, Box::new(|reason| panic!("{reason}"))).unwrap().engine
    }

    fn put(engine: &Engine, index: u64, bucket: Bucket, key: &[u8], value: Vec<u8>) {
        let row = (bucket, Bytes::copy_from_slice(key), Some(value.into()));
        let revision = index as i64;
        let ops = vec![row];
        engine.submit(Batch { ops, consistent_index: index, term: 3, revision, size_bytes: 0 });
    }

    type Buckets = BTreeMap<String, Vec<(Bytes, Bytes)>>;

    fn file(mut image: StoreImage, bytes: usize) -> (Bytes, Buckets) {
        while image.size(1_000).unwrap().is_none() {}
        let total = image.left;
        let mut file = Vec::new();
        loop {
            let part = image.read(bytes).unwrap();
            assert!(part.len() == bytes || image.left == 0);
            if part.is_empty() {
                break;
            }
            file.extend_from_slice(&part);
            assert_eq!(image.left, total - file.len() as u64);
        }
        assert_eq!(file.len() as u64, total);
        let file = Bytes::from(file);
        let db = Db::open(file.clone()).unwrap();
        db.check().unwrap();
        let mut found = Buckets::new();
        for item in db.walk(&db.root(), Direction::Forward) {
            let Item::Bucket(name, bucket) = item.unwrap() else { panic!("a row") };
            let rows = db.walk(&bucket, Direction::Forward).map(|item| match item.unwrap() {
                Item::Row(key, value) => (key, value),
                Item::Bucket(..) => panic!("a bucket"),
            });
            found.insert(String::from_utf8(name.to_vec()).unwrap(), rows.collect());
        }
        (file, found)
    }

    #[test]
    fn an_image_is_of_one_moment() {
        let tmp = tempfile::tempdir().unwrap();
        let engine = engine(tmp.path());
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
        let (expected, found) = file(StoreImage::new(view), 32 * 1024);
        assert_eq!(image.read(10).unwrap(), expected[..10]);
        let (_, same) = file_after(image, expected.slice(..10));
        assert_eq!(found, same);
        assert_eq!(found.len(), 10);
        assert_eq!(found["key"].len(), 3_001);
        assert_eq!(found["key"][0].1, vec![1u8; 2]);
        assert_eq!(found["lease"], [(Bytes::from("lease"), Bytes::from(vec![1; 30]))]);
        assert!(found["auth"].is_empty());
        let index = (Bytes::from("consistent_index"), Bytes::from(3_002u64.to_be_bytes().to_vec()));
        assert_eq!(found["meta"][0], index);
        engine.close().unwrap();
    }

    fn file_after(mut image: StoreImage, begun: Bytes) -> (Bytes, Buckets) {
        image.left += begun.len() as u64;
        let made = image.made();
        *made = BytesMut::from(&[&begun[..], made].concat()[..]);
        file(image, 1_000)
    }

    #[test]
    fn an_empty_store_has_all_buckets() {
        let tmp = tempfile::tempdir().unwrap();
        let engine = engine(tmp.path());
        let (bytes, found) = file(StoreImage::new(engine.view().unwrap()), 4096);
        assert_eq!((bytes.len(), found.len()), (4 * 4096, 10));
        assert!(found.values().all(Vec::is_empty));
    }

    #[test]
    fn a_row_that_bbolt_cannot_hold_is_an_error() {
        let tmp = tempfile::tempdir().unwrap();
        let engine = engine(tmp.path());
        put(&engine, 1, Bucket::AuthUsers, &[b'u'; 40_000], vec![1]);
        let error = StoreImage::new(engine.view().unwrap()).prepare().unwrap_err();
        assert!(error.contains("bucket \"authUsers\": a row of 40000"), "{error}");
    }
}
