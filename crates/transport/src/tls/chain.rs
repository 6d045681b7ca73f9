//! Whether a certificate leads to a trusted root, by the rules of Go's `crypto/x509`. They are
//! wider than the TLS library's: X.509 v1, leaves that say CA:TRUE, keys and hashes of all kinds.

use super::constraints;
use super::names::{self, parse};
use super::signatures::{self, Kind, Scheme};
use rustls::CertificateError;
use rustls_pki_types::{CertificateDer, UnixTime};
use std::io;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use x509_parser::asn1_rs::{Oid, oid};
use x509_parser::oid_registry::{OID_PKCS1_MD5WITHRSAENC, OID_PKCS1_SHA1WITHRSA};
use x509_parser::prelude::{ParsedExtension, X509Certificate, X509Version};

/// Signatures that are checked before the search is given up, as in Go: names can be made so that
/// there are very many ways.
const SIGNATURE_CHECKS_MAX: usize = 100;

const UNKNOWN_ALGORITHM: &str = "x509: cannot verify signature: algorithm unimplemented";
/// Signatures that could be forged.
static INSECURE: [(Oid<'static>, &str); 3] = [
    (OID_PKCS1_SHA1WITHRSA, "x509: cannot verify signature: insecure algorithm SHA1-RSA"),
    (oid!(1.2.840.10045.4.1), "x509: cannot verify signature: insecure algorithm ECDSA-SHA1"),
    (OID_PKCS1_MD5WITHRSAENC, "x509: cannot verify signature: insecure algorithm MD5-RSA"),
];

/// What the certificate is shown for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Client,
    Server,
}

/// Why a certificate is refused.
#[derive(Clone, Debug)]
pub(super) struct BadCertificate {
    /// What the other side is told.
    pub(super) kind: CertificateError,
    /// In Go's words.
    pub(super) text: String,
}

impl BadCertificate {
    pub(super) fn new(kind: CertificateError, text: impl Into<String>) -> BadCertificate {
        BadCertificate { kind, text: text.into() }
    }

    fn malformed() -> BadCertificate {
        BadCertificate::new(CertificateError::BadEncoding, "x509: malformed certificate")
    }
}

/// The certificates that are trusted. Only those are parsed whose name is asked for.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Roots(Vec<(Vec<u8>, CertificateDer<'static>)>);

impl Roots {
    pub(super) fn new(all: Vec<CertificateDer<'static>>) -> io::Result<Roots> {
        let named = |der: CertificateDer<'static>| {
            let subject = parse(&der)?.subject().as_raw().to_vec();
            Ok((subject, der))
        };
        all.into_iter().map(named).collect::<io::Result<_>>().map(Roots)
    }

    fn called(&self, subject: &[u8]) -> Vec<X509Certificate<'_>> {
        let named = self.0.iter().filter(|(name, _)| name == subject);
        named.filter_map(|(_, der)| parse(der).ok()).collect()
    }

    /// Whether every CA of `other` is here. A renewed certificate of the same name and key is the
    /// same CA.
    pub(super) fn includes(&self, other: &Roots) -> bool {
        other.0.iter().all(|(subject, der)| {
            let Ok(theirs) = parse(der) else { return false };
            self.called(subject).iter().any(|own| own.public_key().raw == theirs.public_key().raw)
        })
    }

    pub(super) fn union(&self, other: &Roots) -> Roots {
        let added = other.0.iter().filter(|root| !self.0.contains(root));
        Roots(self.0.iter().chain(added).cloned().collect())
    }

    /// The names that clients are told.
    pub(super) fn subjects(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().map(|(subject, _)| subject.as_slice())
    }
}

