//! Signatures by each kind of key that Go's TLS takes. ring does what it can; RustCrypto does the
//! rest: P-521, SHA-512 with the smaller curves, RSA with less than 2,048 bits.

use ring::digest;
use ring::signature::{self as by_ring, UnparsedPublicKey, VerificationAlgorithm};
use rsa::pkcs1::DecodeRsaPublicKey as _;
use rsa::sha2::{Sha256, Sha384, Sha512};
use rsa::signature::hazmat::PrehashVerifier as _;
use rustls::SignatureScheme;
use x509_parser::oid_registry as oids;
use x509_parser::prelude::{AlgorithmIdentifier, FromDer as _};
use x509_parser::public_key::RSAPublicKey;
use x509_parser::signature_algorithm::RsaSsaPssParams;
use x509_parser::x509::SubjectPublicKeyInfo;

/// Bits from which on ring takes an RSA key.
pub(super) const RING_RSA_BITS_MIN: usize = 2048;
/// Smaller and larger RSA keys are refused, as Go does.
const RSA_BITS: std::ops::RangeInclusive<usize> = 1024..=8192;

/// The hash in a signature. SHA-1 and MD5 are refused, as Go does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

/// How a signature is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scheme {
    Pkcs1(Hash),
    Pss(Hash),
    Ecdsa(Hash),
    Ed25519,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// With so many bits.
    Rsa(usize),
    P256,
    P384,
    P521,
    Ed25519,
}

impl Hash {
    fn of(self, message: &[u8]) -> digest::Digest {
        let algorithm = match self {
            Hash::Sha256 => &digest::SHA256,
            Hash::Sha384 => &digest::SHA384,
            Hash::Sha512 => &digest::SHA512,
        };
        digest::digest(algorithm, message)
    }
}

impl Scheme {
    pub(super) fn of_handshake(scheme: SignatureScheme) -> Option<Scheme> {
        Some(match scheme {
            SignatureScheme::RSA_PKCS1_SHA256 => Scheme::Pkcs1(Hash::Sha256),
            SignatureScheme::RSA_PKCS1_SHA384 => Scheme::Pkcs1(Hash::Sha384),
            SignatureScheme::RSA_PKCS1_SHA512 => Scheme::Pkcs1(Hash::Sha512),
            SignatureScheme::RSA_PSS_SHA256 => Scheme::Pss(Hash::Sha256),
            SignatureScheme::RSA_PSS_SHA384 => Scheme::Pss(Hash::Sha384),
            SignatureScheme::RSA_PSS_SHA512 => Scheme::Pss(Hash::Sha512),
            SignatureScheme::ECDSA_NISTP256_SHA256 => Scheme::Ecdsa(Hash::Sha256),
            SignatureScheme::ECDSA_NISTP384_SHA384 => Scheme::Ecdsa(Hash::Sha384),
            SignatureScheme::ECDSA_NISTP521_SHA512 => Scheme::Ecdsa(Hash::Sha512),
            SignatureScheme::ED25519 => Scheme::Ed25519,
            _ => return None,
        })
    }

    /// That of a certificate's signature.
    pub(super) fn of_certificate(algorithm: &AlgorithmIdentifier<'_>) -> Option<Scheme> {
        let oid = &algorithm.algorithm;
        let known = [
            (oids::OID_PKCS1_SHA256WITHRSA, Scheme::Pkcs1(Hash::Sha256)),
            (oids::OID_PKCS1_SHA384WITHRSA, Scheme::Pkcs1(Hash::Sha384)),
            (oids::OID_PKCS1_SHA512WITHRSA, Scheme::Pkcs1(Hash::Sha512)),
            (oids::OID_SIG_ECDSA_WITH_SHA256, Scheme::Ecdsa(Hash::Sha256)),
            (oids::OID_SIG_ECDSA_WITH_SHA384, Scheme::Ecdsa(Hash::Sha384)),
            (oids::OID_SIG_ECDSA_WITH_SHA512, Scheme::Ecdsa(Hash::Sha512)),
            (oids::OID_SIG_ED25519, Scheme::Ed25519),
        ];
        if *oid == oids::OID_PKCS1_RSASSAPSS {
            return pss(algorithm);
        }
        known.into_iter().find(|(known, _)| known == oid).map(|(_, scheme)| scheme)
    }
}

