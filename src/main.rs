//! The daemon: parse, run, exit code.

use rusd_config::parse::Extensions;
use rusd_tools::{Command, Invocation, check};
use std::io::Write as _;

/// Requests are allocated on one thread and freed on another, which the system's allocator pays for
/// with locks: a quarter of a put's CPU time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Parses the command line. Only the server has no word before its flags.
fn parse(args: &[String], env: &[(String, String)]) -> (Invocation, Extensions) {
    let default_host = &rusd::node::default_host::find;
    if args.get(1).is_some_and(|word| !word.starts_with('-')) {
        return (Invocation::parse(args, env, default_host), Extensions::default());
    }
    let (command, extensions) = rusd_tools::default_release::parse(args, env, default_host);
    (Invocation::Command(Box::new(command.into())), extensions)
}

fn main() {
    let args: Vec<String> =
        std::env::args_os().map(|arg| arg.to_string_lossy().into_owned()).collect();
    let env: Vec<(String, String)> = std::env::vars_os()
        .filter_map(|(key, value)| Some((key.into_string().ok()?, value.into_string().ok()?)))
        .collect();
    let (invocation, extensions) = parse(&args, &env);
    let code = match invocation {
        Invocation::Command(command) => run(*command, extensions),
        Invocation::Audit(options) => rusd_tools::audit::run(&options),
        Invocation::Cluster(options) => rusd_tools::cluster::run(&options),
        Invocation::History(command) => command.run(),
    };
    rusd_obs::log::exit(code);
}

fn run(command: Command, extensions: Extensions) -> i32 {
    match command {
        Command::Serve(config) => {
            if let Err(error) = rusd_obs::log::init(&config.log) {
                let _ = writeln!(std::io::stderr(), "{error}");
                std::process::exit(1);
            }
            for note in &config.startup_notes {
                rusd_obs::log::write_note(note, &config.log);
            }
            match rusd_base::failpoint::setup() {
                Ok(None) => {}
                Ok(Some(asked)) => tracing::warn!(failpoints = asked, "failpoints are set up"),
                Err(error) => {
                    let fields: &[(&str, &dyn std::fmt::Display)] = &[("error", &error)];
                    rusd_obs::log::fatal_line("failed to start or run the member", fields);
                    rusd_obs::log::exit(1);
                }
            }
            // In the log's shape, with the place; the thread's owner says what follows from it.
            std::panic::set_hook(Box::new(|panic| {
                let location = panic.location().map(ToString::to_string).unwrap_or_default();
                let text = rusd::actors::rt::panic_text(panic.payload());
                tracing::error!(location, panic = text, "a thread panicked");
            }));
            rusd_obs::systemd::extend_start_timeout();
            rusd::node::run_with_extensions(*config, extensions)
        }
        Command::Print(text) => {
            let _ = std::io::stdout().write_all(text.as_bytes());
            0
        }
        Command::Exit { stderr, code } => {
            let _ = std::io::stderr().write_all(stderr.as_bytes());
            code
        }
        Command::CheckData { dir, wal_dir, to: None } => {
            check::data_dir::run(&dir, wal_dir.as_deref())
        }
        Command::CheckData { dir, wal_dir, to: Some(to) } => {
            check::upgrade::run(&dir, wal_dir.as_deref(), &to)
        }
        Command::CheckCluster(access) => check::cluster::run(&access),
        Command::Gateway { config, running } => match rusd_tools::gateway::run(&config, &running) {
            Ok(()) => 0,
            Err(error) => {
                let _ = std::io::stdout().write_all(error.as_bytes());
                1
            }
        },
        Command::Salvage(options) => rusd_tools::salvage::run(&options),
        Command::Du(options) => rusd_tools::du::run(&options),
        Command::Top(options) => rusd_tools::top::run(&options),
        Command::History(history) => rusd_tools::history::run(&history),
        Command::GrpcProxy { config, running } => {
            match rusd::grpcproxy::command::run(&config, &running) {
                Ok(()) => 0,
                Err(error) => {
                    let _ = writeln!(std::io::stderr(), "{error}");
                    1
                }
            }
        }
    }
}
