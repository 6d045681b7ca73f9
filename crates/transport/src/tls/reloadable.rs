//! Configurations that follow their files: rebuilt for the handshake after a change, unless the
//! files are half written or wrong.

use super::TlsInfo;
use super::ca_file::CaFile;
use super::chain::{Role, Roots};
use parking_lot::Mutex;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_obs::metrics::metrics;
use rustls::pki_types::UnixTime;
use rustls::sign::CertifiedKey;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// How often the files are looked at. They count when two looks find them the same: a bundle of
/// authorities that is written one by one is valid after each.
pub(super) const LOOK_INTERVAL: Duration =
    Duration::from_millis(if cfg!(test) { 20 } else { 1000 });

pub(super) fn now() -> UnixTime {
    UnixTime::since_unix_epoch(SystemClock.unix())
}

/// Tells one state of an endpoint's files from another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp(pub(super) u64);

/// A value that is rebuilt when its files change.
#[derive(Debug)]
pub(super) struct Fresh<T> {
    info: Arc<TlsInfo>,
    last: Mutex<Option<Built<T>>>,
}

#[derive(Debug)]
struct Built<T> {
    value: T,
    of: Stamp,
    /// The newest files that were of no use, which is told once.
    refused: Option<Stamp>,
}

impl<T: Clone> Fresh<T> {
    pub(super) fn new(info: Arc<TlsInfo>) -> Fresh<T> {
        Fresh { info, last: Mutex::new(None) }
    }

    pub(super) fn info(&self) -> &TlsInfo {
        &self.info
    }

    /// The value, and the files that it is made of. An error only if there never was one.
    pub(super) fn get(
        &self,
        build: impl FnOnce(&TlsInfo) -> io::Result<T>,
    ) -> io::Result<(T, Stamp)> {
        let now = self.info.stamp();
        let mut last = self.last.lock();
        if let Some(built) = last.as_ref().filter(|built| built.of == now) {
            return Ok((built.value.clone(), now));
        }
        match (build(&self.info), last.as_mut()) {
            (Ok(value), _) => {
                *last = Some(Built { value: value.clone(), of: now, refused: None });
                Ok((value, now))
            }
            // DEVIATION: etcd refuses every handshake until the files are right.
            (Err(error), Some(built)) => {
                if built.refused.replace(now) != Some(now) {
                    metrics().credential_failures.inc();
                    let files: Vec<_> = self.info.files().collect();
                    tracing::warn!(?files, %error, "TLS files cannot be used: those before stay");
                }
                Ok((built.value.clone(), built.of))
            }
            (Err(error), None) => Err(error),
        }
    }
}

/// What a config is made of. Each part follows its own files: a key that is half written must not
/// keep a new authority out.
#[derive(Debug)]
pub(super) struct Material {
    /// `None` where nothing is shown.
    pub pair: Option<Arc<CertifiedKey>>,
    /// `None` where the other side is not verified.
    pub roots: Option<Arc<Roots>>,
}

/// The config of one role. Resumption caches live in it, so rebuilding it each time would cost
/// every client a full handshake.
#[derive(Debug)]
pub(super) struct FreshConfig<T> {
    own: Role,
    pair: Fresh<Option<Arc<CertifiedKey>>>,
    pub(super) cas: Arc<CaFile>,
    /// With the stamps of the two.
    last: Mutex<Option<([Stamp; 2], Arc<T>)>>,
}

impl<T> FreshConfig<T> {
    pub(super) fn new(info: Arc<TlsInfo>, own: Role, cas: Arc<CaFile>) -> FreshConfig<T> {
        FreshConfig { own, pair: Fresh::new(info), cas, last: Mutex::default() }
    }

    pub(super) fn info(&self) -> &TlsInfo {
        self.pair.info()
    }

    /// The certificate and key to present, and the files that they are of.
    pub(super) fn pair(&self) -> io::Result<(Option<Arc<CertifiedKey>>, Stamp)> {
        self.pair.get(|info| info.pair_as(self.own))
    }

    /// The config, and the files that its authorities are of.
    pub(super) fn get(
        &self,
        build: impl FnOnce(&TlsInfo, Material) -> io::Result<Arc<T>>,
    ) -> io::Result<(Arc<T>, Stamp)> {
        let (pair, of_pair) = self.pair()?;
        let (roots, of_roots) = match self.info().verifies_as(self.own) {
            true => self.cas.get().map(|(roots, stamp)| (Some(roots), stamp))?,
            false => (None, of_pair),
        };
        let mut last = self.last.lock();
        let config = match last.as_ref().filter(|(of, _)| *of == [of_pair, of_roots]) {
            Some((_, config)) => config.clone(),
            None => build(self.info(), Material { pair, roots })?,
        };
        *last = Some(([of_pair, of_roots], config.clone()));
        Ok((config, of_roots))
    }
}