/// Go takes those that hash twice alike, with a salt as long as the hash.
fn pss(algorithm: &AlgorithmIdentifier<'_>) -> Option<Scheme> {
    let parameters = RsaSsaPssParams::try_from(algorithm.parameters.as_ref()?).ok()?;
    let known = [
        (oids::OID_NIST_HASH_SHA256, Hash::Sha256, 32),
        (oids::OID_NIST_HASH_SHA384, Hash::Sha384, 48),
        (oids::OID_NIST_HASH_SHA512, Hash::Sha512, 64),
    ];
    let named = parameters.hash_algorithm_oid();
    let (_, hash, salt) = known.into_iter().find(|(known, _, _)| known == named)?;
    let alike = parameters.mask_gen_algorithm().ok()?.hash == *parameters.hash_algorithm_oid();
    (alike && parameters.salt_length() == salt).then_some(Scheme::Pss(hash))
}

impl Kind {
    /// That of a certificate's key; `None` for those that Go does not take.
    pub(super) fn of(key: &SubjectPublicKeyInfo<'_>) -> Option<Kind> {
        let algorithm = &key.algorithm.algorithm;
        if *algorithm == oids::OID_PKCS1_RSAENCRYPTION {
            let (_, key) = RSAPublicKey::from_der(&key.subject_public_key.data).ok()?;
            let first = key.modulus.iter().position(|byte| *byte != 0)?;
            let modulus = &key.modulus[first..];
            let bits = modulus.len() * 8 - modulus[0].leading_zeros() as usize;
            return RSA_BITS.contains(&bits).then_some(Kind::Rsa(bits));
        }
        if *algorithm == oids::OID_SIG_ED25519 {
            return Some(Kind::Ed25519);
        }
        if *algorithm != oids::OID_KEY_TYPE_EC_PUBLIC_KEY {
            return None;
        }
        let curve = key.algorithm.parameters.as_ref()?.as_oid().ok()?;
        let known = [
            (oids::OID_EC_P256, Kind::P256),
            (oids::OID_NIST_EC_P384, Kind::P384),
            (oids::OID_NIST_EC_P521, Kind::P521),
        ];
        known.into_iter().find(|(known, _)| *known == curve).map(|(_, kind)| kind)
    }

    /// In TLS 1.3 the scheme names the curve, too.
    pub(super) fn fits_tls13(self, scheme: SignatureScheme) -> bool {
        match self {
            Kind::P256 => scheme == SignatureScheme::ECDSA_NISTP256_SHA256,
            Kind::P384 => scheme == SignatureScheme::ECDSA_NISTP384_SHA384,
            Kind::P521 => scheme == SignatureScheme::ECDSA_NISTP521_SHA512,
            Kind::Rsa(_) => matches!(Scheme::of_handshake(scheme), Some(Scheme::Pss(_))),
            Kind::Ed25519 => scheme == SignatureScheme::ED25519,
        }
    }
}

