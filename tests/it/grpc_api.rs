//! The gRPC API of real members.

mod atomic;
#[cfg(feature = "long")]
mod bad_requests;
mod costs;
mod exactly_once;
#[cfg(feature = "long")]
mod propagation;
#[cfg(feature = "long")]
mod reads;
mod registry;
mod reported_loads;
mod standard_services;
mod watches;
pub(crate) mod wire;
