//! The cluster's version: which one follows from the members', which one may follow another, and
//! what a downgrade asks for (etcd v3.5.17 `etcdserver/cluster_util.go`,
//! `api/membership/{cluster,downgrade}.go`; v3.6.17 `etcdserver/version`).

use rusd_base::error::{Error, Result};
use rusd_base::release;
use std::fmt;

/// The target of a downgrade is another version.
const NOT_ALLOWED: &str =
    "invalid downgrade; server version is not allowed to join when downgrade is enabled";

/// A version as clusters have it: without the patch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    pub major: u64,
    pub minor: u64,
}

/// The version that a cluster has while not every member can be asked.
pub const LOWEST: Version = Version { major: 3, minor: 0 };
/// The newest version whose members start in any older cluster. Those after it ask for the version
/// right below: an upgrade leaves none out.
const LAST_TO_SKIP: Version = Version { major: 3, minor: 5 };
/// Row of the version that a cluster has decided on, in the bucket `cluster`.
pub const CLUSTER_VERSION: &[u8] = b"clusterVersion";
/// Row of the version that has written the rest, such as `3.6.0`, in the bucket `meta`
/// (etcd v3.6.17 `storage/schema/version.go`).
pub const STORAGE_VERSION: &[u8] = b"storageVersion";
/// The last version that does not write down which one it is.
const LAST_UNSAID: Version = Version { major: 3, minor: 5 };

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.0", self.major, self.minor)
    }
}

impl Version {
    /// Of `3.5.17` or `3.5.0-rc.1+build`; `None` if the text has not three numbers.
    pub fn parse(text: &str) -> Option<Version> {
        let core = text.split_once('+').map_or(text, |(core, _)| core);
        let core = core.split_once('-').map_or(core, |(core, _)| core);
        let mut parts = core.splitn(3, '.').map(str::parse::<u64>);
        let (major, minor) = (parts.next()?.ok()?, parts.next()?.ok()?);
        parts.next()?.ok()?;
        Some(Version { major, minor })
    }

    /// The only one that a cluster of this version can go down to.
    fn below(self) -> Option<Version> {
        Some(Version { major: self.major, minor: self.minor.checked_sub(1)? })
    }

    /// Whether a cluster of this version takes `other` for its new one: any later minor, or the
    /// one below (etcd v3.5.17 IsValidVersionChange).
    pub fn may_become(self, other: Version) -> bool {
        self.below() == Some(other) || (self.major == other.major && self < other)
    }

    /// The one above it.
    pub fn above(self) -> Version {
        Version { minor: self.minor + 1, ..self }
    }

    /// Whether members of this version would leave one out if they took over from `cluster`.
    pub fn skips(self, cluster: Version) -> bool {
        self > LAST_TO_SKIP && cluster > LOWEST && self > cluster.above()
    }
}

/// Who says what the cluster's version becomes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// The oldest member, whichever way: as in 3.5.
    Members,
    /// The oldest member upwards, and a downgrade downwards, while all members run: since 3.6.
    Downgrade,
}

impl Rule {
    /// The one of this process.
    pub fn of_release() -> Rule {
        if release::minor().has_online_downgrade { Rule::Downgrade } else { Rule::Members }
    }
}

/// The version that a leader gives the cluster, if it is to have another one. `lowest` is that of
/// the oldest member, `None` while one cannot be asked; `downgrade` is where the cluster is under
/// way down to.
pub fn next(
    rule: Rule,
    decided: Option<Version>,
    lowest: Option<Version>,
    downgrade: Option<Version>,
) -> Option<Version> {
    let (Some(decided), Some(lowest)) = (decided, lowest) else {
        return if decided.is_none() { Some(lowest.unwrap_or(LOWEST)) } else { None };
    };
    match (rule, downgrade) {
        (Rule::Members, _) => Some(lowest).filter(|lowest| decided.may_become(*lowest)),
        (Rule::Downgrade, Some(target)) => {
            let may = decided.below() == Some(target) && lowest.below() == Some(target);
            Some(target).filter(|_| may)
        }
        (Rule::Downgrade, None) => Some(lowest).filter(|lowest| decided < *lowest),
    }
}

/// Whether a cluster of version `before` has an older one from now on.
pub fn falls(before: Option<&str>, now: &str) -> bool {
    match (before.and_then(Version::parse), Version::parse(now)) {
        (Some(before), Some(now)) => now < before,
        _ => false,
    }
}

/// The version of what members of a cluster write, if they write it down: it is the cluster's own.
pub fn written(cluster: Option<&str>) -> Option<Version> {
    cluster.and_then(Version::parse).filter(|version| *version > LAST_UNSAID)
}

