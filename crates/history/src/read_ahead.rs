//! Many files in order, read ahead by some threads.

use super::archive::Archive;
use super::{Console, Result};
use std::ops::ControlFlow;
use std::sync::mpsc::sync_channel;

/// Files that a thread may have ready, beside the one that it reads.
const AHEAD_MAX: usize = 1;

/// An archive, and who waits for what is read there.
pub struct Reading<'a> {
    pub archive: &'a Archive,
    pub console: &'a mut dyn Console,
}

impl Reading<'_> {
    /// Hands `visit` each of `files` with what `read` makes of it, until it breaks off or one of
    /// them fails. `what` stands beside the progress.
    pub fn each<F: Sync, T: Send>(
        &mut self,
        what: &str,
        files: &[F],
        read: impl Fn(&Archive, &F) -> Result<T> + Sync,
        mut visit: impl FnMut(&mut dyn Console, &F, T) -> Result<ControlFlow<()>>,
    ) -> Result<()> {
        let (archive, read) = (self.archive, &read);
        let threads = archive.habits().readers.min(files.len());
        std::thread::scope(|scope| {
            let start = |first| {
                let (ready, taken) = sync_channel(AHEAD_MAX);
                let mut own = files.iter().skip(first).step_by(threads);
                scope.spawn(move || own.all(|file| ready.send(read(archive, file)).is_ok()));
                taken
            };
            let readers: Vec<_> = (0..threads).map(start).collect();
            for ((file, reader), done) in files.iter().zip(readers.iter().cycle()).zip(0..) {
                self.console.progress(what, done, files.len() as u64);
                let found = reader.recv().expect("a reader sends all of its files")?;
                if visit(self.console, file, found)?.is_break() {
                    break;
                }
            }
            Ok(())
        })
    }
}
