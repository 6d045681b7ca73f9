//! The last words of a member whose Raft log does not fit its cluster: why, and what to do.

use rusd_base::ids::MemberId;

fn replace(own: MemberId) -> String {
    format!(
        "(etcdctl member remove {own}), move its data away, and add it again as a learner (etcdctl \
         member add --learner)"
    )
}

/// For a log that ends at `last_index`, although the member has acknowledged a later entry.
pub fn lost_entries(own: MemberId, last_index: u64, acknowledged: u64) -> String {
    format!(
        "the Raft log ends at entry {last_index}, but this member has acknowledged entry \
         {acknowledged}: its data directory was rolled back, or restored from an older copy. \
         Remove the member {}",
        replace(own)
    )
}

/// For a log whose committed entry at `index` is not that of `whom`.
pub fn other_history(own: MemberId, index: u64, whom: &str) -> String {
    format!(
        "this member has another history than {whom}: committed entry {index} differs. Members \
         were wiped, or restored from copies of different moments, and this one may have writes \
         that no other has. Its files are kept. To go on from its data, stop all other members and \
         start it with --force-new-cluster. To go on from theirs, remove it {}",
        replace(own)
    )
}
