//! Rejects `--force-new-cluster` on a member that has not got its cluster's data. It would become
//! a healthy, empty cluster, whose operator then deletes the volumes of the real survivors.

use super::preflight::Preflight;
use rusd_base::ids::MemberId;
use rusd_cluster::self_join::has_caught_up;
use rusd_storage::datadir::DataDir;
use rusd_storage::markers::{JoiningMarker, WaitingMarker};

const NO_DATA: &str = "--force-new-cluster: this member was still joining, and has no data. \
                       Choose another survivor, or restore a backup";

/// Checks a directory without a WAL.
pub(super) fn check_empty(dir: &DataDir) -> Result<(), String> {
    if WaitingMarker::of(&dir.member()).exists() || JoiningMarker::of(&dir.member()).exists() {
        return Err(NO_DATA.to_owned());
    }
    Ok(())
}

/// Checks a directory with a WAL. DEVIATION: etcd accepts one that has no entry.
pub(super) fn check(dir: &DataDir, checked: &Preflight) -> Result<(), String> {
    let Preflight { wal, facts, plan, state, .. } = checked;
    if facts.log.last_index == 0 && facts.snapshot.index == 0 && plan.database.0 == 0 {
        return Err(NO_DATA.to_owned());
    }
    let (own, member) = (MemberId(wal.metadata.node_id), dir.member());
    if JoiningMarker::of(&member).exists() && !has_caught_up(own, state.cluster.members()) {
        return Err(format!(
            "--force-new-cluster: this member was still joining, and may lack any part of the \
             data. Choose another survivor, or restore a backup. If nothing else is left, delete \
             {}/rusd.joining",
            member.display()
        ));
    }
    Ok(())
}
