//! The log: zap-shaped JSON lines, one write each, from tracing events. Nobody who logs waits for
//! an output (`writer.rs`), and what is said all the time is not written each time (`sampler.rs`).

mod console;
mod deferred_line;
mod event;
pub mod known;
mod level;
mod line;
mod log_file;
mod rotated_files;
mod sampler;
mod sink;
#[cfg(test)]
mod tests;
mod writer;

pub use deferred_line::Note;
pub use event::Json;
pub use level::Level;
pub(crate) use log_file::LogFile;
pub(crate) use sink::RotatingFile;
pub use sink::Rotation;

use event::JsonLayer;
use parking_lot::RwLock;
use rusd_base::clock::{Clock as _, SystemClock};
use sink::{Sink, open};
use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tracing_subscriber::layer::SubscriberExt;
use writer::Outlet;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// Least level written.
    pub level: Level,
    /// `default`, `stderr`, `stdout`, `systemd/journal` (as stderr) or file paths.
    pub outputs: Vec<String>,
    /// Rotation of file outputs.
    pub rotation: Option<Rotation>,
    /// Lines for people instead of JSON.
    pub is_console: bool,
}

impl Default for LogConfig {
    fn default() -> LogConfig {
        let outputs = vec!["default".into()];
        LogConfig { level: Level::Info, outputs, rotation: None, is_console: false }
    }
}

/// The lines go here once the log is open.
static OUTLETS: RwLock<Option<Arc<Vec<Outlet>>>> = RwLock::new(None);
/// See [`LogConfig`]. Set with the outlets.
static IS_CONSOLE: AtomicBool = AtomicBool::new(false);

/// How long the end of the process waits for somebody to read the last lines.
const LAST_LINES_TIMEOUT: Duration = Duration::from_secs(1);

/// Opens the outputs and makes them the process's log, once. The error is etcd's text, which
/// belongs into a "failed to verify flags" warning.
pub fn init(config: &LogConfig) -> Result<(), String> {
    let mut outlets = Vec::new();
    let mut names: Vec<&str> = Vec::new();
    for output in &config.outputs {
        let name = match output.as_str() {
            "default" | "systemd/journal" => "stderr",
            name => name,
        };
        if names.contains(&name) {
            continue;
        }
        names.push(name);
        outlets.push(Outlet::new(match name {
            "stderr" => Sink::Stderr,
            "stdout" => Sink::Stdout,
            path => open(path, config.rotation.as_ref()).map_err(|why| {
                format!("couldn't open sink {path:?}: open {path}: {}", plain(&why))
            })?,
        }));
    }
    let outlets = Arc::new(outlets);
    IS_CONSOLE.store(config.is_console, Ordering::Relaxed);
    *OUTLETS.write() = Some(outlets.clone());
    let layer = JsonLayer::new(config.level, outlets);
    let subscriber = tracing_subscriber::registry().with(layer);
    tracing::subscriber::set_global_default(subscriber).map_err(|why| why.to_string())
}

/// An I/O error in Go's words: lower case and without the number.
fn plain(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();
    text.to_lowercase()
}

/// Writes one line to the outputs, or to stderr before there are any.
pub fn write_line(line: &str) {
    match &*OUTLETS.read() {
        Some(outlets) => write_to(outlets, line),
        None => Sink::Stderr.write(line.as_bytes()),
    }
}

/// Writes a line of JSON in the shape that is wanted.
fn write_to(outlets: &[Outlet], line: &str) {
    let write = |line: &str| outlets.iter().for_each(|outlet| outlet.write(line.as_bytes()));
    if IS_CONSOLE.load(Ordering::Relaxed) { write(&console::of(line)) } else { write(line) }
}

/// Waits until all lines are written, for a second at most. To be called before the process ends.
pub fn flush() {
    if let Some(outlets) = &*OUTLETS.read() {
        writer::flush(outlets, SystemClock.now(), LAST_LINES_TIMEOUT);
    }
}

/// Ends the process once its last lines are written.
pub fn exit(code: i32) -> ! {
    flush();
    std::process::exit(code)
}

/// Writes a fatal line whatever the level. It does not end the process.
#[track_caller]
pub fn fatal_line(msg: &str, fields: &[(&str, &dyn fmt::Display)]) {
    let mut note = Note::new(Level::Fatal, msg);
    for (name, value) in fields {
        note = note.text(name, &value.to_string());
    }
    write_line(&note.line());
}

/// Writes a note if the level allows it.
pub fn write_note(note: &Note, config: &LogConfig) {
    if note.level >= config.level {
        write_line(&note.line());
    }
}
