//! YAML as etcd reads its configuration file: by the rules of go-yaml's version 2, as what JSON
//! can say.

use super::govalue;
use base64::Engine as _;
use libyaml_safer::{
    BOOL_TAG, Error, ErrorKind, Event, EventData, FLOAT_TAG, INT_TAG, NULL_TAG, Parser, STR_TAG,
};
use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Deepest nesting that is read (go-yaml: 10,000); each level takes stack.
const DEPTH_MAX: usize = 500;
/// Nodes that aliases may repeat, beyond which a file is an attack on the memory.
const ALIASED_NODES_MAX: usize = 100_000;
const MERGE_TAG: &str = "tag:yaml.org,2002:merge";
const BINARY_TAG: &str = "tag:yaml.org,2002:binary";
const TAG_PREFIX: &str = "tag:yaml.org,2002:";

/// What a file says, as JSON has it.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// Nothing.
    Null,
    Bool(bool),
    /// A number as Go writes it into JSON.
    Number(String),
    Text(String),
    List(Vec<Value>),
    /// A mapping; of a key that occurs twice the last one counts.
    Map(BTreeMap<String, Value>),
}

/// Reads the first document; `Null` if there is none. The error is the text of etcd's reader.
pub fn read(bytes: &[u8]) -> Result<Value, String> {
    let text = decoded(bytes)?;
    let mut input = text.as_bytes();
    let mut parser = Parser::new();
    parser.set_input_string(&mut input);
    let mut tree = Tree { parser, nodes: Vec::new(), anchors: HashMap::new() };
    let document = loop {
        match tree.event()? {
            EventData::StreamStart { .. } => {}
            EventData::DocumentStart { version_directive: Some(version), .. }
                if (version.major, version.minor) != (1, 1) =>
            {
                return Err(yaml("found incompatible YAML document"));
            }
            EventData::DocumentStart { .. } => {
                let event = tree.event()?;
                let root = tree.node(event, 0)?;
                tree.event()?;
                break root;
            }
            _ => return Ok(Value::Null),
        }
    };
    let mut decoder = Decoder { nodes: &tree.nodes, open: Vec::new(), aliased: 0 };
    decoder.value(document, 0)
}

/// The reason where [`next_event`] returns `None`.
#[doc(hidden)]
pub const MALFORMED: &str = "found malformed YAML, such as a tag before a comma";

/// The parser's next event; `None` where libyaml-safer 0.3 panics instead of failing.
#[doc(hidden)]
pub fn next_event(parser: &mut Parser<&mut &[u8]>) -> Option<Result<Event, Error>> {
    catch_unwind(AssertUnwindSafe(|| parser.parse())).ok()
}

/// A file without a byte-order mark is in UTF-8.
#[doc(hidden)]
pub fn decoded(bytes: &[u8]) -> Result<Cow<'_, str>, String> {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, odd) = rest.as_chunks();
        let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
        match String::from_utf16(&units) {
            _ if !odd.is_empty() => Err(yaml("incomplete UTF-16 character")),
            Ok(text) => Ok(Cow::Owned(text)),
            Err(_) => Err(yaml("unexpected low surrogate area")),
        }
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => str::from_utf8(bytes)
            .map(Cow::Borrowed)
            .map_err(|error| yaml(invalid(&bytes[error.valid_up_to()..]))),
    }
}

/// What is wrong with the first character.
fn invalid(bytes: &[u8]) -> &'static str {
    let width = match bytes.first() {
        Some(0xc0..=0xdf) => 2,
        Some(0xe0..=0xef) => 3,
        Some(0xf0..=0xf7) => 4,
        _ => return "invalid leading UTF-8 octet",
    };
    match bytes.get(1..width) {
        None => "incomplete UTF-8 octet sequence",
        Some(rest) if rest.iter().any(|byte| byte & 0xc0 != 0x80) => "invalid trailing UTF-8 octet",
        Some(_) => "invalid Unicode character",
    }
}

fn yaml(why: &str) -> String {
    format!("yaml: {why}")
}

fn too_deep(depth: usize) -> Result<(), String> {
    match depth > DEPTH_MAX {
        true => Err(yaml(&format!("exceeded max depth of {DEPTH_MAX}"))),
        false => Ok(()),
    }
}

/// go-yaml's words, with its way of counting lines.
fn problem(error: &Error) -> String {
    let line = |mark: Option<libyaml_safer::Mark>| mark.map_or(0, |mark| mark.line);
    let line = match (line(error.problem_mark()), line(error.context_mark())) {
        (0, line) => line,
        (line, _) if error.kind() == ErrorKind::Scanner => line + 1,
        (line, _) => line,
    };
    match line {
        0 => yaml(error.problem()),
        line => yaml(&format!("line {line}: {}", error.problem())),
    }
}

