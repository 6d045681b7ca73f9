//! Maps inputs to results on several threads, in order and within a bound on memory.

use std::collections::VecDeque;
use std::iter::Peekable;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{Builder, Scope};

/// What the inputs in progress and the results not yet taken may weigh. One is always allowed.
const AHEAD_BYTES_MAX: usize = 48 << 20;
/// Threads at the start, and the results that allow one more. So a server's queue of new
/// connections does not overflow, and a few large files do not get the memory of many threads.
const FIRST_THREADS: usize = 8;
const RESULTS_PER_THREAD: usize = 16;

/// An iterator over `work(input)`, for inputs that come with their weight in bytes.
pub struct ReadAhead<'scope, 'env, I: Iterator, In, Out> {
    scope: &'scope Scope<'scope, 'env>,
    inputs: Peekable<I>,
    work: &'env (dyn Fn(In) -> Out + Sync),
    threads_max: usize,
    results_taken: usize,
    /// The last one is used first: the allocator keeps memory for each thread that has worked.
    idle: Vec<Worker<In, Out>>,
    /// In the order of their inputs, with the weight of each.
    busy: VecDeque<(Worker<In, Out>, usize)>,
    busy_bytes: usize,
}

/// A thread, which ends when this is dropped.
struct Worker<In, Out> {
    inputs: SyncSender<In>,
    results: Receiver<Out>,
}

impl<'scope, 'env, I, In, Out> ReadAhead<'scope, 'env, I, In, Out>
where
    I: Iterator<Item = (In, usize)>,
    In: Send + 'env,
    Out: Send + 'env,
{
    /// With one thread, or if none can be started, the work is done by the caller.
    pub fn new(
        scope: &'scope Scope<'scope, 'env>,
        threads_max: usize,
        inputs: I,
        work: &'env (dyn Fn(In) -> Out + Sync),
    ) -> Self {
        ReadAhead {
            scope,
            inputs: inputs.peekable(),
            work,
            threads_max: if threads_max > 1 { threads_max } else { 0 },
            results_taken: 0,
            idle: Vec::new(),
            busy: VecDeque::new(),
            busy_bytes: 0,
        }
    }

    fn start_more(&mut self) {
        let threads_allowed = FIRST_THREADS + self.results_taken / RESULTS_PER_THREAD;
        while self.busy.len() < threads_allowed.min(self.threads_max)
            && let Some(&(_, bytes)) = self.inputs.peek()
            && (self.busy.is_empty() || self.busy_bytes + bytes <= AHEAD_BYTES_MAX)
            && let Some(worker) = self.idle.pop().or_else(|| self.spawn())
            && let Some((input, _)) = self.inputs.next()
        {
            worker.inputs.send(input).expect("a worker runs until it is dropped");
            self.busy.push_back((worker, bytes));
            self.busy_bytes += bytes;
        }
    }

    fn spawn(&mut self) -> Option<Worker<In, Out>> {
        let ((inputs, received), (sender, results)) = (sync_channel(1), sync_channel(1));
        let work = self.work;
        let serve = move || received.iter().all(|input| sender.send(work(input)).is_ok());
        if Builder::new().spawn_scoped(self.scope, serve).is_err() {
            self.threads_max = self.busy.len();
            return None;
        }
        Some(Worker { inputs, results })
    }
}

impl<'env, I, In, Out> Iterator for ReadAhead<'_, 'env, I, In, Out>
where
    I: Iterator<Item = (In, usize)>,
    In: Send + 'env,
    Out: Send + 'env,
{
    type Item = Out;

    fn next(&mut self) -> Option<Out> {
        self.start_more();
        let Some((worker, bytes)) = self.busy.pop_front() else {
            return self.inputs.next().map(|(input, _)| (self.work)(input));
        };
        let result = worker.results.recv().expect("reading a file does not panic");
        self.idle.push(worker);
        self.busy_bytes -= bytes;
        self.results_taken += 1;
        Some(result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[test]
    fn read_ahead_keeps_the_order_and_its_bounds() {
        for (threads, bytes, ahead_max) in [(1, 0, 1), (9, 0, 9), (9, AHEAD_BYTES_MAX / 3, 4)] {
            let (pulled, double) = (Cell::new(0), |number: usize| number * 2);
            let inputs =
                (0..100).map(|number| (number, bytes)).inspect(|_| pulled.update(|n| n + 1));
            let mut most = 0;
            std::thread::scope(|scope| {
                for (taken, result) in ReadAhead::new(scope, threads, inputs, &double).enumerate() {
                    assert_eq!(result, taken * 2);
                    most = most.max(pulled.get() - taken);
                }
            });
            assert_eq!((pulled.get(), most), (100, ahead_max));
        }
    }
}