/// The version of what is stored, as members since 3.6 tell it.
pub fn stored(cluster: Option<&str>) -> Version {
    written(cluster).unwrap_or(LAST_UNSAID)
}

/// What a downgrade to `target` of a cluster of version `cluster` comes to, while one to
/// `under_way` may be going on. The target may be written without the patch.
pub fn downgrade_target(
    target: &str,
    cluster: Option<&str>,
    under_way: Option<&str>,
) -> Result<Version> {
    let target = wanted(target)?;
    let cluster = cluster.and_then(Version::parse).ok_or(Error::ClusterVersionUnavailable)?;
    if cluster.below() != Some(target) {
        return Err(Error::InvalidDowngradeTargetVersion);
    }
    if under_way.is_some() {
        return Err(Error::DowngradeInProcess);
    }
    Ok(target)
}

/// The version that a caller writes; looked at before anything else.
pub fn wanted(target: &str) -> Result<Version> {
    let parsed = Version::parse(target).or_else(|| Version::parse(&format!("{target}.0")));
    parsed.ok_or(Error::WrongDowngradeVersionFormat)
}

/// Whether a member of version `own` may start in a cluster that has decided on `cluster` and is
/// under way down to `downgrade`; why not.
pub fn may_start(
    rule: Rule,
    own: Version,
    cluster: Option<&str>,
    downgrade: Option<&str>,
) -> std::result::Result<(), &'static str> {
    if let (Rule::Members, Some(target)) = (rule, downgrade) {
        return match Version::parse(target) == Some(own) {
            true => Ok(()),
            false => Err(NOT_ALLOWED),
        };
    }
    match cluster.and_then(Version::parse) {
        Some(decided) if own < decided => {
            Err("invalid downgrade; server version is lower than determined cluster version")
        }
        _ => Ok(()),
    }
}

/// Whether this process may start in a cluster that has decided on `cluster` and is under way down
/// to `downgrade`: why not, and as what it might.
pub fn admit(cluster: Option<&str>, downgrade: Option<&str>) -> std::result::Result<(), String> {
    may_start(Rule::of_release(), own(), cluster, downgrade).map_err(|why| {
        let target = downgrade.unwrap_or("none");
        let fits = downgrade.or(cluster).and_then(Version::parse);
        refusal(why, cluster.unwrap_or("not_decided"), target, fits)
    })
}

/// Why this process may not go on in a cluster, if that has a newer version by now and is not under
/// way down to this one.
pub fn outgrown(cluster: Option<&str>, downgrade: Option<&str>) -> Option<String> {
    let newer = cluster.and_then(Version::parse).is_some_and(|decided| own() < decided);
    let is_awaited = downgrade.and_then(Version::parse) == Some(own());
    if newer && !is_awaited { admit(cluster, None).err() } else { None }
}

/// Why this process may not take over from members of a cluster of this version, if it would leave
/// one out. DEVIATION: etcd starts, although its manual forbids it.
pub fn skipped(cluster: &str) -> Option<String> {
    let decided = Version::parse(cluster).filter(|decided| own().skips(*decided))?;
    let why = "invalid upgrade; the cluster must have the minor version before this server's";
    Some(refusal(why, cluster, "none", Some(decided.above())))
}

fn own() -> Version {
    let Some(own) = Version::parse(release::name()) else { unreachable!("three numbers") };
    own
}

