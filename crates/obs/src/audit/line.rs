//! Formats audit lines. Keys and names are untrusted, so the result is valid JSON on one line, and
//! has no character that a terminal would interpret.

use super::event::{AuditEvent, AuditKey, AuditResult};
use jiff::Timestamp;
use std::fmt::Write as _;
use std::time::Duration;

/// Bytes of a key or name in a line. Without a bound, one long key would overflow the queue.
const TEXT_BYTES_MAX: usize = 1024;
/// Once a line has this many bytes, further keys are only counted.
const LINE_BYTES_MAX: usize = 512 * 1024;
/// Enough for most lines, so that they are allocated once.
const USUAL_LINE_BYTES: usize = 384;

/// The line of `event`, with its newline. `time` is since the Unix epoch.
pub(super) fn of_event(event: &AuditEvent<'_>, time: Duration) -> String {
    let mut line = begin(time);
    let result = match event.result {
        AuditResult::Ok => "ok",
        AuditResult::Denied => "denied",
        AuditResult::Failed => "failed",
        AuditResult::Unknown => "unknown",
    };
    for (name, text) in [
        ("user", event.user),
        ("common_name", event.common_name),
        ("address", event.address),
        ("method", event.method),
        ("target", event.target),
        ("result", result),
        ("error", event.error),
    ] {
        if !text.is_empty() {
            push_text(&mut line, name, text.as_bytes());
        }
    }
    if event.revision != 0 {
        let _ = write!(line, ",\"revision\":{}", event.revision);
    }
    if let Some(succeeded) = event.succeeded {
        let _ = write!(line, ",\"succeeded\":{succeeded}");
    }
    if event.lease != 0 {
        // In hexadecimal like etcdctl, and since JSON readers round large numbers.
        let _ = write!(line, ",\"lease\":\"{:016x}\"", event.lease);
    }
    if event.deleted != 0 {
        let _ = write!(line, ",\"deleted\":{}", event.deleted);
    }
    let omitted = event.keys_omitted + push_keys(&mut line, event.keys) as u64;
    if omitted != 0 {
        let _ = write!(line, ",\"keys_omitted\":{omitted}");
    }
    line + "}\n"
}

/// The line that stands for `dropped` missing ones.
pub(super) fn of_gap(dropped: u64, time: Duration) -> String {
    format!("{},\"dropped\":{dropped}}}\n", begin(time))
}

fn begin(time: Duration) -> String {
    let mut line = String::with_capacity(USUAL_LINE_BYTES);
    let time = Timestamp::from_microsecond(time.as_micros() as i64).unwrap_or_default();
    let _ = write!(line, "{{\"time\":\"{time:.6}\"");
    line
}

/// Returns the number of keys that did not fit.
fn push_keys(line: &mut String, keys: &[AuditKey]) -> usize {
    if keys.is_empty() {
        return 0;
    }
    line.push_str(",\"keys\":[");
    let mut listed = 0;
    while listed < keys.len() && line.len() < LINE_BYTES_MAX {
        let AuditKey { op, key, range_end } = &keys[listed];
        line.extend([if listed == 0 { "" } else { "," }, "{\"op\":\"", op, "\""]);
        push_text(line, "key", key);
        if !range_end.is_empty() {
            push_text(line, "range_end", range_end);
        }
        line.push('}');
        listed += 1;
    }
    line.push(']');
    keys.len() - listed
}

/// Appends the field `name`. `NAME_hex` follows if the text is not UTF-8, and `NAME_bytes` if it
/// was cut.
fn push_text(line: &mut String, name: &str, text: &[u8]) {
    let kept = &text[..text.len().min(TEXT_BYTES_MAX)];
    line.extend([",\"", name, "\":\""]);
    let is_plain = |byte: &u8| matches!(byte, b' '..=b'~') && !matches!(byte, b'"' | b'\\');
    let utf8 = str::from_utf8(kept);
    match utf8 {
        Ok(plain) if kept.iter().all(is_plain) => line.push_str(plain),
        _ => String::from_utf8_lossy(kept).chars().for_each(|c| push_escaped(line, c)),
    }
    line.push('"');
    if utf8.is_err() {
        line.extend([",\"", name, "_hex\":\""]);
        for byte in kept {
            let _ = write!(line, "{byte:02x}");
        }
        line.push('"');
    }
    if kept.len() < text.len() {
        let _ = write!(line, ",\"{name}_bytes\":{}", text.len());
    }
}

fn push_escaped(line: &mut String, c: char) {
    // Line separators, and the marks that change the direction of text.
    let rearranges = matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    if c.is_control() || rearranges {
        let _ = write!(line, "\\u{:04x}", u32::from(c));
    } else if matches!(c, '"' | '\\') {
        line.extend(['\\', c]);
    } else {
        line.push(c);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn audit_line_begins_with_its_own_time_in_microseconds() {
        for micros in [1_798_313_459_000_001, 1_798_313_459_987_650, 1_798_313_460_000_000, 0] {
            let time = Timestamp::from_microsecond(micros).unwrap();
            let line = begin(Duration::from_micros(micros as u64));
            assert_eq!(line, format!("{{\"time\":\"{time:.6}\""));
        }
    }

    #[test]
    fn audit_line_is_bounded_and_counts_what_it_leaves_out() {
        let key = AuditKey { op: "put", key: vec![0xff; 100_000].into(), ..AuditKey::default() };
        let event = AuditEvent { keys: &vec![key; 500], ..AuditEvent::default() };
        let line = of_event(&event, Duration::from_secs(86_400));
        assert!(line.len() < LINE_BYTES_MAX + 8 * TEXT_BYTES_MAX);
        let line: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!(line["time"], "1970-01-02T00:00:00.000000Z");
        assert_eq!(line["keys"][0]["key_bytes"], 100_000);
        assert_eq!(line["keys_omitted"], 500 - line["keys"].as_array().unwrap().len());
    }
}
