//! The v2 API's way to the log and to StoreActor, which owns the tree.

use crate::actors::handle::tree::{Events, Told};
use crate::actors::raft::handle::RaftHandle;
use crate::actors::store::handle::StoreHandle;
use crate::actors::store::messages::AskTree;
use bytes::Bytes;
use rusd_base::error::Error;
use rusd_cluster::v2::{self, Event, Image, Stats, Time, Watch};
use rusd_pb::etcdserverpb::Request;
use rusd_state::apply::Reply;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The v2 store of this member.
#[derive(Clone)]
pub struct V2Tree {
    pub raft: RaftHandle,
    /// `None` unless the v2 API is served.
    pub store: Option<StoreHandle>,
}

impl V2Tree {
    async fn ask_tree<T>(&self, ask: impl FnOnce(oneshot::Sender<T>) -> AskTree) -> Told<T> {
        Ok(self.store.as_ref().ok_or(Error::Stopped)?.query_tree(ask).await?)
    }

    /// Has the log apply a request, and waits for what the tree of this member says.
    pub async fn apply_to_tree(&self, request: Request) -> Told<Arc<Event>> {
        let started = self.raft.clock().now();
        match self.raft.propose_v2(request).await {
            Ok(Reply::Tree(told)) => match *told {
                Ok(Some(event)) => Ok(event),
                Ok(None) => Err(v2::Error::NoAnswer.into()),
                Err(error) => Err(error.into()),
            },
            Ok(_) => Err(v2::Error::NoAnswer.into()),
            // Without a leader etcd's v2 API waits as long, and calls it so.
            Err(Error::DeadlineExceeded) => Err(self.raft.timeout_error(started).into()),
            Err(error) => Err(error.into()),
        }
    }

    /// This member's tree, without counting a read.
    pub async fn tree_image(&self) -> Told<Image> {
        self.ask_tree(AskTree::Image).await
    }

    /// Counts a read of a node, and returns the tree to read it from.
    pub async fn open_tree(&self, path: Bytes, recursive: bool) -> Told<Image> {
        Ok(self.ask_tree(|reply| AskTree::Open { recursive, path, reply }).await??)
    }

    /// Reads a node of this member's tree, and its children.
    pub async fn read_tree(&self, path: Bytes) -> Told<Event> {
        let image = self.open_tree(path.clone(), false).await?;
        Ok(image.get(&path, false, Time::of_day(self.raft.clock().unix()))?)
    }

    /// Watches a node of this member's tree.
    pub async fn watch_tree(&self, watch: Watch) -> Told<Events> {
        Ok(self.ask_tree(|reply| AskTree::Watch { watch, reply }).await??)
    }

    /// How many operations this member's tree has seen.
    pub async fn tree_stats(&self) -> Told<Stats> {
        self.ask_tree(AskTree::Stats).await
    }
}
