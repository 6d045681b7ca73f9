//! A start without the store: the member votes, and takes another's or repairs its own as a running
//! one would. Its files stay as they are until then; an empty engine stands in for them.

use super::engine::{open_at, options};
use super::preflight::Preflight;
use rusd_bbolt::Db;
use rusd_config::settings::Config;
use rusd_mvcc::backend::BackendError;
use rusd_state::apply::Machine;
use rusd_state::replica::{Agreed, Recovery};
use rusd_storage::datadir::DataDir;
use rusd_storage::engine::Engine;
use rusd_storage::import;
use rusd_storage::markers::Outvoted;
use rusd_storage::salvage::{Fidelity, Repair};
use rusd_storage::wal::{Metadata, Wal};
use std::fs::File;
use std::io::ErrorKind;
use std::sync::Arc;

/// Why the store was outvoted in an earlier life, if it was. Who forces a new cluster means it.
pub(super) fn outvoted(config: &Config) -> Option<String> {
    let marker = Outvoted::of(config.data_dir.join("member"));
    let reason = marker.read()?;
    if config.force_new_cluster {
        tracing::warn!(reason, "the new cluster begins with a store that was outvoted");
        return None;
    }
    Some(format!("{} says that the store is wrong: {reason}", marker.path().display()))
}

/// Removes the marker of a wrong store from a member that starts with its store all the same.
pub(super) fn clear_marker(dir: &DataDir) -> Result<(), String> {
    let marker = Outvoted::of(dir.member());
    let path = marker.path();
    if !path.exists() {
        return Ok(());
    }
    tracing::warn!(path = %path.display(), "removing a marker that does not apply to this store");
    marker.remove().map_err(|error| format!("{}: {error}", path.display()))
}

/// What is damaged about the database file of a member whose start has failed. One that is whole
/// but does not go with the log is a person's mistake, and so is a directory that has nothing.
pub(super) fn damage(config: &Config) -> Option<String> {
    let member = config.data_dir.join("member");
    if config.force_new_cluster
        || !Wal::exists(config.wal_dir.as_ref().unwrap_or(&member.join("wal")))
    {
        return None;
    }
    let path = member.join("snap/db");
    let what = match File::open(&path) {
        Ok(file) => match Db::open(&file).and_then(|db| db.has_both_metas()) {
            Ok(false) => "one of its meta pages is damaged".to_owned(),
            Ok(true) | Err(_) => import::check(&file).err()?.to_string(),
        },
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let mut beside = std::fs::read_dir(member.join("snap")).ok()?.flatten();
            beside.find(|file| file.path().extension().is_some_and(|ending| ending == "snap"))?;
            "it is gone".to_owned()
        }
        Err(_) => return None,
    };
    Some(format!("{}: {what}", path.display()))
}

/// Whether a member that is alone can repair its database file, which must have the entries up to
/// `required_index`.
fn is_repairable(dir: &DataDir, required_index: u64) -> bool {
    let is_repairable = |file| {
        let is_old = import::consistent_index(file).is_ok_and(|index| index < required_index);
        !is_old && Repair::plan(file, Fidelity::Keys).is_ok()
    };
    Outvoted::of(dir.member()).read().is_none() && dir.database().is_some_and(is_repairable)
}

/// The members as of the commit index, with an empty machine that was given up for `reason`. Fails
/// with that reason if there is no other member, and the database file cannot be repaired.
pub(super) fn recover(
    config: &Config,
    dir: &DataDir,
    metadata: Metadata,
    Preflight { state: Agreed { cluster, .. }, recovery, plan, .. }: Preflight,
    reason: &str,
) -> Result<(Arc<Engine>, Agreed, Recovery), String> {
    let is_alone = cluster.members().iter().all(|member| member.id == metadata.node_id);
    if is_alone && !is_repairable(dir, plan.required_index) {
        return Err(reason.to_owned());
    }
    dir.remove_old_engines().map_err(|error| error.to_string())?;
    let engine = Arc::new(open_at(&dir.stand_in_engine(), metadata)?.engine);
    let machine = Machine::open(engine.clone(), options(config));
    let mut machine = machine.map_err(|error| error.to_string())?;
    let commit = recovery.hard_state().commit;
    machine.skip(commit, recovery.term_at(commit));
    machine.flush_position();
    machine.give_up(BackendError(reason.to_owned()));
    Ok((engine, Agreed { machine, cluster }, recovery))
}
