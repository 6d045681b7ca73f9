//! `rusd cluster`: steps of a deployment that would otherwise be shell loops around etcdctl. They
//! use only etcd's API.
//!
//! Each action is a function that reads the cluster's state and makes at most one step towards its
//! goal. This file repeats it, so an action keeps no state and can be interrupted anywhere.

mod args;
mod enable_auth;
mod etcd_release;
mod members;
mod ready;
mod shrink;

pub use args::ClusterOptions;
pub(crate) use args::parse;

use args::ClusterAction;
use std::io::{Write as _, stderr, stdout};
use std::pin::pin;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The result of one attempt, with a line for the user. An `Err` beside it is retried.
enum StepOutcome {
    Done(String),
    /// The cluster was changed, and the next step follows at once.
    Progress(String),
    /// Waiting would not help.
    Failure(String),
}

/// Runs the command, and returns the exit code.
pub fn run(options: &ClusterOptions) -> i32 {
    crate::runtime::run_to_exit_code(try_run(options))
}

async fn try_run(options: &ClusterOptions) -> Result<(), String> {
    let ClusterOptions { connection, timeout, action } = options;
    connection.tls().client_config(&[]).map_err(|error| error.to_string())?;
    match action {
        ClusterAction::Ready { names, release } => {
            let names = names.as_deref();
            let step = async || match (ready::step(connection, names).await?, release) {
                (StepOutcome::Done(healthy), Some(release)) => {
                    let problem = etcd_release::mismatch(connection, names, release).await?;
                    Ok(problem.map_or(StepOutcome::Done(healthy), StepOutcome::Failure))
                }
                (outcome, _) => Ok(outcome),
            };
            repeat(*timeout, step).await
        }
        ClusterAction::Shrink { keep } => {
            repeat(*timeout, async || shrink::step(connection, keep).await).await
        }
        ClusterAction::EnableAuth { password_file } => {
            let password = enable_auth::read_password(password_file)?;
            repeat(*timeout, async || enable_auth::step(connection, &password).await).await
        }
    }
}

/// Repeats `step` until `timeout`. The first attempt is bounded only by the timeouts of its
/// requests, so that a failure always has a reason.
async fn repeat(
    timeout: Duration,
    step: impl AsyncFn() -> Result<StepOutcome, String>,
) -> Result<(), String> {
    let mut deadline = pin!(tokio::time::sleep(timeout));
    let mut reason = String::new();
    let mut outcome = step().await;
    loop {
        let pause = match outcome {
            Ok(StepOutcome::Done(line)) => {
                let _ = writeln!(stdout(), "{line}");
                return Ok(());
            }
            Ok(StepOutcome::Failure(error)) => return Err(error),
            Ok(StepOutcome::Progress(line)) => {
                let _ = writeln!(stdout(), "{line}");
                reason = format!("the last step was: {line}");
                Duration::ZERO
            }
            Err(error) => {
                if error != reason {
                    let _ = writeln!(stderr(), "Waiting: {error}");
                }
                reason = error;
                RETRY_INTERVAL
            }
        };
        outcome = tokio::select! {
            biased;
            () = &mut deadline => return Err(format!("timed out after {timeout:?}: {reason}")),
            outcome = async { tokio::time::sleep(pause).await; step().await } => outcome,
        };
    }
}
