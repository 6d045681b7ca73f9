//! Private keys as people have them. ring signs with most; RustCrypto with P-521 and with RSA keys
//! that are too small, too large or too old for ring.

use super::names::parse;
use super::{invalid, tls_error};
use p521::ecdsa::signature::Signer as _;
use p521::pkcs8::{DecodePrivateKey as _, EncodePrivateKey as _, EncodePublicKey as _};
use rsa::pkcs1::DecodeRsaPrivateKey as _;
use rsa::sha2::{Digest as _, Sha256, Sha384, Sha512};
use rustls::crypto::CryptoProvider;
use rustls::sign::{CertifiedKey, Signer, SigningKey};
use rustls::{Error as TlsError, SignatureAlgorithm, SignatureScheme};
use rustls_pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, SubjectPublicKeyInfoDer,
};
use std::fmt;
use std::io;
use std::sync::Arc;
use x509_parser::prelude::FromDer as _;
use x509_parser::x509::SubjectPublicKeyInfo;

/// Schemes of RSA keys, the preferred one first. With 1,024 bits there is no room for SHA-512.
const RSA_SCHEMES: [SignatureScheme; 5] = [
    SignatureScheme::RSA_PSS_SHA256,
    SignatureScheme::RSA_PSS_SHA384,
    SignatureScheme::RSA_PKCS1_SHA256,
    SignatureScheme::RSA_PKCS1_SHA384,
    SignatureScheme::RSA_PKCS1_SHA512,
];

/// A certificate chain with its key, once they belong together.
pub(super) fn certified(
    provider: &CryptoProvider,
    chain: Vec<CertificateDer<'static>>,
    key: &PrivateKeyDer<'static>,
) -> io::Result<CertifiedKey> {
    let by_ring = provider.key_provider.load_private_key(key.clone_key());
    let signing = match by_ring {
        Ok(signing) => signing,
        Err(error) => other_key(provider, key).ok_or_else(|| tls_error(error))?,
    };
    let leaf = chain.first().ok_or_else(|| invalid("tls: no certificate"))?;
    let leaf = parse(leaf)?;
    if let Some(public) = signing.public_key()
        && let Ok((_, public)) = SubjectPublicKeyInfo::from_der(public.as_ref())
        && public.subject_public_key != leaf.public_key().subject_public_key
    {
        return Err(invalid("tls: private key does not match public key"));
    }
    Ok(CertifiedKey::new(chain, signing))
}

/// A key that ring does not take.
fn other_key(
    provider: &CryptoProvider,
    key: &PrivateKeyDer<'static>,
) -> Option<Arc<dyn SigningKey>> {
    // ring wants the public part in the file, which Java and others leave out.
    macro_rules! completed {
        ($curve:ident) => {{
            let key = match key {
                PrivateKeyDer::Pkcs8(der) => {
                    $curve::SecretKey::from_pkcs8_der(der.secret_pkcs8_der()).ok()
                }
                PrivateKeyDer::Sec1(der) => {
                    $curve::SecretKey::from_sec1_der(der.secret_sec1_der()).ok()
                }
                _ => None,
            };
            key.and_then(|key| key.to_pkcs8_der().ok()).and_then(|der| {
                let der = PrivatePkcs8KeyDer::from(der.as_bytes().to_vec());
                provider.key_provider.load_private_key(der.into()).ok()
            })
        }};
    }
    let p521 = match key {
        PrivateKeyDer::Pkcs8(der) => p521::SecretKey::from_pkcs8_der(der.secret_pkcs8_der()).ok(),
        PrivateKeyDer::Sec1(der) => p521::SecretKey::from_sec1_der(der.secret_sec1_der()).ok(),
        _ => None,
    };
    if let Some(key) = p521 {
        return Some(Arc::new(Key(Arc::new(Secret::P521(key.into())))));
    }
    let rsa = match key {
        PrivateKeyDer::Pkcs8(der) => rsa::PrivateKey::from_pkcs8_der(der.secret_pkcs8_der()).ok(),
        PrivateKeyDer::Pkcs1(der) => rsa::PrivateKey::from_pkcs1_der(der.secret_pkcs1_der()).ok(),
        _ => None,
    };
    if let Some(key) = rsa {
        return Some(Arc::new(Key(Arc::new(Secret::Rsa(key)))));
    }
    completed!(p256).or_else(|| completed!(p384))
}

enum Secret {
    P521(p521::ecdsa::SigningKey),
    Rsa(rsa::PrivateKey),
}

struct Key(Arc<Secret>);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key")
    }
}

impl SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let scheme = match &*self.0 {
            Secret::P521(_) => SignatureScheme::ECDSA_NISTP521_SHA512,
            Secret::Rsa(_) => *RSA_SCHEMES.iter().find(|scheme| offered.contains(scheme))?,
        };
        let chosen = Chosen { secret: self.0.clone(), scheme };
        offered.contains(&scheme).then(|| Box::new(chosen) as Box<dyn Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        let der = match &*self.0 {
            Secret::P521(key) => key.verifying_key().to_public_key_der(),
            Secret::Rsa(key) => key.to_public_key().to_public_key_der(),
        };
        der.ok().map(|der| SubjectPublicKeyInfoDer::from(der.as_bytes().to_vec()))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        match &*self.0 {
            Secret::P521(_) => SignatureAlgorithm::ECDSA,
            Secret::Rsa(_) => SignatureAlgorithm::RSA,
        }
    }
}

struct Chosen {
    secret: Arc<Secret>,
    scheme: SignatureScheme,
}

impl fmt::Debug for Chosen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Chosen").field(&self.scheme).finish()
    }
}

impl Signer for Chosen {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, TlsError> {
        let failed = |error: &dyn fmt::Display| TlsError::General(format!("cannot sign: {error}"));
        let key = match &*self.secret {
            Secret::P521(key) => {
                let signed: Result<p521::ecdsa::DerSignature, _> = key.try_sign(message);
                return signed
                    .map(|signature| signature.as_bytes().to_vec())
                    .map_err(|error| failed(&error));
            }
            Secret::Rsa(key) => key,
        };
        macro_rules! sign {
            ($padding:expr, $hash:ty) => {
                key.sign($padding, &<$hash>::digest(message))
            };
        }
        let signed = match self.scheme {
            SignatureScheme::RSA_PSS_SHA256 => sign!(rsa::Pss::<Sha256>::new(), Sha256),
            SignatureScheme::RSA_PSS_SHA384 => sign!(rsa::Pss::<Sha384>::new(), Sha384),
            SignatureScheme::RSA_PKCS1_SHA256 => sign!(rsa::Pkcs1v15Sign::new::<Sha256>(), Sha256),
            SignatureScheme::RSA_PKCS1_SHA384 => sign!(rsa::Pkcs1v15Sign::new::<Sha384>(), Sha384),
            _ => sign!(rsa::Pkcs1v15Sign::new::<Sha512>(), Sha512),
        };
        signed.map_err(|error| failed(&error))
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme
    }
}
