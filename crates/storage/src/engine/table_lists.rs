//! The lists of tables that fjall keeps. It writes a checksum for each and never looks at it
//! (lsm-tree 3.1 `src/version/recovery.rs`), and from a damaged list tables are missing unseen.

use std::io::Result;
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::xxh3_128;

/// The list of a keyspace that is not what was written. Only whoever holds the engine's lock knows
/// that no other process has changed it meanwhile.
pub(super) fn find_damaged(dir: &Path) -> Result<Option<PathBuf>> {
    for keyspace in std::fs::read_dir(dir.join("keyspaces"))? {
        let keyspace = keyspace?.path();
        let current = keyspace.join("current");
        // Number and checksum of the newest list, little-endian, and the checksum's kind, XXH3.
        let named = std::fs::read(&current)?;
        let Some((number, [sum @ .., 0])) = named.split_first_chunk::<8>() else {
            return Ok(Some(current));
        };
        let list = keyspace.join(format!("v{}", u64::from_le_bytes(*number)));
        if sum != xxh3_128(&std::fs::read(&list)?).to_le_bytes() {
            return Ok(Some(list));
        }
    }
    Ok(None)
}
