//! `rusd top`: shows which clients and keys load a cluster, from each member's statistics service.
//!
//! `monitor` polls the members, and `member` holds what each has reported. `rates` turns two
//! responses into rates, and `views` adds those up into one `table` per view. `screen` draws the
//! tables for `live`, and `report` prints them once.

mod args;
mod live;
mod member;
mod members_view;
mod monitor;
mod query;
mod quotas_view;
mod rates;
mod report;
mod screen;
mod shorten;
mod table;
mod views;

pub use args::TopOptions;
pub(crate) use args::parse;

use monitor::ClusterMonitor;
use rusd_pb::rusdpb::stats_request::Section;
use std::io::{ErrorKind, IsTerminal as _, Write as _, stderr, stdin, stdout};
use views::View;

/// Runs the command. Returns the exit code, which is 1 if no member reported.
pub fn run(options: &TopOptions) -> i32 {
    crate::runtime::run_to_exit_code(try_run(options))
}

async fn try_run(options: &TopOptions) -> Result<(), String> {
    if options.is_once {
        return print_once(options).await;
    }
    if !stdin().is_terminal() || !stdout().is_terminal() {
        return Err("the live view needs a terminal; use --once".to_owned());
    }
    live::run(options).await
}

async fn print_once(options: &TopOptions) -> Result<(), String> {
    let views = options.view.map_or(View::ALL.to_vec(), |view| vec![view]);
    let sections = match options.query.drill_down {
        Some(_) => vec![Section::Clients, Section::Prefixes],
        None => views.iter().filter_map(|view| view.section()).collect(),
    };
    let monitor = ClusterMonitor::start(&options.connection, options.interval, sections).await?;
    monitor.request_quotas(views.contains(&View::Quotas));
    let members = monitor.first_results().await;
    member::require_a_report(&members)?;
    for member in &members {
        let Some(problem) = member.problem() else { continue };
        let effect = if member.error.is_some() { "not counted: " } else { "" };
        let _ = writeln!(stderr(), "Warning: {effect}{problem}");
    }
    let mut tables =
        Vec::from_iter(views.iter().map(|it| (*it, it.table(&members, &options.query))));
    tables.iter_mut().for_each(|(_, table)| table.truncate(options.limit));
    let text = match options.is_json {
        true => {
            format!("{}\n", report::json(&tables, &members_view::table(&members)))
        }
        false => report::text(&tables),
    };
    match stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.to_string()),
        _ => Ok(()),
    }
}
