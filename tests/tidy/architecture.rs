//! Keeps ARCHITECTURE.md and docs/decisions/locks.md true to the code.

use super::{names, nothing, root, rust, shipped};
use std::collections::BTreeMap;
use std::path::Path;

/// The shipped code, without comments and strings, by its path from the root.
type Sources = BTreeMap<String, String>;

const ACTORS: &str = "## Actors";
const LOCKS: &str = "# Locks";
const LOCK_TYPES: [&str; 3] = ["Mutex", "RwLock", "Condvar"];
/// `Restartable` actors run inside `Supervised`, which has no mailbox but theirs.
const ACTOR_IMPLS: [&str; 2] = ["Actor for ", "Restartable for "];
const ACTOR_WRAPPER: &str = "Supervised";
const UNITS: [(&str, u64); 3] = [("KiB", 1 << 10), ("MiB", 1 << 20), ("GiB", 1 << 30)];

/// The text after a heading, up to the next one of any level.
fn section<'a>(doc: &'a str, heading: &str) -> &'a str {
    let found = doc.split_once(&format!("\n{heading}\n"));
    let (_, rest) = found.unwrap_or_else(|| panic!("ARCHITECTURE.md has no heading {heading:?}"));
    rest.split("\n#").next().unwrap_or_default()
}

/// Each span between backticks, with the text before it.
fn code_spans(text: &str) -> Vec<(&str, &str)> {
    let parts: Vec<&str> = text.split('`').collect();
    parts.chunks_exact(2).map(|pair| (pair[0], pair[1])).collect()
}

/// The files and folders that a text names; `a/{b,c}.rs` stands for two.
fn paths(text: &str) -> Vec<String> {
    let is_path = |span: &&str| span.starts_with("src/") || span.starts_with("crates/");
    let expand = |span: &str| match span.split(['{', '}']).collect::<Vec<_>>()[..] {
        [head, list, tail] => list.split(',').map(|one| format!("{head}{one}{tail}")).collect(),
        _ => vec![span.to_owned()],
    };
    code_spans(text).into_iter().map(|(_, span)| span).filter(is_path).flat_map(expand).collect()
}

fn lock_errors(doc: &str, sources: &Sources) -> Vec<String> {
    let listed = paths(section(doc, LOCKS));
    let lock_in = |code: &str| LOCK_TYPES.into_iter().find(|lock| names(code, lock));
    let mut errors = Vec::new();
    for (file, code) in sources {
        if let Some(lock) = lock_in(code)
            && !listed.iter().any(|path| Path::new(file).starts_with(path))
        {
            errors.push(format!("{file} has a {lock}: add `{file}` to {LOCKS:?}, with the reason"));
        }
    }
    for path in &listed {
        let mut files =
            sources.iter().filter(|(file, _)| Path::new(file).starts_with(path)).peekable();
        if files.peek().is_some() && files.all(|(_, code)| lock_in(code).is_none()) {
            errors.push(format!("{path} has no lock any more: remove it from {LOCKS:?}"));
        }
    }
    errors
}

fn path_errors(text: &str, sources: &Sources) -> Vec<String> {
    let is_missing = |path: &String| !sources.keys().any(|file| Path::new(file).starts_with(path));
    let error = |path| format!("`{path}` does not exist: give its new path");
    paths(text).into_iter().filter(is_missing).map(error).collect()
}

/// Compares the first column of the mailbox table with the actors. Threads are not actors.
fn actor_errors(doc: &str, sources: &Sources) -> Vec<String> {
    let cells = section(doc, ACTORS).lines().filter_map(|row| row.strip_prefix("| "));
    let cells = cells.skip(1).filter_map(|row| row.split(" |").next());
    let rows: Vec<&str> =
        cells.flat_map(|cell| cell.split(", ")).filter(|name| !name.contains(' ')).collect();
    let mut actors = BTreeMap::new();
    for (file, code) in sources {
        for line in code.lines().filter(|line| line.starts_with("impl")) {
            let of = ACTOR_IMPLS.iter().filter(|it| names(line, it.trim_end()));
            let rest = of.filter_map(|it| line.split_once(it)).map(|(_, rest)| rest);
            actors.extend(rest.filter_map(|it| it.split([' ', '<']).next()).zip([file]));
        }
    }
    actors.remove(ACTOR_WRAPPER);
    let mut errors = Vec::new();
    for (actor, file) in actors.iter().filter(|(actor, _)| !rows.contains(actor)) {
        errors.push(format!("{actor} ({file}) is an actor: add a row to the table in {ACTORS:?}"));
    }
    for row in rows.iter().filter(|row| !actors.contains_key(*row)) {
        errors.push(format!("{row} is not an actor: rename or remove its row in {ACTORS:?}"));
    }
    errors
}

