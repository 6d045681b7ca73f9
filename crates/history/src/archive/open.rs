//! Opens and creates a history, whose file `format` says whether it is encrypted.

use super::Archive;
use crate::codec::Codec;
use crate::encryption::Keyring;
use crate::run::{RUNS_FOLDER, RunId};
use crate::target::Target;
use crate::{Error, Result, if_intact};
use std::sync::Arc;

pub const FORMAT_FILE: &str = "format";

/// A history has one of these for good.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Plain,
    Encrypted,
}

impl Format {
    fn text(self) -> &'static str {
        match self {
            Format::Plain => "rusd history 1\n",
            Format::Encrypted => "rusd history 2, encrypted with age\n",
        }
    }
}

/// Opens a history for reading. `place` names the target in messages.
pub fn open(target: Arc<dyn Target>, place: &str, identities: Keyring) -> Result<Archive> {
    let archive = Archive { target, place: place.into(), codec: Codec::Plain, lacks_format: false };
    let declared = archive.declared_format()?;
    let format = match declared {
        Some(format) => format,
        None => archive.format_of_segments()?.ok_or_else(|| archive.no_history())?,
    };
    let codec = match format {
        Format::Plain => Codec::Plain,
        Format::Encrypted => Codec::Encrypted(identities),
    };
    Ok(Archive { codec, lacks_format: declared.is_none(), ..archive })
}

/// Opens a history for recording, or begins one. It is encrypted if there are `recipients`, and
/// one that exists must agree.
pub fn create(target: Arc<dyn Target>, place: &str, recipients: Keyring) -> Result<Archive> {
    let codec = if recipients.can_encrypt() { Codec::Encrypted(recipients) } else { Codec::Plain };
    let archive = Archive { target, place: place.into(), codec, lacks_format: false };
    archive.declare_format()?;
    if archive.write(FORMAT_FILE, archive.format().text().into())? {
        return Err(Error::Refused(format!(
            "{place} overwrites objects in spite of If-None-Match, so a history is not safe \
             there; a newer version of its server may do"
        )));
    }
    Ok(archive)
}

impl Archive {
    /// Writes the file `format` if it is missing. Fails with [`Error::Refused`] if the target holds
    /// a history of another format.
    pub(crate) fn declare_format(&self) -> Result<()> {
        let (own, place) = (self.format(), &self.place);
        let mut found = self.declared_format()?;
        if found.is_none() {
            found = self.format_of_segments()?;
            if found.is_none_or(|found| found == own) {
                self.write(FORMAT_FILE, own.text().into())?;
                // Another recorder may have been first.
                found = self.declared_format()?;
            }
        }
        match (found, own) {
            (Some(Format::Encrypted), Format::Plain) => Err(Error::Refused(format!(
                "{place} is encrypted, so its recorder needs --recipient or --recipients-file"
            ))),
            (Some(Format::Plain), Format::Encrypted) => Err(Error::Refused(format!(
                "{place} holds a history that is not encrypted; record the encrypted one elsewhere"
            ))),
            _ => Ok(()),
        }
    }

    fn declared_format(&self) -> Result<Option<Format>> {
        let Some(text) = if_intact(self.read(FORMAT_FILE, None))? else { return Ok(None) };
        let known = [Format::Plain, Format::Encrypted];
        let is_it = |format: &Format| format.text().trim().as_bytes() == text.trim_ascii();
        known.into_iter().find(is_it).map(Some).ok_or_else(|| {
            Error::Refused(format!(
                "{} has the format \"{:.40}\", which this rusd does not know; if the file {} is \
                 only damaged, delete it",
                self.place,
                text.trim_ascii().escape_ascii().to_string(),
                self.full(FORMAT_FILE),
            ))
        })
    }

    /// The format of the first segment that can be read.
    fn format_of_segments(&self) -> Result<Option<Format>> {
        for run in self.numbers(RUNS_FOLDER)?.into_iter().map(RunId) {
            for group in self.numbers(&run.segments_folder())? {
                for number in self.numbers(&run.group_folder(group))? {
                    let name = run.segment(number);
                    let file = if_intact(self.read(&name, None))?.unwrap_or_default();
                    match Codec::decode_front(&name, file) {
                        Ok(front) if front.is_encrypted => return Ok(Some(Format::Encrypted)),
                        Ok(_) => return Ok(Some(Format::Plain)),
                        Err(_) => {}
                    }
                }
            }
        }
        Ok(None)
    }

    fn no_history(&self) -> Error {
        let place = &*self.place;
        if !place.contains("://") && !std::path::Path::new(place).exists() {
            return Error::Refused(format!("the directory {place} does not exist"));
        }
        Error::Refused(format!(
            "{place} holds no history: it has no file `{FORMAT_FILE}`, and no changes below \
             `{RUNS_FOLDER}`"
        ))
    }
}
