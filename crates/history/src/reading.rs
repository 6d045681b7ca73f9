//! Reads many files of a history in order, and shows the progress.

use crate::archive::{Archive, BlockStart, EncodedRows};
use crate::format::Index;
use crate::read_ahead::ReadAhead;
use crate::{Console, Result};
use std::ops::ControlFlow;

/// Threads that decode indexes. More than there are CPUs, since a long index takes a request.
const DECODERS_MAX: usize = 8;

/// An archive, and the console of the command that reads it.
pub struct Reading<'a> {
    pub archive: &'a Archive,
    pub console: &'a mut dyn Console,
}

impl Reading<'_> {
    /// Gives `visit` what `read` makes of each file, until it breaks off or fails. A file comes
    /// with the bytes of memory that reading it takes. `what` stands beside the progress.
    pub fn each<F: Sync, T: Send>(
        &mut self,
        what: &str,
        files: &[(F, usize)],
        read: impl Fn(&F) -> T + Sync,
        mut visit: impl FnMut(&mut dyn Console, &F, T) -> Result<ControlFlow<()>>,
    ) -> Result<()> {
        let (threads, read) = (self.archive.habits().readers, |at: usize| read(&files[at].0));
        std::thread::scope(|scope| {
            let weighed = files.iter().map(|(_, bytes)| *bytes).enumerate();
            for (at, found) in ReadAhead::new(scope, threads, weighed, &read).enumerate() {
                self.console.progress(what, at as u64, files.len() as u64);
                if visit(self.console, &files[at].0, found)?.is_break() {
                    break;
                }
            }
            Ok(())
        })
    }

    /// Gives `visit` the number in `names` and what `decode` makes of the index of each block, or
    /// the error. `decode` may go on to the rows: always if `reads_rows`, and otherwise only if
    /// they have come with the index.
    pub fn each_index<T: Send>(
        &mut self,
        what: &str,
        names: &[String],
        reads_rows: bool,
        decode: impl Fn(&str, Index, EncodedRows) -> Result<T> + Sync,
        mut visit: impl FnMut(&mut dyn Console, usize, Result<T>) -> Result<ControlFlow<()>>,
    ) -> Result<()> {
        // Two stages, because only the start of a file tells how much memory it needs.
        let (archive, threads) = (self.archive, self.archive.habits().readers);
        let fetch = |at: usize| (at, archive.block_start(&names[at]));
        let finish = |(at, start): (usize, Result<BlockStart>)| {
            let (index, rows) = archive.index_from(&names[at], start?)?;
            decode(&names[at], index, rows)
        };
        let weigh = |fetched: (usize, Result<BlockStart>)| {
            let bytes =
                fetched.1.as_ref().map_or(0, |start| match reads_rows || start.is_whole() {
                    true => start.sizes.block_weight,
                    false => start.sizes.index_weight,
                });
            (fetched, bytes)
        };
        std::thread::scope(|scope| {
            let starts = ReadAhead::new(scope, threads, (0..names.len()).map(|at| (at, 0)), &fetch);
            let decoders = threads.min(DECODERS_MAX);
            for (at, found) in
                ReadAhead::new(scope, decoders, starts.map(weigh), &finish).enumerate()
            {
                self.console.progress(what, at as u64, names.len() as u64);
                if visit(self.console, at, found)?.is_break() {
                    break;
                }
            }
            Ok(())
        })
    }
}
