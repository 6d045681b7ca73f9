//! Former public items, kept so that programs compile. Only `rusd::storage` imports this module.
#![allow(deprecated)]

use crate::engine::{Engine, LastLevel};
use crate::file_identity::{Fingerprint, Origin};
use bytes::Bytes;
use rusd_mvcc::backend::BackendError;
use std::fs::File;
use std::path::Path;

#[deprecated]
#[doc(hidden)]
pub fn is_known(file: &File, engine: &Engine) -> Result<bool, crate::checkpoint::CheckpointError> {
    Ok(engine.read_origin().matches(&Fingerprint::of(file)?))
}

#[deprecated]
#[doc(hidden)]
pub fn is_known_to(engine_dir: &Path, file: &File) -> bool {
    Fingerprint::of(file).is_ok_and(|file| file.is_known_to(engine_dir))
}

#[deprecated]
#[doc(hidden)]
pub fn read_origin(dir: &Path) -> (Option<Bytes>, Option<Bytes>) {
    let Origin { whole, writing } = Origin::read(dir);
    (whole, writing)
}

impl Engine {
    #[deprecated]
    #[doc(hidden)]
    pub fn origin_writing(&self) -> Option<Bytes> {
        self.read_origin().writing
    }
}

#[deprecated]
pub mod file_times {
    pub use crate::file_identity::FileTimes;
}

#[deprecated]
pub mod fingerprint {
    use super::*;
    pub use crate::file_identity::FingerprintError as Error;

    pub fn whole(file: &File) -> Result<Bytes, Error> {
        Ok(Fingerprint::of(file)?.whole())
    }

    pub fn state(file: &File) -> Result<Bytes, Error> {
        Ok(Fingerprint::of(file)?.state())
    }

    pub fn meta_pages(file: &File) -> Result<[String; 2], Error> {
        Ok(Fingerprint::of(file)?.page_digests())
    }

    pub fn state_with(file: &File, id: u64, page: &[u8]) -> Result<Bytes, Error> {
        Ok(Fingerprint::of(file)?.with_meta_page(id, page).state())
    }

    pub fn contains(states: &[u8], state: &[u8]) -> bool {
        states.chunks(ring::digest::SHA256_OUTPUT_LEN).any(|one| one == state)
    }
}

#[deprecated]
pub mod pairing {
    use super::*;
    use crate::recovery::{Facts, facts::UnusedWal, plan::check_pairing};

    pub fn check(
        (log_dir, log): (&Path, &rusd_raft::log::LogSummary),
        (path, database): (&Path, &File),
        own: &Path,
    ) -> Result<(), String> {
        let (wal_dir, snap_dir) = (log_dir.to_owned(), path.with_file_name(""));
        let (log, unused_wal) = (log.clone(), UnusedWal::find(own, log_dir));
        let facts = Facts { wal_dir, snap_dir, log, unused_wal, ..Facts::default() };
        check_pairing(&Facts { database: Some(facts.read_database(database)), ..facts })
    }
}

#[deprecated]
pub mod startup {
    use super::*;
    use crate::recovery::{self, Refusal};

    #[derive(Clone, Copy)]
    pub struct StoreFiles<'a> {
        pub snap_dir: &'a Path,
        pub database: Option<&'a File>,
        pub engine_dir: &'a Path,
        pub needs_snap_file: bool,
        pub is_given_up: bool,
    }

    #[derive(Debug, thiserror::Error)]
    pub enum StartError {
        #[error("{0}")]
        TruncatedLog(Box<crate::wal::sync_watermark::Broken>),
        #[error("{0}")]
        Other(String),
    }

    pub struct StartPlan {
        pub beginning: crate::initial_state::Beginning,
        pub received: Option<File>,
        pub database: (u64, u64),
        pub is_database_ahead: bool,
        pub required_index: u64,
        pub ignored_note: Option<String>,
    }

    pub fn plan(
        wal: &crate::wal::Inspected,
        log: &rusd_raft::log::LogSummary,
        files: StoreFiles<'_>,
    ) -> Result<StartPlan, StartError> {
        let dirs = (files.snap_dir, files.engine_dir);
        let facts = recovery::inspect(wal, dirs, files.database, files.needs_snap_file);
        let mut facts = facts.map_err(StartError::Other)?;
        (facts.log, facts.outvoted) = (log.clone(), None);
        facts.damage = files.is_given_up.then(String::new);
        let plan = recovery::make_plan(&mut facts).map_err(|refusal| match refusal {
            Refusal::TruncatedWal(broken) => StartError::TruncatedLog(broken),
            other => StartError::Other(other.to_string()),
        })?;
        Ok(StartPlan {
            received: facts.open_received().ok().filter(|_| plan.uses_received),
            beginning: facts.snapshot,
            database: plan.database,
            is_database_ahead: plan.outcome.is_database_ahead(),
            required_index: plan.required_index,
            ignored_note: plan.ignored_note,
        })
    }
}

#[doc(hidden)]
impl Engine {
    #[deprecated]
    pub fn rest_on(&self, last_level: LastLevel) -> Result<(), BackendError> {
        self.set_last_level(last_level)
    }
}
