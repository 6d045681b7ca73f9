//! Files for the tests of those who read them.

use super::{Db, Direction, Item, Writer};
use bytes::Bytes;
use std::collections::BTreeMap;

/// Rows of a bucket, in order.
pub type Rows = Vec<(Vec<u8>, Vec<u8>)>;

/// A file with these buckets, written by the transaction `txid`.
pub fn file(txid: u64, buckets: &[(&str, Rows)]) -> Vec<u8> {
    let mut writer = Writer::new(Vec::new());
    for (name, rows) in buckets {
        writer.bucket(name.as_bytes()).unwrap();
        for (key, value) in rows {
            writer.row(key, value).unwrap();
        }
    }
    let (plan, pages) = writer.finish().unwrap();
    [plan.meta_pages(txid), pages].concat()
}

/// Rows by key, by the name of their bucket.
pub type Buckets = BTreeMap<Vec<u8>, BTreeMap<Vec<u8>, Vec<u8>>>;

/// Everything in a file that has buckets of rows.
pub fn content(db: &Db<Bytes>, direction: Direction) -> Buckets {
    let mut buckets = Buckets::new();
    for item in db.walk(&db.root(), Direction::Forward) {
        let Item::Bucket(name, bucket) = item.unwrap() else { panic!("a row among the buckets") };
        let rows = db.walk(&bucket, direction).map(|item| match item.unwrap() {
            Item::Row(key, value) => (key.to_vec(), value.to_vec()),
            Item::Bucket(..) => panic!("a bucket among the rows"),
        });
        buckets.insert(name.to_vec(), rows.collect());
    }
    buckets
}

/// The row that says which entry of the log a database has reached.
pub fn consistent_index(index: u64) -> (Vec<u8>, Vec<u8>) {
    (b"consistent_index".to_vec(), index.to_be_bytes().to_vec())
}