/// Looks for a way from the first certificate to a root, by way of the others.
pub(super) fn verify(
    presented: &[&CertificateDer<'_>],
    roots: &Roots,
    role: Role,
    now: UnixTime,
) -> Result<(), BadCertificate> {
    let parsed = presented.iter().map(|der| parse(der)).collect::<io::Result<Vec<_>>>();
    let parsed = parsed.map_err(|_| BadCertificate::malformed())?;
    let (leaf, intermediates) = parsed.split_first().ok_or_else(BadCertificate::malformed)?;
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if Kind::of(leaf.public_key()).is_none() {
        return Err(BadCertificate::new(
            CertificateError::BadEncoding,
            "x509: unsupported kind, size or elliptic curve of key",
        ));
    }
    check_itself(leaf, now)?;
    if roots.0.iter().any(|(_, root)| root == presented[0]) {
        return check_whole(&[leaf], role);
    }
    let mut search = Search { intermediates, roots, role, now, checks: 0, refusal: None };
    if search.reaches_root(&[leaf]) {
        return Ok(());
    }
    Err(search.refusal.unwrap_or_else(|| unknown_authority(None)))
}

fn unknown_authority(hint: Option<(&X509Certificate<'_>, &str)>) -> BadCertificate {
    let mut text = "x509: certificate signed by unknown authority".to_owned();
    if let Some((candidate, why)) = hint {
        let subject = candidate.subject();
        let mut names = subject.iter_common_name().chain(subject.iter_organization());
        let name = names.find_map(|name| name.as_str().ok()).unwrap_or("?");
        text += &format!(
            " (possibly because of {why:?} while trying to verify candidate authority certificate \
             {name:?})"
        );
    }
    BadCertificate::new(CertificateError::UnknownIssuer, text)
}

struct Search<'a> {
    intermediates: &'a [X509Certificate<'a>],
    roots: &'a Roots,
    role: Role,
    now: i64,
    checks: usize,
    /// Of the candidate that was best so far.
    refusal: Option<BadCertificate>,
}