/// Checks each ``4 MiB … (`NAME`)``: the constant has the last number before it in its clause.
fn constant_errors(text: &str, sources: &Sources) -> Vec<String> {
    let is_constant = |span: &str| {
        span.contains('_') && span.chars().all(|c| c.is_ascii_uppercase() || "_*".contains(c))
    };
    let mut errors = Vec::new();
    for (before, name) in code_spans(text).into_iter().filter(|(_, span)| is_constant(span)) {
        let error = match (constant(name, sources), last_number(before)) {
            (Err(error), _) => error,
            (Ok((_, value)), Some(number)) if number == value => continue,
            (Ok((file, value)), Some(number)) => {
                format!("is {value} in {file}, but the number before it says {number}")
            }
            (Ok((_, value)), None) => format!("needs its value, {value}, before it"),
        };
        errors.push(format!("`{name}` {error}"));
    }
    errors
}

fn last_number(text: &str) -> Option<u64> {
    let clause = text.rsplit(['|', ';', '.']).next()?;
    let words: Vec<&str> = clause.split_whitespace().collect();
    words.iter().enumerate().rev().find_map(|(at, word)| {
        let unit = UNITS.iter().find(|(unit, _)| words.get(at + 1) == Some(unit));
        Some(word.replace(',', "").parse::<u64>().ok()? * unit.map_or(1, |(_, bytes)| *bytes))
    })
}

/// The file and the value of the one constant with this name.
fn constant<'a>(name: &str, sources: &'a Sources) -> Result<(&'a str, u64), String> {
    let declaration = format!("const {name}:");
    let found = sources.iter().filter_map(|(file, code)| {
        let (_, rest) = code.split_once(&declaration)?;
        Some((file.as_str(), rest.split(['=', ';']).nth(1)?))
    });
    match found.collect::<Vec<_>>()[..] {
        [] => Err("is not a constant: give its new name".to_owned()),
        [(file, text)] => match evaluate(text, sources) {
            Some(value) => Ok((file, value)),
            None => Err(format!("is{text} in {file}, which this test cannot evaluate")),
        },
        [(a, _), (b, _), ..] => Err(format!("is declared in {a} and in {b}: rename one")),
    }
}

/// Evaluates literals and constants joined by `*`, `/` and `<<`, from left to right.
fn evaluate(expression: &str, sources: &Sources) -> Option<u64> {
    let operand = |word: &str| match word.replace('_', "").parse::<u64>() {
        Ok(number) => Some(number),
        Err(_) => Some(constant(word.rsplit("::").next()?, sources).ok()?.1),
    };
    let mut words = expression.split_whitespace();
    let mut value = operand(words.next()?)?;
    while let Some(operator) = words.next() {
        let right = operand(words.next()?)?;
        value = match operator {
            "*" => value * right,
            "/" => value / right,
            "<<" => value << right,
            _ => return None,
        };
    }
    Some(value)
}

fn errors(doc: &str, sources: &Sources) -> Vec<String> {
    let text = [section(doc, ACTORS), section(doc, LOCKS)].concat();
    let mut errors = [lock_errors(doc, sources), actor_errors(doc, sources)].concat();
    errors.extend(path_errors(doc, sources));
    errors.extend(constant_errors(&text, sources));
    errors
}

#[test]
fn architecture_lists_the_locks_actors_and_bounds_of_the_code() {
    let read = |page| std::fs::read_to_string(root().join(page)).unwrap();
    let doc = ["ARCHITECTURE.md", "docs/decisions/locks.md"].map(read).join("\n");
    nothing(errors(&doc, &shipped(&rust())));
}

#[test]
fn architecture_check_reports_each_kind_of_difference() {
    let doc = "\n## Actors\n| Receiver | Bound |\n|---|---|\n\
               | Hub, Keeper | 4,096 events (`EVENTS_MAX`); 3 KiB of them (`BYTES_MAX`) |\n\
               | WAL thread | |\n# Locks\n`src/{a,b}.rs`, `crates/c/`\n";
    let files = [
        ("src/a.rs", "Mutex\nimpl Actor for Hub {\nconst EVENTS_MAX: usize = 1 << 12;"),
        ("src/b.rs", "RwLock\nimpl Restartable for Keeper {"),
        ("crates/c/lib.rs", "Condvar\nconst BYTES_MAX: u64 = a::EVENTS_MAX / 4 * 3;"),
    ];
    let after = |from: &str, to: &str| {
        let sources = files.map(|(file, code)| (file.replace(from, to), code.replace(from, to)));
        errors(doc, &sources.into()).join("\n")
    };
    assert_eq!(after("", ""), "");
    for (from, to, expected) in [
        ("src/b.rs", "src/d.rs", "src/d.rs has a RwLock: add `src/d.rs`"),
        ("src/b.rs", "src/d.rs", "`src/b.rs` does not exist"),
        ("Condvar", "", "crates/c/ has no lock any more"),
        ("for Keeper", "for Lessor", "Lessor (src/b.rs) is an actor: add a row"),
        ("impl Actor", "impl Reactor", "Hub is not an actor"),
        ("BYTES_MAX", "SIZE_MAX", "`BYTES_MAX` is not a constant"),
        ("<< 12", "<< 13", "`EVENTS_MAX` is 8192 in src/a.rs, but the number before it says 4096"),
        ("* 3", "+ 3", "cannot evaluate"),
        ("RwLock", "RwLock const BYTES_MAX: u64 = 1;", "rename one"),
    ] {
        assert!(after(from, to).contains(expected), "{expected}: {}", after(from, to));
    }
}
