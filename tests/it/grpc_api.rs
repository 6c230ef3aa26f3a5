//! The gRPC API of real members.

mod atomic;
mod bad_requests;
mod costs;
mod exactly_once;
mod propagation;
mod reads;
mod registry;
mod reported_loads;
mod standard_services;
mod watches;
pub(crate) mod wire;
