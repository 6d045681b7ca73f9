//! Logs changes of leader in etcd's words, which operators search for (etcd v3.5.17
//! `raft/node.go` run, `raft/raft.go` becomeLeader).

use rusd_base::ids::MemberId;
use rusd_obs::log::known;
use rusd_raft::driver::NodeStatus;

/// Logs how the leader that `member` knows differs between two statuses, if it does.
pub(super) fn log_change(member: MemberId, before: NodeStatus, after: NodeStatus) {
    let term = after.term;
    if after.is_leader && !before.is_leader {
        tracing::info!(term, "{member} {} {term}", known::LEADS);
    }
    if let Some(change) = describe(before.leader, after.leader) {
        tracing::info!(term, "raft.node: {member} {change} at term {term}");
    }
}

/// The middle of the log line. ID 0 stands for no leader.
fn describe(before: MemberId, after: MemberId) -> Option<String> {
    (before != after).then(|| match (before.0, after.0) {
        (0, _) => format!("elected leader {after}"),
        (_, 0) => format!("lost leader {before}"),
        _ => format!("changed leader from {before} to {after}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_are_described() {
        for (before, after, text) in [
            (0, 0, None),
            (10, 10, None),
            (0, 10, Some("elected leader a")),
            (10, 0, Some("lost leader a")),
            (10, 11, Some("changed leader from a to b")),
        ] {
            assert_eq!(describe(MemberId(before), MemberId(after)).as_deref(), text);
        }
    }
}
