//! Go's verdicts on certificates, as rustls verifiers for both roles.

use super::chain::{self, BadCertificate, Role, Roots};
use super::names::{check_host, common_name, parse, shown};
use super::signatures::{self, Kind, Scheme};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error as TlsError, SignatureScheme,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::cell::Cell;
use std::future::Future;
use std::sync::Arc;

/// What etcd says when the allowed CN or hostname is not in the certificate.
const NOT_ALLOWED: &str = "client certificate authentication failed";

/// What the other side may sign with, the preferred ones first.
const SCHEMES: [SignatureScheme; 10] = [
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::ED25519,
    SignatureScheme::RSA_PSS_SHA256,
    SignatureScheme::RSA_PSS_SHA384,
    SignatureScheme::RSA_PSS_SHA512,
    SignatureScheme::RSA_PKCS1_SHA256,
    SignatureScheme::RSA_PKCS1_SHA384,
    SignatureScheme::RSA_PKCS1_SHA512,
    SignatureScheme::ECDSA_NISTP521_SHA512,
];

/// A certificate that was refused, and why: for the log.
#[derive(Clone, Debug)]
pub struct Unfit {
    /// Subject, serial number and issuer.
    pub certificate: String,
    /// In Go's words.
    pub reason: String,
}

/// What a handshake and its verifier tell each other past rustls.
#[derive(Default)]
struct Handshake {
    /// The name that the server must have, where rustls takes it for none.
    host: Option<String>,
    refused: Cell<Option<Unfit>>,
}

tokio::task_local! {
    static HANDSHAKE: Handshake;
}

/// Runs a handshake. If it fails because of a certificate, that is told beside its result.
pub async fn handshake<T>(
    host: Option<String>,
    shakes: impl Future<Output = T>,
) -> (T, Option<Unfit>) {
    let told = Handshake { host, refused: Cell::default() };
    HANDSHAKE
        .scope(told, async {
            let result = shakes.await;
            (result, HANDSHAKE.with(|told| told.refused.take()))
        })
        .await
}

/// Notes a refusal for the handshake and gives rustls what it tells the other side.
fn refuse(leaf: &CertificateDer<'_>, refusal: BadCertificate) -> TlsError {
    let refused = Unfit { certificate: shown(leaf), reason: refusal.text };
    // Outside of `handshake` nobody asks.
    let _ = HANDSHAKE.try_with(|told| told.refused.set(Some(refused)));
    refusal.kind.into()
}

/// The allowed common names or host names.
#[derive(Debug)]
pub(super) struct Allowed {
    pub(super) cns: Vec<String>,
    pub(super) hosts: Vec<String>,
}

impl Allowed {
    fn check(&self, leaf: &CertificateDer<'_>) -> Result<(), BadCertificate> {
        let cn = common_name(leaf).unwrap_or_default();
        let fits = self.is_empty()
            || self.cns.contains(&cn)
            || self.hosts.iter().any(|host| check_host(leaf, host).is_ok());
        fits.then_some(())
            .ok_or_else(|| BadCertificate::new(CertificateError::NotValidForName, NOT_ALLOWED))
    }

    fn is_empty(&self) -> bool {
        self.cns.is_empty() && self.hosts.is_empty()
    }
}

fn check_chain(
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: &Roots,
    role: Role,
    now: UnixTime,
) -> Result<(), BadCertificate> {
    let presented: Vec<_> = std::iter::once(leaf).chain(intermediates).collect();
    chain::verify(&presented, roots, role, now).map_err(|refusal| BadCertificate {
        text: format!("tls: failed to verify certificate: {}", refusal.text),
        ..refusal
    })
}

fn check_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    is_tls13: bool,
) -> Result<HandshakeSignatureValid, TlsError> {
    let parsed = parse(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let key = parsed.public_key();
    let fits = !is_tls13 || Kind::of(key).is_some_and(|kind| kind.fits_tls13(signed.scheme));
    let scheme = Scheme::of_handshake(signed.scheme).filter(|_| fits);
    if scheme.is_some_and(|scheme| signatures::verify(key, scheme, message, signed.signature())) {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}

/// Both roles check signatures alike.
macro_rules! checks_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, TlsError> {
            check_signature(message, certificate, signed, false)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, TlsError> {
            check_signature(message, certificate, signed, true)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            SCHEMES.to_vec()
        }
    };
}

#[derive(Debug)]
pub(super) struct ClientVerifier {
    roots: Arc<Roots>,
    subjects: Vec<DistinguishedName>,
    allowed: Allowed,
}

impl ClientVerifier {
    pub(super) fn new(roots: Arc<Roots>, allowed: Allowed) -> ClientVerifier {
        let subjects = roots.subjects().map(|name| DistinguishedName::from(name.to_vec()));
        ClientVerifier { subjects: subjects.collect(), roots, allowed }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, TlsError> {
        check_chain(leaf, intermediates, &self.roots, Role::Client, now)
            .and_then(|()| self.allowed.check(leaf))
            .map(|()| ClientCertVerified::assertion())
            .map_err(|refusal| refuse(leaf, refusal))
    }

    checks_signatures!();
}

#[derive(Debug)]
pub(super) struct ServerVerifier {
    /// `None` accepts every server.
    pub(super) roots: Option<Arc<Roots>>,
    pub(super) allowed: Allowed,
}

impl ServerVerifier {
    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), BadCertificate> {
        let Some(roots) = &self.roots else {
            // Without verified chains etcd's allow list accepts nobody.
            return match self.allowed.is_empty() {
                true => Ok(()),
                false => Err(BadCertificate::new(CertificateError::NotValidForName, NOT_ALLOWED)),
            };
        };
        check_chain(leaf, intermediates, roots, Role::Server, now)?;
        let told = HANDSHAKE.try_with(|told| told.host.clone());
        let host = told.ok().flatten().unwrap_or_else(|| name.to_str().into_owned());
        check_host(leaf, &host).map_err(|why| {
            let text = format!("tls: failed to verify certificate: {why}");
            BadCertificate::new(CertificateError::NotValidForName, text)
        })?;
        self.allowed.check(leaf)
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, TlsError> {
        self.check(leaf, intermediates, name, now)
            .map(|()| ServerCertVerified::assertion())
            .map_err(|refusal| refuse(leaf, refusal))
    }

    checks_signatures!();
}
