//! The etcd release of a server that is given none.
//!
//! It is 3.5.17, unless the data directory is that of a newer cluster with a single member, which
//! 3.5 would refuse. In a larger cluster the operator must choose, since patch releases apply some
//! transactions differently.

use crate::check::upgrade::lone_member_version;
use rusd_base::release::minor_names;
use rusd_config::ServerCommand;
use rusd_config::parse::{Extensions, VERSION_VARIABLES, names_release, parse_with_extensions};
use rusd_config::settings::DefaultHost;
use rusd_obs::log::Note;

/// Parses a server's command line, and reads its data directory if that decides the release.
pub fn parse(
    args: &[String],
    env: &[(String, String)],
    default_host: DefaultHost<'_>,
) -> (ServerCommand, Extensions) {
    let parsed = parse_with_extensions(args, env, default_host);
    if names_release(args, env) {
        return parsed;
    }
    let parse_as = |minor: &str| {
        let variable = (VERSION_VARIABLES[0].to_owned(), minor.to_owned());
        parse_with_extensions(args, &[&[variable], env].concat(), default_host)
    };
    let directories = |command: &ServerCommand| match command {
        ServerCommand::Serve(config) => Some((config.data_dir.clone(), config.wal_dir.clone())),
        _ => None,
    };
    // The flags may be those of a newer version.
    let found = directories(&parsed.0)
        .or_else(|| minor_names().find_map(|minor| directories(&parse_as(&minor).0)));
    let version = found.and_then(|(data, wal)| lone_member_version(&data, wal.as_deref()));
    let minor = version.map(|version| format!("{}.{}", version.major, version.minor));
    let Some(minor) = minor.filter(|minor| minor_names().any(|known| known == *minor)) else {
        return parsed;
    };
    let (mut command, extensions) = parse_as(&minor);
    if let ServerCommand::Serve(config) = &mut command {
        let text = "no --etcd-version is given: starting as the version of the data directory";
        config.startup_notes.push(Note::info(text).text("etcd-version", config.release.name()));
    }
    (command, extensions)
}
