//! The keys of an encrypted history, in the formats of age. All cryptography is the age crate's.

use crate::{Error, Result};
use age::stream::{StreamReader, StreamWriter};
use age::{DecryptError, Decryptor, EncryptError, Encryptor, Identity, IdentityFile, Recipient};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The longest file of keys. A post-quantum recipient has 2 KB.
const KEY_FILE_BYTES_MAX: u64 = 1 << 20;
const SECRET_KEY_PREFIX: &str = "AGE-SECRET-KEY-";

/// The public keys that a recorder encrypts to, or the private keys that a reader decrypts with.
#[derive(Clone, Default)]
pub struct Keyring {
    recipients: Vec<Arc<dyn Recipient + Send + Sync>>,
    identities: Vec<Arc<dyn Identity + Send + Sync>>,
}

impl Keyring {
    /// Parses public keys, and reads files with one on each line. Fails for a file without any, so
    /// that an empty one does not turn encryption off.
    pub fn of_recipients(keys: &[String], files: &[PathBuf]) -> Result<Keyring> {
        let mut keyring = Keyring::default();
        for key in keys {
            keyring.recipients.push(recipient(key.trim(), "a recipient")?);
        }
        for path in files {
            for (number, line) in key_lines(path)? {
                let place = format!("line {number} of {}", path.display());
                keyring.recipients.push(recipient(&line, &place)?);
            }
        }
        match keyring.encryptor() {
            Ok(_) | Err(EncryptError::MissingRecipients) => Ok(keyring),
            Err(EncryptError::IncompatibleRecipients { .. }) => Err(Error::Refused(
                "age does not mix post-quantum recipients (age1pq1…) with others".to_owned(),
            )),
            Err(error) => Err(Error::Refused(error.to_string())),
        }
    }

    /// Reads files of private keys, as `age-keygen` writes them.
    pub fn of_identities(files: &[PathBuf]) -> Result<Keyring> {
        let mut keyring = Keyring::default();
        for path in files {
            for (number, line) in key_lines(path)? {
                let parsed = IdentityFile::from_buffer(line.as_bytes()).ok();
                let found = parsed.and_then(|file| file.into_identities().ok()).ok_or_else(|| {
                    Error::Refused(format!(
                        "line {number} of {} is no private key of age ({SECRET_KEY_PREFIX}…); SSH \
                         keys, plugins and passphrases are not supported",
                        path.display()
                    ))
                })?;
                keyring.identities.extend(found.into_iter().map(Arc::from));
            }
        }
        Ok(keyring)
    }

    /// A new key pair that exists only in this process.
    pub(crate) fn ephemeral() -> Keyring {
        let identity = age::pq::Identity::generate();
        let recipient = Arc::new(identity.to_public());
        Keyring { recipients: vec![recipient], identities: vec![Arc::new(identity)] }
    }

    pub(crate) fn can_encrypt(&self) -> bool {
        !self.recipients.is_empty()
    }

    pub(crate) fn can_decrypt(&self) -> bool {
        !self.identities.is_empty()
    }

    /// Begins an age file, which is incomplete until the writer's `finish`.
    pub(crate) fn writer<W: Write>(&self, output: W) -> io::Result<StreamWriter<W>> {
        self.encryptor().map_err(io::Error::other)?.wrap_output(output)
    }

    /// Opens an age file. Fails with `NoMatchingKeys` if it is for other identities.
    pub(crate) fn reader<R: io::BufRead>(
        &self,
        input: R,
    ) -> std::result::Result<StreamReader<R>, DecryptError> {
        Decryptor::new_buffered(input)?.decrypt(self.identities.iter().map(|it| &**it as _))
    }

    fn encryptor(&self) -> std::result::Result<Encryptor, EncryptError> {
        Encryptor::with_recipients(self.recipients.iter().map(|it| &**it as _))
    }
}

