//! The startup log lines that etcd does not have: which rusd this is, and which of the given
//! settings have no effect. They are at level info, because etcd's tests reject unknown warnings.

use crate::flags::{self, Effect, FLAGS, Flag};
use crate::gates::{self, GATES};
use crate::{Config, values::Values};
use rusd_base::memory_limit;
use rusd_obs::log::Note;

/// The flags that apply beside a configuration file.
const BESIDE_FILE: [&str; 3] = ["config-file", "etcd-version", "version"];

pub fn identity(config: &Config) -> Note {
    Note::info("starting rusd")
        .text("rusd-version", env!("CARGO_PKG_VERSION"))
        .text("etcd-version", config.release.name())
        .field("memory-limit", memory_limit::effective(config.memory_limit).into())
}

/// A line for each given flag or feature gate that rusd accepts and ignores.
pub fn without_effect(values: &Values) -> Vec<Note> {
    let named = gates::parse(values.text("feature-gates"), values.minor()).unwrap_or_default();
    let line = |flag: &Flag| {
        let Effect::AcceptedWithoutEffect(reason) = flag.effect else { return None };
        let mut gates = GATES.iter().filter(|gate| gate.flag == Some(flag.name));
        match gates.find(|gate| named.contains_key(gate.name)) {
            Some(gate) => Some(no_effect(&format!("--feature-gates={}", gate.name), reason)),
            None => values.is_set(flag.name).then(|| no_effect(&spelling(flag, values), reason)),
        }
    };
    FLAGS.iter().filter_map(line).collect()
}

/// A line for each flag and variable that is ignored because there is a configuration file.
pub fn overridden_by_file(command_line: &Values, env: &[(String, String)]) -> Vec<Note> {
    let mut ignored = Vec::new();
    for flag in FLAGS.iter().filter(|flag| !BESIDE_FILE.contains(&flag.name)) {
        ignored.extend(command_line.is_set(flag.name).then(|| spelling(flag, command_line)));
        let is_set = |name: &String| env.iter().any(|(key, text)| key == name && !text.is_empty());
        ignored.extend(flag.names(command_line.minor()).map(flags::variable).filter(is_set));
    }
    ignored.iter().map(|name| no_effect(name, "a configuration file is used")).collect()
}

fn spelling(flag: &Flag, values: &Values) -> String {
    format!("--{}", flag.names(values.minor()).next().unwrap_or(flag.name))
}

fn no_effect(flag: &str, reason: &str) -> Note {
    Note::info("flag has no effect").text("flag", flag).text("reason", reason)
}

#[cfg(test)]
mod tests {
    use crate::ServerCommand;
    use crate::testing::run;

    fn log(words: &[&str], env: &[(&str, &str)]) -> String {
        let ServerCommand::Serve(config) = run(words, env) else { panic!("{words:?}") };
        config.startup_notes.iter().map(|note| note.line()).collect()
    }

    #[test]
    fn startup_log_names_version_and_memory_limit() {
        let text = log(&["--memory-limit=256Mi"], &[]);
        assert!(text.contains(concat!(r#""rusd-version":""#, env!("CARGO_PKG_VERSION"))), "{text}");
        assert!(text.contains(r#""memory-limit":268435456"#) && !text.contains("no effect"));
    }

    #[test]
    fn startup_log_names_each_flag_without_effect() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "backend-batch-interval: 5000000").unwrap();
        let with_file = format!("--config-file={}", file.path().display());
        let gate = "--feature-gates=TxnModeWriteWithSharedBuffer=false";
        let env = [("ETCD_BACKEND_BATCH_LIMIT", "5")];
        for (word, flags) in [
            ("--backend-batch-interval=5s", ["--backend-batch-interval", "--backend-batch-limit"]),
            (gate, ["--feature-gates=TxnModeWriteWithSharedBuffer", "--backend-batch-limit"]),
            (&with_file, ["--backend-batch-interval", "ETCD_BACKEND_BATCH_LIMIT"]),
        ] {
            let text = log(&[word], &env);
            assert_eq!(text.matches("flag has no effect").count(), 2, "{text}");
            assert!(
                flags.iter().all(|flag| text.contains(&format!(r#""flag":"{flag}""#))),
                "{text}"
            );
        }
        assert!(log(&[&with_file, "--name=x"], &[]).contains(r#""flag":"--name""#));
    }
}
