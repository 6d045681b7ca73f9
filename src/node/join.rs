//! A member without data asks the members that are there: to join them, or to make sure that it
//! has not been one of them before (etcd v3.5.17 `etcdserver/cluster_util.go` and
//! `membership/cluster.go` ValidateClusterAndAssignIDs).

use crate::node::resolve;
use rusd_base::clock::{Clock, SystemClock};
use rusd_base::ids::{ClusterId, MemberId};
use rusd_base::release::{self, Release};
use rusd_base::url::Url;
use rusd_cluster::members::Member;
use rusd_cluster::version::{self, Version};
use rusd_config::settings::Config;
use std::time::Duration;

/// How long one member may take to name the members to one that wants to join.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a member that joins keeps asking, and its pause. A pod may start before its network.
const JOIN_RETRY_FOR: Duration = Duration::from_secs(15);
const JOIN_RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How long one member may take to tell its version.
pub(super) const VERSION_TIMEOUT: Duration = Duration::from_secs(2);
/// How long each member may take to say whether this one has been there before (etcd v3.5.17
/// `config.go` BootstrapTimeoutEffective).
const BOOTSTRAPPED_TIMEOUT: Duration = Duration::from_secs(1);
/// How long names of all members may take to be known.
pub(super) const RESOLVE_TIMEOUT: Duration = Duration::from_secs(30);

/// The questions, asked over peer ports; they block.
pub trait Ask {
    /// The cluster's id and members, from the first URL that answers within `wait`.
    fn members(&self, urls: &[Url], wait: Duration) -> Result<(ClusterId, Vec<Member>), String>;
    /// A member's server and cluster version.
    fn version(&self, urls: &[Url], wait: Duration) -> Result<(String, String), String>;
    /// Whether the cluster is being downgraded. The member answers after a linearizable read, so it
    /// has then applied all that was committed.
    fn downgrade_enabled(&self, urls: &[Url], wait: Duration) -> Result<bool, String>;
}

/// What a member that joins is told.
#[derive(Debug, PartialEq, Eq)]
pub struct JoinedCluster {
    pub own: MemberId,
    pub cluster: ClusterId,
    pub members: Vec<Member>,
}

/// Peer URLs of everyone in the flags but this member.
fn others(config: &Config) -> Vec<Url> {
    let others = config.initial_cluster.iter().filter(|(name, _)| *name != config.name);
    let mut urls: Vec<Url> = others.flat_map(|(_, urls)| urls.iter().cloned()).collect();
    rusd_base::url::sort(&mut urls);
    urls
}

fn parse(texts: &[String]) -> Vec<Url> {
    texts.iter().filter_map(|text| Url::parse(text).ok()).collect()
}

/// The cluster that runs at the other URLs of the flags, and who of it this member is.
pub fn existing(config: &Config, ask: &dyn Ask) -> Result<JoinedCluster, String> {
    let urls = others(config);
    let time = if urls.is_empty() { Duration::ZERO } else { JOIN_RETRY_FOR };
    let (cluster, members) = retry(time, || ask.members(&urls, MEMBERS_TIMEOUT))
        .map_err(|error| format!("cannot fetch cluster info from peer urls: {error}"))?;
    let joined = identify(config, cluster, &members).or_else(|error| {
        // DEVIATION: etcd exits. Right after MemberAdd, the peer may not have applied the addition.
        // Asking about a downgrade makes it catch up; the answer does not matter here.
        let _ = ask.downgrade_enabled(&urls, VERSION_TIMEOUT);
        match ask.members(&urls, MEMBERS_TIMEOUT) {
            Ok((cluster, newer)) if newer != members => identify(config, cluster, &newer),
            _ => Err(error),
        }
    })?;
    let others: Vec<&Member> = joined.members.iter().filter(|it| it.id != joined.own.0).collect();
    check_versions(&others, ask)
        .map_err(|why| format!("incompatible with current running cluster: {why}"))?;
    Ok(joined)
}

/// Finds this member among `members`. Fails unless they are those of `--initial-cluster`.
fn identify(
    config: &Config,
    cluster: ClusterId,
    members: &[Member],
) -> Result<JoinedCluster, String> {
    let until = SystemClock.now() + RESOLVE_TIMEOUT;
    let equal = |a: &[Url], b: &[Url]| {
        resolve::equal(a, b, until.saturating_duration_since(SystemClock.now()))
    };
    let own = own_id(&config.initial_cluster, &config.name, members, equal)
        .map_err(|why| format!("error validating peerURLs of cluster {cluster}: {why}"))?;
    Ok(JoinedCluster { own, cluster, members: members.to_vec() })
}

