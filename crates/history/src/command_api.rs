//! What `rusd history` needs beyond the library's public items, whose options are exhaustive
//! structs. The crate `rusd` does not export this module.

pub use crate::encryption::Keyring;
pub use crate::record::metrics::RecorderMetrics;
pub use crate::verify::{VerifyOptions, verify};

use crate::archive::{self, Archive, Format};
use crate::{Console, Result, record, save, target};

/// As [`Archive::open`], with the private keys for an encrypted history.
pub fn open(place: &str, identities: Keyring, console: &mut dyn Console) -> Result<Archive> {
    let expects_encryption = identities.can_decrypt();
    let archive = archive::open(target::open(place)?.into(), place, identities)?;
    if expects_encryption && archive.format() == Format::Plain {
        console.note(&format!("warning: {place} is not encrypted"));
    }
    Ok(archive)
}

/// As [`Archive::create`]. The history is encrypted if there are recipients, and one that exists
/// must agree.
pub fn create(place: &str, recipients: Keyring) -> Result<Archive> {
    archive::create(target::open(place)?.into(), place, recipients)
}

/// As [`record::run`], and keeps `metrics` up to date.
pub fn record(
    archive: &Archive,
    options: &record::Options,
    metrics: &RecorderMetrics,
    ready: &dyn Fn(),
    stop: impl Future<Output = ()>,
) -> Result<()> {
    record::run_with_metrics(archive, options, metrics, ready, stop)
}

/// As [`save::run`], but the file's revision is raised and marked compacted. So it has no earlier
/// revisions, whatever the options say.
pub fn save_bumped(
    archive: &Archive,
    options: &save::Options,
    console: &mut dyn Console,
) -> Result<()> {
    save::save(archive, options, true, console)
}
