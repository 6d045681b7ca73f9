//! The `--self-join` flags.

use crate::settings::{Config, ConfigError};
use crate::values::Values;
use std::path::PathBuf;

/// The settings of a member that founds or joins its cluster by itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SelfJoinConfig {
    /// `create`, and not `join`.
    pub may_found: bool,
    /// Holds root's password.
    pub password_file: Option<PathBuf>,
    /// TLS for calls to other members' client URLs, with the defaults filled in.
    pub cert_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
    pub trusted_ca_file: Option<PathBuf>,
    /// The snapshot with which a new cluster begins.
    pub snapshot: Option<PathBuf>,
}

fn path(text: &str) -> Option<PathBuf> {
    (!text.is_empty()).then(|| text.into())
}

impl SelfJoinConfig {
    /// `None` without `--self-join`. The other flags then have no effect, so that an operator can
    /// turn it off alone, as a start with `--force-new-cluster` requires.
    pub(crate) fn of(values: &Values, config: &Config) -> Result<Option<Self>, ConfigError> {
        let reject = |text: &str| Err(ConfigError::Flags(text.to_owned()));
        let may_found = match values.text("self-join") {
            "" => return Ok(None),
            "create" => true,
            "join" => false,
            other => return reject(&format!("--self-join is create or join, not {other:?}")),
        };
        if config.force_new_cluster {
            return reject("--self-join cannot be combined with --force-new-cluster");
        }
        let has_discovery = !config.discovery.is_empty()
            || !config.discovery_srv.is_empty()
            || !config.discovery_config.endpoints.is_empty();
        if has_discovery {
            return reject("--self-join needs the members in --initial-cluster, not discovery");
        }
        let tls = &config.client_tls;
        let (cert, key) =
            match (values.text("self-join-cert-file"), values.text("self-join-key-file")) {
                ("", "") if tls.client_cert_file.is_empty() => (&*tls.cert_file, &*tls.key_file),
                ("", "") => (&*tls.client_cert_file, &*tls.client_key_file),
                ("", _) | (_, "") => {
                    return reject("--self-join-cert-file and --self-join-key-file go together");
                }
                given => given,
            };
        let trusted_ca_file = path(values.text("self-join-trusted-ca-file"));
        Ok(Some(SelfJoinConfig {
            may_found,
            password_file: path(values.text("self-join-password-file")),
            cert_file: path(cert),
            key_file: path(key),
            trusted_ca_file: trusted_ca_file.or_else(|| path(&tls.trusted_ca_file)),
            snapshot: path(values.text("self-join-snapshot")),
        }))
    }
}
