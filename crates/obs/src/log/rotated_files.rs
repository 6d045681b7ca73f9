//! What becomes of log files that were renamed: they are compressed and, in time, removed, as by
//! lumberjack v2.0.0, which etcd has for it. That takes a while, so that a thread does it.

use super::Rotation;
use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

/// How the name of an old file tells when it was renamed.
const STAMP: &str = "%Y-%m-%dT%H-%M-%S%.3f";
/// What a compressed file's name ends with.
const COMPRESSED: &str = ".gz";

/// The old files of one log.
#[derive(Clone, Debug)]
pub(super) struct Old {
    dir: PathBuf,
    /// What their names have before and behind the stamp.
    stem: String,
    extension: String,
    rotation: Rotation,
}

impl Old {
    pub(super) fn of(path: &Path, rotation: Rotation) -> Old {
        let text = |part: Option<&std::ffi::OsStr>| {
            part.map(|part| part.to_string_lossy().into_owned()).unwrap_or_default()
        };
        let extension = path.extension().map(|part| format!(".{}", part.to_string_lossy()));
        let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
        Old {
            dir: dir.unwrap_or(Path::new(".")).to_owned(),
            stem: format!("{}-", text(path.file_stem())),
            extension: extension.unwrap_or_default(),
            rotation,
        }
    }

    /// Where a file goes that is renamed now.
    pub(super) fn path(&self, now: Timestamp) -> PathBuf {
        let zone = if self.rotation.localtime { TimeZone::system() } else { TimeZone::UTC };
        let stamp = zone.to_datetime(now).strftime(STAMP).to_string();
        self.dir.join(format!("{}{stamp}{}", self.stem, self.extension))
    }

    /// The time in a file's name, if it is one of these.
    fn stamp(&self, name: &str) -> Option<DateTime> {
        let name = name.strip_suffix(COMPRESSED).unwrap_or(name);
        let stamp = name.strip_prefix(&self.stem)?.strip_suffix(&self.extension)?;
        DateTime::strptime(STAMP, stamp).ok()
    }

    /// Starts what sees to old files whenever it is told to.
    pub(super) fn keep(self) -> io::Result<SyncSender<()>> {
        // Who is told twice while at it looks once more.
        let (tell, told): (_, Receiver<()>) = sync_channel(1);
        let thread = std::thread::Builder::new().name("old-logs".into());
        thread.spawn(move || {
            while told.recv().is_ok() {
                // There is no log to tell of an error; the next time may go better.
                let _ = self.tidy(Timestamp::now());
            }
        })?;
        Ok(tell)
    }

    /// Removes what is too old or too much, and compresses the rest if that is wanted.
    pub(super) fn tidy(&self, now: Timestamp) -> io::Result<()> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            files.extend(self.stamp(&name).map(|stamp| (stamp, name)));
        }
        files.sort_unstable_by(|a, b| b.cmp(a));
        let Rotation { maxage, maxbackups, compress, .. } = self.rotation;
        let days = i64::try_from(maxage).unwrap_or(i64::MAX).min(i64::from(i32::MAX));
        // As lumberjack does, which takes local times for UTC.
        let oldest = TimeZone::UTC
            .to_datetime(now)
            .saturating_sub(jiff::SignedDuration::from_hours(24 * days));
        let mut kept = BTreeSet::new();
        let mut result = Ok(());
        for (stamp, name) in files {
            // One that is there as it was and compressed counts once.
            kept.insert(stamp);
            let path = self.dir.join(&name);
            let done = if maxbackups > 0 && kept.len() > maxbackups || maxage > 0 && stamp < oldest
            {
                fs::remove_file(path)
            } else if compress && !name.ends_with(COMPRESSED) {
                shrink(&path)
            } else {
                Ok(())
            };
            result = result.and(done);
        }
        result
    }
}

/// Puts a compressed file into the place of this one.
fn shrink(path: &Path) -> io::Result<()> {
    let mut to = path.as_os_str().to_owned();
    to.push(COMPRESSED);
    let written = (|| {
        let mut from = File::open(path)?;
        // The copy of an audit log must not be readable for others while it is written.
        let mut options = File::options();
        options.write(true).create(true).truncate(true).mode(from.metadata()?.mode());
        let mut gzip = GzEncoder::new(options.open(&to)?, Compression::default());
        io::copy(&mut from, &mut gzip)?;
        gzip.finish()?.set_permissions(from.metadata()?.permissions())
    })();
    fs::remove_file(if written.is_ok() { path } else { Path::new(&to) })?;
    written
}
