//! The latest results of polling one member.

use crate::display::printable;
use crate::prefix_quota::PrefixUsage;
use rusd_cluster::lifecycle::State;
use rusd_pb::rusdpb::stats_request::Section;
use rusd_pb::rusdpb::{ClientPrefixRow, MemberHealth, ReportResponse, StatsResponse};
use std::collections::BTreeSet;
use std::rc::Rc;

/// The reason why a member's numbers are missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PollError {
    /// It has no statistics service.
    NotRusd,
    Unreachable(String),
    /// It responded with an error, such as a denied permission.
    Rejected(String),
}

impl PollError {
    fn summary(&self) -> &'static str {
        match self {
            PollError::NotRusd => "needs rusd",
            PollError::Unreachable(_) => "down",
            PollError::Rejected(_) => "rejected",
        }
    }

    /// The cause, as printable ASCII.
    pub fn detail(&self) -> String {
        match self {
            PollError::NotRusd => "etcd and gRPC proxies have no statistics service".to_owned(),
            PollError::Unreachable(text) | PollError::Rejected(text) => printable(text.as_bytes()),
        }
    }
}

/// One response of a member.
#[derive(Debug, Default)]
pub struct MemberReport {
    pub stats: StatsResponse,
    /// `None` from a rusd that has no Monitor service.
    pub health: Option<MemberHealth>,
    pub client_prefixes: Vec<ClientPrefixRow>,
    pub client_prefixes_evicted: u64,
    /// From its metrics, if they were requested.
    pub prefix_quotas: Option<PrefixUsage>,
    /// They were, and could not be read.
    pub lacks_metrics: bool,
}

impl From<StatsResponse> for MemberReport {
    fn from(stats: StatsResponse) -> MemberReport {
        MemberReport { stats, ..MemberReport::default() }
    }
}

impl From<ReportResponse> for MemberReport {
    fn from(response: ReportResponse) -> MemberReport {
        let ReportResponse { stats, health, client_prefixes, client_prefixes_evicted } = response;
        let stats = stats.unwrap_or_default();
        MemberReport { health, client_prefixes, client_prefixes_evicted, ..stats.into() }
    }
}

/// One member's two latest responses, or its error.
#[derive(Clone, Debug, Default)]
pub struct MemberStatus {
    /// Printable ASCII.
    pub name: String,
    /// The response before `latest`, if it came from the same process.
    pub previous: Option<Rc<MemberReport>>,
    pub latest: Option<Rc<MemberReport>>,
    /// The sections that `latest` has.
    pub sections: Vec<Section>,
    /// Set only while there is no `latest`, so that old numbers never pass for current ones.
    pub error: Option<PollError>,
    /// A call is taking long, but has not timed out yet.
    pub is_overdue: bool,
}

impl MemberStatus {
    /// Takes in a response. With `ends_interval`, the one before becomes the base of the rates.
    pub fn record(&mut self, response: MemberReport, sections: Vec<Section>, ends_interval: bool) {
        let start_time = response.stats.start_time;
        let replaced = self.latest.replace(Rc::new(response));
        let base = if ends_interval { replaced } else { self.previous.take() };
        self.previous = base.filter(|base| base.stats.start_time == start_time);
        (self.sections, self.error, self.is_overdue) = (sections, None, false);
    }

    pub fn fail(&mut self, error: PollError) {
        (self.previous, self.latest, self.error) = (None, None, Some(error));
        self.is_overdue = false;
    }

    /// Everything that is wrong with the member: a word for each, and its explanation.
    fn faults(&self) -> Vec<(&str, String)> {
        if let Some(error) = &self.error {
            return vec![(error.summary(), error.detail())];
        }
        let Some(health) = self.health() else { return Vec::new() };
        let mut faults = Vec::new();
        if !health.has_leader {
            faults.push(("no leader", "no quorum, or electing".to_owned()));
        }
        for name in &health.states {
            let state = State::ALL.into_iter().find(|state| state.name() == name);
            faults.push((
                name,
                printable(state.map_or(name.as_str(), |it| it.description()).as_bytes()),
            ));
        }
        for alarm in BTreeSet::from_iter(health.alarms.iter().map(|it| it.alarm().as_str_name())) {
            faults.push((alarm, format!("alarm {alarm}: puts fail")));
        }
        faults
    }

    pub fn has_problem(&self) -> bool {
        self.is_overdue || !self.faults().is_empty()
    }

    pub fn state(&self) -> String {
        let faults = Vec::from_iter(self.faults().into_iter().map(|(word, _)| word));
        match &self.latest {
            _ if !faults.is_empty() => faults.join(","),
            _ if self.is_overdue => "no response".to_owned(),
            None => "connecting".to_owned(),
            Some(report) if report.health.is_none() => "older rusd".to_owned(),
            Some(_) => "ok".to_owned(),
        }
    }

    /// The explanation of the state, as printable ASCII.
    pub fn problem_detail(&self) -> Option<String> {
        self.faults().into_iter().map(|(_, detail)| detail).reduce(|all, next| all + "; " + &next)
    }

    pub fn health(&self) -> Option<&MemberHealth> {
        self.current()?.health.as_ref()
    }

    /// The latest response, unless the next one is overdue.
    pub fn current(&self) -> Option<&MemberReport> {
        self.latest.as_deref().filter(|_| !self.is_overdue)
    }

    /// The two responses between which rates are measured.
    pub fn interval(&self) -> Option<(&MemberReport, &MemberReport)> {
        Some((self.previous.as_deref()?, self.current()?))
    }

    /// The member's name, state and explanation, if something is wrong.
    pub fn problem(&self) -> Option<String> {
        let state = printable(self.state().as_bytes());
        Some(format!("{}: {state}: {}", self.name, self.problem_detail()?))
    }
}

/// Fails if polling has failed for every member.
pub fn require_a_report(members: &[MemberStatus]) -> Result<(), String> {
    if members.iter().any(|member| member.error.is_none()) {
        return Ok(());
    }
    if members.iter().all(|member| member.error == Some(PollError::NotRusd)) {
        let cause = PollError::NotRusd.detail();
        return Err(format!(
            "top needs rusd, at the address of a member: {cause}. 'rusd du' and 'rusd check' work \
             with etcd"
        ));
    }
    Err(Vec::from_iter(members.iter().filter_map(MemberStatus::problem)).join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interval_spans_no_restart_or_failure() {
        let mut member = MemberStatus::default();
        let record = |member: &mut MemberStatus, start_time, uptime_micros, ends_interval| {
            let response = StatsResponse { start_time, uptime_micros, ..Default::default() };
            member.record(response.into(), Vec::new(), ends_interval);
            member.interval().map(|(from, to)| (from.stats.uptime_micros, to.stats.uptime_micros))
        };
        assert_eq!(record(&mut member, 1, 10, true), None);
        assert_eq!(record(&mut member, 1, 20, true), Some((10, 20)));
        assert_eq!(record(&mut member, 1, 21, false), Some((10, 21)));
        assert_eq!(record(&mut member, 2, 30, true), None);
        member.fail(PollError::NotRusd);
        assert_eq!(record(&mut member, 2, 40, true), None);
    }
}