/// A node's place in the list of all.
type NodeIndex = usize;

enum YamlNode {
    Scalar { text: String, tag: String, implicit: bool },
    Alias { name: String, to: NodeIndex },
    List(Vec<NodeIndex>),
    Map(Vec<(NodeIndex, NodeIndex)>),
}

struct Tree<'r, 'b> {
    parser: Parser<&'r mut &'b [u8]>,
    nodes: Vec<YamlNode>,
    anchors: HashMap<String, NodeIndex>,
}

impl Tree<'_, '_> {
    fn event(&mut self) -> Result<EventData, String> {
        let event = next_event(&mut self.parser).ok_or_else(|| yaml(MALFORMED))?;
        event.map(|event| event.data).map_err(|error| problem(&error))
    }

    fn node(&mut self, event: EventData, depth: usize) -> Result<NodeIndex, String> {
        too_deep(depth)?;
        let place = self.nodes.len();
        // An alias inside of a node may name it.
        self.nodes.push(YamlNode::List(Vec::new()));
        if let EventData::Scalar { anchor: Some(name), .. }
        | EventData::SequenceStart { anchor: Some(name), .. }
        | EventData::MappingStart { anchor: Some(name), .. } = &event
        {
            self.anchors.insert(name.clone(), place);
        }
        self.nodes[place] = match event {
            EventData::Scalar { value, tag, plain_implicit, .. } => YamlNode::Scalar {
                text: value,
                tag: tag.unwrap_or_default(),
                implicit: plain_implicit,
            },
            EventData::Alias { anchor } => match self.anchors.get(&anchor) {
                Some(to) => YamlNode::Alias { to: *to, name: anchor },
                None => return Err(yaml(&format!("unknown anchor '{anchor}' referenced"))),
            },
            EventData::SequenceStart { .. } => {
                let mut items = Vec::new();
                loop {
                    match self.event()? {
                        EventData::SequenceEnd => break YamlNode::List(items),
                        event => items.push(self.node(event, depth + 1)?),
                    }
                }
            }
            EventData::MappingStart { .. } => {
                let mut pairs = Vec::new();
                loop {
                    let key = match self.event()? {
                        EventData::MappingEnd => break YamlNode::Map(pairs),
                        event => self.node(event, depth + 1)?,
                    };
                    let event = self.event()?;
                    pairs.push((key, self.node(event, depth + 1)?));
                }
            }
            _ => return Err(yaml("unknown problem parsing YAML content")),
        };
        Ok(place)
    }
}

struct Decoder<'a> {
    nodes: &'a [YamlNode],
    /// The aliases that are being followed.
    open: Vec<NodeIndex>,
    aliased: usize,
}

impl Decoder<'_> {
    fn value(&mut self, at: NodeIndex, depth: usize) -> Result<Value, String> {
        too_deep(depth)?;
        self.aliased += usize::from(!self.open.is_empty());
        if self.aliased > ALIASED_NODES_MAX {
            return Err(yaml("document contains excessive aliasing"));
        }
        match &self.nodes[at] {
            YamlNode::Scalar { text, tag, implicit } => match (tag.as_str(), implicit) {
                ("", false) => Ok(Value::Text(text.clone())),
                (tag, _) => resolve(tag, text),
            },
            YamlNode::Alias { name, to } => {
                if self.open.contains(&at) {
                    return Err(yaml(&format!("anchor '{name}' value contains itself")));
                }
                self.open.push(at);
                let value = self.value(*to, depth + 1);
                self.open.pop();
                value
            }
            YamlNode::List(items) => {
                let items = items.iter().map(|item| self.value(*item, depth + 1));
                Ok(Value::List(items.collect::<Result<_, _>>()?))
            }
            YamlNode::Map(pairs) => {
                let mut map = BTreeMap::new();
                for (key, value) in pairs {
                    if self.merges(*key) {
                        self.merge(*value, depth, &mut map)?;
                        continue;
                    }
                    let key = self.value(*key, depth + 1)?;
                    if let Value::List(_) | Value::Map(_) = key {
                        return Err(yaml(&format!("invalid map key: {}", in_go(&key))));
                    }
                    let value = self.value(*value, depth + 1)?;
                    map.insert(key_text(key, &value)?, value);
                }
                Ok(Value::Map(map))
            }
        }
    }

    fn merges(&self, key: NodeIndex) -> bool {
        matches!(&self.nodes[key], YamlNode::Scalar { text, tag, implicit }
            if text == "<<" && (*implicit || tag == MERGE_TAG))
    }

    /// What is merged replaces what stands before it, and is replaced by what comes after.
    fn merge(
        &mut self,
        from: NodeIndex,
        depth: usize,
        map: &mut BTreeMap<String, Value>,
    ) -> Result<(), String> {
        let places = match &self.nodes[from] {
            // Of several the first one counts.
            YamlNode::List(items) => items.iter().rev().copied().collect(),
            _ => vec![from],
        };
        for place in places {
            let is_map = match &self.nodes[place] {
                YamlNode::Map(_) => true,
                YamlNode::Alias { to, .. } => matches!(self.nodes[*to], YamlNode::Map(_)),
                _ => false,
            };
            match self.value(place, depth + 1)? {
                Value::Map(more) if is_map => map.extend(more),
                _ => {
                    let why = "map merge requires map or sequence of maps as the value";
                    return Err(yaml(why));
                }
            }
        }
        Ok(())
    }
}

