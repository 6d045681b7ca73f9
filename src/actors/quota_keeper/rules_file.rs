//! Reads `--prefix-quota-file`, at startup and when it changes.

use rusd_quota::{RULES_FILE_BYTES_MAX, Rules};
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The file, and the rules that it last had.
#[derive(Clone, Default)]
pub struct RulesFile {
    /// `None` without the flag.
    path: Option<PathBuf>,
    pub(super) rules: Arc<Rules>,
    /// What the latest read gave, and what was parsed last.
    seen: Option<Result<Vec<u8>, String>>,
    parsed: Option<Result<Vec<u8>, String>>,
    /// Whether that was rejected.
    pub(super) has_failed: bool,
}

impl RulesFile {
    /// Reads the rules. The error names the file, and the line of a bad one.
    pub fn open(path: Option<&Path>) -> Result<RulesFile, String> {
        let Some(path) = path else { return Ok(RulesFile::default()) };
        let content = read(path);
        let rules = parse(&content)
            .map_err(|error| format!("invalid --prefix-quota-file {}: {error}", path.display()))?;
        let (seen, parsed) = (Some(content.clone()), Some(content));
        Ok(RulesFile { path: Some(path.into()), rules, seen, parsed, has_failed: false })
    }

    /// Reads the file again, and returns whether anything has changed. New content counts at its
    /// second reading, since the first half of a file that is being written may be valid.
    pub(super) fn reload(&mut self) -> bool {
        let Some(path) = &self.path else { return false };
        let content = read(path);
        let is_stable = self.seen.replace(content.clone()).as_ref() == Some(&content);
        if !is_stable || self.parsed.as_ref() == Some(&content) {
            return false;
        }
        let (result, path) = (parse(&content), path.display());
        (self.parsed, self.has_failed) = (Some(content), result.is_err());
        match result {
            Ok(rules) => {
                tracing::info!(%path, rules = rules.count(), "reloaded the prefix quotas");
                self.rules = rules;
                self.log_warnings();
            }
            Err(error) => {
                tracing::warn!(%path, error, "invalid prefix quotas: the old rules stay");
            }
        }
        true
    }

    /// Logs the rules that probably match other keys than were meant.
    pub(super) fn log_warnings(&self) {
        for warning in self.rules.warnings() {
            tracing::warn!(warning, "a rule of --prefix-quota-file may limit nothing");
        }
    }
}

fn parse(content: &Result<Vec<u8>, String>) -> Result<Arc<Rules>, String> {
    Rules::parse(content.as_ref()?).map(Arc::new).map_err(|error| error.to_string())
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    let read = || {
        // Opening a pipe would block.
        if !std::fs::metadata(path)?.is_file() {
            return Err(io::Error::other("not a regular file"));
        }
        let mut bytes = Vec::new();
        File::open(path)?.take(RULES_FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
        match bytes.len() as u64 > RULES_FILE_BYTES_MAX {
            true => Err(io::Error::other(format!("larger than {RULES_FILE_BYTES_MAX} bytes"))),
            false => Ok(bytes),
        }
    };
    read().map_err(|error| error.to_string())
}
