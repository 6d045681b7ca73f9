//! A parsed command line of `rusd history`.

use rusd_base::url::Url;
use rusd_history::command_api::VerifyOptions;
use rusd_history::{record, save, show, undo};
use std::path::PathBuf;

/// A command, and the directory or bucket that holds the history.
#[derive(Debug)]
pub struct HistoryCommand {
    pub(super) target: String,
    /// Files with private keys.
    pub(super) identities: Vec<PathBuf>,
    pub(super) action: Action,
}

#[derive(Debug)]
pub enum Action {
    Bootstrap(save::Options, BootstrapFlags),
    Record(record::Options, RecorderFlags),
    Save { options: save::Options, bump: bool },
    Show(show::Options),
    Undo(undo::Options),
    Verify(VerifyOptions),
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct RecorderFlags {
    /// Public keys, and files of them.
    pub recipients: Vec<String>,
    pub recipient_files: Vec<PathBuf>,
    pub metrics_urls: Vec<Url>,
}

/// Whether this member is to found a cluster from the history.
#[derive(Debug)]
pub struct BootstrapFlags {
    pub name: String,
    /// Empty if no member is.
    pub founder: String,
    pub data_dir: PathBuf,
}
