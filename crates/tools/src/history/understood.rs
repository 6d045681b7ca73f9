//! Reports the times that a command line was taken to mean.

use super::command::Action;
use rusd_history::show::Question;
use rusd_history::time_spec::When;

/// A line for each time that the command has understood, and for each revision in a range. A
/// selected revision is reported with its time once it has been found.
pub fn understood(action: &Action) -> Vec<String> {
    let (view, points) = match action {
        Action::Record(..) => return Vec::new(),
        Action::Save { options, .. } | Action::Bootstrap(options, _) => {
            (&options.view, vec![("at", &options.when)])
        }
        Action::Verify(verify) => (&verify.view, vec![("at", &verify.when)]),
        Action::Undo(undo) => (&undo.view, vec![("at", &undo.when)]),
        Action::Show(show) => {
            let points = match &show.question {
                Question::Overview { .. } => Vec::new(),
                Question::Values { at, .. } => vec![("at", at)],
                Question::Changes { since: None, until } => vec![("until", until)],
                Question::Changes { since: Some(since), until }
                | Question::Difference { since, until } => vec![("since", since), ("until", until)],
            };
            (&show.view, points)
        }
    };
    let line = |(flag, when): (&str, &When)| match when {
        When::Time(time_ms) => Some(format!("--{flag} is {}", view.time_with_zone(*time_ms))),
        When::Revision(revision) if flag != "at" => {
            Some(format!("--{flag} is revision {revision}"))
        }
        _ => None,
    };
    points.into_iter().filter_map(line).collect()
}
