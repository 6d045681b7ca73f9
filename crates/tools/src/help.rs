//! `rusd help`, and the response to a mistyped command.

use crate::Command;
use rusd_config::flags::USAGE;

/// Every command, and `--version`, which people also try as one.
pub const COMMANDS: [&str; 18] = [
    "audit",
    "check",
    "check-data",
    "cluster",
    "cluster enable-auth",
    "cluster ready",
    "cluster shrink",
    "du",
    "gateway",
    "grpc-proxy",
    "history",
    "history record",
    "history save",
    "history show",
    "history undo",
    "salvage",
    "top",
    "--version",
];
/// The most wrong, missing or extra letters in a word that is taken for a typo.
const TYPOS_MAX: usize = 2;

/// The help of the command that `words` name, or of the server. `parse` parses a command line.
pub fn of<T>(words: &[String], parse: impl Fn(&[String]) -> T) -> T {
    let command = words.iter().map(String::as_str).filter(|word| *word != "help");
    let args = ["rusd"].into_iter().chain(command).chain(["--help"]);
    parse(&args.map(str::to_owned).collect::<Vec<_>>())
}

/// Rejects a first argument that is no command, with the exit code and the phrase that etcd has
/// for it.
pub fn unknown(word: &str) -> Command {
    let typos = |command: &&str| distance(word, command.rsplit(' ').next().unwrap_or(command));
    let nearest = COMMANDS.into_iter().min_by_key(typos).filter(|it| typos(it) <= TYPOS_MAX);
    let hint = nearest.map(|command| format!(" Did you mean 'rusd {command}'?"));
    let hint = hint.unwrap_or_default();
    let stderr = format!("Error: '{word}' is not a valid flag or command.{hint}\n\n{USAGE}");
    Command::Exit { stderr, code: 1 }
}

/// The Levenshtein distance.
fn distance(from: &str, to: &str) -> usize {
    let mut row: Vec<usize> = (0..=to.len()).collect();
    for (i, a) in from.bytes().enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], i + 1);
        for (j, b) in to.bytes().enumerate() {
            let cost = (diagonal + usize::from(a != b)).min(row[j] + 1).min(row[j + 1] + 1);
            diagonal = std::mem::replace(&mut row[j + 1], cost);
        }
    }
    row[to.len()]
}
