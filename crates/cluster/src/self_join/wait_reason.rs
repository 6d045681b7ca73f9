//! Why a member with `--self-join` waits, and what its operator can do.

use super::{JoinPhase, RaftDial};
use crate::members::Member;
use rusd_base::error::Error;
use rusd_base::ids::{ClusterId, MemberId};
use std::fmt;

/// Errors of a membership call that other credentials would avoid.
const CREDENTIAL_ERRORS: [Error; 5] = [
    Error::AuthFailed,
    Error::UserEmpty,
    Error::PermissionDenied,
    Error::UserNotFound,
    Error::NoPasswordUser,
];

/// Why a member is alive but not ready. `Display` gives the text for the log and `/readyz`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WaitReason {
    /// Another round of probes is needed.
    Probing,
    /// The names of seeds, each with its error.
    SeedsSilent(Vec<(String, String)>),
    /// This seed has other seeds or another token, or another member responds at its URL.
    SeedsDiffer(String),
    /// All seeds are empty. Only this one may found a cluster.
    NoCluster(String),
    /// All seeds are empty, but this one has seen a cluster.
    ClusterLost(String),
    ClustersDiffer(Vec<(String, ClusterId)>),
    /// Members have responded that they have no leader, or too many that they have no data.
    NoQuorum(String),
    Credentials(String),
    /// This entry has the member's name or one of its peer URLs, but not all of these.
    Conflict(Member),
    IncompatibleVersion,
    /// A membership change has failed.
    Rejected(String),
    /// The member's files cannot be written, or `--self-join-snapshot` cannot be read.
    Storage(String),
    Joining(JoinPhase),
    /// The member has data, and the cluster has removed it.
    Removed,
    /// All seeds are empty, but a member that is no seed dials this one.
    ClusterOutsideSeeds(RaftDial),
    /// All seeds are empty, and a founding would ignore a flag of `seed`.
    FounderLacksFlag {
        founder: String,
        seed: String,
        flag: &'static str,
    },
    /// Another process responds at this peer URL of the member.
    UrlInUse(String),
    /// Nothing shows that the member's peer URLs lead to this process. Each comes with its error.
    UrlUnconfirmed(Vec<(String, String)>),
    /// Calls have failed, and nothing shows that the quorum is lost.
    Unreachable(String),
    /// A quorum needs some of these voters, which do not respond.
    VotersSilent(Vec<String>),
    /// The member's entry is a voter that has not started, and the quorum needs it.
    AddedAsVoter,
    /// The member has a log, but the seeds that respond know nothing of it.
    NotListed,
}

impl WaitReason {
    /// The reason for a call that failed with `error`: the credentials, or else `otherwise`.
    pub fn of_failed_call(error: String, otherwise: fn(String) -> WaitReason) -> WaitReason {
        match CREDENTIAL_ERRORS.iter().any(|known| error.ends_with(known.text())) {
            true => WaitReason::Credentials(error),
            false => otherwise(error),
        }
    }

    /// The label of the metric `rusd_self_join_waiting`.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Probing => "probing",
            Self::SeedsSilent(_) => "seeds-silent",
            Self::SeedsDiffer(_) | Self::FounderLacksFlag { .. } => "seeds-differ",
            Self::NoCluster(_) => "no-cluster",
            Self::ClusterLost(_) => "cluster-lost",
            Self::ClustersDiffer(_) => "clusters-differ",
            Self::NoQuorum(_) | Self::VotersSilent(_) => "no-quorum",
            Self::Credentials(_) => "credentials",
            Self::Conflict(_) => "conflict",
            Self::IncompatibleVersion => "version",
            Self::Rejected(_) => "rejected",
            Self::Storage(_) => "storage",
            Self::Joining(JoinPhase::CatchingUp) => "catching-up",
            Self::Joining(JoinPhase::Promoting) => "promoting",
            Self::Joining(JoinPhase::AwaitingVoters) => "awaiting-voters",
            Self::Removed => "removed",
            Self::ClusterOutsideSeeds(_) => "seeds-incomplete",
            Self::UrlInUse(_) => "url-in-use",
            Self::UrlUnconfirmed(_) => "url-unconfirmed",
            Self::Unreachable(_) => "unreachable",
            Self::AddedAsVoter => "added-as-voter",
            Self::NotListed => "not-listed",
        }
    }
}

