//! etcd's JSON of protobuf messages: values in, values out.
//!
//! What is read and written, and the words for what cannot be read, are those of Go's
//! `encoding/json` below golang/protobuf v1.5.4 `jsonpb`, as etcd's gateway uses them: answers have
//! the names of the proto files and leave zeros out; requests may use either name, and what is
//! unknown in them is passed over. Since 3.6 it is protobuf-go's `protojson`, which writes the same
//! and is stricter with what it reads.

mod literal;
mod read;
mod scan;
mod transcode;
mod write;

pub use read::{Dialect, message as read};
pub use scan::{Scanned, Scanner, TEXT_BYTES_MAX, Tape};
pub use transcode::Transcoder;
pub use write::{Malformed, Push, message as write, plain_message as write_plain};

#[cfg(test)]
mod tests;