/// JSON has only texts as keys.
fn key_text(key: Value, value: &Value) -> Result<String, String> {
    match key {
        Value::Text(text) | Value::Number(text) => Ok(text),
        Value::Bool(value) => Ok(value.to_string()),
        _ => Err(format!(
            "Unsupported map key of type: %!s(<nil>), key: <nil>, value: {}",
            in_go(value)
        )),
    }
}

/// The value as Go's `%#v` prints it.
fn in_go(value: &Value) -> String {
    match value {
        Value::Null => "interface {}(nil)".into(),
        Value::Bool(value) => value.to_string(),
        Value::Number(text) => text.clone(),
        Value::Text(text) => format!("{text:?}"),
        Value::List(items) => {
            let items: Vec<String> = items.iter().map(in_go).collect();
            format!("[]interface {{}}{{{}}}", items.join(", "))
        }
        Value::Map(map) => {
            let pairs = map.iter().map(|(key, value)| format!("{key:?}:{}", in_go(value)));
            let pairs: Vec<String> = pairs.collect();
            format!("map[interface {{}}]interface {{}}{{{}}}", pairs.join(", "))
        }
    }
}

/// A scalar by its tag, if it has one, and by its looks.
fn resolve(tag: &str, text: &str) -> Result<Value, String> {
    match tag {
        BINARY_TAG => {
            let bytes = base64::engine::general_purpose::STANDARD.decode(text);
            let bytes = bytes.map_err(|_| yaml("!!binary value contains invalid base64 data"))?;
            return Ok(Value::Text(String::from_utf8_lossy(&bytes).into_owned()));
        }
        "" | BOOL_TAG | INT_TAG | FLOAT_TAG | NULL_TAG => {}
        // Times are texts; tags of other kinds say nothing.
        _ => return Ok(Value::Text(text.into())),
    }
    let (found, value) = by_looks(text)?;
    if tag.is_empty() || tag == found || (tag, found) == (FLOAT_TAG, INT_TAG) {
        return Ok(value);
    }
    let short = |tag: &str| tag.replacen(TAG_PREFIX, "!!", 1);
    Err(yaml(&format!("cannot decode {} `{text}` as a {}", short(found), short(tag))))
}

fn by_looks(text: &str) -> Result<(&'static str, Value), String> {
    let word = match text {
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => {
            Some((BOOL_TAG, Value::Bool(true)))
        }
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
            Some((BOOL_TAG, Value::Bool(false)))
        }
        "" | "~" | "null" | "Null" | "NULL" => Some((NULL_TAG, Value::Null)),
        ".nan" | ".NaN" | ".NAN" => return Err(unsupported("NaN")),
        ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => return Err(unsupported("+Inf")),
        "-.inf" | "-.Inf" | "-.INF" => return Err(unsupported("-Inf")),
        _ => None,
    };
    if let Some(word) = word {
        return Ok(word);
    }
    let plain = match text.as_bytes()[0] {
        b'0'..=b'9' | b'+' | b'-' => text.replace('_', ""),
        b'.' => text.to_owned(),
        _ => return Ok((STR_TAG, Value::Text(text.into()))),
    };
    let whole = govalue::signed(&plain).map(|number| number.to_string());
    let whole = whole.or_else(|_| govalue::unsigned(&plain).map(|number| number.to_string()));
    if let Ok(number) = whole {
        return Ok((INT_TAG, Value::Number(number)));
    }
    let is_decimal = |c: char| c.is_ascii_digit() || "+-.eE".contains(c);
    let float = plain.parse::<f64>().ok().filter(|_| plain.chars().all(is_decimal));
    Ok(match float.filter(|number| number.is_finite()) {
        Some(number) => (FLOAT_TAG, Value::Number(float_text(number))),
        None => (STR_TAG, Value::Text(text.into())),
    })
}

fn unsupported(number: &str) -> String {
    format!("json: unsupported value: {number}")
}

/// As Go writes a float into JSON.
fn float_text(number: f64) -> String {
    if number == 0.0 || (1e-6..1e21).contains(&number.abs()) {
        return number.to_string();
    }
    let text = format!("{number:e}");
    if text.contains("e-") { text } else { text.replace('e', "e+") }
}