/// Fails, with a remedy, unless the emulated release may join the cluster of these members.
pub fn check_versions(others: &[&Member], ask: &dyn Ask) -> Result<(), String> {
    let Some(version) = Version::parse(release::name()) else { unreachable!("three numbers") };
    compatible(version, others, ask)
}

/// Repeats `attempt` until it succeeds, or `time` is over. DEVIATION: etcd asks once, and exits.
fn retry<T>(time: Duration, mut attempt: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let until = SystemClock.now() + time;
    loop {
        match attempt() {
            Err(_) if SystemClock.now() < until => std::thread::sleep(JOIN_RETRY_PAUSE),
            result => return result,
        }
    }
}

/// Matches the flags' members with those that are there by their URLs; the id of the one `name`.
/// `equal` says why two lists of URLs do not mean the same addresses.
fn own_id(
    flags: &[(String, Vec<Url>)],
    name: &str,
    existing: &[Member],
    equal: impl Fn(&[Url], &[Url]) -> Result<(), String>,
) -> Result<MemberId, String> {
    if existing.len() != flags.len() {
        return Err("member count is unequal".to_owned());
    }
    let mut own = None;
    for member in existing {
        let mut urls = parse(&member.peer_urls);
        rusd_base::url::sort(&mut urls);
        let mut last = "none".to_owned();
        let same_text = flags.iter().find(|(_, flag)| *flag == urls);
        let matched = same_text.or_else(|| {
            flags.iter().find(|(_, flag)| match equal(&urls, flag) {
                Ok(()) => true,
                Err(why) => {
                    last = why;
                    false
                }
            })
        });
        let Some((matched, _)) = matched else {
            return Err(format!(
                "PeerURLs: no match found for existing member ({}, {:?}), last resolver error \
                 ({last})",
                MemberId(member.id),
                member.peer_urls
            ));
        };
        if matched == name {
            own = Some(MemberId(member.id));
        }
    }
    own.ok_or_else(|| format!("member {name:?} is not among the existing members"))
}

/// At least one member is of a version that this one, of version `own`, can join, and none is not.
/// If the cluster is under way to an older version, only the one above fits.
///
/// What counts is the version its cluster has decided on. A cluster of one that has just been told
/// of this member may not have decided: it cannot before this member votes. There its server's own
/// version counts, because a cluster never decides on a version above its members'.
fn compatible(own: Version, others: &[&Member], ask: &dyn Ask) -> Result<(), String> {
    let is_downgrading = downgrade_enabled(others, ask);
    let (lowest, highest) = match is_downgrading {
        true => (own.above(), own.above()),
        false => (version::LOWEST, own),
    };
    let mut fits = false;
    for member in others {
        let (server, cluster) = match ask.version(&parse(&member.peer_urls), VERSION_TIMEOUT) {
            Ok(versions) => versions,
            Err(error) => {
                tracing::warn!("remote-member-id" = %member.id, error, "failed to get version");
                continue;
            }
        };
        let Some(version) = Version::parse(&cluster).or_else(|| Version::parse(&server)) else {
            continue;
        };
        if version < lowest || version > highest || own.skips(version) {
            let advice = version_advice(&server, is_downgrading);
            tracing::warn!(
                "remote-member-id" = %member.id,
                "remote-member-server-version" = server,
                "remote-member-cluster-version" = cluster,
                advice,
                "cluster version of remote member is not compatible"
            );
            return Err(advice);
        }
        fits = true;
    }
    if fits { Ok(()) } else { Err("no member reports its version".to_owned()) }
}

/// What to do about a cluster that cannot be joined, in which a member runs the release `server`.
fn version_advice(server: &str, is_downgrading: bool) -> String {
    let remedy = if is_downgrading {
        "The cluster is being downgraded: set --etcd-version to the target's release".to_owned()
    } else if Release::parse(server).is_ok() {
        format!("Set --etcd-version={server}")
    } else {
        format!("--etcd-version can be {}", Vec::from_iter(release::minor_names()).join(", "))
    };
    format!("a member runs etcd {server}, and this one emulates {}. {remedy}", release::name())
}

/// By the first member that answers, which asks a quorum.
fn downgrade_enabled(others: &[&Member], ask: &dyn Ask) -> bool {
    others
        .iter()
        .find_map(|member| {
            let answer = ask.downgrade_enabled(&parse(&member.peer_urls), VERSION_TIMEOUT);
            let failed = |error: &String| {
                tracing::warn!(
                    "remote-member-id" = %member.id,
                    error,
                    "failed to get downgrade enabled status"
                );
            };
            answer.inspect_err(failed).ok()
        })
        .unwrap_or(false)
}

