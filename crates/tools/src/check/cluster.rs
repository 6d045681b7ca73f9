//! `rusd check --endpoints`: asks all members of a cluster, rusd or etcd, and says what is wrong
//! and what comes next. It changes nothing.

mod findings;
mod survey;

use crate::check::args::UNCHECKED;
use findings::{Finding, Urgency};
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_client::ConnectOptions;
use rusd_obs::progress::{Bar, DRAW_INTERVAL};
use std::cell::Cell;
use std::io::{Write as _, stdout};

/// Prints a line for each finding, and a verdict; the exit code.
pub fn run(access: &ConnectOptions) -> i32 {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let survey = runtime
        .map_err(|error| error.to_string())
        .and_then(|runtime| runtime.block_on(survey_with_progress(access)));
    let (text, code) = match survey {
        Ok(survey) => report(&findings::of(&survey)),
        Err(error) => (format!("verdict: unknown: {error}"), UNCHECKED),
    };
    // Who does not read on has the exit code.
    let _ = writeln!(stdout(), "{text}");
    code
}

/// Takes the survey, which lasts as long as the slowest member needs to hash its store.
async fn survey_with_progress(access: &ConnectOptions) -> Result<survey::Survey, String> {
    let (mut bar, progress) = (Bar::new(SystemClock.now()), Cell::new((0, 0)));
    let mut survey = std::pin::pin!(survey::take(access, &progress));
    loop {
        if let Ok(survey) = tokio::time::timeout(DRAW_INTERVAL, &mut survey).await {
            return survey;
        }
        let (done, total) = progress.get();
        bar.show(SystemClock.now(), "checking the members", done, total);
    }
}

fn report(findings: &[Finding]) -> (String, i32) {
    let lines = findings.iter().map(|(urgency, text)| format!("{:<8} {text}\n", urgency.word()));
    let (verdict, code) = match findings.iter().map(|(urgency, _)| urgency).max() {
        None | Some(Urgency::Fine) => ("sound", 0),
        Some(Urgency::Unknown) => ("sound, as far as it could be seen", 0),
        Some(Urgency::Soon) => ("needs care soon", 1),
        Some(Urgency::Now) => ("needs care now", 2),
    };
    (format!("{}verdict: {verdict}", lines.collect::<String>()), code)
}
