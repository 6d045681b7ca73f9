//! Events of a joined watch, and which of them one of its watchers gets.

use bytes::Bytes;
use prost::{DecodeError, Message as _};
use rusd_pb::mvccpb;

/// One event, encoded.
pub(super) struct Event {
    pub revision: i64,
    is_put: bool,
    /// As it came.
    with_prev: Bytes,
    without_prev: Bytes,
}

/// What a watcher asked for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Taste {
    pub no_put: bool,
    pub no_delete: bool,
    pub prev_kv: bool,
}

impl Event {
    /// Reads the events of a response.
    pub fn read(encoded: Vec<Bytes>) -> Result<Vec<Event>, DecodeError> {
        encoded.into_iter().map(Event::read_one).collect()
    }

    fn read_one(encoded: Bytes) -> Result<Event, DecodeError> {
        let mut event = mvccpb::Event::decode(encoded.clone())?;
        let without_prev = match event.prev_kv.take() {
            Some(_) => event.encode_to_vec().into(),
            None => encoded.clone(),
        };
        Ok(Event {
            revision: event.kv.map_or(0, |row| row.mod_revision),
            is_put: event.r#type == mvccpb::event::EventType::Put as i32,
            with_prev: encoded,
            without_prev,
        })
    }
}

impl Taste {
    /// Of `events`, those from revision `from` on that are wanted.
    pub fn choose(self, events: &[Event], from: i64) -> Vec<Bytes> {
        let wanted = |event: &&Event| {
            event.revision >= from && !(if event.is_put { self.no_put } else { self.no_delete })
        };
        let encoded = |event: &Event| match self.prev_kv {
            true => event.with_prev.clone(),
            false => event.without_prev.clone(),
        };
        events.iter().filter(wanted).map(encoded).collect()
    }
}
