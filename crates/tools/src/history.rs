//! `rusd history`: its commands with their streams, signals and exit codes.

pub mod args;
mod command;
mod metrics_port;
mod parse;
pub(crate) mod point_flags;
mod terminal;
mod understood;

pub(crate) use command::HistoryCommand;
pub(crate) use parse::parse;
pub(crate) use terminal::Terminal;

use args::History;
use command::{Action, BootstrapFlags, RecorderFlags};
use rusd_base::signals;
use rusd_history::command_api::{self, Keyring, RecorderMetrics};
use rusd_history::{Console, Error, Result, record, save, show, undo};
use rusd_obs::log::{self, LogConfig};
use rusd_obs::systemd;
use rusd_storage::wal::Wal;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use std::io::{self, ErrorKind, Write as _};
use terminal::ProgressLines;

/// Runs a command; the exit code, which is 0 or 1.
pub fn run(history: &History) -> i32 {
    HistoryCommand::from(history).run()
}

impl HistoryCommand {
    /// Returns the exit code, which is 0 or 1.
    pub fn run(&self) -> i32 {
        let console = &mut ProgressLines::new();
        match self.execute(console).and_then(|()| Ok(console.flush()?)) {
            Ok(()) => 0,
            // The reader has seen enough, as `head` does.
            Err(Error::Output(error)) if error.kind() == ErrorKind::BrokenPipe => 0,
            Err(error) => {
                console.note(&format!("Error: {error}"));
                1
            }
        }
    }

    fn execute(&self, console: &mut dyn Console) -> Result<()> {
        let open = |console: &mut dyn Console| {
            understood::understood(&self.action).iter().for_each(|line| console.note(line));
            command_api::open(&self.target, Keyring::of_identities(&self.identities)?, console)
        };
        match &self.action {
            Action::Record(options, flags) => record(&self.target, options, flags),
            Action::Bootstrap(options, flags) => match reason_to_skip(flags) {
                Some(reason) => Ok(writeln!(console, "The history is not read: {reason}.")?),
                None => command_api::save_bumped(&open(console)?, options, console),
            },
            Action::Save { options, bump: true } => {
                command_api::save_bumped(&open(console)?, options, console)
            }
            Action::Save { options, bump: false } => save::run(&open(console)?, options, console),
            Action::Show(options) => show::run(&open(console)?, options, console),
            Action::Undo(options) => undo::run(&open(console)?, options, console),
            Action::Verify(options) => command_api::verify(&open(console)?, options, console),
        }
    }
}

fn reason_to_skip(BootstrapFlags { name, founder, data_dir }: &BootstrapFlags) -> Option<String> {
    if founder.is_empty() {
        Some("no cluster is being founded".to_owned())
    } else if name != founder {
        Some(format!("{founder} founds the cluster"))
    } else {
        let has_data = Wal::exists(&data_dir.join("member/wal"));
        has_data.then(|| format!("{} has a member's data", data_dir.display()))
    }
}

fn record(target: &str, options: &record::Options, flags: &RecorderFlags) -> Result<()> {
    let recipients = Keyring::of_recipients(&flags.recipients, &flags.recipient_files)?;
    log::init(&LogConfig::default()).map_err(Error::Refused)?;
    systemd::extend_start_timeout();
    let failed = |name: &'static str| move |source| Error::Io { name: name.to_owned(), source };
    let metrics = RecorderMetrics::default();
    metrics_port::serve(&flags.metrics_urls, &metrics).map_err(failed("--listen-metrics-urls"))?;
    let archive = command_api::create(target, recipients)?;
    let stop = stop().map_err(failed("signals"))?;
    command_api::record(&archive, options, &metrics, &|| systemd::notify("READY=1"), stop)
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
