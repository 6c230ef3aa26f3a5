//! The interfaces of measured products, and their implementations for Quorate.

pub(crate) mod lease_target;
pub(crate) mod leases;
pub(crate) mod load_target;
pub(crate) mod quorate;
pub(crate) mod registry_caller;
pub(crate) mod renewal_target;
pub(crate) mod uri;
pub(crate) mod watch_target;

pub(crate) use lease_target::{FrameResult, LeaseTarget, RenewalStream};
pub(crate) use leases::{GrantOptions, grant_all, revoke_all};
pub(crate) use load_target::{Caller, LoadTarget, run_name};
pub(crate) use quorate::{QuorateCluster, QuorateLoadTarget, QuorateWatchTarget};
pub(crate) use renewal_target::RenewalTarget;
use uri::uri;
pub(crate) use watch_target::{ReceiveWindow, ServerWork, UNRELATED_CALLERS, WatchTarget, Writer};
