//! The `--prefix-quota-*` flags.

use crate::settings::{Config, ConfigError};
use crate::values::Values;
use std::path::PathBuf;

/// The settings of quotas per key prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PrefixQuotaConfig {
    pub is_automatic: bool,
    pub rules_file: Option<PathBuf>,
}

impl PrefixQuotaConfig {
    /// `None` without either flag.
    pub(crate) fn of(values: &Values, config: &Config) -> Result<Option<Self>, ConfigError> {
        let is_automatic = values.bool("prefix-quota-auto");
        if is_automatic && config.quota_backend_bytes < 0 {
            let text = "--prefix-quota-auto needs a quota, and --quota-backend-bytes is negative";
            return Err(ConfigError::Flags(text.to_owned()));
        }
        let rules_file = Some(values.text("prefix-quota-file")).filter(|path| !path.is_empty());
        let settings = PrefixQuotaConfig { is_automatic, rules_file: rules_file.map(Into::into) };
        Ok((settings != PrefixQuotaConfig::default()).then_some(settings))
    }
}
