//! Reads. The store finds the node and counts; what is below it anyone can list who has an image.

use super::error::Error;
use super::event::{Action, Event, NodeView};
use super::json::Image;
use super::node::{self, Held};
use super::path;
use super::store::Store;
use super::time::Time;
use bytes::Bytes;

impl Store {
    /// The tree for a read of this node, if it is there.
    pub fn open(&mut self, path: &[u8]) -> Result<Image, Error> {
        let found = self.find(&path::clean(path)).map(|_| self.image());
        match &found {
            Ok(_) => self.stats.gets_success += 1,
            Err(_) => self.stats.gets_fail += 1,
        }
        found
    }

    /// Looks at a node and its children, with `recursive` at everything below. Names in order.
    pub fn get(&mut self, path: &[u8], recursive: bool, now: Time) -> Result<Event, Error> {
        self.open(path)?.get(path, recursive, now)
    }
}

impl Image {
    /// The nodes that [`Image::get`] would visit, and the bytes of their paths and values. Returns
    /// `None` if they are more than `nodes_max`.
    pub fn measure(&self, path: &[u8], recursive: bool, nodes_max: u64) -> Option<(u64, u64)> {
        let Ok(top) = node::find(&self.root, &path::clean(path), self.index) else {
            return Some((0, 0));
        };
        let (mut nodes, mut bytes) = (1, top.path.len() + top.value().len());
        let mut directories = vec![top];
        while let Some(directory) = directories.pop() {
            for child in directory.children() {
                nodes += 1;
                if nodes > nodes_max {
                    return None;
                }
                if !child.is_hidden() {
                    bytes += child.path.len() + child.value().len();
                    directories.extend(Some(child).filter(|_| recursive && child.is_dir()));
                }
            }
        }
        Some((nodes, bytes as u64))
    }

    /// As [`Store::get`], which counts.
    pub fn get(&self, path: &[u8], recursive: bool, now: Time) -> Result<Event, Error> {
        let node = node::find(&self.root, &path::clean(path), self.index)?;
        let key = Bytes::copy_from_slice(path);
        let mut event = Event::new(Action::Get, key, node.modified, node.created);
        event.etcd_index = self.index;
        let view = &mut event.node;
        match &node.held {
            Held::Dir(_) => {
                view.dir = true;
                view.nodes = NodeView::children_of(node, recursive, now);
            }
            Held::Value(value) => view.value = Some(value.clone()),
        }
        view.expire(node.expires, now);
        Ok(event)
    }
}