/// Refuses to start as a member of a new cluster if that cluster runs and `own` has been in it:
/// its log is lost, and beginning anew would forget what it has acknowledged.
pub fn not_bootstrapped(config: &Config, own: MemberId, ask: &dyn Ask) -> Result<(), String> {
    let urls = others(config);
    if urls.is_empty() {
        return Ok(());
    }
    let Ok((_, members)) = ask.members(&urls, BOOTSTRAPPED_TIMEOUT) else { return Ok(()) };
    let started = |member: &Member| member.id == own.0 && !member.client_urls.is_empty();
    if members.iter().any(started) {
        return Err(format!("member {own} has already been bootstrapped"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    fn flags(list: &[(&str, &str)]) -> Vec<(String, Vec<Url>)> {
        let urls = |text: &str| Url::parse_list(text).unwrap();
        list.iter().map(|(name, text)| ((*name).to_owned(), urls(text))).collect()
    }

    fn there(id: u64, urls: &[&str]) -> Member {
        let peer_urls = urls.iter().map(|url| (*url).to_owned()).collect();
        Member { id, peer_urls, ..Member::default() }
    }

    #[test]
    fn members_are_matched_by_their_urls() {
        let flags = flags(&[("a", "http://a:1"), ("b", "http://b:1,http://b:2")]);
        let never = |_: &[Url], _: &[Url]| Err("no such host".to_owned());
        let both = [there(7, &["http://b:2", "http://b:1"]), there(9, &["http://a:1"])];
        assert_eq!(own_id(&flags, "b", &both, never), Ok(MemberId(7)));
        assert_eq!(own_id(&flags, "a", &both, never), Ok(MemberId(9)));
        let one = [there(7, &["http://a:1"])];
        assert_eq!(own_id(&flags, "a", &one, never), Err("member count is unequal".to_owned()));
        let other = [there(7, &["http://c:1"]), there(9, &["http://a:1"])];
        assert_eq!(
            own_id(&flags, "a", &other, never),
            Err("PeerURLs: no match found for existing member (7, [\"http://c:1\"]), last \
                 resolver error (no such host)"
                .to_owned())
        );
        let by_address = |a: &[Url], b: &[Url]| {
            if a[0].host == "c:1" && b[0].host == "b:1" { Ok(()) } else { never(a, b) }
        };
        assert_eq!(own_id(&flags, "b", &other, by_address), Ok(MemberId(7)));
    }

    struct Versions(Vec<Result<&'static str, ()>>, Result<bool, ()>);

    impl Ask for Versions {
        fn members(&self, _: &[Url], _: Duration) -> Result<(ClusterId, Vec<Member>), String> {
            let mut started = there(7, &["http://a:1"]);
            started.client_urls = vec!["http://a:2".to_owned()];
            Ok((ClusterId(1), vec![started, there(9, &["http://b:1"])]))
        }

        /// By the last digit of the URL.
        fn version(&self, urls: &[Url], _: Duration) -> Result<(String, String), String> {
            let at: usize = urls[0].port().parse().unwrap();
            let cluster = self.0[at].map_err(|()| "down".to_owned())?;
            let server = cluster.split_once(" of ").map_or("3.5.17", |(_, server)| server);
            Ok((server.to_owned(), cluster.to_owned()))
        }

        fn downgrade_enabled(&self, _: &[Url], _: Duration) -> Result<bool, String> {
            self.1.map_err(|()| "down".to_owned())
        }
    }

    #[test]
    fn a_cluster_of_another_version_is_not_joined() {
        let cases: [(&[Result<&'static str, ()>], bool); 8] = [
            (&[Ok("3.5.0")], true),
            (&[Ok("3.4.0"), Err(())], true),
            (&[Err(()), Err(())], false),
            (&[Ok("not_decided"), Err(())], true),
            (&[Ok("not_decided"), Ok("3.5.0")], true),
            (&[Ok("not_decided of 3.6.1")], false),
            (&[Ok("3.5.0"), Ok("3.6.0")], false),
            (&[Ok("2.3.0"), Ok("3.5.0")], false),
        ];
        for (versions, want) in cases {
            let members: Vec<Member> = (0..versions.len())
                .map(|at| there(at as u64 + 1, &[&format!("http://a:{at}")]))
                .collect();
            let members: Vec<&Member> = members.iter().collect();
            let own = Version { major: 3, minor: 5 };
            let ask = Versions(versions.to_vec(), Ok(false));
            assert_eq!(compatible(own, &members, &ask).is_ok(), want, "{versions:?}");
            let ask = Versions(versions.to_vec(), Err(()));
            assert_eq!(compatible(own, &members, &ask).is_ok(), want, "{versions:?}");
            // Under way down from 3.6, to this member's version.
            let ask = Versions(versions.to_vec(), Ok(true));
            let is_above = |version: &Result<&str, ()>| version.is_ok_and(|v| v.contains("3.6"));
            let all_above = versions.iter().all(is_above);
            assert_eq!(compatible(own, &members, &ask).is_ok(), all_above, "{versions:?}");
        }
    }

    #[test]
    fn the_error_names_the_flag_and_the_release_of_the_members() {
        let member = there(1, &["http://a:0"]);
        let error = |version, is_downgrading| {
            let ask = Versions(vec![version], Ok(is_downgrading));
            compatible(Version { major: 3, minor: 5 }, &[&member], &ask).unwrap_err()
        };
        assert!(error(Ok("not_decided of 3.6.18"), false).ends_with("Set --etcd-version=3.6.18"));
        assert!(error(Ok("not_decided of 4.0.0"), false).ends_with("can be 3.5, 3.6, 3.7"));
        assert!(error(Ok("not_decided of 3.7.5"), true).contains("is being downgraded"));
        assert_eq!(error(Err(()), false), "no member reports its version");
    }

    #[test]
    fn a_member_that_joins_asks_again_until_its_network_is_up() {
        let mut responses = [Err("no route".to_owned()), Ok(7)].into_iter();
        assert_eq!(retry(JOIN_RETRY_FOR, || responses.next().unwrap()), Ok(7));
        assert_eq!(retry(Duration::ZERO, || Err::<(), _>("down".into())), Err("down".into()));
    }

    /// A peer that lists `before` until a linearizable read has made it apply what is committed.
    struct LaggingPeer {
        before: Vec<Member>,
        after: Vec<Member>,
        has_caught_up: Cell<bool>,
    }

    impl Ask for LaggingPeer {
        fn members(&self, _: &[Url], _: Duration) -> Result<(ClusterId, Vec<Member>), String> {
            let members = if self.has_caught_up.get() { &self.after } else { &self.before };
            Ok((ClusterId(1), members.clone()))
        }

        fn version(&self, _: &[Url], _: Duration) -> Result<(String, String), String> {
            Ok(("3.5.17".to_owned(), "3.5.0".to_owned()))
        }

        fn downgrade_enabled(&self, _: &[Url], _: Duration) -> Result<bool, String> {
            self.has_caught_up.set(true);
            Ok(false)
        }
    }

    #[test]
    fn a_member_joins_through_a_peer_that_has_yet_to_apply_its_addition() {
        let cluster = "--initial-cluster=a=http://127.0.0.1:1,b=http://127.0.0.1:2";
        let own = "--initial-advertise-peer-urls=http://127.0.0.1:2";
        let config = rusd_config::testing::serve(&["--name=b", cluster, own]);
        let join = |before: &[u64], after: &[u64]| {
            let member = |id: &u64| there(*id, &[&format!("http://127.0.0.1:{id}")]);
            let [before, after] = [before, after].map(|ids| ids.iter().map(member).collect());
            let peer = LaggingPeer { before, after, has_caught_up: Cell::new(false) };
            existing(&config, &peer).map(|joined| (joined.own, joined.members.len()))
        };
        assert_eq!(join(&[1], &[1, 2]), Ok((MemberId(2), 2)));
        assert_eq!(join(&[1, 3], &[1, 2]), Ok((MemberId(2), 2)), "it replaces member 3");
        assert!(join(&[1], &[1]).unwrap_err().ends_with("member count is unequal"));
        assert!(join(&[1], &[1, 3]).unwrap_err().contains("no match found"));
    }

    #[test]
    fn a_member_that_was_there_does_not_begin_anew() {
        let cluster = "--initial-cluster=a=http://a:1,b=http://b:1";
        let own = "--initial-advertise-peer-urls=http://a:1";
        let config = rusd_config::testing::serve(&["--name=a", cluster, own]);
        let ask = Versions(Vec::new(), Ok(false));
        let check = |id| not_bootstrapped(&config, MemberId(id), &ask);
        assert_eq!(check(7), Err("member 7 has already been bootstrapped".to_owned()));
        assert_eq!(check(9), Ok(()), "it has not started");
        assert_eq!(check(8), Ok(()), "another cluster");
    }
}