fn refusal(why: &str, cluster: &str, target: &str, fits: Option<Version>) -> String {
    let fits = fits.map_or(String::new(), |Version { major, minor }| {
        if !release::minor_names().any(|known| known == format!("{major}.{minor}")) {
            return format!("; this rusd cannot be etcd {major}.{minor}");
        }
        format!(
            "; --etcd-version={major}.{minor} would fit. Beside etcd members, name their exact \
             release: `etcdctl endpoint status` and their /version show it"
        )
    });
    format!(
        "{why} (determined-cluster-version: {cluster}, target-cluster-version: {target}, \
         current-server-version: {}){fits}",
        release::name()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_advises_only_a_version_that_rusd_can_be() {
        let advises = |minor| {
            refusal("", "", "", Some(Version { major: 3, minor })).contains("--etcd-version")
        };
        assert_eq!([7, 99].map(advises), [true, false]);
    }

    fn version(text: &str) -> Version {
        Version::parse(text).unwrap()
    }

    #[test]
    fn versions_are_read_as_semver() {
        assert_eq!(version("3.5.17").to_string(), "3.5.0");
        assert_eq!(version("3.6.0-rc.1+x-y"), Version { major: 3, minor: 6 });
        for wrong in ["", "3", "3.5", "3.5.", "a.b.c", "3.5.x", "3.5.1.1", "not_decided", "-1.2.3"]
        {
            assert_eq!(Version::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_cluster_goes_up_or_one_down() {
        let may = |from: &str, to: &str| version(from).may_become(version(to));
        assert!(may("3.0.0", "3.5.0") && may("3.5.0", "3.4.0") && may("3.5.0", "3.6.0"));
        assert!(!may("3.5.0", "3.5.0") && !may("3.5.0", "3.3.0") && !may("3.5.0", "4.0.0"));
    }

    #[test]
    fn only_the_version_below_is_a_target() {
        let target =
            |target: &str, cluster, under_way| downgrade_target(target, cluster, under_way);
        let decided = Some("3.5.0");
        assert_eq!(target("3.4.0", decided, None), Ok(version("3.4.0")));
        assert_eq!(target("3.4", decided, None), Ok(version("3.4.0")));
        assert_eq!(target("3.4.9", decided, None), Ok(version("3.4.0")));
        assert_eq!(target("x", None, None), Err(Error::WrongDowngradeVersionFormat));
        assert_eq!(target("3", decided, None), Err(Error::WrongDowngradeVersionFormat));
        assert_eq!(target("3.4", None, None), Err(Error::ClusterVersionUnavailable));
        for wrong in ["3.5", "3.6", "3.3", "2.4"] {
            let refused = Err(Error::InvalidDowngradeTargetVersion);
            assert_eq!(target(wrong, decided, Some("3.4.0")), refused);
        }
        assert_eq!(target("3.4", decided, Some("3.4.0")), Err(Error::DowngradeInProcess));
    }

    #[test]
    fn a_member_starts_where_its_version_fits() {
        let may =
            |cluster, downgrade| may_start(Rule::Members, version("3.5.17"), cluster, downgrade);
        assert!(may(None, None).is_ok() && may(Some("3.4.0"), None).is_ok());
        assert!(may(Some("3.5.0"), None).is_ok() && may(Some("3.6.0"), Some("3.5.0")).is_ok());
        assert!(may(Some("3.6.0"), None).unwrap_err().contains("lower than determined"));
        assert!(may(Some("3.5.0"), Some("3.4.0")).unwrap_err().contains("not allowed to join"));
        let newer = |own, cluster, downgrade| {
            may_start(Rule::Downgrade, version(own), Some(cluster), downgrade)
        };
        assert!(newer("3.6.17", "3.6.0", Some("3.5.0")).is_ok(), "the cluster is as it was");
        assert!(newer("3.6.17", "3.7.0", Some("3.6.0")).is_err());
        assert!(newer("3.7.4", "3.6.0", None).is_ok() && newer("3.7.4", "3.0.0", None).is_ok());
    }

    #[test]
    fn the_oldest_member_decides_and_since_3_6_only_upwards() {
        let of = |text: &str| Some(text).filter(|text| !text.is_empty()).map(version);
        let mut wrong = Vec::new();
        for (decided, lowest, downgrade, by_members, by_downgrade) in [
            ("", "", "", "3.0.0", "3.0.0"),
            ("", "3.6.1", "", "3.6.0", "3.6.0"),
            ("3.6.0", "", "", "", ""),
            ("3.5.0", "3.6.1", "", "3.6.0", "3.6.0"),
            ("3.6.0", "3.6.1", "", "", ""),
            ("3.6.0", "3.5.9", "", "3.5.0", ""),
            ("3.6.0", "3.6.1", "3.5.0", "", "3.5.0"),
            ("3.5.0", "3.6.1", "3.5.0", "3.6.0", ""),
            ("3.6.0", "3.7.1", "3.5.0", "3.7.0", ""),
        ] {
            for (rule, want) in [(Rule::Members, by_members), (Rule::Downgrade, by_downgrade)] {
                let found = next(rule, of(decided), of(lowest), of(downgrade));
                if found != of(want) {
                    wrong.push((rule, decided, lowest, downgrade, found));
                }
            }
        }
        assert!(wrong.is_empty(), "{wrong:?}");
    }

    #[test]
    fn what_is_written_is_of_the_clusters_version() {
        let written = |cluster| written(cluster).map(|version| version.to_string());
        assert_eq!(written(Some("3.7.0")).as_deref(), Some("3.7.0"));
        assert_eq!((written(Some("3.5.0")), written(None)), (None, None));
        assert_eq!(stored(None).to_string(), "3.5.0");
        assert!(falls(Some("3.6.0"), "3.5.0") && !falls(Some("3.5.0"), "3.6.0"));
        assert!(!falls(None, "3.5.0"));
    }
}
