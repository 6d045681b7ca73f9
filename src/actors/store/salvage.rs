//! Repairs a damaged database file from itself (`storage/salvage.rs`), for a member to which no
//! peer offers a store. The result is installed as a peer's store would be.

use rusd_base::ids::MemberId;
use rusd_state::repair::SalvageFailure::{self, Impossible, Transient};
use rusd_state::repair::StoreCopy;
use rusd_storage::salvage::{Damage, Fidelity, Finding, Repair, SalvageError};
use rusd_storage::snap::{Received, SnapError};
use std::fs::File;
use std::path::Path;

/// Findings that get a log line each. `rusd salvage` lists more.
const LOGGED_MAX: usize = 100;

/// Makes a repaired copy of the database in `snap_dir`. `offer` is called once that is known to
/// be possible, and returns when the file no longer changes. Blocks.
pub(super) fn copy(
    snap_dir: &Path,
    own: MemberId,
    may_lose_values: bool,
    offer: impl FnOnce(),
) -> Result<StoreCopy<Received>, SalvageFailure> {
    let fidelity = if may_lose_values { Fidelity::Keys } else { Fidelity::Exact };
    let file = File::open(snap_dir.join("db")).map_err(|error| Impossible(error.to_string()))?;
    let plan = || Repair::plan(&file, fidelity).map_err(|error| Impossible(error.to_string()));
    let retry = |error: SalvageError| match error {
        SalvageError::Output(SnapError::Corrupt { .. }) => Impossible(error.to_string()),
        _ => Transient(error.to_string()),
    };
    let mut output = plan()?.output(snap_dir).map_err(retry)?;
    offer();
    // Checkpoints went on during the first pass.
    let repair = plan()?;
    let index = repair.write(&file, &mut output).map_err(retry)?;
    log(&repair.damage);
    Ok(StoreCopy { file: output, index, donor: own })
}

fn log(damage: &Damage) {
    for finding in damage.findings.iter().take(LOGGED_MAX) {
        match finding {
            Finding::Corrected { page } => {
                tracing::warn!(page, "corrected a flipped bit in the database file");
            }
            Finding::UnverifiedRevision { key, revision } => tracing::error!(
                key = %String::from_utf8_lossy(key),
                revision,
                "a value was lost with a damaged page: reads of this revision fail"
            ),
            Finding::UnverifiedRow { .. } | Finding::Lost { .. } => {}
        }
    }
    tracing::warn!(findings = damage.count, "repaired the database file: test this machine's disk");
}
