//! Responses that are read and encoded in chunks, at the pace of their client.

mod cursor;
pub mod large_response;
pub mod range_stream;
mod sections;
pub mod snapshot;
pub(crate) mod watch_body;
