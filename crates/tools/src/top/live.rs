//! The live view's event loop. It restores the terminal on exit, on a signal and on a panic.

use super::args::TopOptions;
use super::member::require_a_report;
use super::monitor::ClusterMonitor;
use super::screen::ScreenState;
use super::views::View;
use futures_util::future::select_all;
use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEvent, KeyModifiers};
use rusd_pb::rusdpb::stats_request::Section;
use std::io;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

/// Key presses that wait to be handled. Beyond it they stay in the terminal's buffer.
const EVENTS_QUEUED_MAX: usize = 64;
/// Requested in every view, since a rate needs the response from before the view was opened.
const RATE_SECTIONS: [Section; 3] = [Section::Prefixes, Section::Clients, Section::HotKeys];
const EXIT_SIGNALS: [SignalKind; 4] =
    [SignalKind::hangup(), SignalKind::interrupt(), SignalKind::quit(), SignalKind::terminate()];

/// Shows the view until the user quits. Fails if no member has ever reported.
pub async fn run(options: &TopOptions) -> Result<(), String> {
    let state = ScreenState::new(options.view.unwrap_or(View::Prefixes), options.query.clone());
    let monitor =
        ClusterMonitor::start(&options.connection, options.interval, sections(state.view)).await?;
    let failed = |error: io::Error| format!("the terminal failed: {error}");
    let signals: io::Result<Vec<_>> = EXIT_SIGNALS.into_iter().map(signal).collect();
    let mut signals = signals.map_err(|error| error.to_string())?;
    // This also installs the panic hook.
    let result = match ratatui::try_init() {
        Err(error) => Err(failed(error)),
        Ok(mut terminal) => {
            let result = tokio::select! {
                result = show(&mut terminal, &monitor, state) => result,
                _ = select_all(signals.iter_mut().map(|it| Box::pin(it.recv()))) => Ok(()),
            };
            // Dropping it would try again and print the error, which panics after a hangup.
            if terminal.show_cursor().is_err() {
                std::mem::forget(terminal);
            }
            result
        }
    };
    result.and(ratatui::try_restore().map_err(failed))
}

async fn show(
    terminal: &mut DefaultTerminal,
    monitor: &ClusterMonitor,
    mut state: ScreenState,
) -> Result<(), String> {
    let mut events = read_events().map_err(|error| error.to_string())?;
    let (mut members, mut has_had_report) = (Vec::new(), false);
    loop {
        monitor.request_quotas(state.view == View::Quotas);
        if !state.is_paused {
            members = monitor.members();
        }
        has_had_report |= members.iter().any(|member| member.latest.is_some());
        if !has_had_report {
            require_a_report(&members)?;
        }
        terminal.draw(|frame| state.draw(frame, &members)).map_err(|error| error.to_string())?;
        tokio::select! {
                    () = monitor.changed() => {}
                    event = events.recv() => match event {
                        None => return Err("cannot read from the terminal".to_owned()),
                        Some(Event::Key(key)) if is_interrupt(&key) => return Ok(()),
                        Some(Event::Key(key)) => {
                            state.press(key.code);
        if state.has_quit { return Ok(()); }
                            monitor.request(sections(state.view));
                        }
                        // A resize needs only the next draw.
                        Some(_) => {}
                    },
                }
    }
}

fn sections(view: View) -> Vec<Section> {
    let own = view.section().filter(|section| !RATE_SECTIONS.contains(section));
    RATE_SECTIONS.into_iter().chain(own).collect()
}

fn is_interrupt(key: &KeyEvent) -> bool {
    key.code == KeyCode::Char('c') && key.modifiers == KeyModifiers::CONTROL
}

/// Reads the terminal on a thread that ends with the process. Crossterm's read blocks, and does
/// not return after a hangup.
fn read_events() -> io::Result<mpsc::Receiver<Event>> {
    let (sender, receiver) = mpsc::channel(EVENTS_QUEUED_MAX);
    let read =
        move || while event::read().is_ok_and(|event| sender.blocking_send(event).is_ok()) {};
    std::thread::Builder::new().name("keyboard".to_owned()).spawn(read)?;
    Ok(receiver)
}
