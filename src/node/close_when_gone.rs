//! `--close-when-gone`: closes the client ports of a member that is gone, as an etcd's are closed
//! once it has exited. A TCP load balancer that checks only the port then passes the member over.

use crate::actors::node_state::NodeState;
use std::sync::Arc;
use tokio::sync::watch;

/// Returns whether the client ports are to be closed, now and from now on.
pub fn follow_lifecycle(state: Arc<NodeState>) -> watch::Receiver<bool> {
    let (sender, are_closed) = watch::channel(false);
    tokio::spawn(async move {
        for closes in [true, false].into_iter().cycle() {
            tokio::select! {
                () = state.lifecycle.wait_for(|now| now.closes_client_ports() == closes) => {}
                () = sender.closed() => return,
            }
            sender.send_replace(closes);
            match closes {
                true => tracing::warn!("closing the client ports, because of --close-when-gone"),
                false => tracing::info!("opening the client ports again"),
            }
        }
    });
    are_closed
}
