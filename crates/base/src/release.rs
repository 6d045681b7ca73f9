//! Which release of etcd this member says it is, and so what it does where they differ.

use std::sync::OnceLock;

/// The release unless the operator names another.
pub const DEFAULT: &str = "3.5.17";

/// What a minor version of etcd 3 has, as far as it matters to others than the flags, whose table
/// has its own column for it (`crates/config/src/flags.rs`).
#[derive(Debug, PartialEq, Eq)]
pub struct Minor {
    /// The 6 of 3.6.
    pub number: u32,
    /// The newest release whose changes are known here.
    newest_patch: u32,
    /// From which patch on it has what which patch of 3.5 has; the newest first.
    fixes: &'static [(u32, u32)],
    /// Features are switched by `--feature-gates`.
    pub has_gates: bool,
    /// The v2 API. Members publish themselves and the cluster's version in its tree; those without
    /// it do so by requests of the v3 API.
    pub has_v2: bool,
    /// The cluster is lowered while its members run, and members tell which version has written
    /// what they store.
    pub has_online_downgrade: bool,
    /// What another try at the same member cannot mend has the code FailedPrecondition, by which
    /// clients ask another one.
    pub refuses_for_good: bool,
    /// The CORRUPT alarm names the members that differ from most others.
    pub names_the_corrupt: bool,
    /// Anybody may ask whether there are users.
    pub tells_of_users: bool,
    /// The JSON gateway is that of grpc-gateway v2.
    pub has_second_gateway: bool,
    /// Clients and peers may be told of a unix socket.
    pub advertises_sockets: bool,
    /// `KV.RangeStream`.
    pub has_range_stream: bool,
    /// A range that names an unknown sort order or target is refused.
    pub checks_sort_options: bool,
    /// The Maintenance service tells refusals in the words of the others.
    pub translates_maintenance: bool,
    /// The ranges of a write transaction are checked on every member. Before, only the member that
    /// proposed it checks them, and the others apply a transaction that has failed there.
    pub checks_txn_ranges_everywhere: bool,
    /// A transaction's puts and ranges are checked in their order. Before, all puts come first.
    pub checks_txn_in_order: bool,
    /// In a transaction, a put's lease is checked before the key that it needs.
    pub checks_lease_first: bool,
    /// RoleGet shows the root role with all permissions, whatever was granted to it.
    pub shows_root_permission: bool,
    /// In a configuration file, `auto-compaction-mode` defaults to `periodic`, as the flag does.
    pub has_default_compaction_mode: bool,
    /// A member does not start in a cluster with more learners than `--max-learners`.
    pub has_max_learners: bool,
    /// A start reads the cluster version from the database, so a restored cluster has one at once.
    pub reads_version_from_database: bool,
    /// Metrics tell how long ranges take.
    pub times_ranges: bool,
    /// Metrics tell how long a request takes from its proposal to its answer, and a message to a
    /// watcher.
    pub times_requests: bool,
    /// A keep-alive stream that its client hangs up counts as `Canceled`, and not as `Unavailable`.
    pub counts_keep_alive_hangup_as_canceled: bool,
}

