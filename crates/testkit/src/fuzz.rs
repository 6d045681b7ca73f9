//! Drives the tests that feed random input to the readers of files and frames.
//!
//! Each round comes from a number, so that a failure can be repeated. As ordinary tests they take a
//! second each; `make fuzz SECONDS=1800` runs each for so long, from other numbers, alone in its
//! process, and watches how much memory it asks for.

use crate::TestRng;
use std::time::{Duration, Instant};

/// How long to go on, in seconds; without it, so many rounds as the test says.
const SECONDS: &str = "RUSD_FUZZ_SECONDS";
/// The first round's number, for a failure to be repeated.
const FIRST: &str = "RUSD_FUZZ_FIRST";
/// Address space that a run may ask for beyond what it begins with.
const GROWTH_MAX: u64 = 512 << 20;

/// Tells which round it was that panicked.
struct Round<'a>(&'a str, u64);

impl Drop for Round<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}: round {}; repeat with {FIRST}={}", self.0, self.1, self.1);
        }
    }
}

fn address_space() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmPeak:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    kib.unwrap_or(0) << 10
}

/// Runs rounds until it has been enough.
pub fn rounds(name: &str, count: u64, mut round: impl FnMut(&mut TestRng)) {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let (seconds, first) = (number(SECONDS), number(FIRST));
    let (begun, before) = (Instant::now(), address_space());
    // A long run tries others than the ordinary tests have.
    let start = first.unwrap_or(if seconds.is_some() { 1 << 32 } else { 0 });
    let mut done = 0;
    while match seconds {
        Some(seconds) => begun.elapsed() < Duration::from_secs(seconds),
        None => done < if first.is_some() { 1 } else { count },
    } {
        let told = Round(name, start + done);
        round(&mut TestRng::new(told.1));
        done += 1;
    }
    if seconds.is_some() {
        let growth = address_space().saturating_sub(before);
        eprintln!("{name}: {done} rounds, {} MiB more asked for", growth >> 20);
        assert!(growth < GROWTH_MAX, "{growth} bytes were asked for");
    }
}

/// Changes bytes here and there, in one of the ways that go far.
pub fn mutate(bytes: &mut Vec<u8>, dice: &mut TestRng) {
    for _ in 0..=dice.below(4) {
        if bytes.is_empty() {
            return;
        }
        let len = bytes.len() as u64;
        let at = dice.below(len) as usize;
        match dice.below(10) {
            0 => bytes.truncate(at),
            1 => bytes[at] ^= 1 << dice.below(8),
            2..4 => bytes[at] = dice.below(256) as u8,
            4..6 => {
                let number = dice.boundary_value().to_le_bytes();
                let width = [1, 2, 4, 8][dice.below(4) as usize];
                let end = (at + width).min(bytes.len());
                bytes[at..end].copy_from_slice(&number[..end - at]);
            }
            6 => {
                let to = dice.below(len) as usize;
                let count = dice.below(64).min(len - at.max(to) as u64) as usize;
                bytes.copy_within(at..at + count, to);
            }
            7 => {
                let end = (at + 1 + dice.below(64) as usize).min(bytes.len());
                bytes.drain(at..end);
            }
            8 => {
                let count = dice.below(64) as usize;
                bytes.splice(at..at, std::iter::repeat_n(dice.below(256) as u8, count));
            }
            _ => {
                let end = (at + dice.below(600) as usize).min(bytes.len());
                bytes[at..end].fill(0);
            }
        }
    }
}