/// Whether the owner of `key` has signed `message`.
pub(super) fn verify(
    key: &SubjectPublicKeyInfo<'_>,
    scheme: Scheme,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let Some(kind) = Kind::of(key) else { return false };
    let key = &*key.subject_public_key.data;
    let ring = |algorithm: &'static dyn VerificationAlgorithm| {
        UnparsedPublicKey::new(algorithm, key).verify(message, signature).is_ok()
    };
    macro_rules! ecdsa {
        ($curve:ident, $hash:expr) => {{
            let key = $curve::ecdsa::VerifyingKey::from_sec1_bytes(key);
            let signature = $curve::ecdsa::Signature::from_der(signature);
            key.ok().zip(signature.ok()).is_some_and(|(key, signature)| {
                key.verify_prehash($hash.of(message).as_ref(), &signature).is_ok()
            })
        }};
    }
    match (kind, scheme) {
        (Kind::Rsa(bits), Scheme::Pkcs1(_) | Scheme::Pss(_)) if bits < RING_RSA_BITS_MIN => {
            small_rsa(key, scheme, message, signature)
        }
        (Kind::Rsa(_), Scheme::Pkcs1(Hash::Sha256)) => ring(&by_ring::RSA_PKCS1_2048_8192_SHA256),
        (Kind::Rsa(_), Scheme::Pkcs1(Hash::Sha384)) => ring(&by_ring::RSA_PKCS1_2048_8192_SHA384),
        (Kind::Rsa(_), Scheme::Pkcs1(Hash::Sha512)) => ring(&by_ring::RSA_PKCS1_2048_8192_SHA512),
        (Kind::Rsa(_), Scheme::Pss(Hash::Sha256)) => ring(&by_ring::RSA_PSS_2048_8192_SHA256),
        (Kind::Rsa(_), Scheme::Pss(Hash::Sha384)) => ring(&by_ring::RSA_PSS_2048_8192_SHA384),
        (Kind::Rsa(_), Scheme::Pss(Hash::Sha512)) => ring(&by_ring::RSA_PSS_2048_8192_SHA512),
        (Kind::P256, Scheme::Ecdsa(Hash::Sha256)) => ring(&by_ring::ECDSA_P256_SHA256_ASN1),
        (Kind::P256, Scheme::Ecdsa(Hash::Sha384)) => ring(&by_ring::ECDSA_P256_SHA384_ASN1),
        (Kind::P384, Scheme::Ecdsa(Hash::Sha256)) => ring(&by_ring::ECDSA_P384_SHA256_ASN1),
        (Kind::P384, Scheme::Ecdsa(Hash::Sha384)) => ring(&by_ring::ECDSA_P384_SHA384_ASN1),
        (Kind::P256, Scheme::Ecdsa(hash)) => ecdsa!(p256, hash),
        (Kind::P384, Scheme::Ecdsa(hash)) => ecdsa!(p384, hash),
        (Kind::P521, Scheme::Ecdsa(hash)) => ecdsa!(p521, hash),
        (Kind::Ed25519, Scheme::Ed25519) => ring(&by_ring::ED25519),
        _ => false,
    }
}

fn small_rsa(key: &[u8], scheme: Scheme, message: &[u8], signature: &[u8]) -> bool {
    let Ok(key) = rsa::PublicKey::from_pkcs1_der(key) else { return false };
    macro_rules! check {
        ($padding:expr, $hash:expr) => {
            key.verify($padding, $hash.of(message).as_ref(), signature).is_ok()
        };
    }
    match scheme {
        Scheme::Pkcs1(hash @ Hash::Sha256) => check!(rsa::Pkcs1v15Sign::new::<Sha256>(), hash),
        Scheme::Pkcs1(hash @ Hash::Sha384) => check!(rsa::Pkcs1v15Sign::new::<Sha384>(), hash),
        Scheme::Pkcs1(hash @ Hash::Sha512) => check!(rsa::Pkcs1v15Sign::new::<Sha512>(), hash),
        Scheme::Pss(hash @ Hash::Sha256) => check!(rsa::Pss::<Sha256>::new(), hash),
        Scheme::Pss(hash @ Hash::Sha384) => check!(rsa::Pss::<Sha384>::new(), hash),
        Scheme::Pss(hash @ Hash::Sha512) => check!(rsa::Pss::<Sha512>::new(), hash),
        Scheme::Ecdsa(_) | Scheme::Ed25519 => false,
    }
}