/// Every minor version that this server can be.
static MINORS: [Minor; 3] = [
    Minor {
        number: 5,
        newest_patch: 37,
        fixes: &[],
        has_gates: false,
        has_v2: true,
        has_online_downgrade: false,
        refuses_for_good: false,
        names_the_corrupt: false,
        tells_of_users: false,
        has_second_gateway: false,
        advertises_sockets: false,
        has_range_stream: false,
        checks_sort_options: false,
        translates_maintenance: false,
        checks_txn_ranges_everywhere: false,
        checks_txn_in_order: false,
        checks_lease_first: false,
        shows_root_permission: false,
        has_default_compaction_mode: false,
        has_max_learners: false,
        reads_version_from_database: false,
        times_ranges: false,
        times_requests: false,
        counts_keep_alive_hangup_as_canceled: false,
    },
    Minor {
        number: 6,
        newest_patch: 18,
        fixes: &[(18, 37), (14, 36), (12, 32), (11, 30), (9, 28), (6, 24), (0, 21)],
        has_gates: true,
        has_v2: false,
        has_online_downgrade: true,
        refuses_for_good: true,
        names_the_corrupt: true,
        tells_of_users: false,
        has_second_gateway: true,
        advertises_sockets: false,
        has_range_stream: false,
        checks_sort_options: true,
        translates_maintenance: true,
        checks_txn_ranges_everywhere: false,
        checks_txn_in_order: true,
        checks_lease_first: false,
        shows_root_permission: true,
        has_default_compaction_mode: true,
        has_max_learners: true,
        reads_version_from_database: true,
        times_ranges: true,
        times_requests: false,
        counts_keep_alive_hangup_as_canceled: false,
    },
    Minor {
        number: 7,
        newest_patch: 5,
        fixes: &[(5, 37), (1, 36), (0, 32)],
        has_gates: true,
        has_v2: false,
        has_online_downgrade: true,
        refuses_for_good: true,
        names_the_corrupt: true,
        tells_of_users: true,
        has_second_gateway: true,
        advertises_sockets: true,
        has_range_stream: true,
        checks_sort_options: true,
        translates_maintenance: true,
        checks_txn_ranges_everywhere: true,
        checks_txn_in_order: true,
        checks_lease_first: true,
        shows_root_permission: true,
        has_default_compaction_mode: true,
        has_max_learners: true,
        reads_version_from_database: true,
        times_ranges: true,
        times_requests: true,
        counts_keep_alive_hangup_as_canceled: true,
    },
];

/// From these patches of 3.5 on entries are applied by other rules. Members that differ in them
/// come to differ in what they store.
///
/// Apply looks at nested transactions for permissions.
pub const NESTED_CHECKED: u32 = 28;
/// It checks a put in a transaction like one alone.
pub const PUTS_CHECKED: u32 = 30;
/// A change of a learner's URLs leaves it one.
pub const URLS_ALONE: u32 = 31;
/// Nested transactions cost something against the quota.
pub const NESTED_COST: u32 = 33;
const RULES: [u32; 4] = [NESTED_CHECKED, PUTS_CHECKED, URLS_ALONE, NESTED_COST];

/// What stands where an etcd names the commit it was built from.
pub const GIT_SHA: &str = "Not provided (rusd)";
/// What stands where an etcd names its Go.
pub const GO_VERSION: &str = "none (Rust)";

/// Said once, before the member starts: clients, members and metrics are all told the same.
static RELEASE: OnceLock<Release> = OnceLock::new();

/// A release of etcd 3.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    name: String,
    minor: &'static Minor,
    /// See [`fixes`].
    fixes: u32,
}

impl Default for Release {
    fn default() -> Release {
        Release::parse(DEFAULT).expect("it is one that is known")
    }
}

impl Release {
    /// Reads `3.6.N`, or `3.6` for the newest. A patch that is newer than the newest known one
    /// keeps its name, and gets that one's rules.
    pub fn parse(text: &str) -> Result<Release, String> {
        let found = MINORS.iter().find_map(|minor| {
            let rest = text.strip_prefix(&format!("3.{}", minor.number))?;
            let patch = match rest.strip_prefix('.') {
                None if rest.is_empty() => minor.newest_patch,
                patch => patch?.parse().ok()?,
            };
            Some((minor, patch))
        });
        let release = found.map(|(minor, patch)| Release {
            name: format!("3.{}.{patch}", minor.number),
            minor,
            fixes: minor.fixes_of(minor.newest_patch.min(patch)),
        });
        // A sign or a leading zero is read as a number, too.
        let exact = |release: &Release| release.name.starts_with(text);
        release.filter(exact).ok_or_else(|| {
            let known = Vec::from_iter(minor_names()).join(", ");
            format!(
                "{text:?} is no release of etcd that this server can be: it must be one of \
                 {known}, with or without a patch number"
            )
        })
    }

