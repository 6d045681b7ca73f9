//! A database file whose name another has taken. If it is just closed, the file system frees all of
//! it at once, and the log's syncs wait for that: 0.4 s for a gigabyte. So it is cut down in steps,
//! unless somebody else may have it, such as a backup that is under way.

use super::Pace;
use super::open_events::Visits;
use rusd_bbolt::Pins;
use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;

/// Bytes that are freed at a time.
const STEP_BYTES: u64 = 1024 * 1024;

#[derive(Debug)]
pub(super) struct Retired {
    file: Arc<File>,
    bytes: u64,
    readers: Pins,
}

impl Retired {
    /// Of a file that has lost its name for good; none if it may be anybody else's.
    pub(super) fn of(file: Arc<File>, readers: Pins, visits: Option<Visits>) -> Option<Retired> {
        let found = file.metadata().ok()?;
        let is_ours = found.nlink() == 0 && !visits?.was_opened();
        is_ours.then(|| Retired { file, bytes: found.len(), readers })
    }

    /// Cuts it down once this member reads it no more. Whether it is time to close it.
    pub(super) fn wear_down(&mut self, pace: Pace<'_>) -> bool {
        while self.bytes > STEP_BYTES {
            if self.readers.oldest().is_some() || !pace() {
                return false;
            }
            self.bytes -= STEP_BYTES;
            if self.file.set_len(self.bytes).is_err() {
                break;
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    fn retired(pins: &Pins, before: impl FnOnce(&Path)) -> Option<Retired> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db");
        let file = Arc::new(File::create(&path).unwrap());
        file.set_len(4 * STEP_BYTES).unwrap();
        let visits = Visits::of(&file);
        before(&path);
        std::fs::remove_file(path).unwrap();
        Retired::of(file, pins.clone(), visits)
    }

    #[test]
    fn a_file_goes_in_steps_when_its_last_reader_has_gone() {
        let pins = Pins::default();
        let reader = pins.pin(1);
        let mut retired = retired(&pins, |_| {}).unwrap();
        let (file, mut sizes) = (retired.file.clone(), Vec::new());
        let mut pace = || {
            sizes.push(file.metadata().unwrap().len() / STEP_BYTES);
            true
        };
        assert!(!retired.wear_down(&mut pace));
        drop(reader);
        assert!(!retired.wear_down(&mut || false) && retired.wear_down(&mut pace));
        assert_eq!(sizes, [4, 3, 2]);
    }

    #[test]
    fn a_file_that_a_backup_has_opened_or_linked_stays_whole() {
        let pins = Pins::default();
        assert!(retired(&pins, |path| drop(File::open(path))).is_none());
        let link = |path: &Path| std::fs::hard_link(path, path.with_extension("old")).unwrap();
        assert!(retired(&pins, link).is_none());
    }
}
