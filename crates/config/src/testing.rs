//! Parses command lines for tests.

use crate::{Config, ServerCommand, parse};

/// Parses the arguments after the program's name, on a host without a default route.
pub fn run(words: &[&str], env: &[(&str, &str)]) -> ServerCommand {
    let args: Vec<String> = ["rusd"].iter().chain(words).map(|w| w.to_string()).collect();
    let env: Vec<(String, String)> =
        env.iter().map(|(n, t)| (n.to_string(), t.to_string())).collect();
    parse(&args, &env, &|| None)
}

/// The configuration that these arguments give. Panics if they are rejected.
pub fn serve(words: &[&str]) -> Config {
    match run(words, &[]) {
        ServerCommand::Serve(config) => *config,
        other => panic!("{words:?}: {other:?}"),
    }
}
