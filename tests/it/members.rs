//! How clusters form, and how their members change.

mod addresses;
pub(crate) mod bootstrapping;
mod can_stop;
mod change;
mod churn;
mod join;
mod keep;
mod names;
mod readiness;
mod rejoin;
mod removal;
mod replace;
pub(crate) mod spares;
