//! Sizes and durations as people write them, for rusd's own flags. The flags that come from etcd
//! and etcdctl keep Go's stricter syntax and error texts ([`crate::govalue`]).

use crate::govalue;
use jiff::{Span, SpanRelativeTo};
use std::time::Duration;

/// Parses a size to bytes. The units are those of Kubernetes in any case, with an optional `B`:
/// `K`, `M`, `G` and `T` are powers of 1000, and `Ki`, `Mi`, `Gi` and `Ti` of 1024.
pub fn size(text: &str) -> Option<u64> {
    if let Ok(bytes) = govalue::unsigned(text) {
        return Some(bytes);
    }
    let (number, unit) = number_and_unit(text)?;
    let unit = unit.to_ascii_lowercase();
    let unit = unit.strip_suffix('b').unwrap_or(&unit);
    let (letter, base) = match unit.strip_suffix('i') {
        Some(letter) if !letter.is_empty() => (letter, 1024_f64),
        _ => (unit, 1000_f64),
    };
    let power = ["", "k", "m", "g", "t"].iter().position(|known| *known == letter)?;
    let bytes = (number * base.powi(power as i32)).ceil();
    (bytes < u64::MAX as f64).then_some(bytes as u64)
}

/// Formats bytes in the largest binary unit that they fill.
pub fn format_size(bytes: u64) -> String {
    let units = ["KiB", "MiB", "GiB", "TiB"].into_iter().zip(1..);
    let unit = units.filter(|(_, power)| bytes >> (10 * power) > 0).last();
    unit.map_or_else(
        || format!("{bytes} B"),
        |(unit, power)| format!("{:.1} {unit}", bytes as f64 / (1u64 << (10 * power)) as f64),
    )
}

/// Parses a number followed by `%`.
pub fn percentage(text: &str) -> Option<f64> {
    number_and_unit(text).filter(|(_, unit)| *unit == "%").map(|(number, _)| number)
}

fn number_and_unit(text: &str) -> Option<(f64, &str)> {
    let digits = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    Some((text[..digits].parse().ok()?, text[digits..].trim_start()))
}

/// Parses a duration above zero, such as `7d`, `1h30m` or `2 weeks`. A day has 24 hours.
pub fn duration(text: &str) -> Result<Duration, String> {
    match span(text)?.to_duration(SpanRelativeTo::days_are_24_hours()) {
        Ok(length) if length.is_positive() => Ok(length.unsigned_abs()),
        _ => Err(no_duration(text)),
    }
}

/// Parses a signed span of time, which may also have calendar months and years.
pub fn span(text: &str) -> Result<Span, String> {
    // Grafana and systemd mean months by `M`, and others minutes. ISO 8601 has rules of its own.
    let is_iso = text.trim_start_matches(['+', '-']).starts_with(['P', 'p']);
    if !is_iso && text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M") {
        return Err(format!("{text:?} is ambiguous: write m for minutes, or 30d for a month"));
    }
    text.parse().map_err(|_| no_duration(text))
}

fn no_duration(text: &str) -> String {
    format!("{text:?} is no length of time like 7d, 12h or 90s")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_takes_days_and_must_be_positive() {
        for (text, seconds) in
            [("7d", 604_800), ("1h30m", 5400), ("1.5h", 5400), ("2 weeks", 1_209_600), ("PT1M", 60)]
        {
            assert_eq!(duration(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        for text in ["", "7", "0s", "-1h", "1 month", "1M"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }
}