    /// Three numbers.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn minor(&self) -> &'static Minor {
        self.minor
    }

    /// The newest known release of its minor version, if this one is newer.
    #[doc(hidden)]
    pub fn newest_known(&self) -> Option<String> {
        let Minor { number, newest_patch, .. } = self.minor;
        let patch: u32 = self.name.rsplit('.').next()?.parse().ok()?;
        (patch > *newest_patch).then(|| format!("3.{number}.{newest_patch}"))
    }

    /// Makes it the release of this process; the first call counts.
    pub fn set(self) {
        let _ = RELEASE.set(self);
    }
}

impl Minor {
    /// The patch of 3.5 that has what this one has.
    fn fixes_of(&self, patch: u32) -> u32 {
        let since = self.fixes.iter().find(|(since, _)| patch >= *since);
        since.map_or(patch, |(_, fixes)| *fixes)
    }
}

/// The minor versions that this server can be, such as `3.5`, the oldest first.
#[doc(hidden)]
pub fn minor_names() -> impl Iterator<Item = String> {
    MINORS.iter().map(|minor| format!("3.{}", minor.number))
}

fn release() -> &'static Release {
    RELEASE.get_or_init(Release::default)
}

/// The release of this process, as three numbers.
pub fn name() -> &'static str {
    release().name()
}

/// The minor version of this process.
pub fn minor() -> &'static Minor {
    release().minor
}

/// Patches of all minor versions are counted as those of 3.5: the one whose fixes this process has.
pub fn fixes() -> u32 {
    release().fixes
}

/// Whether this process has the fixes of 3.5.`patch`.
pub fn since(patch: u32) -> bool {
    fixes() >= patch
}

/// Whether a member of `version`, of any minor, applies entries as this process does.
pub fn applies_like(version: &str) -> bool {
    like(fixes(), version)
}

fn like(own: u32, version: &str) -> bool {
    let newest = MINORS[0].newest_patch;
    let mut parts = version.split('.').skip(1).map(|part| part.parse::<u32>());
    let other = match (parts.next(), parts.next()) {
        // The rules of 3.4 are those of 3.5.0, as far as both know an entry.
        (Some(Ok(..5)), _) => 0,
        (Some(Ok(number)), Some(Ok(patch))) => {
            let minor = MINORS.iter().find(|minor| minor.number == number);
            minor.map_or(newest, |minor| minor.fixes_of(patch))
        }
        _ => own,
    };
    RULES.iter().all(|since| (own >= *since) == (other >= *since))
}

/// The machine, by Go's name for it.
pub fn go_arch() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        arch => arch,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_that_apply_alike() {
        for (own, version, alike) in [
            (17, "3.5.17", true),
            (17, "3.5.27", true),
            (17, "3.5.28", false),
            (17, "3.4.30", true),
            (17, "3.6.8", true),
            (17, "3.6.9", false),
            (17, "3.6.17", false),
            (32, "3.7.0", true),
            (36, "3.8.0", true),
            (36, "3.5.33", true),
            (36, "3.5.32", false),
            (36, "3.6.17", true),
        ] {
            assert_eq!(like(own, version), alike, "3.5.{own} and {version}");
        }
    }

    #[test]
    fn releases_by_name() {
        let name = |text: &str| Release::parse(text).map(|release| release.name().to_owned());
        assert_eq!(name("3.5").as_deref(), Ok("3.5.37"));
        assert_eq!(name("3.5.0").as_deref(), Ok("3.5.0"));
        assert_eq!(name("3.5.24").as_deref(), Ok("3.5.24"));
        assert_eq!(name("3.6").as_deref(), Ok("3.6.18"));
        assert_eq!(name("3.7.1").as_deref(), Ok("3.7.1"));
        for wrong in ["", "3", "3.5.", "3.5.x", "3.5.+1", "3.5.01", "3.8.1", "v3.5.1", "3.50"] {
            assert!(name(wrong).unwrap_err().contains("no release of etcd"), "{wrong}");
        }
        for (text, known) in [("3.5.99", Some("3.5.37")), ("3.7.6", Some("3.7.5")), ("3.7.5", None)]
        {
            let release = Release::parse(text).unwrap();
            assert_eq!((release.name(), release.fixes), (text, 37));
            assert_eq!(release.newest_known().as_deref(), known);
        }
        assert_eq!(super::name(), DEFAULT);
        assert!(since(17) && !since(18));
    }
}
