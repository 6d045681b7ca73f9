//! The system's trusted roots, found as Go's `crypto/x509` finds them on Linux.

use super::names::parse;
use super::read;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use std::collections::HashSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// The distributions' bundles. The first that can be read is used.
const FILES: [&str; 6] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
];
/// The distributions' directories. Every file in each is used.
const DIRECTORIES: [&str; 2] = ["/etc/ssl/certs", "/etc/pki/tls/certs"];

/// The files and directories that may hold roots.
pub(super) struct Locations {
    files: Vec<PathBuf>,
    directories: Vec<PathBuf>,
}

/// The locations for this process.
pub(super) fn locations() -> &'static Locations {
    static LOCATIONS: LazyLock<Locations> = LazyLock::new(|| {
        Locations::new(std::env::var_os("SSL_CERT_FILE"), std::env::var_os("SSL_CERT_DIR"))
    });
    &LOCATIONS
}

impl Locations {
    /// `file` replaces only [`FILES`], and the colon-separated `directories` only [`DIRECTORIES`].
    fn new(file: Option<OsString>, directories: Option<OsString>) -> Locations {
        Locations {
            files: match file.filter(|file| !file.is_empty()) {
                Some(file) => vec![file.into()],
                None => FILES.map(PathBuf::from).into(),
            },
            directories: match directories.filter(|list| !list.is_empty()) {
                Some(list) => std::env::split_paths(&list).collect(),
                None => DIRECTORIES.map(PathBuf::from).into(),
            },
        }
    }

    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.files.iter().chain(&self.directories).map(PathBuf::as_path)
    }

    /// Reads the roots, each once. Files and certificates that cannot be read are skipped.
    pub fn load(&self) -> Vec<CertificateDer<'static>> {
        let bundle = self.files.iter().find_map(|path| read(path).ok());
        let entries = self.directories.iter().flat_map(std::fs::read_dir).flatten().flatten();
        // Opening a pipe would block.
        let files = entries.map(|entry| entry.path()).filter(|it| !is_alias(it) && it.is_file());
        let (mut roots, mut known) = (Vec::new(), HashSet::new());
        for pem in bundle.into_iter().chain(files.flat_map(|path| read(&path))) {
            let new = CertificateDer::pem_slice_iter(&pem).flatten();
            roots.extend(new.filter(|root| known.insert(root.to_vec()) && parse(root).is_ok()));
        }
        roots
    }
}

/// Whether `path` is a link to another name in its directory, as OpenSSL's hashed names are.
fn is_alias(path: &Path) -> bool {
    path.read_link().is_ok_and(|target| target.components().count() == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_joins_the_file_and_all_directories() {
        let dir = tempfile::tempdir().unwrap();
        let root = || rcgen::generate_simple_self_signed([]).unwrap().cert.pem();
        let broken = "-----BEGIN CERTIFICATE-----\n!!\n-----END CERTIFICATE-----\n";
        let [file, a, b] = ["bundle", "a", "b"].map(|name| dir.path().join(name));
        let shared = root();
        std::fs::write(&file, format!("{broken}{shared}{}", root())).unwrap();
        for directory in [&a, &b] {
            std::fs::create_dir_all(directory.join("nested")).unwrap();
            std::fs::write(directory.join("own"), root()).unwrap();
            std::fs::write(directory.join("shared"), &shared).unwrap();
            std::fs::write(directory.join("README"), "no certificate").unwrap();
        }
        let list = std::env::join_paths([a, dir.path().join("missing"), b]).unwrap();
        assert_eq!(Locations::new(Some(file.into()), Some(list)).load().len(), 4);
        let unset = Locations::new(Some("".into()), Some("".into()));
        assert_eq!(unset.paths().count(), FILES.len() + DIRECTORIES.len());
    }
}
