//! The interfaces that an adapter for a product implements, and the code that adapters share.
//!
//! This crate has only the adapters for Quorate. Those for other products are in `tests/compare`.

pub use crate::{
    deliveries::{ChangeMarker, Watcher},
    hold::hold_with,
    load::run_load,
    processes::listening_at,
    targets::{
        lease_target::{FrameResult, LeaseTarget, RenewalStream},
        leases::revoke_all,
        load_target::{
            Caller, INSTANCES_PER_SERVICE, LoadTarget, QuorateInstances, call_unary, check_count, connections, run_name,
        },
        quorate::{QuorateCluster, QuorateLoadTarget},
        registry_caller::{Freshness, Registry, RegistryCaller},
        renewal_target::RenewalTarget,
        uri::uri,
        watch_target::{ReceiveWindow, ServerWork, SmallBufferCodec, WatchTarget, Writer, connect, stream_error},
    },
    watch::watch_with,
};
