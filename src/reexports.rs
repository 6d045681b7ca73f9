//! The lower crates under the `rusd::…` paths that programs depend on, including the former names
//! of renamed modules. Code in this repository imports the crates directly.

pub use rusd_cluster::{self as cluster, v2};
pub use rusd_mvcc as mvcc;
pub use rusd_pb as pb;
pub use rusd_state::{apply, auth, deprecated::replica, lease};

pub mod base {
    pub use rusd_base::*;
    pub use rusd_base::{
        file_limit as files, large_buffer as block, memory_limit as budget, pinned_path as pinned,
        skip_list_iter as skip,
    };
}

pub mod cli {
    pub use rusd_base::govalue;
    pub use rusd_config::{
        Config, TlsConfig, file, flags, gates, self_join, settings as config, values, yaml,
    };
    pub use rusd_tools::gateway::args as programs;
    pub use rusd_tools::history::args as history;
    pub use rusd_tools::{Command, grpc_proxy_args as grpcproxy, parse, pflag as cobra};

    pub mod parse {
        pub use rusd_client::ConnectOptions as ClusterAccess;
        pub use rusd_config::parse::{
            Extensions, parse_with_extensions, parse_with_self_join, version,
        };
        pub use rusd_tools::check::args::UNCHECKED;
        pub use rusd_tools::{Command, parse};
    }
}

pub mod history {
    pub use rusd_history::time_spec as when;
    pub use rusd_history::{
        Console, Error, Result, archive, keys, member, record, save, show, snapshot_file, target,
        time_spec, undo,
    };
}

pub mod obs {
    pub use rusd_obs::{audit, busy, log, metrics, progress, systemd};
}

pub mod raft {
    pub use rusd_raft::deprecated::paths::{driver, log, node, ready, ready as turn};
    pub use rusd_raft::{
        bootstrap, leader_only, reads, snapshot_transfers, snapshot_transfers as sending, validate,
        validate as admit,
    };
}

pub mod storage {
    pub use rusd_base::streamed_file as streamed;
    pub use rusd_bbolt as bbolt;
    #[allow(deprecated)]
    #[doc(hidden)]
    pub use rusd_storage::deprecated::{file_times, fingerprint, pairing, startup};
    pub use rusd_storage::{
        check, datadir, image, import, initial_state, initial_state as beginning, markers,
        ownership, quarantine, quarantine as aside, salvage, snap, space,
    };

    pub mod checkpoint {
        pub use rusd_storage::checkpoint::*;
        #[allow(deprecated)]
        pub use rusd_storage::deprecated::{is_known, is_known_to};
    }

    pub mod engine {
        #[allow(deprecated)]
        pub use rusd_storage::deprecated::read_origin;
        pub use rusd_storage::engine::*;
    }

    pub mod wal {
        pub use rusd_storage::wal::sync_watermark as promise;
        pub use rusd_storage::wal::*;
    }
}

pub mod transport {
    pub use rusd_rafthttp as rafthttp;
    pub use rusd_transport::*;
    pub use rusd_transport::{
        bulk_queue as bulk_turn, connection_workers as edge_threads, response as answer,
    };
}
