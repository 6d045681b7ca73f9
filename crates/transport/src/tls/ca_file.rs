//! The trusted CAs of an endpoint, which follow their file as far as that cuts nobody off by
//! mistake. etcd reads the file only at startup, so operators may stage one for the next restart.
//!
//! A file that only adds CAs is always accepted. One that drops a CA must look like the last step
//! of a rotation:
//!
//! - For peers, it must cover this member's certificates and those that a quorum presents
//!   ([`super::Connector::follow_peer_cas`]). Until then the old CAs stay, and the new ones count
//!   only if this member's certificate needs them.
//! - Elsewhere it must add no CA, unless this endpoint's own certificate needs that. Until then
//!   both the old and the new CAs count, since the other sides are unknown.

use super::chain::{self, Role, Roots};
use super::reloadable::{Fresh, LOOK_INTERVAL, Stamp, now};
use super::{TlsInfo, certificates};
use parking_lot::Mutex;
use rusd_base::threads;
use rusd_obs::metrics::metrics;
use rustls_pki_types::CertificateDer;
use std::io;
use std::sync::{Arc, Weak};

/// The CAs of peer connectors. Listeners with the same `Arc<TlsInfo>` share them, since a member
/// needs connections in both directions and only its connector can query the peers.
static PEER_CAS: Mutex<Vec<Weak<CaFile>>> = Mutex::new(Vec::new());

/// See the module.
#[derive(Debug)]
pub(super) struct CaFile {
    file: Fresh<Arc<Roots>>,
    is_for_peers: bool,
    /// `None` until the file has been read.
    state: Mutex<Option<State>>,
}

#[derive(Debug)]
struct State {
    /// The last file that was accepted whole.
    accepted: Arc<Roots>,
    /// A newer file whose removals are held back.
    pending: Option<Arc<Roots>>,
    /// `pending` has been logged and counted.
    is_reported: bool,
    /// What handshakes are verified against.
    trusted: Arc<Roots>,
    /// The files that this state was made of.
    files: Stamp,
    /// Counts the changes of `trusted` that came without a change of the files.
    generation: u64,
}

impl CaFile {
    /// The CAs of a connector that is not a member's connector to its peers.
    pub(super) fn new(info: Arc<TlsInfo>) -> Arc<CaFile> {
        Arc::new(CaFile { file: Fresh::new(info), is_for_peers: false, state: Mutex::default() })
    }

