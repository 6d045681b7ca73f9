//! The latest results of polling one member.

use crate::display::printable;
use rusd_pb::rusdpb::StatsResponse;
use rusd_pb::rusdpb::stats_request::Section;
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

/// One member's two latest responses, or its error.
#[derive(Clone, Debug, Default)]
pub struct MemberStatus {
    /// Printable ASCII.
    pub name: String,
    /// The response before `latest`, if it came from the same process.
    pub previous: Option<Rc<StatsResponse>>,
    pub latest: Option<Rc<StatsResponse>>,
    /// The sections that `latest` has.
    pub sections: Vec<Section>,
    /// Set only while there is no `latest`, so that old numbers never pass for current ones.
    pub error: Option<PollError>,
    /// A call is taking long, but has not timed out yet.
    pub is_overdue: bool,
}

impl MemberStatus {
    /// Takes in a response. With `ends_interval`, the one before becomes the base of the rates.
    pub fn record(&mut self, response: StatsResponse, sections: Vec<Section>, ends_interval: bool) {
        let start_time = response.start_time;
        let replaced = self.latest.replace(Rc::new(response));
        let base = if ends_interval { replaced } else { self.previous.take() };
        self.previous = base.filter(|base| base.start_time == start_time);
        (self.sections, self.error, self.is_overdue) = (sections, None, false);
    }

    pub fn fail(&mut self, error: PollError) {
        (self.previous, self.latest, self.error) = (None, None, Some(error));
        self.is_overdue = false;
    }

    pub fn state(&self) -> &'static str {
        match &self.error {
            Some(error) => error.summary(),
            None if self.is_overdue => "no response",
            None if self.latest.is_none() => "connecting",
            None => "ok",
        }
    }

    /// The latest response, unless the next one is overdue.
    pub fn current(&self) -> Option<&StatsResponse> {
        self.latest.as_deref().filter(|_| !self.is_overdue)
    }

    /// The two responses between which rates are measured.
    pub fn interval(&self) -> Option<(&StatsResponse, &StatsResponse)> {
        Some((self.previous.as_deref()?, self.current()?))
    }

    /// The member's name and error, if it has one.
    pub fn problem(&self) -> Option<String> {
        let error = self.error.as_ref()?;
        Some(format!("{}: {}: {}", self.name, error.summary(), error.detail()))
    }
}

/// Fails if polling has failed for every member.
pub fn require_a_report(members: &[MemberStatus]) -> Result<(), String> {
    if members.iter().any(|member| member.error.is_none()) {
        return Ok(());
    }
    if members.iter().all(|member| member.error == Some(PollError::NotRusd)) {
        let cause = PollError::NotRusd.detail();
        return Err(format!("top needs rusd: {cause}. 'rusd du' and 'rusd check' work with etcd"));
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
            member.record(response, Vec::new(), ends_interval);
            member.interval().map(|(from, to)| (from.uptime_micros, to.uptime_micros))
        };
        assert_eq!(record(&mut member, 1, 10, true), None);
        assert_eq!(record(&mut member, 1, 20, true), Some((10, 20)));
        assert_eq!(record(&mut member, 1, 21, false), Some((10, 21)));
        assert_eq!(record(&mut member, 2, 30, true), None);
        member.fail(PollError::NotRusd);
        assert_eq!(record(&mut member, 2, 40, true), None);
    }
}
