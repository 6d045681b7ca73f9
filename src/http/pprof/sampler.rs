//! Samples the stacks of all threads by `SIGPROF`, and names their functions.
//! docs/decisions/cpu-profiles.md explains why the signal handler is safe.

use pprof::{ProfilerGuard, UnresolvedReport};
use std::collections::HashMap;
use std::ffi::c_void;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

/// Samples per second of CPU time. A prime, so that it is not in step with the member's timers.
const FREQUENCY_HZ: i32 = 97;
/// The crate rounds the interval of this frequency to 0 µs, which leaves the timer off.
const TIMER_OFF_HZ: i32 = i32::MAX;
/// Stack of a thread that calls [`sample`]. The crate reads its table through 4,096 nested
/// iterators.
pub const STACK_BYTES: usize = 16 << 20;

static IS_PREPARED: AtomicBool = AtomicBool::new(false);

/// The samples of one profile.
pub struct CpuProfile {
    pub start: SystemTime,
    pub duration: Duration,
    /// The CPU time that one sample stands for.
    pub period: Duration,
    pub stacks: Vec<SampledStack>,
    /// The function at each address of `stacks`.
    pub functions: HashMap<usize, String>,
}

/// One thread's stack, and the number of samples that found it.
pub struct SampledStack {
    pub thread: String,
    /// Innermost first.
    pub addresses: Vec<usize>,
    pub count: i64,
}

/// Samples while `wait` runs. Returns `None` if `wait` returns false. The timer and the signal
/// handler belong to the process, so calls must not overlap.
pub fn sample(wait: impl FnOnce() -> bool) -> Result<Option<CpuProfile>, String> {
    // The crate needs a temporary file, and never recovers if it cannot create one.
    tempfile::tempfile()
        .map_err(|error| format!("{} is not writable: {error}", std::env::temp_dir().display()))?;
    if !IS_PREPARED.load(Ordering::Acquire) {
        prepare_unwinder()?;
        IS_PREPARED.store(true, Ordering::Release);
    }
    let profiler = ProfilerGuard::new(FREQUENCY_HZ).map_err(|error| error.to_string())?;
    if !wait() {
        return Ok(None);
    }
    let report = profiler.report().build_unresolved().map_err(|error| error.to_string())?;
    drop(profiler);
    Ok(Some(symbolize(&report)))
}

/// The crate loads its unwind tables in the first signal handler that runs, which allocates. If
/// that signal interrupted the allocator, it would corrupt the heap. So the first signal is raised
/// here, where the thread is inside nothing else, while the timer is off.
fn prepare_unwinder() -> Result<(), String> {
    let _handler = ProfilerGuard::new(TIMER_OFF_HZ).map_err(|error| error.to_string())?;
    signal_hook::low_level::raise(signal_hook::consts::SIGPROF).map_err(|error| error.to_string())
}

fn symbolize(report: &UnresolvedReport) -> CpuProfile {
    let stacks = Vec::from_iter(report.data.iter().map(|(stack, count)| SampledStack {
        thread: String::from_utf8_lossy(&stack.thread_name[..stack.thread_name_length]).into(),
        addresses: return_addresses(stack.frames.iter().map(|frame| frame.ip).collect()),
        count: *count as i64,
    }));
    let mut functions = HashMap::new();
    for &address in stacks.iter().flat_map(|stack| &stack.addresses) {
        functions.entry(address).or_insert_with(|| function_at(address));
    }
    CpuProfile {
        start: report.timing.start_time,
        duration: report.timing.duration,
        period: Duration::from_secs(1) / FREQUENCY_HZ.unsigned_abs(),
        stacks,
        functions,
    }
}

/// Makes the innermost address point after its instruction, as all others do, since the lookup
/// goes one byte back. Otherwise a sample at a function's first instruction would miss it.
fn return_addresses(mut addresses: Vec<usize>) -> Vec<usize> {
    if let Some(innermost) = addresses.first_mut() {
        *innermost = innermost.saturating_add(1);
    }
    addresses
}

/// The outermost function at an address. The crate merges all samples within one function, so the
/// lines and inlined functions of an address would be those of an arbitrary sample.
fn function_at(address: usize) -> String {
    let mut outermost = None;
    backtrace::resolve(address as *mut c_void, |symbol| {
        outermost = symbol.name().map(|name| format!("{name:#}"));
    });
    outermost.unwrap_or_else(|| format!("{address:#x}"))
}
