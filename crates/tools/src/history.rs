//! `rusd history`: its commands with their streams, signals and exit codes.

pub mod args;
pub(crate) mod point_flags;
mod understood;

use args::{History, Verb};
use rusd_base::clock::{Clock, SystemClock};
use rusd_base::signals;
use rusd_history::archive::Archive;
use rusd_history::{Console, Error, Result, record, save, show, undo};
use rusd_obs::log::{self, LogConfig};
use rusd_obs::progress::Bar;
use rusd_obs::systemd;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use std::io::{self, ErrorKind, Write, stderr, stdout};

/// Runs a command; the exit code, which is 0 or 1.
pub fn run(History { target, verb }: &History) -> i32 {
    let terminal = &mut Terminal(Bar::new(SystemClock.now()));
    for line in understood::understood(verb) {
        terminal.note(&line);
    }
    let open = || Archive::open(target);
    let done = match verb {
        Verb::Record(options) => record(target, options),
        Verb::Save(options) => open().and_then(|archive| save::run(&archive, options, terminal)),
        Verb::Show(options) => open().and_then(|archive| show::run(&archive, options, terminal)),
        Verb::Undo(options) => open().and_then(|archive| undo::run(&archive, options, terminal)),
    };
    match done.and_then(|()| Ok(terminal.flush()?)) {
        Ok(()) => 0,
        // Who has read enough needs no telling.
        Err(Error::Output(error)) if error.kind() == ErrorKind::BrokenPipe => 0,
        Err(error) => {
            terminal.note(&format!("Error: {error}"));
            1
        }
    }
}

fn record(target: &str, options: &record::Options) -> Result<()> {
    log::init(&LogConfig::default()).map_err(Error::Refused)?;
    systemd::extend_start_timeout();
    let archive = Archive::create(target)?;
    let stop = stop().map_err(|source| Error::Io { name: "signals".to_owned(), source })?;
    record::run(&archive, options, &|| systemd::notify("READY=1"), stop)
}

/// Resolves when the process is asked to end.
fn stop() -> io::Result<impl Future<Output = ()>> {
    signals::ignore_unused()?;
    let mut signals = Signals::new([SIGTERM, SIGINT])?;
    let (ask, asked) = tokio::sync::oneshot::channel();
    let wait = move || ask.send(signals.forever().next());
    std::thread::Builder::new().name("rusd-signals".into()).spawn(wait)?;
    Ok(async {
        let signal = asked.await.ok().flatten();
        tracing::info!(signal, "received signal; writing the last changes");
    })
}

/// Answers go to the output, notes and progress to the error stream.
pub(crate) struct Terminal(pub(crate) Bar);

impl Write for Terminal {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.clear();
        stdout().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        stdout().flush()
    }
}

impl Console for Terminal {
    fn note(&mut self, text: &str) {
        self.0.clear();
        let _ = writeln!(stderr(), "{text}");
    }

    fn progress(&mut self, what: &str, done: u64, total: u64) {
        self.0.show(SystemClock.now(), what, done, total);
    }
}