impl<'a> Search<'a> {
    /// Whether there is a way from the end of `chain`.
    fn reaches_root(&mut self, chain: &[&X509Certificate<'_>]) -> bool {
        let Some(last) = chain.last() else { return false };
        let roots = self.roots;
        for root in &roots.called(last.issuer().as_raw()) {
            if self.takes(chain, root, false) {
                let whole: Vec<_> = chain.iter().copied().chain([root]).collect();
                match check_whole(&whole, self.role) {
                    Ok(()) => return true,
                    Err(refusal) => self.refusal = Some(refusal),
                }
            }
        }
        let intermediates = self.intermediates;
        for next in intermediates {
            if next.subject().as_raw() == last.issuer().as_raw() && self.takes(chain, next, true) {
                let longer: Vec<_> = chain.iter().copied().chain([next]).collect();
                if self.reaches_root(&longer) {
                    return true;
                }
            }
        }
        false
    }

    /// Whether `issuer` may stand behind the end of `chain`, and has signed it.
    fn takes(
        &mut self,
        chain: &[&X509Certificate<'_>],
        issuer: &X509Certificate<'_>,
        is_intermediate: bool,
    ) -> bool {
        self.checks += 1;
        if self.checks > SIGNATURE_CHECKS_MAX || chain.iter().any(|one| same(one, issuer)) {
            return false;
        }
        let Some(last) = chain.last() else { return false };
        if let Err(why) = check_signature(last, issuer) {
            self.refusal.get_or_insert_with(|| unknown_authority(Some((issuer, why))));
            return false;
        }
        let checked = check_itself(issuer, self.now)
            .and_then(|()| check_issuer(issuer, chain.len() - 1, is_intermediate));
        // It is the right one, so this is the reason.
        checked.map_err(|refusal| self.refusal = Some(refusal)).is_ok()
    }
}

/// The same key under the same names: going on from there would lead in a circle.
fn same(a: &X509Certificate<'_>, b: &X509Certificate<'_>) -> bool {
    a.subject().as_raw() == b.subject().as_raw()
        && a.public_key().raw == b.public_key().raw
        && names::san(a) == names::san(b)
}

fn check_signature(
    signed: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
) -> Result<(), &'static str> {
    const VIOLATION: &str = "x509: invalid signature: parent certificate cannot sign this kind of \
                             certificate";
    let is_ca = issuer.basic_constraints().map_err(|_| VIOLATION)?.map(|found| found.value.ca);
    let may_sign = match issuer.key_usage().map_err(|_| VIOLATION)? {
        Some(usage) => usage.value.flags == 0 || usage.value.key_cert_sign(),
        None => true,
    };
    // Before version 3 there was no way to say it.
    if !is_ca.unwrap_or(issuer.version() != X509Version::V3) || !may_sign {
        return Err(VIOLATION);
    }
    let algorithm = &signed.signature_algorithm;
    let Some(scheme) = Scheme::of_certificate(algorithm) else {
        let insecure = INSECURE.iter().find(|(known, _)| *known == algorithm.algorithm);
        return Err(insecure.map_or(UNKNOWN_ALGORITHM, |(_, why)| why));
    };
    if Kind::of(issuer.public_key()).is_none() {
        return Err(UNKNOWN_ALGORITHM);
    }
    let signature = &*signed.signature_value.data;
    let message = signed.tbs_certificate.as_ref();
    if signatures::verify(issuer.public_key(), scheme, message, signature) {
        Ok(())
    } else {
        Err("x509: signature verification failure")
    }
}

/// What must hold for every certificate.
fn check_itself(certificate: &X509Certificate<'_>, now: i64) -> Result<(), BadCertificate> {
    for extension in certificate.extensions() {
        let is_known = match extension.parsed_extension() {
            ParsedExtension::ParseError { .. } => return Err(BadCertificate::malformed()),
            ParsedExtension::SubjectAlternativeName(names) => !names.general_names.is_empty(),
            ParsedExtension::NameConstraints(constraints) => constraints::are_known(constraints),
            ParsedExtension::AuthorityKeyIdentifier(_)
            | ParsedExtension::SubjectKeyIdentifier(_)
            | ParsedExtension::KeyUsage(_)
            | ParsedExtension::ExtendedKeyUsage(_)
            | ParsedExtension::CertificatePolicies(_)
            | ParsedExtension::BasicConstraints(_)
            | ParsedExtension::CRLDistributionPoints(_)
            | ParsedExtension::AuthorityInfoAccess(_) => true,
            _ => false,
        };
        if extension.critical && !is_known {
            return Err(BadCertificate::new(
                CertificateError::UnhandledCriticalExtension,
                "x509: unhandled critical extension",
            ));
        }
    }
    let validity = certificate.validity();
    let (from, to) = (validity.not_before.timestamp(), validity.not_after.timestamp());
    let (kind, when, bound) = match now {
        now if now < from => (CertificateError::NotValidYet, "before", from),
        now if now > to => (CertificateError::Expired, "after", to),
        _ => return Ok(()),
    };
    let shown = |seconds| {
        let time = OffsetDateTime::from_unix_timestamp(seconds).ok();
        time.and_then(|time| time.format(&Rfc3339).ok()).unwrap_or_default()
    };
    let text = format!(
        "x509: certificate has expired or is not yet valid: current time {} is {when} {}",
        shown(now),
        shown(bound)
    );
    Err(BadCertificate::new(kind, text))
}

/// What must hold for a certificate that others are signed with; `between` stand before the leaf.
fn check_issuer(
    certificate: &X509Certificate<'_>,
    between: usize,
    is_intermediate: bool,
) -> Result<(), BadCertificate> {
    let constraints = certificate.basic_constraints().map_err(|_| BadCertificate::malformed())?;
    if is_intermediate && !constraints.as_ref().is_some_and(|found| found.value.ca) {
        return Err(BadCertificate::new(
            CertificateError::UnknownIssuer,
            "x509: certificate is not authorized to sign other certificates",
        ));
    }
    let most = constraints.and_then(|found| found.value.path_len_constraint);
    if most.is_some_and(|most| between > most as usize) {
        return Err(BadCertificate::new(
            CertificateError::UnknownIssuer,
            "x509: too many intermediates for path length constraint",
        ));
    }
    Ok(())
}

/// What must hold for a way as a whole: every certificate with usages has this one, and names are
/// within what those behind them may sign.
fn check_whole(chain: &[&X509Certificate<'_>], role: Role) -> Result<(), BadCertificate> {
    for certificate in chain {
        let usage = certificate.extended_key_usage().map_err(|_| BadCertificate::malformed())?;
        let fits = usage.is_none_or(|usage| {
            let of_role = match role {
                Role::Client => usage.value.client_auth,
                Role::Server => usage.value.server_auth,
            };
            of_role || usage.value.any
        });
        if !fits {
            return Err(BadCertificate::new(
                CertificateError::InvalidPurpose,
                "x509: certificate specifies an incompatible key usage",
            ));
        }
    }
    constraints::check(chain).map_err(|why| {
        let text = format!(
            "x509: a root or intermediate certificate is not authorized to sign for this name: \
             {why}"
        );
        BadCertificate::new(CertificateError::BadEncoding, text)
    })
}