/// Parses a public key. The error names only its `place`, since the text may be a secret.
// age deprecates X25519, but that is what `age-keygen` makes unless it is given `-pq`.
#[allow(deprecated)]
fn recipient(text: &str, place: &str) -> Result<Arc<dyn Recipient + Send + Sync>> {
    if let Ok(key) = text.parse::<age::x25519::Recipient>() {
        return Ok(Arc::new(key));
    }
    if let Ok(key) = text.parse::<age::pq::Recipient>() {
        return Ok(Arc::new(key));
    }
    Err(Error::Refused(match text.starts_with(SECRET_KEY_PREFIX) {
        true => format!("{place} is a private key; `age-keygen -y` prints its public key"),
        false => format!(
            "{place} is no public key of age (age1…); SSH keys and plugins are not supported"
        ),
    }))
}

/// The lines of a file that are neither empty nor comments, with their numbers. There is at least
/// one.
fn key_lines(path: &Path) -> Result<Vec<(usize, String)>> {
    let (name, mut bytes) = (path.display(), Vec::new());
    let file = std::fs::File::open(path).map_err(Error::at(&name))?;
    file.take(KEY_FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(Error::at(&name))?;
    if bytes.len() as u64 > KEY_FILE_BYTES_MAX {
        return Err(Error::Refused(format!("{name} is too long for a file of keys")));
    }
    let text = String::from_utf8_lossy(&bytes);
    let lines = (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim));
    let keys = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let keys: Vec<_> = keys.map(|(number, line)| (number, line.to_owned())).collect();
    if keys.is_empty() { Err(Error::Refused(format!("{name} has no key"))) } else { Ok(keys) }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use age::secrecy::ExposeSecret as _;

    /// A new X25519 key pair as text: the public key, and the private one.
    #[allow(deprecated)]
    fn key_pair() -> (String, String) {
        let identity = age::x25519::Identity::generate();
        (identity.to_public().to_string(), identity.to_string().expose_secret().to_owned())
    }

    fn with_file<T>(text: &str, read: impl Fn(&[PathBuf]) -> T) -> T {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        read(&[file.path().to_owned()])
    }

    impl Keyring {
        /// Both keys of a new pair.
        pub(crate) fn for_tests() -> Keyring {
            let (public, private) = key_pair();
            let identities = with_file(&private, Keyring::of_identities).unwrap().identities;
            Keyring { identities, ..Keyring::of_recipients(&[public], &[]).unwrap() }
        }

        pub(crate) fn without_identities(self) -> Keyring {
            Keyring { identities: Vec::new(), ..self }
        }

        pub(crate) fn and(mut self, other: Keyring) -> Keyring {
            self.identities.extend(other.identities);
            self
        }
    }

    #[test]
    fn keyring_reads_files_as_editors_save_them() {
        let ((first, _), (second, private)) = (key_pair(), key_pair());
        let list = format!("\u{feff}# ops\r\n{first} \r\n\r\n  {second}");
        let sender = with_file(&list, |files| Keyring::of_recipients(&[], files)).unwrap();
        let reader = with_file(&format!("\u{feff}# key\r\n{private}\r\n"), Keyring::of_identities);
        let mut writer = sender.writer(Vec::new()).unwrap();
        writer.write_all(b"text").unwrap();
        let file = writer.finish().unwrap();
        assert_eq!(io::read_to_string(reader.unwrap().reader(&file[..]).unwrap()).unwrap(), "text");
    }

    #[test]
    fn keyring_rejects_bad_keys_without_showing_them() {
        let (public, private) = key_pair();
        let quantum = age::pq::Identity::generate().to_public().to_string();
        let recipients = |text: &str| with_file(text, |files| Keyring::of_recipients(&[], files));
        for (keyring, why) in [
            (recipients(&private), "is a private key"),
            (recipients("# none yet\n"), "has no key"),
            (recipients(&public[..30]), "line 1 of"),
            (recipients("ssh-ed25519 AAAA"), "SSH keys"),
            (recipients(&format!("{public}\n{quantum}")), "does not mix"),
            (Keyring::of_recipients(&[String::new()], &[]), "no public key"),
            (with_file(&public, Keyring::of_identities), "no private key"),
            (with_file(&private[..60], Keyring::of_identities), "no private key"),
            (Keyring::of_identities(&["/dev/zero".into()]), "too long"),
        ] {
            let error = keyring.err().unwrap().to_string();
            assert!(error.contains(why) && !error.contains(&private[20..40]), "{why}: {error}");
        }
        assert!(recipients(&quantum).unwrap().can_encrypt());
    }
}
