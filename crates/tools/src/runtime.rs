//! The async runtime of a command.

use std::io::{Write as _, stderr};

/// Runs `command` on this thread, where it may spawn local tasks. Returns 0, or prints its error
/// and returns 1.
pub fn run_to_exit_code(command: impl Future<Output = Result<(), String>>) -> i32 {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = runtime.map_err(|error| error.to_string()).and_then(|runtime| {
        let result = tokio::task::LocalSet::new().block_on(&runtime, command);
        // A DNS lookup that hangs must not delay the exit.
        runtime.shutdown_background();
        result
    });
    let Err(error) = result else { return 0 };
    let _ = writeln!(stderr(), "Error: {error}");
    1
}
