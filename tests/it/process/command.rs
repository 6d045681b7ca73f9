//! Runs one of rusd's commands to its end.

use std::ffi::OsStr;
use std::process::Command;

/// The exit code of a command, and what it printed to both streams.
pub struct Finished {
    code: Option<i32>,
    pub text: String,
}

/// Runs rusd, or `RUSD_IT_BINARY`, with no variables but `env`.
pub fn rusd(args: impl IntoIterator<Item: AsRef<OsStr>>, env: &[(&str, &str)]) -> Finished {
    let program = std::env::var("RUSD_IT_BINARY").unwrap_or(env!("CARGO_BIN_EXE_rusd").to_owned());
    let mut command = Command::new(program);
    let output = command.args(args).env_clear().envs(env.iter().copied()).output().unwrap();
    let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    Finished { code: output.status.code(), text }
}

impl Finished {
    #[track_caller]
    pub fn expect(&self, code: i32, text: &str) -> &Finished {
        let Finished { code: found, text: all } = self;
        assert!(
            *found == Some(code) && all.contains(text),
            "not {code}, {text:?}: {found:?}\n{all}"
        );
        self
    }
}
