//! The four ways in which members compare their stores.
//!
//! | Check | Runs | Alone catches | Then |
//! |---|---|---|---|
//! | [`digests`] | Five times a second | The first entry applied differently | Repair |
//! | [`copy`] | After a store was copied | A wrong donor, whose copy would side with it | No vote |
//! | [`history`] | When a peer connects | A wiped or rolled-back majority | Exit |
//! | [`periodic`] | By etcd's flags | Files changed at rest; a wrong etcd member | CORRUPT alarm |
//!
//! Digests cover only what both members have applied since they started, and an etcd has none. The
//! two checks of HashKV read the whole store, but cannot say which entry went wrong. Only samples
//! of the log can show that the minority is right, which must then not be repaired.
//!
//! This module decides; `src/actors/consistency` calls the peers.

pub mod copy;
pub mod digest_log;
pub mod digests;
pub mod history;

pub use rusd_mvcc::corrupt as periodic;
