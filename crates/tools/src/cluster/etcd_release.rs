//! `rusd cluster ready --etcd-release`: checks the release of the members that are still etcd.
//!
//! Even patch releases apply some transactions differently, so rusd must emulate exactly the
//! release that it replaces.

use super::members;
use crate::member_metrics::MemberMetrics;
use futures_util::future::join_all;
use rusd_base::release::Release;
use rusd_client::ConnectOptions;
use rusd_pb::etcdserverpb as rpc;

const VERSION_SERIES: &str = "etcd_server_version{server_version=\"";

/// The release that etcd members may run. Without one, every member must be rusd.
#[derive(Debug)]
pub struct AllowedRelease(Option<Release>);

impl std::str::FromStr for AllowedRelease {
    type Err = String;

    fn from_str(text: &str) -> Result<AllowedRelease, String> {
        (text != "none").then(|| Release::parse(text)).transpose().map(AllowedRelease)
    }
}

impl AllowedRelease {
    fn allows(&self, version: &str) -> bool {
        self.0.as_ref().is_some_and(|release| release.name() == version)
    }
}

/// Describes the members that run another etcd, among those with these `names` or all voters.
pub async fn mismatch(
    options: &ConnectOptions,
    names: Option<&[String]>,
    allowed: &AllowedRelease,
) -> Result<Option<String>, String> {
    let mut all = members::list(options, true).await?;
    all.retain(|it| names.map_or(!it.is_learner, |names| names.contains(&members::name(it))));
    let versions = join_all(all.iter().map(|member| etcd_version(options, member, allowed))).await;
    let mut problems = Vec::new();
    for (name, version) in all.iter().map(members::name).zip(versions) {
        let version = version.map_err(|error| format!("cannot tell if {name} is etcd: {error}"))?;
        if let Some(version) = version.filter(|version| !allowed.allows(version)) {
            let advice = match Release::parse(&version) {
                Ok(_) => "so rusd must emulate exactly that release",
                Err(_) => "which this rusd cannot emulate",
            };
            problems.push(format!("{name} runs etcd {version}, {advice}"));
        }
    }
    Ok((!problems.is_empty()).then(|| problems.join("; ")))
}

/// The member's version, or `None` if it is rusd. Only the metrics tell the two apart, so a member
/// without them passes only if it reports the allowed release.
async fn etcd_version(
    options: &ConnectOptions,
    member: &rpc::Member,
    allowed: &AllowedRelease,
) -> Result<Option<String>, String> {
    let version = match MemberMetrics::of(options, member).await {
        Ok(metrics) if metrics.is_rusd() => return Ok(None),
        Ok(metrics) => {
            let mut series = metrics.series.keys();
            let version =
                series.find_map(|it| it.strip_prefix(VERSION_SERIES)?.strip_suffix("\"}"));
            version.ok_or("its metrics name no version")?.to_owned()
        }
        Err(error) => {
            let status = members::check_health(options, member).await?.client.status().await?;
            allowed.allows(&status.version).then_some(status.version).ok_or(error)?
        }
    };
    Ok(Some(version))
}
