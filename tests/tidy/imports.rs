//! Rules about which file imports which, within a crate.

use super::{code, nothing, rust, shipped};
use std::collections::{BTreeMap, BTreeSet};

/// For each file, the files that it imports.
type Graph = BTreeMap<String, BTreeSet<String>>;

/// Files in a cycle of imports.
const CYCLE_FILES_MAX: usize = 2;

/// The folder of a file's submodules, which stands for its module.
fn module_of(file: &str) -> &str {
    let roots = ["/mod.rs", "/lib.rs", ".rs"].into_iter();
    roots.filter_map(|end| file.strip_suffix(end)).next().unwrap()
}

/// Adds the path at the start of `tokens` to `paths`, or one for each member of a group. Returns
/// the tokens after it.
fn read_path<'a, 'b>(
    mut tokens: &'b [&'a str],
    mut path: Vec<&'a str>,
    paths: &mut Vec<Vec<&'a str>>,
) -> &'b [&'a str] {
    while let [name, "::", rest @ ..] = tokens {
        path.push(name);
        tokens = rest;
    }
    let Some((&last, mut rest)) = tokens.split_first() else { return tokens };
    if last != "{" {
        paths.push([path, vec![last]].concat());
        return rest;
    }
    loop {
        rest = match rest {
            [] => return rest,
            ["}", rest @ ..] => return rest,
            [",", rest @ ..] | ["as", _, rest @ ..] => rest,
            _ => read_path(rest, path.clone(), paths),
        };
    }
}

fn paths_in(code: &str) -> Vec<Vec<&str>> {
    let (mut tokens, mut rest) = (Vec::new(), code.trim_start());
    while let Some(first) = rest.chars().next() {
        let word = rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len());
        let length = if rest.starts_with("::") { 2 } else { word.max(first.len_utf8()) };
        tokens.push(&rest[..length]);
        rest = rest[length..].trim_start();
    }
    let (mut paths, mut rest) = (Vec::new(), &tokens[..]);
    while !rest.is_empty() {
        let is_path = rest.get(1) == Some(&"::");
        rest = if is_path { read_path(rest, Vec::new(), &mut paths) } else { &rest[1..] };
    }
    paths
}

/// A module's submodules are part of it, so what they use of their ancestors is no import. The
/// wrappers of the former API, which import everything, are left out.
fn graph(sources: &BTreeMap<String, String>) -> Graph {
    let files = sources.keys().filter(|file| !file.contains("deprecated"));
    let modules: BTreeMap<&str, &String> = files.map(|file| (module_of(file), file)).collect();
    let imports = |module: &str, file: &String| {
        let root = &file[..file.find("src/").unwrap() + "src".len()];
        let resolve = |path: Vec<&str>| {
            let mut at = module.to_owned();
            for name in path {
                at = match name {
                    "crate" => root.to_owned(),
                    "super" => at.rsplit_once('/')?.0.to_owned(),
                    "self" => at,
                    _ if modules.contains_key(&*format!("{at}/{name}")) => format!("{at}/{name}"),
                    _ => break,
                };
            }
            let is_ancestor = format!("{module}/").starts_with(&format!("{at}/"));
            modules.get(&*at).filter(|_| !is_ancestor).map(|file| (*file).clone())
        };
        paths_in(&sources[file]).into_iter().filter_map(resolve).collect()
    };
    modules.iter().map(|(module, file)| ((*file).clone(), imports(module, file))).collect()
}

fn reachable<'a>(graph: &'a Graph, from: &String) -> BTreeSet<&'a String> {
    let (mut found, mut next) = (BTreeSet::new(), Vec::from_iter(&graph[from]));
    while let Some(file) = next.pop() {
        if found.insert(file) {
            next.extend(&graph[file]);
        }
    }
    found
}

/// The imports within each group of more than [`CYCLE_FILES_MAX`] files that all reach each other.
fn long_cycles(graph: &Graph) -> Vec<String> {
    let reach: BTreeMap<_, _> = graph.keys().map(|file| (file, reachable(graph, file))).collect();
    let mut wrong = Vec::new();
    for (file, imports) in graph {
        let returns = |other: &&String| reach[other].contains(file);
        if reach[file].iter().copied().filter(returns).count() > CYCLE_FILES_MAX {
            wrong.extend(imports.iter().filter(returns).map(|to| format!("{file} -> {to}")));
        }
    }
    wrong
}

/// Imports of another actor's state, or of the `mod.rs` that runs it.
fn foreign_states(graph: &Graph) -> Vec<String> {
    let mut wrong = Vec::new();
    for (file, imports) in graph.iter().filter(|(file, _)| file.starts_with("src/actors/")) {
        for to in imports {
            let (folder, name) = to.rsplit_once('/').unwrap();
            let is_state = ["mod.rs", "state.rs"].contains(&name)
                && graph.contains_key(&format!("{folder}/state.rs"));
            if is_state && !file.starts_with(&format!("{folder}/")) {
                wrong.push(format!("{file} imports {to}: name the actor's handle or messages"));
            }
        }
    }
    wrong
}

#[test]
fn import_cycles_have_at_most_two_files() {
    nothing(long_cycles(&graph(&shipped(&rust()))));
}

#[test]
fn actors_import_no_state_of_another() {
    nothing(foreign_states(&graph(&shipped(&rust()))));
}

#[test]
fn only_reexports_and_the_node_trait_name_deprecated() {
    let mut wrong = Vec::new();
    for (file, code) in shipped(&rust()) {
        if file.contains("deprecated") || file == "src/actors/handle/node.rs" {
            continue;
        }
        let names_it = |it: &&str| paths_in(it).iter().any(|path| path.contains(&"deprecated"));
        let statements = code.split(';').filter(|it| !it.contains("pub use "));
        wrong.extend(statements.filter(names_it).map(|it| format!("{file}: {}", it.trim())));
    }
    nothing(wrong);
}

#[test]
fn import_rules_see_what_they_forbid() {
    let errors = |files: &[(&str, &str)]| {
        let sources = files.iter().map(|(name, text)| (format!("src/actors/{name}"), code(text)));
        let root = ("src/actors/mod.rs".to_owned(), String::new());
        let graph = graph(&sources.chain([root]).collect());
        (long_cycles(&graph).len(), foreign_states(&graph).len())
    };
    let (a, b) =
        (("a.rs", "use super::{b::{B as X, C}, d};"), ("b.rs", "fn f() { super::c::f() }"));
    assert_eq!(errors(&[a, b, ("c.rs", "use crate::actors::a::A;")]), (3, 0));
    assert_eq!(errors(&[a, b, ("c.rs", "use super::b::B; // super::a::A")]), (0, 0));
    let actor =
        [("b/mod.rs", "use state::S;"), ("b/state.rs", "use super::B;"), ("b/handle.rs", "")];
    assert_eq!(errors(&[&[a], &actor[..]].concat()), (0, 1));
    assert_eq!(errors(&[&[("a.rs", "use super::b::handle::H;")], &actor[..]].concat()), (0, 0));
}
