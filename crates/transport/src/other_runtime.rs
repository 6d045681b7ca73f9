//! Runs part of a task on another runtime.

use std::io;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

/// Runs `future` on `runtime`, and cancels it if the caller is dropped. Fails if it panics, or if
/// that runtime has ended.
pub(crate) async fn run<F>(runtime: &Handle, future: F) -> io::Result<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    let mut task = JoinSet::new();
    task.spawn_on(future, runtime);
    task.join_next().await.expect("the set has one task").map_err(io::Error::other)
}
