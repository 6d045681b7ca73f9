//! `--namespace`: clients see the keys behind a prefix as if there were no others (etcd v3.5.17
//! `client/v3/namespace`).

use bytes::Bytes;
use prost::{DecodeError, Message as _};
use rpc::request_op::Request;
use rpc::response_op::Response;
use rusd_pb::{etcdserverpb as rpc, mvccpb};

/// Where a range ends that has no end.
const NO_END: &[u8] = b"\0";

/// The prefix; empty for none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Namespace(Bytes);

impl Namespace {
    pub fn new(prefix: &str) -> Namespace {
        Namespace(Bytes::copy_from_slice(prefix.as_bytes()))
    }

    /// Whether keys stay as they are.
    pub fn is_none(&self) -> bool {
        self.0.is_empty()
    }

    /// Puts the prefix before a range.
    pub fn enter(&self, key: &mut Bytes, end: &mut Bytes) {
        if self.is_none() {
            return;
        }
        *key = self.inside(key);
        if **end == *NO_END {
            *end = self.end();
        } else if !end.is_empty() {
            *end = self.inside(end);
        }
    }

    fn inside(&self, key: &Bytes) -> Bytes {
        [&self.0[..], key].concat().into()
    }

    /// The first key behind all that have the prefix.
    fn end(&self) -> Bytes {
        let kept = self.0.iter().rposition(|byte| *byte < u8::MAX);
        let Some(last) = kept else { return Bytes::from_static(NO_END) };
        let mut end = self.0[..=last].to_vec();
        end[last] += 1;
        end.resize(self.0.len(), 0);
        end.into()
    }

    /// A key without the prefix, if it has it.
    pub fn outside(&self, key: &Bytes) -> Option<Bytes> {
        key.starts_with(&self.0).then(|| key.slice(self.0.len()..))
    }

    fn leave(&self, row: &mut mvccpb::KeyValue) {
        row.key = self.outside(&row.key).unwrap_or_default();
    }

    fn leave_encoded(&self, row: &mut Bytes) -> Result<(), DecodeError> {
        let mut decoded = mvccpb::KeyValue::decode(row.clone())?;
        self.leave(&mut decoded);
        *row = decoded.encode_to_vec().into();
        Ok(())
    }

    pub fn leave_event(&self, event: &mut Bytes) -> Result<(), DecodeError> {
        let mut decoded = mvccpb::Event::decode(event.clone())?;
        decoded.kv.iter_mut().chain(&mut decoded.prev_kv).for_each(|row| self.leave(row));
        *event = decoded.encode_to_vec().into();
        Ok(())
    }

    /// Puts the prefix before all keys of a transaction.
    pub fn enter_txn(&self, txn: &mut rpc::TxnRequest) {
        for compare in &mut txn.compare {
            self.enter(&mut compare.key, &mut compare.range_end);
        }
        for op in txn.success.iter_mut().chain(&mut txn.failure) {
            match &mut op.request {
                Some(Request::RequestRange(range)) => {
                    self.enter(&mut range.key, &mut range.range_end);
                }
                Some(Request::RequestPut(put)) => self.enter(&mut put.key, &mut Bytes::new()),
                Some(Request::RequestDeleteRange(range)) => {
                    self.enter(&mut range.key, &mut range.range_end);
                }
                Some(Request::RequestTxn(txn)) => self.enter_txn(txn),
                None => {}
            }
        }
    }

    /// Takes the prefix from the rows of an answer.
    pub fn leave_range(&self, answer: &mut rpc::RangeResponse) -> Result<(), DecodeError> {
        answer.kvs.iter_mut().try_for_each(|row| self.leave_encoded(row))
    }

    /// Takes the prefix from the row of an answer.
    pub fn leave_put(&self, answer: &mut rpc::PutResponse) -> Result<(), DecodeError> {
        if answer.prev_kv.is_empty() { Ok(()) } else { self.leave_encoded(&mut answer.prev_kv) }
    }

    /// Takes the prefix from the rows of an answer.
    pub fn leave_delete(&self, answer: &mut rpc::DeleteRangeResponse) -> Result<(), DecodeError> {
        answer.prev_kvs.iter_mut().try_for_each(|row| self.leave_encoded(row))
    }

    /// Takes the prefix from the rows of an answer.
    pub fn leave_txn(&self, answer: &mut rpc::TxnResponse) -> Result<(), DecodeError> {
        for op in &mut answer.responses {
            match &mut op.response {
                Some(Response::ResponseRange(answer)) => self.leave_range(answer)?,
                Some(Response::ResponsePut(answer)) => self.leave_put(answer)?,
                Some(Response::ResponseDeleteRange(answer)) => self.leave_delete(answer)?,
                Some(Response::ResponseTxn(answer)) => self.leave_txn(answer)?,
                None => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entered(prefix: &str, key: &'static str, end: &'static str) -> (String, Bytes) {
        let (mut key, mut end) = (Bytes::from(key), Bytes::from(end));
        Namespace::new(prefix).enter(&mut key, &mut end);
        (String::from_utf8(key.into()).unwrap(), end)
    }

    #[test]
    fn ranges_stay_within_the_prefix() {
        assert_eq!(entered("p/", "a", ""), ("p/a".to_owned(), "".into()));
        assert_eq!(entered("p/", "a", "b"), ("p/a".to_owned(), "p/b".into()));
        assert_eq!(entered("p/", "\0", "\0"), ("p/\0".to_owned(), "p0".into()));
        assert_eq!(entered("", "a", "\0"), ("a".to_owned(), "\0".into()));
        let end = |prefix: &'static [u8]| Namespace(prefix.into()).end();
        assert_eq!(end(b"a\xff"), &b"b\0"[..]);
        assert_eq!(end(b"\xff"), &b"\0"[..]);
    }

    #[test]
    fn keys_of_others_are_not_seen() {
        let namespace = Namespace::new("p/");
        assert_eq!(namespace.outside(&"p/a".into()), Some("a".into()));
        assert_eq!(namespace.outside(&"q/a".into()), None);
    }
}
