//! The command lines of `rusd history` as the library exports them. These types are exhaustive, so
//! they lack the later flags and commands, which `command` has.

use super::command::{Action, HistoryCommand, RecorderFlags};
use crate::pflag::Stop;
use jiff::ZonedDateTime;
use rusd_history::{record, save, show, undo};

/// A parsed command, and the directory or bucket that holds the history.
#[derive(Debug)]
pub struct History {
    pub target: String,
    pub verb: Verb,
}

#[derive(Debug)]
pub enum Verb {
    Record(record::Options),
    Save(save::Options),
    Show(show::Options),
    Undo(undo::Options),
}

/// Parses the arguments after `history`. Incomplete times are relative to `now`, and in its zone.
/// A line that [`History`] cannot express is rejected, so that encryption is never dropped.
pub fn history(
    words: &[String],
    env: &[(String, String)],
    now: ZonedDateTime,
) -> Result<History, Stop> {
    let HistoryCommand { target, identities, action } = super::parse::parse(words, env, now)?;
    let verb = match action {
        _ if !identities.is_empty() => None,
        Action::Record(options, flags) if flags == RecorderFlags::default() => {
            Some(Verb::Record(options))
        }
        Action::Save { options, bump: false } => Some(Verb::Save(options)),
        Action::Show(options) => Some(Verb::Show(options)),
        Action::Undo(options) => Some(Verb::Undo(options)),
        _ => None,
    };
    let unsupported =
        || Stop::Refused("Error: only the program rusd has this command or flag\n".into());
    Ok(History { target, verb: verb.ok_or_else(unsupported)? })
}

impl From<&History> for HistoryCommand {
    fn from(History { target, verb }: &History) -> HistoryCommand {
        let action = match verb {
            Verb::Record(options) => Action::Record(options.clone(), RecorderFlags::default()),
            Verb::Save(options) => Action::Save { options: options.clone(), bump: false },
            Verb::Show(options) => Action::Show(options.clone()),
            Verb::Undo(options) => Action::Undo(options.clone()),
        };
        HistoryCommand { target: target.clone(), identities: Vec::new(), action }
    }
}
