//! The tree in JSON, byte for byte as etcd saves it: the names, their order and the escapes are
//! those of Go's encoder.

use super::event::{Event, History, NodeView};
use super::node::{Held, Node};
use super::stats::Stats;
use super::{KEYS, time};
use rusd_base::gojson;
use std::fmt::Write as _;
use std::sync::Arc;

/// The tree of one moment.
#[derive(Clone, Debug)]
pub struct Image {
    pub(super) root: Arc<Node>,
    pub(super) history: Arc<History>,
    pub(super) index: u64,
    pub(super) stats: Stats,
    pub(super) version: u64,
}

impl Image {
    /// The store's index at that moment.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// What etcd would save (etcd v3.5.17 `v2store/store.go` SaveNoCopy).
    pub fn json(&self) -> Vec<u8> {
        let mut out = Out { text: String::with_capacity(8 * 1024), cut: b"" };
        out.raw("{\"Root\":");
        out.node(&self.root);
        out.raw(",\"WatcherHub\":{\"EventHistory\":");
        out.history(&self.history);
        let stats = serde_json::to_string(&self.stats).unwrap_or_default();
        out.fields(format_args!(
            "}},\"CurrentIndex\":{},\"Stats\":{stats},\"CurrentVersion\":{}}}",
            self.index, self.version
        ));
        out.text.into_bytes()
    }
}

struct Out {
    text: String,
    /// What the keys of events lose at their beginning.
    cut: &'static [u8],
}

impl Out {
    fn raw(&mut self, text: &str) {
        self.text.push_str(text);
    }

    fn fields(&mut self, fields: std::fmt::Arguments<'_>) {
        // A string takes everything.
        let _ = self.text.write_fmt(fields);
    }

    fn string(&mut self, bytes: &[u8]) {
        gojson::push_string(&mut self.text, bytes);
    }

    fn node(&mut self, node: &Node) {
        self.raw("{\"Path\":");
        self.string(&node.path);
        self.fields(format_args!(
            ",\"CreatedIndex\":{},\"ModifiedIndex\":{},\"ExpireTime\":\"{}\",\"Value\":",
            node.created,
            node.modified,
            time::write(node.expires)
        ));
        self.string(&node.value());
        self.raw(",\"Children\":");
        match &node.held {
            Held::Value(_) => self.raw("null"),
            Held::Dir(children) => {
                let mut comma = "{";
                for (name, child) in children {
                    self.raw(comma);
                    comma = ",";
                    self.string(name);
                    self.raw(":");
                    self.node(child);
                }
                self.raw(if children.is_empty() { "{}" } else { "}" });
            }
        }
        self.raw("}");
    }

    fn history(&mut self, history: &History) {
        self.raw("{\"Queue\":{\"Events\":[");
        for (at, event) in history.ring.iter().enumerate() {
            if at > 0 {
                self.raw(",");
            }
            match event {
                Some(event) => self.whole_event(event),
                None => self.raw("null"),
            }
        }
        let History { ring, size, front, back, start_index, last_index } = history;
        self.fields(format_args!(
            "],\"Size\":{size},\"Front\":{front},\"Back\":{back},\"Capacity\":{}}},\
             \"StartIndex\":{start_index},\"LastIndex\":{last_index}}}",
            ring.len()
        ));
    }

    fn whole_event(&mut self, event: &Event) {
        self.event(event);
        self.raw(if event.refresh { ",\"refresh\":true}" } else { "}" });
    }

    /// Without its end.
    fn event(&mut self, event: &Event) {
        self.fields(format_args!("{{\"action\":\"{}\",\"node\":", event.action.name()));
        self.view(&event.node);
        if let Some(prev) = &event.prev_node {
            self.raw(",\"prevNode\":");
            self.view(prev);
        }
    }

    fn view(&mut self, view: &NodeView) {
        let mut comma = "{";
        let mut next = |out: &mut Out, name: &str| {
            out.fields(format_args!("{comma}\"{name}\":"));
            comma = ",";
        };
        let key = view.key.strip_prefix(self.cut).unwrap_or(&view.key);
        if !key.is_empty() {
            next(self, "key");
            self.string(key);
        }
        if let Some(value) = &view.value {
            next(self, "value");
            self.string(value);
        }
        if view.dir {
            next(self, "dir");
            self.raw("true");
        }
        if view.expiration.is_some() {
            next(self, "expiration");
            self.fields(format_args!("\"{}\"", time::write(view.expiration)));
        }
        if view.ttl != 0 {
            next(self, "ttl");
            self.fields(format_args!("{}", view.ttl));
        }
        if !view.nodes.is_empty() {
            next(self, "nodes");
            let mut bracket = "[";
            for node in &view.nodes {
                self.raw(bracket);
                bracket = ",";
                self.view(node);
            }
            self.raw("]");
        }
        for (name, index) in
            [("modifiedIndex", view.modified_index), ("createdIndex", view.created_index)]
        {
            if index != 0 {
                next(self, name);
                self.fields(format_args!("{index}"));
            }
        }
        self.raw(if comma == "{" { "{}" } else { "}" });
    }
}

impl Event {
    /// As it is in a history (etcd v3.5.17 `v2store/event.go`).
    pub fn json(&self) -> Vec<u8> {
        let mut out = Out { text: String::new(), cut: b"" };
        out.whole_event(self);
        out.text.into_bytes()
    }

    /// As clients of the keys API get it; if `brief` without any node.
    pub fn client_json(&self, brief: bool) -> Vec<u8> {
        if brief {
            return format!("{{\"action\":\"{}\"}}", self.action.name()).into_bytes();
        }
        let mut out = Out { text: String::new(), cut: KEYS.as_bytes() };
        out.event(self);
        out.raw("}");
        out.text.into_bytes()
    }
}
