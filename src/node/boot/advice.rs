//! What a start that is refused for damage tells its operator to do.

use rusd_base::ids::MemberId;
use rusd_base::url;
use rusd_config::settings::Config;
use rusd_storage::datadir::DataDir;
use rusd_storage::import;
use rusd_storage::wal::sync_watermark::{self, Broken};
use std::path::Path;

/// For a log in `wal_dir` that has lost what was synced of it.
pub(super) fn short_log(config: &Config, dir: &DataDir, wal_dir: &Path, broken: &Broken) -> String {
    let own = MemberId(broken.metadata.node_id);
    let members = dir.database().and_then(|database| import::members(database).ok());
    let is_alone = match members.filter(|members| members.contains_key(&own.0)) {
        Some(members) => members.values().all(|member| member.id == own.0 || member.is_learner),
        None => config.initial_cluster.len() < 2,
    };
    if is_alone {
        return format!("{broken}. {}", keep_the_most(config, dir, wal_dir, broken));
    }
    let (name, urls) = (&config.name, url::join(&config.initial_advertise_peer_urls));
    format!(
        "{broken}. This member's vote could lose an acknowledged write. Move its data and its log \
         away, and start it with the settings that these print: etcdctl member remove {own} && \
         etcdctl member add {name} --learner --peer-urls={urls}"
    )
}

fn keep_the_most(config: &Config, dir: &DataDir, wal_dir: &Path, broken: &Broken) -> String {
    let in_database = dir.database().and_then(|database| import::check(database).ok());
    let whole = in_database.unwrap_or(0).max(broken.found.index);
    let lost = match broken.promised.index {
        last if last > whole => format!("Entries {} to {last} are lost", whole + 1),
        _ => "No entry is lost".to_owned(),
    };
    if whole == broken.found.index {
        // The engine may be ahead of the log, and is made again.
        return format!(
            "{lost}; the log is whole up to entry {whole}. To go on from there: rm -r {} {}",
            sync_watermark::path(wal_dir).display(),
            dir.engine().display()
        );
    }
    let (name, urls) = (&config.name, url::join(&config.initial_advertise_peer_urls));
    let cluster: Vec<String> = urls.split(',').map(|url| format!("{name}={url}")).collect();
    format!(
        "{lost}; the database is whole up to entry {whole}. To go on from there, in a new \
         directory: etcdutl snapshot restore {} --skip-hash-check --name={name} \
         --initial-cluster={} --initial-advertise-peer-urls={urls} --data-dir={}.restored",
        dir.snap_db().display(),
        cluster.join(","),
        config.data_dir.components().as_path().display()
    )
}
