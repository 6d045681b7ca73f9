//! Trust in the other side of a connection, for as long as that is open: it ends when a certificate
//! is revoked or its authority is gone. One that merely expires keeps its connection, as in etcd.

use super::ca_file::CaFile;
use super::chain::{self, Role, Roots};
use super::names::{parse, shown};
use super::reloadable::{Fresh, LOOK_INTERVAL, Stamp, now};
use super::{TlsInfo, invalid};
use parking_lot::Mutex;
use rusd_base::threads;
use rustls_pki_types::{CertificateDer, UnixTime};
use std::collections::HashSet;
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;

/// Serial numbers, big-endian.
pub(super) type Revoked = HashSet<Vec<u8>>;

/// See the module.
#[derive(Debug)]
pub struct Trust {
    /// Of the other side.
    role: Role,
    roots: Arc<CaFile>,
    revoked: Fresh<Arc<Revoked>>,
    /// Connections that the task has yet to take over; `None` while there is no task. Held to add
    /// one or to take all.
    new: Mutex<Option<Vec<Open>>>,
}

#[derive(Debug)]
struct Open {
    presented: Vec<CertificateDer<'static>>,
    since: UnixTime,
    /// The files by which it was last found good.
    checked: Stamp,
    end: oneshot::Sender<()>,
}

impl Trust {
    pub(super) fn new(info: Arc<TlsInfo>, role: Role, roots: Arc<CaFile>) -> Arc<Trust> {
        let trust = Trust { role, roots, revoked: Fresh::new(info), new: Mutex::default() };
        // To fall back on. What cannot be read now is told with the handshake that needs it.
        let _ = (trust.roots(), trust.revoked.get(TlsInfo::revoked));
        Arc::new(trust)
    }

    /// `None` where no file says who the authorities are.
    fn roots(&self) -> Option<Arc<Roots>> {
        let info = self.roots.info();
        let takes_all =
            self.role == Role::Server && (info.insecure_skip_verify || info.self_signed);
        info.trusted_ca_file.as_ref().filter(|_| !takes_all)?;
        self.roots.get().ok().map(|(roots, _)| roots)
    }

    /// Refuses certificates whose serial numbers are on the revocation list as it is now.
    pub fn check_crl(&self, presented: &[CertificateDer<'_>]) -> io::Result<()> {
        if self.revoked.info().crl_file.is_none() {
            return Ok(());
        }
        let (revoked, _) = self.revoked.get(TlsInfo::revoked)?;
        for certificate in presented {
            let serial = parse(certificate)?.serial.to_bytes_be();
            if revoked.contains(&serial) {
                let hex: String = serial.iter().map(|byte| format!("{byte:02x}")).collect();
                return Err(invalid(format!("transport: certificate serial {hex} revoked")));
            }
        }
        Ok(())
    }

    /// A stream whose other side has presented these certificates, which the files of `checked`
    /// take. It fails from when the files do not.
    pub fn guard<S>(
        self: &Arc<Self>,
        stream: S,
        presented: Vec<CertificateDer<'static>>,
        checked: Stamp,
    ) -> Guarded<S> {
        let info = self.roots.info();
        if presented.is_empty() || (info.trusted_ca_file.is_none() && info.crl_file.is_none()) {
            return Guarded { stream, ended: None, is_over: false };
        }
        let (end, ended) = oneshot::channel();
        let mut new = self.new.lock();
        if new.is_none() {
            tokio::spawn(self.clone().watch());
        }
        new.get_or_insert_default().push(Open { presented, since: now(), checked, end });
        Guarded { stream, ended: Some(ended), is_over: false }
    }

    /// Runs for as long as there are connections.
    async fn watch(self: Arc<Self>) {
        let (mut all, mut before) = (Vec::<Open>::new(), None);
        loop {
            tokio::time::sleep(LOOK_INTERVAL).await;
            all.retain(|open| !open.end.is_closed());
            {
                let mut new = self.new.lock();
                all.extend(new.take().unwrap_or_default());
                if all.is_empty() {
                    return;
                }
                *new = Some(Vec::new());
            }
            let files = self.roots.info().stamp();
            let stamp = self.roots.stamp(files);
            if before.replace(files) == Some(files) && all.iter().any(|open| open.checked != stamp)
            {
                let trust = self.clone();
                all = threads::blocking(move || trust.sift(all, stamp)).await.unwrap_or_default();
            }
        }
    }

    /// Ends the connections that are not trusted any more; the others.
    fn sift(&self, all: Vec<Open>, stamp: Stamp) -> Vec<Open> {
        let (roots, mut kept) = (self.roots(), Vec::new());
        for open in all {
            match (open.checked != stamp).then(|| self.check(&open, roots.as_deref())) {
                Some(Err(error)) => {
                    let certificate = open.presented.first().map(shown);
                    tracing::warn!(
                        certificate,
                        error,
                        "ended a connection that is trusted no more"
                    );
                    let _ = open.end.send(());
                }
                Some(Ok(())) | None => kept.push(Open { checked: stamp, ..open }),
            }
        }
        kept
    }

    fn check(&self, open: &Open, roots: Option<&Roots>) -> Result<(), String> {
        self.check_crl(&open.presented).map_err(|error| error.to_string())?;
        let Some(roots) = roots else { return Ok(()) };
        let presented: Vec<_> = open.presented.iter().collect();
        let verify = |at| chain::verify(&presented, roots, self.role, at);
        // The authority's own certificate may have been renewed since.
        verify(open.since).or_else(|_| verify(now())).map_err(|refusal| refusal.text)
    }
}

/// See [`Trust::guard`].
pub struct Guarded<S> {
    stream: S,
    ended: Option<oneshot::Receiver<()>>,
    is_over: bool,
}

impl<S: Unpin> Guarded<S> {
    fn trusted(&mut self, cx: &mut Context<'_>) -> io::Result<Pin<&mut S>> {
        if let Some(Poll::Ready(told)) = self.ended.as_mut().map(|ended| Pin::new(ended).poll(cx)) {
            (self.ended, self.is_over) = (None, told.is_ok());
        }
        match self.is_over {
            true => Err(io::Error::other("tls: the certificate is trusted no more")),
            false => Ok(Pin::new(&mut self.stream)),
        }
    }
}

impl<S: AsFd> AsFd for Guarded<tokio_rustls::server::TlsStream<S>> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.get_ref().0.as_fd()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Guarded<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.trusted(cx)?.poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Guarded<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.trusted(cx)?.poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.trusted(cx)?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.trusted(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.trusted(cx)?.poll_shutdown(cx)
    }
}
