//! Notices when other programs open the database file, such as `cp` or `tar`.

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use std::fs::File;
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd as _, OwnedFd};

/// Bytes of events that are read at a time.
const BUFFER_BYTES: usize = 1024;

/// An inotify watch on one file.
#[derive(Debug)]
pub(super) struct Visits {
    events: OwnedFd,
    was_opened: bool,
    is_open: bool,
}

impl Visits {
    /// Watches from now on; `None` where the system cannot.
    pub(super) fn of(file: &File) -> Option<Visits> {
        let events = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok()?;
        let path = format!("/proc/self/fd/{}", file.as_raw_fd());
        inotify::add_watch(&events, path, WatchFlags::OPEN | WatchFlags::CLOSE).ok()?;
        Some(Visits { events, was_opened: false, is_open: false })
    }

    /// Whether anybody has opened the file since the watch began.
    pub(super) fn was_opened(&mut self) -> bool {
        self.read_events();
        self.was_opened
    }

    /// Whether the last event was an open. The kernel merges equal events, so that they cannot be
    /// counted.
    pub(super) fn is_open(&mut self) -> bool {
        self.read_events();
        self.is_open
    }

    fn read_events(&mut self) {
        let mut buffer = [MaybeUninit::uninit(); BUFFER_BYTES];
        let mut reader = inotify::Reader::new(&self.events, &mut buffer);
        while let Ok(event) = reader.next() {
            self.is_open = event.events().contains(ReadFlags::OPEN);
            self.was_opened |= self.is_open;
        }
    }
}
