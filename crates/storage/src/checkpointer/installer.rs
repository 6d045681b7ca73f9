//! The thread that puts another database in the place of the member's. It is not the
//! checkpointer's own, which gives way to all others: the member waits for this work, and the
//! threads of the new engine would keep that low priority for good.

use super::{Install, InstalledStore, Replacement};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;

/// When it goes, the thread has ended.
pub(super) struct InstallThread {
    /// At most one is on its way.
    asks: Option<Sender<Replacement>>,
    answers: Receiver<Result<InstalledStore, String>>,
    thread: Option<JoinHandle<()>>,
}

impl InstallThread {
    /// The thread has the priority of the one that calls this.
    pub(super) fn start(mut install: Install) -> std::io::Result<InstallThread> {
        let ((asks, asked), (answer, answers)) = (channel(), channel());
        let thread = std::thread::Builder::new().name("installer".into()).spawn(move || {
            for replacement in asked {
                // Who has asked waits.
                let _ = answer.send(install(&replacement));
            }
        })?;
        Ok(InstallThread { asks: Some(asks), answers, thread: Some(thread) })
    }

    /// Waits until it is done.
    pub(super) fn install(&self, replacement: Replacement) -> Result<InstalledStore, String> {
        if let Some(asks) = &self.asks {
            // If nobody takes it, nobody answers.
            let _ = asks.send(replacement);
        }
        self.answers.recv().map_err(|error| error.to_string())?
    }
}

impl Drop for InstallThread {
    fn drop(&mut self) {
        self.asks = None;
        // A panic there has ended the process.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