    pub(super) fn for_peers(info: Arc<TlsInfo>) -> Arc<CaFile> {
        let cas = CaFile { file: Fresh::new(info), is_for_peers: true, state: Mutex::default() };
        let (cas, mut all) = (Arc::new(cas), PEER_CAS.lock());
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&cas));
        cas
    }

    /// The peer connector's CAs if it was made of this very `info`, otherwise the listener's own.
    pub(super) fn for_listener(info: Arc<TlsInfo>) -> Arc<CaFile> {
        let is_same = |cas: &Arc<CaFile>| std::ptr::eq(cas.info(), &*info);
        if let Some(shared) = PEER_CAS.lock().iter().filter_map(Weak::upgrade).find(is_same) {
            return shared;
        }
        let cas = CaFile::new(info);
        if cas.info().trusted_ca_file.is_some()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(poll(Arc::downgrade(&cas)));
        }
        cas
    }

    pub(super) fn info(&self) -> &TlsInfo {
        self.file.info()
    }

    /// What [`CaFile::get`] returns for these files. It changes whenever the CAs may have.
    pub(super) fn stamp(&self, files: Stamp) -> Stamp {
        let generation = self.state.lock().as_ref().map_or(0, |state| state.generation);
        Stamp(files.0.wrapping_add(generation))
    }

    /// The CAs to verify against now. An error only if the file could never be read.
    pub(super) fn get(&self) -> io::Result<(Arc<Roots>, Stamp)> {
        // Locked first, so that states of the file are processed in order.
        let mut state = self.state.lock();
        let (read, files) = self.file.get(|info| info.roots().map(Arc::new))?;
        let state = state.get_or_insert_with(|| State {
            accepted: read.clone(),
            pending: None,
            is_reported: false,
            trusted: read.clone(),
            files,
            generation: 0,
        });
        if std::mem::replace(&mut state.files, files) != files {
            self.reload(state, read);
        }
        Ok((state.trusted.clone(), Stamp(files.0.wrapping_add(state.generation))))
    }

    fn reload(&self, state: &mut State, read: Arc<Roots>) {
        if self.info().trusted_ca_file.is_none() || read.includes(&state.accepted) {
            return state.accept(read);
        }
        let adds_own_issuer = self.covers_only(&read, &state.accepted);
        if !self.is_for_peers && (state.accepted.includes(&read) || adds_own_issuer) {
            return state.accept(read);
        }
        state.trusted = match !self.is_for_peers || adds_own_issuer {
            true => Arc::new(state.accepted.union(&read)),
            false => state.accepted.clone(),
        };
        state.is_reported &= state.pending.as_ref() == Some(&read);
        state.pending = Some(read);
        if !self.is_for_peers {
            self.report(state, "it adds one CA and removes another in the same step");
        }
    }

    /// Whether `roots` cover a certificate of this endpoint that `others` do not.
    fn covers_only(&self, roots: &Roots, others: &Roots) -> bool {
        let files = [&self.info().cert_file, &self.info().client_cert_file].into_iter().flatten();
        let mut chains = files.filter_map(|file| certificates(file).ok());
        chains.any(|chain| covers(roots, &chain) && !covers(others, &chain))
    }

    /// The file whose removals wait for the peers, and the CAs of both files. Reads the file.
    pub(super) fn pending_removal(&self) -> Option<(Arc<Roots>, Arc<Roots>)> {
        self.get().ok()?;
        let mut state = self.state.lock();
        let state = state.as_mut()?;
        let pending = state.pending.clone()?;
        if self.covers_only(&state.accepted, &pending) {
            self.report(state, "it does not cover this member's certificate");
            return None;
        }
        let both = Arc::new(state.accepted.union(&pending));
        Some((pending, both))
    }

    /// Settles a [`CaFile::pending_removal`], unless the file has changed since.
    pub(super) fn settle(&self, pending: Arc<Roots>, covers_quorum: bool) {
        let mut state = self.state.lock();
        let Some(state) = state.as_mut().filter(|it| it.pending.as_ref() == Some(&pending)) else {
            return;
        };
        if !covers_quorum {
            return self.report(state, "no quorum of members presents certificates that it covers");
        }
        state.generation += 1;
        state.accept(pending);
    }

    fn report(&self, state: &mut State, reason: &str) {
        if !std::mem::replace(&mut state.is_reported, true) {
            metrics().credential_failures.inc();
            let path = super::shown(self.info().trusted_ca_file.as_ref());
            tracing::warn!(path, reason, "the changed CA file is not applied: the old CAs stay");
        }
    }
}

impl State {
    fn accept(&mut self, roots: Arc<Roots>) {
        (self.pending, self.is_reported) = (None, false);
        (self.trusted, self.accepted) = (roots.clone(), roots);
    }
}

/// Whether a chain leads to one of `roots`, for either key usage.
pub(super) fn covers(roots: &Roots, chain: &[CertificateDer<'_>]) -> bool {
    let chain: Vec<_> = chain.iter().collect();
    [Role::Server, Role::Client]
        .iter()
        .any(|role| chain::verify(&chain, roots, *role, now()).is_ok())
}

/// Reads each state of the file that lasts, so that a listener without connections misses no step
/// of a rotation.
async fn poll(cas: Weak<CaFile>) {
    let mut before = None;
    loop {
        tokio::time::sleep(LOOK_INTERVAL).await;
        let Some(cas) = cas.upgrade() else { return };
        let check = move || {
            let files = cas.info().stamp();
            if before == Some(files) {
                // A failure is reported by the handshake that needs the file.
                let _ = cas.get();
            }
            files
        };
        before = threads::blocking(check).await.ok();
    }
}
