//! Reads the last level for nobody, so that damage is found while other members still have the
//! rows.

use super::Engine;
use bytes::Bytes;
use rusd_mvcc::backend::{Backend as _, BackendError};

impl Engine {
    /// Reads about so many bytes of revisions, from the key `from` on; where to go on, which is
    /// empty behind the last. Damage becomes the engine's flaw. For who writes the file.
    pub fn scrub(&self, from: &[u8], bytes: usize) -> Bytes {
        if self.flaw().is_some() {
            return Bytes::new();
        }
        let read = self.read_on(from, bytes);
        read.inspect_err(|error| self.shared.record_bad_page(error)).unwrap_or_default()
    }

    fn read_on(&self, from: &[u8], mut bytes: usize) -> Result<Bytes, BackendError> {
        let Some(level) = self.last_level() else { return Ok(Bytes::new()) };
        level.check_file()?;
        let Some(mut rows) = level.rows(from)? else { return Ok(Bytes::new()) };
        while let Some((key, value)) = level.next(&mut rows)? {
            if bytes == 0 {
                return Ok(Bytes::copy_from_slice(&key));
            }
            bytes = bytes.saturating_sub(key.len() + value.len());
        }
        Ok(Bytes::new())
    }
}