fn list(seeds: &[(String, impl fmt::Display)]) -> String {
    Vec::from_iter(seeds.iter().map(|(name, detail)| format!("{name}: {detail}"))).join("; ")
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Probing => write!(f, "the data directory is empty: looking for the cluster"),
            Self::SeedsSilent(seeds) => write!(
                f,
                "no cluster responds, and a silent member may hold the data ({}). Start every \
                 member of --initial-cluster, and check its peer URL",
                list(seeds)
            ),
            Self::SeedsDiffer(name) => write!(
                f,
                "the member at the URL of {name} has another --name, --initial-cluster or \
                 --initial-cluster-token. Give all members the same list and token"
            ),
            Self::NoCluster(founder) => write!(
                f,
                "all members are empty. Only {founder} founds a cluster, and only with \
                 --self-join=create. If there was data, restore a backup"
            ),
            Self::ClusterLost(name) => write!(
                f,
                "all members are empty, but {name} has seen a cluster. Bring its volumes back or \
                 restore a backup; to found a new cluster, restart all members"
            ),
            Self::ClustersDiffer(seeds) => write!(
                f,
                "the members belong to different clusters ({}). Stop those of the wrong one",
                list(seeds)
            ),
            Self::NoQuorum(error) => write!(
                f,
                "the cluster has no quorum ({error}). Start the members that have data. If a \
                 majority has lost its data, start the most recent survivor once with \
                 --force-new-cluster, or restore a backup"
            ),
            Self::Credentials(error) => write!(
                f,
                "the credentials for membership calls do not work ({error}). Give root's password \
                 in --self-join-password-file, or its certificate in --self-join-cert-file"
            ),
            Self::Conflict(Member { id, name, peer_urls, .. }) => write!(
                f,
                "member {id} is {name:?} at {}, which matches this member's name and peer URLs \
                 only in part. Correct the flags, or run: etcdctl member remove {id}",
                peer_urls.join(","),
                id = MemberId(*id)
            ),
            Self::IncompatibleVersion => write!(
                f,
                "no member reports a cluster version that this one can join. Set --etcd-version \
                 to the cluster's"
            ),
            Self::Rejected(error) => write!(
                f,
                "a membership change has failed ({error}). That is normal while another member \
                 joins or starts. If it lasts, start or remove the members and learners that are \
                 down"
            ),
            Self::Storage(error) => write!(f, "cannot create the member's files: {error}"),
            Self::Joining(phase) => f.write_str(phase.description()),
            Self::Removed => write!(
                f,
                "the member was removed from the cluster. To join again, stop it, delete its data \
                 directory or volume, and its --wal-dir if it has one, and start it"
            ),
            Self::ClusterOutsideSeeds(RaftDial { cluster, authority, caller_urls, .. }) => write!(
                f,
                "cluster {cluster} runs at {} and expects a member at {authority}. To join it, \
                 list its members in --initial-cluster. If it is the wrong one, stop it or remove \
                 that member from it",
                caller_urls.join(",")
            ),
            Self::FounderLacksFlag { founder, seed, flag } => write!(
                f,
                "{seed} has {flag}, but {founder}, which founds the cluster, does not. Give it to \
                 {founder} too, or to no member"
            ),
            Self::UrlInUse(url) => write!(
                f,
                "another process responds at this member's peer URL {url}. If this one is a copy, \
                 give it a name and URLs of its own. If it is the successor, make the URL lead here"
            ),
            Self::UrlUnconfirmed(urls) => write!(
                f,
                "neither this process nor the cluster reaches it at its peer URL ({}), so the \
                 entry may be another machine's. Check the URL, its name and --listen-peer-urls",
                list(urls)
            ),
            Self::Unreachable(error) => write!(
                f,
                "the cluster was found, but calls to it fail ({error}). That is normal during an \
                 election. If it lasts, check the members' advertised URLs, DNS, firewalls and TLS"
            ),
            Self::VotersSilent(names) => write!(
                f,
                "a quorum needs voters that do not respond ({}). Start the members that have data, \
                 and check the network",
                names.join(", ")
            ),
            Self::AddedAsVoter => write!(
                f,
                "this member was added as a voter, and the quorum needs it. Start the members that \
                 are down. If it has never run since `member add`, start it once without \
                 --self-join, with --initial-cluster-state=existing"
            ),
            Self::NotListed => write!(
                f,
                "the members that respond do not know this new member. If that lasts, as after a \
                 restore, stop it, delete its data directory and any --wal-dir, and start it"
            ),
        }
    }
}
