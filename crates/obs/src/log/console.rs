//! Lines for people, in the shape that zap's console encoder gives them (`--log-format=console`).

use serde_json::Value;

/// A line of JSON in the other shape.
pub(super) fn of(line: &str) -> String {
    let Ok(Value::Object(mut fields)) = serde_json::from_str(line) else { return line.to_owned() };
    let mut take = |name: &str| match fields.shift_remove(name) {
        Some(Value::String(text)) => text,
        _ => String::new(),
    };
    let (time, level) = (take("ts"), take("level"));
    let mut text = format!("{time}\t{level}\t{}\t{}", take("caller"), take("msg"));
    if !fields.is_empty() {
        text.push('\t');
        push(&mut text, &Value::Object(fields));
    }
    text.push('\n');
    text
}

/// JSON with blanks behind commas and colons.
fn push(text: &mut String, value: &Value) {
    let separate = |text: &mut String, at: usize| text.push_str(if at == 0 { "" } else { ", " });
    match value {
        Value::Array(items) => {
            text.push('[');
            for (at, item) in items.iter().enumerate() {
                separate(text, at);
                push(text, item);
            }
            text.push(']');
        }
        Value::Object(fields) => {
            text.push('{');
            for (at, (name, value)) in fields.iter().enumerate() {
                separate(text, at);
                text.push_str(&format!("{}: ", Value::from(name.as_str())));
                push(text, value);
            }
            text.push('}');
        }
        other => text.push_str(&other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second is etcd 3.6.17's of the first.
    #[test]
    fn a_line_in_the_other_shape() {
        let line = r#"{"level":"info","ts":"2026-12-21T14:16:52.040895Z","caller":"a/b.go:64",
                       "msg":"Running: ","args":["etcd","-x"],"n":1}"#;
        let want = "2026-12-21T14:16:52.040895Z\tinfo\ta/b.go:64\tRunning: \t{\"args\": [\"etcd\", \
                    \"-x\"], \"n\": 1}\n";
        assert_eq!(of(&format!("{line}\n")), want);
        let bare = r#"{"level":"warn","ts":"t","caller":"c:1","msg":"m"}"#;
        assert_eq!(of(bare), "t\twarn\tc:1\tm\n");
        assert_eq!(of("no line\n"), "no line\n");
    }
}
