//! RaftActor owns Raft's state and, through a thread of its own, the WAL. Requests queue up while
//! that thread writes, and one flush proposes, persists and sends for all of them.
//!
//! This file runs [`RaftState`] on actix, with the real disk and network (`wal_io.rs`). The
//! peers' streams are read and written on the same thread, so the actor yields under any load.

mod catch_up;
pub(crate) mod handle;
pub(crate) mod io;
mod leader_log;
mod log_writer;
pub(crate) mod messages;
pub(crate) mod queue;
mod retention;
pub(crate) mod state;
mod wal_io;

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::deprecated::actors::RaftParts as Parts;
pub(crate) use handle::{RaftHandle, RaftTiming};
pub(crate) use messages::{ToRaft, WalSynced};
pub(crate) use queue::RequestQueue;
pub(crate) use retention::RetentionConfig;
pub(crate) use state::{RaftLinks, RaftState};
pub(crate) use wal_io::RaftFiles;

use crate::actors::rt;
use actix::{Actor, AsyncContext, Context, Handler, WrapFuture as _};
use rusd_base::limits;
use rusd_raft::driver::Driver;
use rusd_rafthttp::Transport;
use rusd_storage::markers::LostEntryMarker;
use rusd_storage::wal::WalReader;
use std::time::Duration;
use wal_io::WalIo;

/// How long requests wait at most for a full batch.
const BATCH_WAIT_MAX: Duration = Duration::from_millis(2);
/// Flushes after which the actor yields to the peers' streams. actix polls a mailbox until it is
/// empty, which a flood of requests could prevent.
const FLUSHES_PER_YIELD: u32 = 32;

/// See the module. A panic, or an error of the WAL, ends the process.
pub struct RaftActor {
    state: RaftState<WalReader>,
    io: WalIo,
    handle: RaftHandle,
    has_batch_timer: bool,
    /// Counts up to [`FLUSHES_PER_YIELD`].
    flushes: u32,
}

impl RaftActor {
    /// Takes over the recovered driver and its files. Start it on a thread of its own.
    pub(crate) fn recovered(
        driver: Driver<WalReader>,
        links: RaftLinks,
        files: RaftFiles,
        transport: Transport,
    ) -> RaftActor {
        let (handle, lost) = (links.handle.clone(), files.loss_marker.as_ref());
        RaftActor {
            state: RaftState::new(driver, lost.and_then(LostEntryMarker::read), links),
            io: WalIo::new(files, transport, handle.clone()),
            handle,
            has_batch_timer: false,
            flushes: 0,
        }
    }

    fn run<T>(
        &mut self,
        step: impl FnOnce(&mut RaftState<WalReader>, &mut WalIo) -> Result<T, String>,
    ) -> T {
        let result = rt::or_abort("RaftActor", || step(&mut self.state, &mut self.io));
        result.unwrap_or_else(|error| rt::fatal(&error))
    }

    fn arm_tick_timer(&self, ctx: &mut Context<Self>) {
        ctx.run_later(self.state.until_tick(), |actor, ctx| {
            actor.run(RaftState::on_timer);
            actor.arm_tick_timer(ctx);
        });
    }

    fn arm_batch_timer(&mut self, ctx: &mut Context<Self>) {
        if self.has_batch_timer || !self.handle.is_busy() {
            return;
        }
        self.has_batch_timer = true;
        ctx.run_later(BATCH_WAIT_MAX, |actor, ctx| {
            actor.has_batch_timer = false;
            actor.run(RaftState::on_timer);
            actor.arm_batch_timer(ctx);
        });
    }
}

impl Actor for RaftActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(limits::RAFT_MAILBOX_MAX);
        self.io.start(ctx.address().recipient().into());
        self.run(RaftState::start);
        self.arm_tick_timer(ctx);
    }
}

impl Handler<ToRaft> for RaftActor {
    type Result = ();

    fn handle(&mut self, message: ToRaft, ctx: &mut Self::Context) {
        let is_flush = matches!(message, ToRaft::Flush);
        if self.run(|state, io| state.handle(message, io)) {
            ctx.notify(ToRaft::Flush);
        }
        if is_flush {
            self.flushes = (self.flushes + 1) % FLUSHES_PER_YIELD;
            if self.flushes == 0 {
                ctx.wait(tokio::task::yield_now().into_actor(self));
            }
            self.arm_batch_timer(ctx);
        }
    }
}

impl Handler<WalSynced> for RaftActor {
    type Result = ();

    fn handle(&mut self, event: WalSynced, ctx: &mut Self::Context) {
        if self.run(|state, io| state.synced(event, io)) {
            ctx.notify(ToRaft::Flush);
        }
        self.arm_batch_timer(ctx);
    }
}
